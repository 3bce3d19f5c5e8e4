//! Prints records by a template, or as JSON.

use std::io::{self, Write};

use super::Shown;
use crate::commands::encoding::Encoding;

/// A format with placeholders for the parts of a record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Template {
    pieces: Vec<Piece>,
    pub key_encoding: Encoding,
    pub value_encoding: Encoding,
    /// Stands for a null key or value.
    pub null: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Piece {
    Text(Vec<u8>),
    Topic,
    Partition,
    Offset,
    Timestamp,
    Key,
    Value,
    Headers,
    KeySize,
    ValueSize,
    DeliveryCount,
}

impl Template {
    /// Parses the value of `--format`. An unknown placeholder is an error; an unknown backslash
    /// escape stands for the escaped character.
    pub(crate) fn new(text: &str) -> Result<Self, String> {
        let mut pieces = Vec::new();
        let mut plain = Vec::new();
        let mut chars = text.chars();
        while let Some(c) = chars.next() {
            let piece = match (c, if c == '%' || c == '\\' { chars.next() } else { None }) {
                ('\\', Some(escaped)) => {
                    let c = match escaped {
                        'n' => '\n',
                        't' => '\t',
                        'r' => '\r',
                        '0' => '\0',
                        other => other,
                    };
                    push_char(&mut plain, c);
                    continue;
                }
                ('%', Some('%')) => {
                    plain.push(b'%');
                    continue;
                }
                ('%', Some(letter)) => piece(letter)?,
                ('%', None) => {
                    return Err(
                        "--format ends in a single %; write %% for a percent sign".to_owned()
                    );
                }
                (c, _) => {
                    push_char(&mut plain, c);
                    continue;
                }
            };
            if !plain.is_empty() {
                pieces.push(Piece::Text(std::mem::take(&mut plain)));
            }
            pieces.push(piece);
        }
        if pieces.is_empty() && is_of_other_tool(text) {
            return Err(format!(
                "--format {text:?} has no placeholder, so it would print nothing of the records; \
                 --json prints JSON, and --format '%k,%s\\n' prints keys and values"
            ));
        }
        if !plain.is_empty() {
            pieces.push(Piece::Text(plain));
        }
        Ok(Self { pieces, ..Self::default() })
    }

    pub(crate) fn has_key(&self) -> bool {
        self.pieces.contains(&Piece::Key)
    }

    pub(crate) fn has_value(&self) -> bool {
        self.pieces.contains(&Piece::Value)
    }

    pub(crate) fn has_delivery_count(&self) -> bool {
        self.pieces.contains(&Piece::DeliveryCount)
    }

    /// Prints a record. The size of a null key or value is -1, and so is an unknown delivery count.
    pub(crate) fn write(&self, to: &mut dyn Write, shown: &Shown<'_>) -> io::Result<()> {
        let record = &shown.record;
        let size = |part: Option<&[u8]>| part.map_or(-1, |bytes| bytes.len() as i64);
        let write_part = |to: &mut dyn Write, part: Option<&[u8]>, encoding: Encoding| match part {
            Some(bytes) => to.write_all(&encoding.show(bytes)),
            None => to.write_all(self.null.as_bytes()),
        };
        for piece in &self.pieces {
            match piece {
                Piece::Text(text) => to.write_all(text)?,
                Piece::Value => write_part(to, record.value, self.value_encoding)?,
                Piece::Key => write_part(to, record.key, self.key_encoding)?,
                Piece::Topic => write!(to, "{}", shown.partition.topic)?,
                Piece::Partition => write!(to, "{}", shown.partition.partition)?,
                Piece::Offset => write!(to, "{}", record.offset)?,
                Piece::Timestamp => write!(to, "{}", record.timestamp)?,
                Piece::KeySize => write!(to, "{}", size(record.key))?,
                Piece::ValueSize => write!(to, "{}", size(record.value))?,
                Piece::DeliveryCount => write!(to, "{}", shown.delivery_count.unwrap_or(-1))?,
                Piece::Headers => write_headers(to, shown)?,
            }
        }
        Ok(())
    }
}

/// The name of a format, such as `json`, or a template with braces or dollar signs. A mark for each
/// record, such as `.` or `x\n`, is neither.
fn is_of_other_tool(text: &str) -> bool {
    const NAMES: [&str; 7] = ["avro", "csv", "json", "jsonl", "ndjson", "raw", "tsv"];
    let is_name = text.chars().all(|c| c.is_ascii_alphanumeric() || "-_=".contains(c))
        || NAMES.iter().any(|name| text.trim_end_matches("\\n").eq_ignore_ascii_case(name));
    let letters = text.chars().filter(char::is_ascii_alphabetic).count();
    letters > 1 && (is_name || text.contains(['{', '$']))
}

fn push_char(text: &mut Vec<u8>, c: char) {
    text.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
}

fn piece(letter: char) -> Result<Piece, String> {
    match letter {
        't' => Ok(Piece::Topic),
        'p' => Ok(Piece::Partition),
        'o' => Ok(Piece::Offset),
        'T' => Ok(Piece::Timestamp),
        'k' => Ok(Piece::Key),
        's' | 'v' => Ok(Piece::Value),
        'h' => Ok(Piece::Headers),
        'd' => Ok(Piece::DeliveryCount),
        'K' => Ok(Piece::KeySize),
        'S' => Ok(Piece::ValueSize),
        other => {
            Err(format!("--format: unknown placeholder %{other} (see \"ottla consume --help\")"))
        }
    }
}

/// `key=value,key=value`.
fn write_headers(to: &mut dyn Write, shown: &Shown<'_>) -> io::Result<()> {
    for (index, (key, value)) in shown.record.headers.iter().enumerate() {
        if index > 0 {
            to.write_all(b",")?;
        }
        to.write_all(key)?;
        to.write_all(b"=")?;
        to.write_all(value.unwrap_or_default())?;
    }
    Ok(())
}

/// Prints a record as one line of JSON, which `ottla produce --input-format json` reads.
pub(crate) fn write_json(to: &mut dyn Write, shown: &Shown<'_>) -> io::Result<()> {
    shown.line().write(to)
}

#[cfg(test)]
mod tests {
    use ottla_common::types::TopicPartition;
    use ottla_protocol::record_batch::RecordBatch;
    use ottla_protocol::records::{BatchBuilder, BatchOptions, RecordHeader, RecordLimits};
    use serde_json::{Value, json};

    use super::*;

    fn printed(write: impl Fn(&mut dyn Write, &Shown<'_>) -> io::Result<()>) -> String {
        let mut builder =
            BatchBuilder::new(BatchOptions { base_offset: 5, ..BatchOptions::default() });
        let headers = [RecordHeader::new("a", "1"), RecordHeader::new("b", "2")];
        builder.append(77, Some(b"key"), Some(&[0xff]), &headers).unwrap();
        builder.append(78, None, Some(b"value"), &[]).unwrap();
        let batch = RecordBatch::parse_one(builder.build().unwrap()).unwrap();
        let buffer = batch.record_buffer(RecordLimits::default()).unwrap();
        let partition = TopicPartition::new("t", 3);
        let mut to = Vec::new();
        for record in buffer.views() {
            let record = record.unwrap();
            let shown =
                Shown { partition: &partition, batch: &batch.header, record, delivery_count: None };
            write(&mut to, &shown).unwrap();
        }
        String::from_utf8_lossy(&to).into_owned()
    }

    #[test]
    fn the_name_of_a_format_is_no_template() {
        for text in ["json", "CSV", "json-lines", "json\\n", "$key", "{{.Value}}", "{value}\\n"] {
            assert!(Template::new(text).unwrap_err().contains("--json"), "{text}");
        }
        for text in ["", ".", "x\\n", "done\\n", "{\"v\":\"%s\"}"] {
            assert!(Template::new(text).is_ok(), "{text}");
        }
    }

    #[test]
    fn a_template_has_placeholders_for_parts() {
        let template = Template::new("%t/%p@%o %T %k[%K] %S%% %h\\n").unwrap();
        assert_eq!(
            printed(|to, shown| template.write(to, shown)),
            "t/3@5 77 key[3] 1% a=1,b=2\nt/3@6 78 [-1] 5% \n"
        );
        assert!(Template::new("%z").is_err());
        assert!(Template::new("%").is_err());
    }

    #[test]
    fn json_holds_everything() {
        let text = printed(write_json);
        let lines: Vec<Value> =
            text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert_eq!(
            lines,
            [
                json!({"topic": "t", "partition": 3, "offset": 5, "timestamp_ms": 77, "key": "key",
                    "value_base64": "/w==",
                    "headers": [{"key": "a", "value": "1"}, {"key": "b", "value": "2"}]}),
                json!({"topic": "t", "partition": 3, "offset": 6, "timestamp_ms": 78, "key": null,
                    "value": "value"}),
            ]
        );
    }
}
