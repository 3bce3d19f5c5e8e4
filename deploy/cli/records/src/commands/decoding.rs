//! Prints records whose keys and values have schemas, for `ottla consume` and `ottla search`.

use std::io::{self, Write};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::FutureExt;
use ottla_common::tasks;
use ottla_common::types::TopicPartition;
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

type WriteRecord<'a> = &'a dyn Fn(&mut dyn Write, &Shown<'_>) -> io::Result<()>;

pub(crate) struct Decoding {
    pub decoder: Option<Decoder>,
    is_json: bool,
    has_warned: AtomicBool,
}

impl Decoding {
    /// Without a registry, records are printed as they are.
    pub(crate) fn new(registry: Option<RegistryClient>, is_json: bool) -> Self {
        Self { decoder: registry.map(Decoder::new), is_json, has_warned: AtomicBool::new(false) }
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
        let [key, value] = [Part::Key, Part::Value].map(|part| self.decode(decoder, shown, part));
        if !self.is_json {
            let [key, value] = [&key, &value].map(|it| it.as_ref().map(|it| it.json.as_bytes()));
            let (key, value) = (key.or(shown.record.key), value.or(shown.record.value));
            return write(
                to,
                &Shown { record: RecordView { key, value, ..shown.record }, ..*shown },
            );
        }
        let mut line = Vec::new();
        write(&mut line, shown)?;
        // The decoded text is spliced in, since parsing it would round large numbers.
        to.write_all(line.trim_ascii_end().strip_suffix(b"}").unwrap_or_default())?;
        for (name, decoded) in [("key", key), ("value", value)] {
            let Some(Decoded { json, schema_id, .. }) = decoded else { continue };
            write!(to, ",\"{name}_json\":{json}")?;
            if let Some(id) = schema_id {
                write!(to, ",\"{name}_schema_id\":{id}")?;
            }
        }
        to.write_all(b"}\n")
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
