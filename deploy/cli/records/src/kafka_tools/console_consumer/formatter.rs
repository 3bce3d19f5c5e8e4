//! Formats records for `kafka-console-consumer` and `kafka-console-share-consumer`.

use std::io::{self, Write};

use ottla_protocol::record_batch::TimestampType;

use super::deserializer::Deserializer;
use crate::commands::consume::Shown;
use crate::commands::log::InternalTopic;
use crate::output::misuse;
use crate::properties::Properties;

/// The properties that [`Formatter::new`] reads.
const KEYS: [&str; 15] = [
    "headers.deserializer",
    "headers.separator",
    "key.deserializer",
    "key.separator",
    "line.separator",
    "null.literal",
    "print.delivery",
    "print.epoch",
    "print.headers",
    "print.key",
    "print.offset",
    "print.partition",
    "print.timestamp",
    "print.value",
    "value.deserializer",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Default,
    NoOp,
    /// The records of an internal topic whose type is within these two.
    Internal(InternalTopic, i16, i16),
}

impl Kind {
    fn of_class(class: &str) -> anyhow::Result<Self> {
        use InternalTopic::{Offsets, ShareState, Transactions};
        match class.rsplit(['.', '$']).next() {
            Some("DefaultMessageFormatter") => Ok(Self::Default),
            Some("NoOpMessageFormatter") => Ok(Self::NoOp),
            Some("OffsetsMessageFormatter") => Ok(Self::Internal(Offsets, 0, 1)),
            Some("GroupMetadataMessageFormatter") => Ok(Self::Internal(Offsets, 2, 2)),
            Some("ShareGroupMessageFormatter") => Ok(Self::Internal(Offsets, 10, 15)),
            Some("TransactionLogMessageFormatter") => Ok(Self::Internal(Transactions, 0, 0)),
            Some("ShareGroupStateMessageFormatter") => Ok(Self::Internal(ShareState, 0, 1)),
            _ => Err(misuse(format!(
                "--formatter {class} is not offered; DefaultMessageFormatter, \
                 NoOpMessageFormatter and Kafka's formatters for the internal topics are"
            ))),
        }
    }
}

/// The parts of a record to print, from the properties of Kafka's `DefaultMessageFormatter`.
#[derive(Debug)]
pub(crate) struct Formatter {
    kind: Kind,
    timestamp: bool,
    partition: bool,
    offset: bool,
    delivery: bool,
    epoch: bool,
    headers: bool,
    key: bool,
    value: bool,
    key_separator: String,
    line_separator: String,
    headers_separator: String,
    null_literal: String,
    key_deserializer: Deserializer,
    value_deserializer: Deserializer,
    headers_deserializer: Deserializer,
}

impl Formatter {
    /// Finds a formatter by the name of its Java class. Without a name, returns Kafka's default.
    ///
    /// # Errors
    /// If the formatter or a deserializer is unknown.
    pub(crate) fn new(class: Option<&str>, properties: &Properties) -> anyhow::Result<Self> {
        let deserializer = |key: &str| match properties.get(key) {
            Some(class) => Deserializer::of_class(&class),
            None => Ok(Deserializer::Bytes),
        };
        let kind = class.map_or(Ok(Kind::Default), Kind::of_class)?;
        properties.warn_of_others(if kind == Kind::Default { &KEYS } else { &[] });
        Ok(Self {
            kind,
            timestamp: properties.is_true("print.timestamp", false),
            partition: properties.is_true("print.partition", false),
            offset: properties.is_true("print.offset", false),
            delivery: properties.is_true("print.delivery", false),
            epoch: properties.is_true("print.epoch", false),
            headers: properties.is_true("print.headers", false),
            key: properties.is_true("print.key", false),
            value: properties.is_true("print.value", true),
            key_separator: properties.text("key.separator", "\t"),
            line_separator: properties.text("line.separator", "\n"),
            headers_separator: properties.text("headers.separator", ","),
            null_literal: properties.text("null.literal", "null"),
            key_deserializer: deserializer("key.deserializer")?,
            value_deserializer: deserializer("value.deserializer")?,
            headers_deserializer: deserializer("headers.deserializer")?,
        })
    }

    pub(crate) fn write(&self, to: &mut dyn Write, shown: &Shown<'_>) -> io::Result<()> {
        let record = &shown.record;
        match (self.kind, record.key) {
            (Kind::Default, _) => {}
            (Kind::NoOp, _) | (Kind::Internal(..), None) => return Ok(()),
            (Kind::Internal(topic, first, last), Some(key)) => {
                let decoded = topic.decode(key, record.value).map_err(|error| {
                    let text =
                        format!("cannot read the record at offset {}: {error}", record.offset);
                    io::Error::new(io::ErrorKind::InvalidData, text)
                })?;
                // Like Kafka's, it ends no line.
                let wanted = decoded.filter(|it| (first..=last).contains(&it.kind));
                return wanted.map_or(Ok(()), |it| to.write_all(it.formatted().as_bytes()));
            }
        }
        let mut first = true;
        let mut column = |to: &mut dyn Write| {
            let separator = if first { "" } else { self.key_separator.as_str() };
            first = false;
            to.write_all(separator.as_bytes())
        };
        if self.timestamp {
            column(to)?;
            let kind = match shown.batch.timestamp_type() {
                TimestampType::CreateTime => "CreateTime",
                TimestampType::LogAppendTime => "LogAppendTime",
            };
            write!(to, "{kind}:{}", record.timestamp)?;
        }
        if self.partition {
            column(to)?;
            write!(to, "Partition:{}", shown.partition.partition)?;
        }
        if self.offset {
            column(to)?;
            write!(to, "Offset:{}", record.offset)?;
        }
        if self.delivery {
            column(to)?;
            match shown.delivery_count {
                Some(count) => write!(to, "Delivery:{count}")?,
                None => write!(to, "Delivery:NOT_PRESENT")?,
            }
        }
        if self.epoch {
            // Kafka's tools do not pass the leader epoch to their formatter.
            column(to)?;
            write!(to, "Epoch:NOT_PRESENT")?;
        }
        if self.headers {
            column(to)?;
            self.write_headers(to, shown)?;
        }
        let parts = [
            (self.key, record.key, self.key_deserializer),
            (self.value, record.value, self.value_deserializer),
        ];
        for (wanted, part, deserializer) in parts {
            if wanted {
                column(to)?;
                self.write_part(to, part, deserializer)?;
            }
        }
        to.write_all(self.line_separator.as_bytes())
    }

    fn write_headers(&self, to: &mut dyn Write, shown: &Shown<'_>) -> io::Result<()> {
        if shown.record.headers.is_empty() {
            return to.write_all(b"NO_HEADERS");
        }
        for (index, (key, value)) in shown.record.headers.iter().enumerate() {
            if index > 0 {
                to.write_all(self.headers_separator.as_bytes())?;
            }
            to.write_all(key)?;
            to.write_all(b":")?;
            self.write_part(to, value, self.headers_deserializer)?;
        }
        Ok(())
    }

    fn write_part(
        &self,
        to: &mut dyn Write,
        part: Option<&[u8]>,
        deserializer: Deserializer,
    ) -> io::Result<()> {
        match part {
            Some(bytes) => to.write_all(&deserializer.text_of(bytes)?),
            None => to.write_all(self.null_literal.as_bytes()),
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_common::types::TopicPartition;
    use ottla_protocol::record_batch::RecordBatch;
    use ottla_protocol::records::{BatchBuilder, BatchOptions, RecordHeader, RecordLimits};

    use super::*;

    fn printed(texts: &[&str]) -> String {
        let texts: Vec<String> = texts.iter().map(|text| (*text).to_owned()).collect();
        let formatter = Formatter::new(None, &Properties::new(None, &texts).unwrap()).unwrap();
        let mut builder = BatchBuilder::new(BatchOptions::default());
        let headers = [RecordHeader::new("h1", "a"), RecordHeader::new("h2", "b")];
        builder.append(1_795_370_335_553, Some(b"k9"), Some(b"v9"), &headers).unwrap();
        builder.append(1_795_370_335_554, None, Some(b"v"), &[]).unwrap();
        let batch = RecordBatch::parse_one(builder.build().unwrap()).unwrap();
        let partition = TopicPartition::new("t", 4);
        let mut to = Vec::new();
        for record in batch.record_buffer(RecordLimits::default()).unwrap().views() {
            let shown = Shown {
                partition: &partition,
                batch: &batch.header,
                record: record.unwrap(),
                delivery_count: None,
            };
            formatter.write(&mut to, &shown).unwrap();
        }
        String::from_utf8(to).unwrap()
    }

    #[test]
    fn a_formatter_that_is_not_known_is_an_error_that_names_those_that_are() {
        let new = |class| Formatter::new(Some(class), &Properties::default());
        assert!(new("kafka.tools.DefaultMessageFormatter").is_ok());
        let error = new("com.example.Mine").unwrap_err().to_string();
        assert!(error.contains("com.example.Mine") && error.contains("Default"), "{error}");
    }

    #[test]
    fn a_record_is_printed_as_kafka_prints_it() {
        assert_eq!(printed(&[]), "v9\nv\n");
        assert_eq!(printed(&["print.key=true", "key.separator=-"]), "k9-v9\nnull-v\n");
        let all = ["timestamp", "partition", "offset", "delivery", "epoch", "headers", "key"];
        let all: Vec<String> = all.iter().map(|part| format!("print.{part}=true")).collect();
        let all: Vec<&str> = all.iter().map(String::as_str).collect();
        assert_eq!(
            printed(&all),
            "CreateTime:1795370335553\tPartition:4\tOffset:0\tDelivery:NOT_PRESENT\t\
             Epoch:NOT_PRESENT\th1:a,h2:b\tk9\tv9\n\
             CreateTime:1795370335554\tPartition:4\tOffset:1\tDelivery:NOT_PRESENT\t\
             Epoch:NOT_PRESENT\tNO_HEADERS\tnull\tv\n"
        );
    }
}
