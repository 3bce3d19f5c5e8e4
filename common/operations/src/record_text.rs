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
    /// Adds the field `timestamp` and an empty list of headers, which readers of exports expect.
    pub is_export: bool,
}

impl RecordLine<'_> {
    /// Ends the line.
    pub fn write(&self, to: &mut dyn Write) -> io::Result<()> {
        let mut object = Map::new();
        object.insert("topic".to_owned(), self.topic.into());
        object.insert("partition".to_owned(), self.partition.into());
        object.insert("offset".to_owned(), self.offset.into());
        object.insert("timestamp_ms".to_owned(), self.timestamp_ms.into());
        if self.is_export {
            object.insert("timestamp".to_owned(), self.timestamp_ms.into());
        }
        if let Some(count) = self.delivery_count {
            object.insert("delivery_count".to_owned(), count.into());
        }
        insert(&mut object, "key", self.key);
        insert(&mut object, "value", self.value);
        if self.is_export || !self.headers.is_empty() {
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

    /// The headers as a JSON array.
    pub fn headers_text(&self) -> String {
        self.headers_json().to_string()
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
