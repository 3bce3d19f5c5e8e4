//! Turns the lines of the input into records, and says where they may not be what was meant.

use anyhow::Context as _;
use bytes::Bytes;
use ottla_client::producer::ProducerRecord;
use ottla_common::quantities::count_of;
use ottla_operations::record_text::JsonRecord;

use super::formatted_json;
use super::placement::Placement;
use super::{
    Chunks, Delimiter, IN_1970, ProduceArguments, Sender, from_stdin, in_seconds, is_in_1970,
    with_whole,
};

/// Lines with the same oddity: how many, and where the first one is.
#[derive(Default)]
struct Odd(Option<(u64, String)>);

impl Odd {
    fn add(&mut self, count: u64, place: impl FnOnce() -> String) {
        self.0.get_or_insert_with(|| (0, place())).0 += count;
    }

    fn warn(&self, what: &str) {
        if let Some((count, first)) = &self.0 {
            eprintln!("Warning: {} {what} (first: {first})", count_of(*count, "line"));
        }
    }
}

pub(super) struct Lines<'a> {
    arguments: &'a ProduceArguments,
    template: ProducerRecord<'a>,
    /// With it, each line is a whole record.
    placement: Option<Placement>,
    has_noted_decoded: bool,
    unsplit: Odd,
    quoted: Odd,
    in_seconds: Odd,
    in_1970: Odd,
    /// Empty lines that became records.
    empty: Odd,
    /// Those since the last other line. At the end of a file they are no records.
    held: Odd,
}

impl<'a> Lines<'a> {
    pub(super) fn new(
        arguments: &'a ProduceArguments,
        template: ProducerRecord<'a>,
        placement: Option<Placement>,
    ) -> Self {
        let [unsplit, quoted, in_seconds, in_1970, empty, held] = Default::default();
        Self {
            arguments,
            template,
            placement,
            has_noted_decoded: false,
            unsplit,
            quoted,
            in_seconds,
            in_1970,
            empty,
            held,
        }
    }

    pub(super) async fn send(mut self, sender: &mut Sender) -> anyhow::Result<()> {
        let sent = self.send_all(sender).await;
        self.unsplit.warn("without the key separator became records without a key");
        self.quoted.warn("began with a quote, which is now in the key: -K does not read CSV");
        self.empty.warn("without text became records with an empty value");
        self.in_seconds.warn("had ten digits in timestamp_ms, which were taken as seconds");
        self.in_1970.warn(&format!("had a timestamp_ms {IN_1970}"));
        sent
    }

    async fn send_all(&mut self, sender: &mut Sender) -> anyhow::Result<()> {
        let arguments = self.arguments;
        let delimiter = arguments.delimiter.clone().map(Bytes::from);
        let delimiter = delimiter.map_or(Delimiter::Line, Delimiter::Exact);
        let mut chunks = Chunks::open(arguments.files.clone(), delimiter);
        let mut next = match arguments.files.is_empty() {
            true => from_stdin(chunks.next()).await?,
            false => chunks.next().await?,
        };
        let holds_json = arguments.schemas.schema.is_some() && !arguments.tombstone;
        let skips_blank = holds_json || self.placement.is_some();
        let may_be_unmeant = !arguments.tombstone && arguments.delimiter.is_none();
        let (mut number, mut has_text) = (0, false);
        while let Some(chunk) = next {
            if chunk.is_first {
                if arguments.expects_text() {
                    chunk.check_is_text().map_err(with_whole)?;
                    formatted_json::refuse(&chunk, &mut chunks).await?;
                }
                (number, self.held) = (0, Odd::default());
            }
            for line in chunk.records() {
                number += 1;
                let place = || chunk.place(number);
                let lacks_key =
                    |separator: &String| split_key(line, separator.as_bytes()).0.is_none();
                if line.trim_ascii().is_empty()
                    && (skips_blank || arguments.key_separator.as_ref().is_some_and(lacks_key))
                {
                    continue;
                }
                if line.is_empty() && may_be_unmeant {
                    self.held.add(1, place);
                    continue;
                }
                has_text = true;
                if self.held.0.is_some() {
                    self.send_held(sender).await?;
                }
                match self.placement.is_some() {
                    true => self.send_record(sender, line, &place).await.with_context(place)?,
                    false => self.send_value(sender, line, &place).await.with_context(place)?,
                }
            }
            next = chunks.next().await?;
        }
        // `echo | ottla produce` asks for an empty record.
        if has_text { Ok(()) } else { self.send_held(sender).await }
    }

    async fn send_held(&mut self, sender: &mut Sender) -> anyhow::Result<()> {
        let Some((count, first)) = self.held.0.take() else { return Ok(()) };
        for _ in 0..count {
            self.send_value(sender, b"", &String::new).await.with_context(|| first.clone())?;
        }
        self.empty.add(count, || first);
        Ok(())
    }

    async fn send_record(
        &mut self,
        sender: &mut Sender,
        line: &[u8],
        place: &dyn Fn() -> String,
    ) -> anyhow::Result<()> {
        let parsed = JsonRecord::parse(line).map_err(anyhow::Error::msg)?;
        if parsed.has_decoded && !std::mem::replace(&mut self.has_noted_decoded, true) {
            eprintln!(
                "Note: records are written with their bytes; changes to their decoded keys and \
                 values have no effect"
            );
        }
        let template = self.template;
        let headers = [parsed.headers.as_slice(), template.headers].concat();
        let mut record = parsed.record(template, &headers);
        if !parsed.is_copy
            && template.timestamp_ms.is_none()
            && let Some(meant_ms) = record.timestamp_ms.and_then(in_seconds)
        {
            record.timestamp_ms = Some(meant_ms);
            self.in_seconds.add(1, place);
        }
        if template.timestamp_ms.is_none() && record.timestamp_ms.is_some_and(is_in_1970) {
            self.in_1970.add(1, place);
        }
        if let (None, Some(placement)) = (template.partition, &mut self.placement) {
            record.partition = placement.of(&record).await?;
        }
        sender.send(record).await
    }

    async fn send_value(
        &mut self,
        sender: &mut Sender,
        line: &[u8],
        place: &dyn Fn() -> String,
    ) -> anyhow::Result<()> {
        let arguments = self.arguments;
        let (key, value) = match &arguments.key_separator {
            Some(separator) => split_key(line, separator.as_bytes()),
            None => (None, line),
        };
        if arguments.key_separator.is_some() && key.is_none() {
            self.unsplit.add(1, place);
        }
        if matches!(arguments.key_separator.as_deref(), Some("," | ";"))
            && key.is_some_and(|key| key.starts_with(b"\""))
        {
            self.quoted.add(1, place);
        }
        let (key, value) = (arguments.key(key)?, arguments.value(value)?);
        let (key, value) = (key.as_deref().or(self.template.key), value.as_deref());
        sender.send(ProducerRecord { key, value, ..self.template }).await
    }
}

/// Splits a line at the first separator.
fn split_key<'a>(line: &'a [u8], separator: &[u8]) -> (Option<&'a [u8]>, &'a [u8]) {
    match line.windows(separator.len()).position(|window| window == separator) {
        Some(at) => (Some(&line[..at]), &line[at + separator.len()..]),
        None => (None, line),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_split_at_the_first_separator() {
        assert_eq!(split_key(b"k::v::w", b"::"), (Some(&b"k"[..]), &b"v::w"[..]));
        assert_eq!(split_key(b"no key", b"\t"), (None, &b"no key"[..]));
    }
}
