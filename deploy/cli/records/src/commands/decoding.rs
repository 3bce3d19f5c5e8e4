//! Prints records whose keys and values have schemas, for `ottla consume` and `ottla search`.

use std::io::{self, Write};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::FutureExt;
use ottla_common::tasks;
use ottla_common::types::TopicPartition;
use ottla_operations::record_text::RecordLine;
use ottla_operations::registry::{Decoded, Decoder, Part, RegistryClient};
use ottla_protocol::record_batch::BatchHeader;
use ottla_protocol::records::RecordView;
use tokio::runtime::Handle;

use crate::output::printable;

/// A record to print, with its partition and batch.
pub(crate) struct Shown<'a> {
    pub partition: &'a TopicPartition,
    pub batch: &'a BatchHeader,
    pub record: RecordView<'a>,
    /// In a share group; 1 for the first delivery.
    pub delivery_count: Option<i16>,
}

impl Shown<'_> {
    pub(super) fn line(&self) -> RecordLine<'_> {
        RecordLine {
            topic: &self.partition.topic,
            partition: self.partition.partition,
            offset: self.record.offset,
            timestamp_ms: self.record.timestamp,
            key: self.record.key,
            value: self.record.value,
            headers: self.record.headers.iter().collect(),
            delivery_count: self.delivery_count,
            ..RecordLine::default()
        }
    }
}

type WriteRecord<'a> = &'a dyn Fn(&mut dyn Write, &Shown<'_>) -> io::Result<()>;

pub(crate) struct Decoding {
    pub decoder: Option<Decoder>,
    /// For the key and the value: whether to leave it alone, whatever it looks like.
    pub keeps_bytes: [bool; 2],
    is_json: bool,
    has_warned: AtomicBool,
}

impl Decoding {
    /// Without a registry, records are printed as they are.
    pub(crate) fn new(registry: Option<RegistryClient>, is_json: bool) -> Self {
        let decoder = registry.map(Decoder::new);
        Self { decoder, keeps_bytes: [false; 2], is_json, has_warned: AtomicBool::new(false) }
    }

    /// Prints a record with `write`. As text, the decoded key and value replace the bytes. As JSON
    /// they are extra fields, so that `ottla produce` still writes the same bytes from the line.
    pub(crate) fn write(
        &self,
        to: &mut dyn Write,
        shown: &Shown<'_>,
        write: WriteRecord<'_>,
    ) -> io::Result<()> {
        let Some(decoder) = &self.decoder else { return write(to, shown) };
        let [keeps_key, keeps_value] = self.keeps_bytes;
        let key = if keeps_key { None } else { self.decode(decoder, shown, Part::Key) };
        let value = if keeps_value { None } else { self.decode(decoder, shown, Part::Value) };
        if self.is_json {
            return RecordLine { decoded: [key.as_ref(), value.as_ref()], ..shown.line() }
                .write(to);
        }
        let [key, value] = [&key, &value].map(|it| it.as_ref().map(|it| it.json.as_bytes()));
        let (key, value) = (key.or(shown.record.key), value.or(shown.record.value));
        write(to, &Shown { record: RecordView { key, value, ..shown.record }, ..*shown })
    }

    /// Blocks while a schema is fetched.
    fn decode(&self, decoder: &Decoder, shown: &Shown<'_>, part: Part) -> Option<Decoded> {
        let mut decoding = pin!(decoder.decode_view(&shown.partition.topic, &shown.record, part));
        let at_once = decoding.as_mut().now_or_never();
        let waited = || tasks::block_in_place(|| Handle::current().block_on(decoding));
        let reason = match at_once.unwrap_or_else(waited)? {
            Ok(decoded) => return Some(decoded),
            Err(reason) => reason,
        };
        if !self.has_warned.swap(true, Ordering::Relaxed) {
            eprintln!(
                "Warning: cannot decode the {} at offset {} of {}; it and others like it are \
                 printed as they are: {}",
                if part == Part::Key { "key" } else { "value" },
                shown.record.offset,
                shown.partition,
                printable(&reason)
            );
        }
        None
    }
}
