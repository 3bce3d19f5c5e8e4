//! Turns records into the lines of a spool, and learns their values on the way.
//!
//! A line has the partition `p`, the offset `o`, the timestamp `ms`, the key `k` and the headers
//! `h`. If the key may be a long or have a schema, `k` has its bytes and `d` its decoded form. Last
//! come the number `s` of the value's variant and the value `v`, or the plain text `t`, or the mark
//! `gone` of a tombstone, or the mark `skip` of an undecodable value, which must still hide older
//! values of its key.

use std::borrow::Cow;

use ottla_common::quantities::count_of;
use ottla_protocol::records::Record;

use super::plain_numbers::PlainNumbers;
use super::rewrite::write_string;
use super::scanner::ScanError;
use super::types::Type;
use super::values::{PLAIN, Values};
use super::{Place, SqlError, TableOptions};
use crate::record_text::Encoding;
use crate::registry::TableKey;
use crate::search::Hit;

/// About the last time that DuckDB can hold, in the year 290,000.
const TIMESTAMP_MS_MAX: u64 = 9_200_000_000_000_000;

/// Strings have their quotes escaped, so these first occur where the line has that field.
const VARIANT: &str = r#","s":"#;
const VALUE: &str = r#","v":"#;

/// Records with the same problem.
struct Problem {
    count: u64,
    first: Place,
    /// Of the first.
    reason: String,
}

fn note(problem: &mut Option<Problem>, first: Place, reason: impl FnOnce() -> String) {
    problem.get_or_insert_with(|| Problem { count: 0, first, reason: reason() }).count += 1;
}

pub(super) struct Rows<'a> {
    options: &'a TableOptions,
    line: Vec<u8>,
    pub values: Values,
    pub plain_numbers: PlainNumbers,
    /// Whether a value was JSON or had a schema.
    pub has_values: bool,
    /// Whether a key surely had a schema, so that those in doubt have one too.
    pub has_framed_key: bool,
    doubtful_keys: Option<Problem>,
    texts: Option<Problem>,
    undecodable: Option<Problem>,
    keyless: Option<Problem>,
    timeless: Option<Problem>,
}

impl<'a> Rows<'a> {
    pub(super) fn new(options: &'a TableOptions) -> Self {
        Self {
            options,
            line: Vec::new(),
            values: Values::new(),
            plain_numbers: PlainNumbers::default(),
            has_values: false,
            has_framed_key: false,
            doubtful_keys: None,
            texts: None,
            undecodable: None,
            keyless: None,
            timeless: None,
        }
    }

    pub(super) fn has_texts(&self) -> bool {
        self.texts.is_some()
    }

    /// About the rows and keys that the table lacks.
    pub(super) fn warnings(&self) -> Vec<String> {
        let topic = &self.options.topic;
        let texts = self.texts.as_ref().filter(|_| self.has_values);
        let keys = self.doubtful_keys.as_ref().filter(|_| !self.has_framed_key);
        let problems = [
            (self.undecodable.as_ref(), "left out", "that could not be decoded"),
            (texts, "left out", "without fields"),
            (self.keyless.as_ref(), "left out", "that had no key"),
            (keys, "_key is in hex for", "whose key may have a schema"),
            (self.timeless.as_ref(), "_timestamp is null for", "with an impossible time"),
        ];
        let warning = |(problem, effect, cause): (Option<&Problem>, &str, &str)| {
            let Problem { count, first, reason } = problem?;
            let (records, first) = (count_of(*count, "record"), first.in_topic(topic));
            Some(format!("{effect} {records} of {topic} {cause} (first at {first}: {reason})"))
        };
        problems.into_iter().filter_map(warning).collect()
    }

    /// Empty for a record that is left out.
    pub(super) async fn line(&mut self, hit: &Hit) -> Result<&[u8], SqlError> {
        let Hit { partition, record } = hit;
        let place = Place { partition: *partition, offset: record.offset };
        self.line.clear();
        if self.options.is_latest && record.key.is_none() {
            note(&mut self.keyless, place, || "--latest needs one".to_owned());
            return Ok(&[]);
        }
        self.push_number(r#"{"p":"#, (*partition).into());
        self.push_number(r#","o":"#, record.offset);
        if record.timestamp.unsigned_abs() <= TIMESTAMP_MS_MAX {
            self.push_number(r#","ms":"#, record.timestamp);
        } else {
            note(&mut self.timeless, place, || format!("{} ms", record.timestamp));
        }
        if let Err(reason) = self.key(record, place).await {
            self.skip(place, format!("its key: {reason}"))?;
            return Ok(&[]);
        }
        self.headers(record);
        if let Err(reason) = self.value(record, place).await {
            self.skip(place, reason)?;
            self.line.extend(br#","skip":true"#);
        }
        if let Some(Problem { first, reason, .. }) = &self.texts
            && self.has_values
            && !self.options.skips_undecodable
        {
            return Err(self.error(*first, format!("{reason}, and others have fields")));
        }
        self.line.extend(b"}\n");
        Ok(&self.line)
    }

    /// The line with its value as `ty` needs it. `None` if it is not one of [`Self::line`].
    pub(super) fn rewritten(&mut self, line: &str, ty: &Type) -> Option<&[u8]> {
        self.line.clear();
        let (start, json) = line.split_once(VALUE).unwrap_or((line, ""));
        self.line.extend(start.as_bytes());
        if !json.is_empty() {
            let variant = start.split_once(VARIANT).map_or(Ok(PLAIN), |(_, it)| it.parse()).ok()?;
            self.line.extend(VALUE.as_bytes());
            self.values.rewrite(&mut self.line, json.strip_suffix("}\n")?, variant, ty)?;
            self.line.extend(b"}\n");
        }
        Some(&self.line)
    }

    fn error(&self, place: Place, reason: String) -> SqlError {
        let Place { partition, offset } = place;
        SqlError::Undecodable { topic: self.options.topic.clone(), partition, offset, reason }
    }

    fn skip(&mut self, place: Place, reason: String) -> Result<(), SqlError> {
        if !self.options.skips_undecodable {
            return Err(self.error(place, reason));
        }
        note(&mut self.undecodable, place, || reason);
        Ok(())
    }

    fn push_number(&mut self, start: &str, number: i64) {
        self.line.extend(start.as_bytes());
        // A vector takes every write.
        let _ = serde_json::to_writer(&mut self.line, &number);
    }

    fn push_string(&mut self, start: &str, text: &str) {
        self.line.extend(start.as_bytes());
        write_string(&mut self.line, text);
    }

    async fn key(&mut self, record: &Record, place: Place) -> Result<(), String> {
        let (Some(key), options) = (&record.key, self.options) else { return Ok(()) };
        if let Some(encoding) = options.key_encoding {
            self.push_string(r#","k":"#, &shown(encoding, key)?);
            return Ok(());
        }
        let decoded = match &options.decoder {
            Some(decoder) => decoder.table_key(&options.topic, record).await.transpose()?,
            None => None,
        };
        if decoded.as_ref().is_none_or(|decoded| decoded.may_be_long) {
            self.push_string(r#","k":"#, &text_or_hex(key));
        }
        let Some(TableKey { json, may_be_long }) = decoded else { return Ok(()) };
        self.has_framed_key |= !may_be_long;
        if may_be_long {
            let reason = "it is a long, which --key-encoding long reads, or another topic's";
            note(&mut self.doubtful_keys, place, || format!("{reason} {json}"));
        }
        let start = if may_be_long { r#","d":"# } else { r#","k":"# };
        if json.starts_with('"') {
            self.line.extend([start, &json].into_iter().flat_map(str::as_bytes));
        } else {
            self.push_string(start, &json);
        }
        Ok(())
    }

    fn headers(&mut self, record: &Record) {
        for (index, header) in record.headers.iter().enumerate() {
            let start = if index == 0 { r#","h":[{"key":"# } else { r#"},{"key":"# };
            self.push_string(start, &text_or_hex(&header.key));
            if let Some(value) = &header.value {
                self.push_string(r#","value":"#, &text_or_hex(value));
            }
        }
        if !record.headers.is_empty() {
            self.line.extend(b"}]");
        }
    }

    /// Adds nothing to the line or to the values if it fails.
    async fn value(&mut self, record: &Record, place: Place) -> Result<(), String> {
        let options = self.options;
        let Some(value) = &record.value else {
            self.line.extend(br#","gone":true"#);
            return Ok(());
        };
        if let Some(encoding) = options.value_encoding {
            let text = shown(encoding, value)?;
            if !matches!(encoding, Encoding::Int | Encoding::Long) {
                self.push_text(place, &text, String::new);
            } else if self.values.add(&text, None, place).is_ok() {
                self.push_json(&text, PLAIN);
            } else {
                return Err(format!("{} bytes are no {}", value.len(), encoding.name()));
            }
            return Ok(());
        }
        if let Some(decoder) = &options.decoder
            && let Some(shaped) = decoder.shaped(&options.topic, record).await.transpose()?
        {
            let json = shaped.json.trim_start_matches('\u{feff}');
            let added = self.values.add(json, Some(&shaped), place);
            self.push_json(json, added.map_err(|error| error.to_string())?);
            return Ok(());
        }
        let text = as_text(value).ok_or("it is binary, and no registry has a schema for it")?;
        let json = text.trim_start_matches('\u{feff}').trim_start();
        match json.starts_with('{').then(|| self.values.add(json, None, place)) {
            Some(Ok(variant)) => self.push_json(json, variant),
            Some(Err(error @ ScanError::Syntax(_))) => {
                self.push_text(place, text, || error.to_string());
            }
            Some(Err(error)) => return Err(error.to_string()),
            None if json.is_empty() => self.push_text(place, text, || "it is empty".to_owned()),
            None => self.push_text(place, text, || "it is plain text".to_owned()),
        }
        Ok(())
    }

    /// Valid JSON has line ends only between its tokens.
    fn push_json(&mut self, json: &str, variant: usize) {
        self.has_values = true;
        if variant != PLAIN {
            self.push_number(VARIANT, variant as i64);
        }
        self.line.extend(VALUE.as_bytes());
        if memchr::memchr2(b'\n', b'\r', json.as_bytes()).is_none() {
            self.line.extend(json.as_bytes());
        } else {
            self.line.extend(json.replace(['\n', '\r'], " ").as_bytes());
        }
    }

    /// `reason` says why it has no fields.
    fn push_text(&mut self, place: Place, text: &str, reason: impl FnOnce() -> String) {
        note(&mut self.texts, place, reason);
        if self.options.value_encoding.is_none() {
            self.plain_numbers.observe(text, place);
        }
        self.push_string(r#","t":"#, text);
    }
}

/// A zero byte is valid UTF-8, but begins numbers and schema IDs rather than text.
fn as_text(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|text| !text.starts_with('\0'))
}

fn text_or_hex(bytes: &[u8]) -> Cow<'_, str> {
    let hex = || format!("0x{}", String::from_utf8_lossy(&Encoding::Hex.show(bytes))).into();
    as_text(bytes).map_or_else(hex, Cow::Borrowed)
}

fn shown(encoding: Encoding, bytes: &[u8]) -> Result<String, String> {
    String::from_utf8(encoding.show(bytes).into_owned()).map_err(|_| "it is not UTF-8".to_owned())
}

#[cfg(test)]
mod tests {
    use ottla_protocol::records::RecordHeader;

    use super::*;

    fn hit(offset: i64, value: Option<&'static [u8]>) -> Hit {
        let headers = vec![RecordHeader::new("a", &b"\xff"[..]), RecordHeader::new("b", "")];
        let (key, value) = (Some("k\"".into()), value.map(Into::into));
        Hit { partition: 2, record: Record { offset, timestamp: 9, key, value, headers } }
    }

    #[tokio::test]
    async fn a_record_becomes_one_line_or_an_error_that_names_it() {
        let options = TableOptions { topic: "t".to_owned(), ..TableOptions::default() };
        let mut rows = Rows::new(&options);
        let line = rows.line(&hit(0, Some(b"{\r\n\"n\": 1}"))).await.unwrap();
        let expected = concat!(
            r#"{"p":2,"o":0,"ms":9,"k":"k\"","h":[{"key":"a","value":"0xff"},"#,
            r#"{"key":"b","value":""}],"v":{  "n": 1}}"#
        );
        assert_eq!(str::from_utf8(line).unwrap().trim_end(), expected);
        for (offset, value) in [(1, &b"\0\0\0\0\x07"[..]), (2, &b"ping"[..])] {
            let error = rows.line(&hit(offset, Some(value))).await.unwrap_err().to_string();
            assert!(error.starts_with(&format!("cannot decode offset {offset} of t-2")), "{error}");
        }
    }

    #[tokio::test]
    async fn skipped_records_are_named_and_leave_no_trace_in_the_types() {
        let options = TableOptions { skips_undecodable: true, ..TableOptions::default() };
        let mut rows = Rows::new(&options);
        let values: [&[u8]; 4] = [br#"{"n":1}"#, br#"{"n":"","x"#, br#"{"n":[],"n":1}"#, b"\xff"];
        for (offset, value) in (0..).zip(values.map(Some).into_iter().chain([None])) {
            let line = rows.line(&hit(offset, value)).await.unwrap();
            serde_json::from_slice::<serde_json::Value>(line).unwrap();
        }
        assert_eq!(rows.values.decide("t").ty.to_string(), r#"STRUCT("n" BIGINT)"#);
        let warnings = rows.warnings().join("\n");
        for part in ["2 records", "offset 2 of -2: it has the field", "1 of -2: it is not JSON"] {
            assert!(warnings.contains(part), "{warnings}");
        }
    }

    #[tokio::test]
    async fn a_rewritten_line_has_exact_fractions_and_usable_names() {
        let options = TableOptions::default();
        let mut rows = Rows::new(&options);
        let value = br#"{"n": [9007199254740993, 0.10], "N": {"v": 0.10}}"#;
        let line = rows.line(&hit(0, Some(value))).await.unwrap().to_vec();
        let decision = rows.values.decide("t");
        assert!(decision.needs_rewrite);
        let line = rows.rewritten(str::from_utf8(&line).unwrap(), &decision.ty).unwrap();
        let expected = r#"],"v":{"n":[9007199254740993,"0.10"],"N_1":{"v":0.10}}}"#;
        assert!(str::from_utf8(line).unwrap().trim_end().ends_with(expected));
    }
}
