//! Records as text, the same in all tools. What is written here is read back as the same bytes.
//!
//! A [`RecordLine`] is a whole record as one line of JSON, and [`JsonRecord`] reads it. An
//! [`Encoding`] is for a single key or value without a schema.

mod encoding;
mod reader;
#[cfg(test)]
mod tests;

use std::io::{self, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use ottla_schemas::Json;
use serde_json::{Map, Value};

use crate::registry::Decoded;
pub use encoding::Encoding;
pub use reader::JsonRecord;

#[derive(Debug, Default)]
pub struct RecordLine<'a> {
    pub topic: &'a str,
    pub partition: i32,
    pub offset: i64,
    pub timestamp_ms: i64,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: Vec<(&'a [u8], Option<&'a [u8]>)>,
    /// In a share group.
    pub delivery_count: Option<i16>,
    /// The key and the value. They stand beside the bytes, which alone are read back.
    pub decoded: [Option<&'a Decoded>; 2],
    /// Whether to write the console's form, in which `key` and `value` are decoded.
    pub is_export: bool,
}

impl RecordLine<'_> {
    /// Ends the line.
    pub fn write(&self, to: &mut dyn Write) -> io::Result<()> {
        if self.is_export {
            return self.write_export(to);
        }
        let mut object = Map::new();
        object.insert("topic".to_owned(), self.topic.into());
        object.insert("partition".to_owned(), self.partition.into());
        object.insert("offset".to_owned(), self.offset.into());
        object.insert("timestamp_ms".to_owned(), self.timestamp_ms.into());
        if let Some(count) = self.delivery_count {
            object.insert("delivery_count".to_owned(), count.into());
        }
        insert(&mut object, "key", self.key);
        insert(&mut object, "value", self.value);
        if !self.headers.is_empty() {
            object.insert("headers".to_owned(), self.headers_json());
        }
        let line = serde_json::to_vec(&object)?;
        // The decoded text is spliced in, since parsing it would round large numbers.
        to.write_all(line.strip_suffix(b"}").unwrap_or_default())?;
        for (name, decoded) in ["key", "value"].into_iter().zip(self.decoded) {
            let Some(Decoded { json, schema_id, .. }) = decoded else { continue };
            write!(to, ",\"{name}_json\":{json}")?;
            if let Some(id) = schema_id {
                write!(to, ",\"{name}_schema_id\":{id}")?;
            }
        }
        to.write_all(b"}\n")
    }

    /// A decoded part takes the place of its bytes, which follow as `<name>_bytes_base64`.
    fn write_export(&self, to: &mut dyn Write) -> io::Result<()> {
        let Self { partition, offset, timestamp_ms, .. } = self;
        write!(to, r#"{{"partition":{partition},"offset":{offset},"timestamp":{timestamp_ms}"#)?;
        let parts = [("key", self.key), ("value", self.value)].into_iter().zip(self.decoded);
        let mut added = format!(r#""timestamp_ms":{timestamp_ms}"#);
        for ((name, bytes), decoded) in parts {
            match bytes.zip(decoded) {
                Some((bytes, decoded)) => {
                    write!(to, r#","{name}":{}"#, decoded.json)?;
                    added += &format!(r#","{name}_bytes_base64":"{}""#, BASE64.encode(bytes));
                }
                None => write!(to, ",{}", exported(name, bytes))?,
            }
        }
        writeln!(to, r#","headers":{},{added}}}"#, self.headers_text())
    }

    /// The headers as the JSON array of an export.
    pub fn headers_text(&self) -> String {
        let headers = self.headers.iter().map(|(key, value)| {
            format!("{{{},{}}}", exported("key", Some(key)), exported("value", *value))
        });
        format!("[{}]", headers.collect::<Vec<_>>().join(","))
    }

    fn headers_json(&self) -> Value {
        let headers = self.headers.iter().map(|(key, value)| {
            let mut header = Map::new();
            insert(&mut header, "key", Some(key));
            insert(&mut header, "value", *value);
            Value::Object(header)
        });
        headers.collect()
    }
}

/// Whether a spreadsheet takes a cell for a formula, unless a `'` precedes it.
pub fn is_formula(cell: &str) -> bool {
    cell.starts_with(['\t', '\r']) || cell.trim_start().starts_with(['=', '+', '-', '@'])
}

/// A member of an export. A zero byte is valid UTF-8, but begins numbers and schema IDs.
fn exported(name: &str, bytes: Option<&[u8]>) -> String {
    let Some(bytes) = bytes else { return format!(r#""{name}":null"#) };
    match std::str::from_utf8(bytes).ok().filter(|text| !text.starts_with('\0')) {
        Some(text) => format!(r#""{name}":{}"#, Json::String(text.to_owned())),
        None => format!(r#""{name}_base64":"{}""#, BASE64.encode(bytes)),
    }
}

/// Inserts bytes as text, or as base64 under `<name>_base64` if they are not UTF-8.
fn insert(object: &mut Map<String, Value>, name: &str, bytes: Option<&[u8]>) {
    match bytes.map(std::str::from_utf8) {
        None => object.insert(name.to_owned(), Value::Null),
        Some(Ok(text)) => object.insert(name.to_owned(), text.into()),
        Some(Err(_)) => {
            let encoded = BASE64.encode(bytes.unwrap_or_default());
            object.insert(format!("{name}_base64"), encoded.into())
        }
    };
}
