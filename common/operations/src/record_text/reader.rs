//! Reads records as JSON: as our tools write them, or as kcat does with `-J`.
//!
//! An unknown field is an error: a record whose value has another name would otherwise become a
//! tombstone, which deletes the key from a compacted topic.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use ottla_client::producer::ProducerRecord;
use ottla_protocol::records::RecordHeader;
use ottla_schemas::Json;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

const AS_VALUES: &str = "; without --json, or with --input-format lines, each line is a value";
const HEADER_FORMS: &str = "headers must be like {\"source\": \"web\"} or [{\"key\": \"source\", \
                            \"value\": \"web\"}]";
const OLD_EXPORT: &str = "timestamp is called timestamp_ms; an export without that lacks the bytes \
                          of decoded records, so export them again";

/// A field that may be missing (`None`), null (`Some(None)`), or a string.
type Text = Option<Option<String>>;

/// A key or a value. In an export it may be decoded.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum Shown {
    Text(Option<String>),
    Decoded(IgnoredAny),
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object")]
struct Fields {
    #[serde(default, deserialize_with = "present")]
    key: Option<Shown>,
    #[serde(default, deserialize_with = "present")]
    key_base64: Text,
    /// kcat calls it the payload.
    #[serde(default, deserialize_with = "present", alias = "payload")]
    value: Option<Shown>,
    #[serde(default, deserialize_with = "present")]
    value_base64: Text,
    /// The bytes of a part that an export shows decoded.
    key_bytes_base64: Option<String>,
    value_bytes_base64: Option<String>,
    #[serde(default)]
    headers: Value,
    partition: Option<Value>,
    #[serde(alias = "ts")]
    timestamp_ms: Option<Value>,
    /// The same in the console's exports.
    timestamp: Option<IgnoredAny>,
    /// The source of the record. The destination is the topic on the command line.
    #[serde(rename = "topic")]
    _topic: Option<IgnoredAny>,
    offset: Option<IgnoredAny>,
    #[serde(rename = "delivery_count")]
    _delivery_count: Option<IgnoredAny>,
    #[serde(rename = "tstype")]
    _timestamp_type: Option<IgnoredAny>,
    #[serde(rename = "broker")]
    _broker: Option<IgnoredAny>,
    /// What decoding adds to the bytes.
    key_json: Option<IgnoredAny>,
    #[serde(rename = "key_schema_id")]
    _key_schema_id: Option<IgnoredAny>,
    value_json: Option<IgnoredAny>,
    #[serde(rename = "value_schema_id")]
    _value_schema_id: Option<IgnoredAny>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Header {
    #[serde(default, deserialize_with = "present")]
    key: Text,
    #[serde(default, deserialize_with = "present")]
    key_base64: Text,
    #[serde(default, deserialize_with = "present")]
    value: Text,
    #[serde(default, deserialize_with = "present")]
    value_base64: Text,
}

/// Distinguishes a null field from a missing one.
fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(from: D) -> Result<Option<T>, D::Error> {
    T::deserialize(from).map(Some)
}

/// The bytes of a key or a value. Those that an export adds come first.
fn part_of(
    name: &str,
    shown: Option<Shown>,
    base64: Text,
    exported: Option<String>,
) -> Result<Option<Option<Bytes>>, String> {
    match (shown, exported) {
        (_, Some(bytes)) if base64.is_none() => {
            bytes_of(&format!("{name}_bytes"), None, Some(Some(bytes)))
        }
        (_, Some(_)) => Err(format!("both {name}_base64 and {name}_bytes_base64 are given")),
        (Some(Shown::Decoded(IgnoredAny)), None) => {
            Err(format!("invalid type: the {name} must be a string or null{AS_VALUES}"))
        }
        (Some(Shown::Text(text)), None) => bytes_of(name, Some(text), base64),
        (None, None) => bytes_of(name, None, base64),
    }
}

/// The bytes of a field, given as `name` or as `name_base64`.
fn bytes_of(name: &str, text: Text, base64: Text) -> Result<Option<Option<Bytes>>, String> {
    match (text, base64) {
        (Some(_), Some(_)) => Err(format!("both {name} and {name}_base64 are given")),
        (Some(text), None) => Ok(Some(text.map(Bytes::from))),
        (None, Some(base64)) => {
            let decoded = base64.map(|text| BASE64.decode(text)).transpose();
            let decoded =
                decoded.map_err(|error| format!("{name}_base64 is not base64: {error}"))?;
            Ok(Some(decoded.map(Bytes::from)))
        }
        (None, None) => Ok(None),
    }
}

/// Replaces the error's position by the column: the caller names the line of the input.
fn explain(error: &serde_json::Error) -> String {
    let (text, column) = (error.to_string(), error.column());
    let place = format!(" at line {} column {column}", error.line());
    let cause = text.strip_suffix(&place).unwrap_or(&text);
    let advice = match error.is_data() {
        true => AS_VALUES,
        false => "; expected one JSON object per line",
    };
    format!("{cause} (column {column}){advice}")
}

/// A record that was read.
#[derive(Debug, PartialEq, Eq)]
pub struct JsonRecord {
    key: Option<Bytes>,
    value: Option<Bytes>,
    pub headers: Vec<RecordHeader>,
    pub partition: Option<i32>,
    timestamp_ms: Option<i64>,
    /// Whether the line has a decoded part, which somebody may have edited in vain.
    pub has_decoded: bool,
    /// Whether it has an offset, so that it was read from a topic and is exact.
    pub is_copy: bool,
}

impl JsonRecord {
    /// Reads a line.
    pub fn parse(line: &[u8]) -> Result<Self, String> {
        // serde would take a list for the fields in their order.
        if line.trim_ascii().starts_with(b"[") && line.trim_ascii().ends_with(b"]") {
            return Err(format!("expected an object, not a list{AS_VALUES}"));
        }
        let fields: Fields = serde_json::from_slice(line).map_err(|error| explain(&error))?;
        // Its decoded strings would be written as plain text, and its nulls as tombstones.
        if fields.timestamp.is_some() && fields.timestamp_ms.is_none() {
            return Err(OLD_EXPORT.to_owned());
        }
        let has_decoded = fields.key_json.or(fields.value_json).is_some()
            || fields.key_bytes_base64.is_some()
            || fields.value_bytes_base64.is_some();
        let value = part_of("value", fields.value, fields.value_base64, fields.value_bytes_base64)?;
        let Some(value) = value else {
            return Err("the record has no value (for a tombstone, write \"value\": null)".into());
        };
        Ok(Self {
            key: part_of("key", fields.key, fields.key_base64, fields.key_bytes_base64)?.flatten(),
            value,
            headers: headers_of(fields.headers, line)?,
            partition: whole("partition", fields.partition)?,
            timestamp_ms: whole("timestamp_ms", fields.timestamp_ms)?,
            has_decoded,
            is_copy: fields.offset.is_some(),
        })
    }

    /// The record to send. The partition and the timestamp of `template` override its own; the key
    /// of `template` is the default.
    pub fn record<'a>(
        &'a self,
        template: ProducerRecord<'a>,
        headers: &'a [RecordHeader],
    ) -> ProducerRecord<'a> {
        ProducerRecord {
            topic: template.topic,
            partition: template.partition.or(self.partition),
            key: self.key.as_deref().or(template.key),
            value: self.value.as_deref(),
            headers,
            timestamp_ms: template.timestamp_ms.or(self.timestamp_ms),
        }
    }
}

/// Also from `2.0` and `"2"`, as tables export numbers.
fn whole<T: TryFrom<i64>>(name: &str, value: Option<Value>) -> Result<Option<T>, String> {
    let Some(value) = value else { return Ok(None) };
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let number = text.strip_suffix(".0").unwrap_or(&text).parse::<i64>().ok();
    let number = number.and_then(|number| T::try_from(number).ok());
    number.map(Some).ok_or_else(|| format!("{name} must be a whole number in range, not {value}"))
}

fn headers_of(headers: Value, line: &[u8]) -> Result<Vec<RecordHeader>, String> {
    match headers {
        Value::Null => Ok(Vec::new()),
        Value::Object(_) => named_headers(line).ok_or_else(|| HEADER_FORMS.to_owned()),
        Value::Array(headers) if headers.iter().all(Value::is_object) => {
            let each = headers.into_iter().map(|header| {
                let header =
                    Header::deserialize(header).map_err(|it| format!("{HEADER_FORMS}: {it}"))?;
                let key = bytes_of("key", header.key, header.key_base64)?.flatten();
                let key = key.ok_or("a header has no key")?;
                let value = bytes_of("value", header.value, header.value_base64)?.flatten();
                Ok(RecordHeader { key, value })
            });
            each.collect()
        }
        // kcat's form.
        Value::Array(texts) => {
            let pairs = texts.chunks(2).map(|pair| match pair {
                [Value::String(key), value @ (Value::String(_) | Value::Null)] => {
                    Ok(RecordHeader {
                        key: Bytes::from(key.clone()),
                        value: value.as_str().map(|text| text.to_owned().into()),
                    })
                }
                _ => Err(format!("{HEADER_FORMS}, or names and values in turn")),
            });
            pairs.collect()
        }
        _ => Err(HEADER_FORMS.to_owned()),
    }
}

/// Parses the line again, since [`Value`] keeps neither the order of names nor the text of numbers.
fn named_headers(line: &[u8]) -> Option<Vec<RecordHeader>> {
    let record = Json::parse(str::from_utf8(line).ok()?).ok()?;
    let header = |(name, value): &(String, Json)| {
        let value = match value {
            Json::Array(_) | Json::Object(_) => return None,
            Json::Null => None,
            other => Some(other.as_str().map_or_else(|| other.to_string(), str::to_owned).into()),
        };
        Some(RecordHeader { key: name.clone().into(), value })
    };
    record.get("headers")?.as_object()?.iter().map(header).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(line: &str) -> String {
        JsonRecord::parse(line.as_bytes()).unwrap_err()
    }

    #[test]
    fn what_consume_prints_is_read_back() {
        let line = br#"{"topic":"t","key":"k","value_base64":"/wA=","partition":2,"offset":9,
            "headers":[{"key":"h","value":"x"},{"key":"n","value":null}],"timestamp_ms":7}"#;
        let parsed = JsonRecord::parse(line).unwrap();
        let template = ProducerRecord { topic: "u", ..ProducerRecord::default() };
        let record = parsed.record(template, &parsed.headers);
        assert_eq!((record.topic, record.key), ("u", Some(&b"k"[..])));
        assert_eq!(record.value, Some(&[0xff, 0][..]));
        assert_eq!((record.partition, record.timestamp_ms), (Some(2), Some(7)));
        let none = RecordHeader { key: "n".into(), value: None };
        assert_eq!(parsed.headers, [RecordHeader::new("h", "x"), none]);
    }

    #[test]
    fn what_kcat_prints_is_read() {
        let line = br#"{"topic":"o","partition":2,"offset":0,"tstype":"create","ts":17,"broker":1,
            "headers":["a","1","b",null],"key":null,"payload":"8228"}"#;
        let parsed = JsonRecord::parse(line).unwrap();
        let template = ProducerRecord { topic: "u", key: Some(b"k"), ..ProducerRecord::default() };
        let record = parsed.record(template, &parsed.headers);
        assert_eq!((record.key, record.value), (Some(&b"k"[..]), Some(&b"8228"[..])));
        assert_eq!(record.timestamp_ms, Some(17));
        let none = RecordHeader { key: "b".into(), value: None };
        assert_eq!(parsed.headers, [RecordHeader::new("a", "1"), none]);
    }

    #[test]
    fn a_record_whose_value_has_another_name_is_no_tombstone() {
        assert!(error(r#"{"key":"u1","name":"Ann"}"#).contains("unknown field `name`"));
        assert!(error(r#"{"key":"u1"}"#).contains("the record has no value"));
        let tombstone = JsonRecord::parse(br#"{"key":"u1","value":null}"#).unwrap();
        assert_eq!(tombstone.value, None);
    }

    #[test]
    fn errors_name_the_cause() {
        assert!(error(r#"{"value":"a","value_base64":"YQ=="}"#).contains("both value and"));
        assert!(error(r#"{"value_base64":"%"}"#).contains("value_base64 is not base64"));
        assert!(error(r#"{"value":1}"#).contains("the value must be a string"));
        assert!(error(r#"{"timestamp":1,"value":"decoded"}"#).contains("export them again"));
        assert!(error("[").ends_with("(column 1); expected one JSON object per line"));
        assert!(error(r#"{"value":"a","headers":["odd"]}"#).contains("in turn"));
        for headers in [r#""a=b""#, r#"{"a":[]}"#, r#"[{"name":"a"}]"#] {
            let error = error(&format!(r#"{{"value":"a","headers":{headers}}}"#));
            assert!(error.starts_with(HEADER_FORMS), "{error}");
        }
        assert!(error(r#"{"value":"a","partition":0.5}"#).starts_with("partition must be a whole"));
        assert!(["7", r#"["a"]"#].map(error).iter().all(|it| it.contains("expected an object")));
    }

    #[test]
    fn what_people_and_spreadsheets_write_is_read() {
        let line =
            br#"{"value":"v","headers":{"z":"web","a":1.10,"n":null},"partition":2.0,"ts":"7"}"#;
        let parsed = JsonRecord::parse(line).unwrap();
        let none = RecordHeader { key: "n".into(), value: None };
        let headers = [RecordHeader::new("z", "web"), RecordHeader::new("a", "1.10"), none];
        assert_eq!(parsed.headers, headers);
        assert_eq!((parsed.partition, parsed.timestamp_ms), (Some(2), Some(7)));
        assert_eq!(JsonRecord::parse(br#"{"value":"v","headers":null}"#).unwrap().headers, []);
    }
}
