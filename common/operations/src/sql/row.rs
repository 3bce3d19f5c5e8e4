//! Turns records into the lines of a spool, and learns the types of their values on the way.
//!
//! A line has the partition `p`, the offset `o`, the timestamp `ms`, the key `k` and the headers
//! `h`. Then follows the value `v`, or the plain text `t`, or the mark `gone` of a tombstone, or
//! the mark `skip` of an undecodable value, which must still hide older values of its key.

use std::borrow::Cow;
use std::collections::HashSet;
use std::io::Write;

use ottla_protocol::records::Record;
use ottla_schemas::{Format, SchemaId, Shape};

use super::view::Content;
use super::{SqlError, TableOptions, inference};
use crate::record_text::Encoding;
use crate::registry::Part;
use crate::search::Hit;

pub(super) struct Rows<'a> {
    options: &'a TableOptions,
    line: Vec<u8>,
    shape: Shape,
    /// The schemas and messages that `shape` includes.
    kinds: HashSet<(SchemaId, Vec<u32>)>,
    has_shaped: bool,
    /// The values that are plain text, and the partition and offset of the first.
    texts: Option<(u64, i32, i64)>,
    undecodable: u64,
    pub keyless: u64,
}

impl<'a> Rows<'a> {
    pub(super) fn new(options: &'a TableOptions) -> Self {
        Self {
            options,
            line: Vec::new(),
            shape: Shape::Null,
            kinds: HashSet::new(),
            has_shaped: false,
            texts: None,
            undecodable: 0,
            keyless: 0,
        }
    }

    /// Among values with fields, plain text counts as undecodable.
    pub(super) fn skipped(&self) -> u64 {
        self.undecodable + self.texts.filter(|_| self.has_shaped).map_or(0, |(count, ..)| count)
    }

    /// `None` if no record has had a value.
    pub(super) fn content(self) -> Option<Content> {
        match self.has_shaped {
            true => Some(Content::Shaped(self.shape)),
            false => self.texts.map(|_| Content::Text),
        }
    }

    /// Empty for a record that is left out.
    pub(super) async fn line(&mut self, hit: &Hit) -> Result<&[u8], SqlError> {
        let Hit { partition, record } = hit;
        self.line.clear();
        if self.options.is_latest && record.key.is_none() {
            self.keyless += 1;
            return Ok(&[]);
        }
        let (offset, ms) = (record.offset, record.timestamp);
        let _ = write!(self.line, r#"{{"p":{partition},"o":{offset},"ms":{ms}"#);
        if let Err(reason) = self.key(record).await {
            self.skip(hit, format!("its key: {reason}"))?;
            return Ok(&[]);
        }
        self.headers(record);
        if let Err(reason) = self.value(hit).await {
            self.skip(hit, reason)?;
            self.line.extend(br#","skip":true"#);
        }
        if let Some((_, partition, offset)) = self.texts
            && self.has_shaped
            && !self.options.skips_undecodable
        {
            let reason = "it is plain text, and others have fields".to_owned();
            return Err(self.error(partition, offset, reason));
        }
        self.line.extend(b"}\n");
        Ok(&self.line)
    }

    fn error(&self, partition: i32, offset: i64, reason: String) -> SqlError {
        SqlError::Undecodable { topic: self.options.topic.clone(), partition, offset, reason }
    }

    fn skip(&mut self, hit: &Hit, reason: String) -> Result<(), SqlError> {
        self.undecodable += 1;
        match self.options.skips_undecodable {
            true => Ok(()),
            false => Err(self.error(hit.partition, hit.record.offset, reason)),
        }
    }

    fn push_string(&mut self, start: &str, text: &str) {
        self.line.extend(start.as_bytes());
        // A vector takes every write.
        let _ = serde_json::to_writer(&mut self.line, text);
    }

    async fn key(&mut self, record: &Record) -> Result<(), String> {
        let (Some(key), options) = (&record.key, self.options) else { return Ok(()) };
        let decoded = match options.decoder.as_ref().filter(|_| options.key_encoding.is_none()) {
            Some(decoder) => decoder.decode(&options.topic, record, Part::Key).await.transpose()?,
            None => None,
        };
        match (decoded, options.key_encoding) {
            (Some(decoded), _) if decoded.json.starts_with('"') => {
                let _ = write!(self.line, r#","k":{}"#, decoded.json);
            }
            (Some(decoded), _) => self.push_string(r#","k":"#, &decoded.json),
            (None, Some(encoding)) => self.push_string(r#","k":"#, &shown(encoding, key)?),
            (None, None) => self.push_string(r#","k":"#, &text_or_hex(key)),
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

    /// Adds nothing to the line if it fails.
    async fn value(&mut self, hit: &Hit) -> Result<(), String> {
        let (record, options) = (&hit.record, self.options);
        let Some(value) = &record.value else {
            self.line.extend(br#","gone":true"#);
            return Ok(());
        };
        if let Some(encoding) = options.value_encoding {
            let text = shown(encoding, value)?;
            if !matches!(encoding, Encoding::Int | Encoding::Long) {
                self.push_text(hit, &text);
            } else if text.starts_with("0x") {
                return Err(format!("{} bytes are no {}", value.len(), encoding.name()));
            } else {
                self.shape = Shape::Integer;
                self.push_json(&text);
            }
            return Ok(());
        }
        if let Some(decoder) = &options.decoder
            && let Some(shaped) = decoder.shaped(&options.topic, record).await.transpose()?
        {
            if !self.kinds.contains(&shaped.kind) {
                self.shape.merge(shaped.schema.shape(&shaped.kind.1));
                self.kinds.insert(shaped.kind);
            }
            let json = shaped.json.trim_start_matches('\u{feff}');
            if shaped.schema.format() == Format::Json {
                inference::widen(&mut self.shape, json).map_err(|it| format!("not JSON: {it}"))?;
            }
            self.push_json(json);
            return Ok(());
        }
        let text = as_text(value).ok_or("it is binary, and no registry has a schema for it")?;
        let json = text.trim_start_matches('\u{feff}').trim_start();
        match json.starts_with('{') && inference::widen(&mut self.shape, json).is_ok() {
            true => self.push_json(json),
            false => self.push_text(hit, text),
        }
        Ok(())
    }

    /// Valid JSON has line ends only between its tokens.
    fn push_json(&mut self, json: &str) {
        self.has_shaped = true;
        self.line.extend(br#","v":"#);
        match json.contains('\n') || json.contains('\r') {
            true => self.line.extend(json.replace(['\n', '\r'], " ").as_bytes()),
            false => self.line.extend(json.as_bytes()),
        }
    }

    fn push_text(&mut self, hit: &Hit, text: &str) {
        self.texts.get_or_insert((0, hit.partition, hit.record.offset)).0 += 1;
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
    async fn skipped_records_are_counted() {
        let options = TableOptions { skips_undecodable: true, ..TableOptions::default() };
        let mut rows = Rows::new(&options);
        for value in [Some(&b"ping"[..]), None, Some(&b"\xff"[..]), Some(&b"{}"[..])] {
            let line = rows.line(&hit(0, value)).await.unwrap();
            serde_json::from_slice::<serde_json::Value>(line).unwrap();
        }
        assert_eq!(rows.skipped(), 2);
    }
}
