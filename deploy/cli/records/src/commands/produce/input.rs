//! Splits the input into records, on its own thread, because reads block. A chunk holds the
//! complete records of one read; `ottla produce` and `kafka-console-producer` send them.

use std::collections::VecDeque;
use std::fs::File;
use std::io::Read;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context;
use bytes::{Bytes, BytesMut};
use ottla_common::text::TextStream;
use tokio::sync::mpsc;

use crate::packed;

const READ_SIZE: usize = 1 << 20;
/// Chunks that may wait to be sent.
const CHUNKS_WAITING_MAX: usize = 4;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Delimiter {
    /// The end of a line, as Java reads them: `\n`, `\r\n` or `\r`.
    Line,
    /// These bytes, and no others.
    Exact(Bytes),
}

impl Delimiter {
    /// Where the first delimiter begins and ends.
    fn find(&self, bytes: &[u8]) -> Option<(usize, usize)> {
        match self {
            Self::Line => {
                let at = memchr::memchr2(b'\n', b'\r', bytes)?;
                let is_pair = bytes[at..].starts_with(b"\r\n");
                Some((at, at + 1 + usize::from(is_pair)))
            }
            Self::Exact(delimiter) => {
                let at = memchr::memmem::find(bytes, delimiter)?;
                Some((at, at + delimiter.len()))
            }
        }
    }

    /// Where the last delimiter ends; 0 if there is none.
    fn last_end(&self, bytes: &[u8]) -> usize {
        match self {
            Self::Line => memchr::memrchr2(b'\n', b'\r', bytes).map_or(0, |at| at + 1),
            Self::Exact(delimiter) => {
                memchr::memmem::rfind(bytes, delimiter).map_or(0, |at| at + delimiter.len())
            }
        }
    }
}

/// Complete records of one input.
#[derive(Debug)]
pub(crate) struct Chunk {
    bytes: Bytes,
    delimiter: Delimiter,
    source: Arc<str>,
    /// Whether it is the first of its input, so that lines are counted from 1.
    pub is_first: bool,
}

impl Chunk {
    /// The records, without their delimiters. The end of the input also ends a record.
    pub(crate) fn records(&self) -> impl Iterator<Item = &[u8]> {
        let (mut rest, delimiter) = (&self.bytes[..], &self.delimiter);
        std::iter::from_fn(move || {
            if rest.is_empty() {
                return None;
            }
            let (end, next) = delimiter.find(rest).unwrap_or((rest.len(), rest.len()));
            let record = &rest[..end];
            rest = &rest[next..];
            Some(record)
        })
    }

    /// Fails if this chunk begins an input that is compressed, or otherwise known to be no text.
    pub(crate) fn check_is_text(&self) -> anyhow::Result<()> {
        if self.is_first { packed::check(&self.source, &self.bytes) } else { Ok(()) }
    }

    /// A place in the input, for errors: `FILE line 3`.
    pub(crate) fn place(&self, line: u64) -> String {
        let unit = if self.delimiter == Delimiter::Line { "line" } else { "record" };
        format!("{} {unit} {line}", self.source)
    }
}

/// The chunks of files, or of standard input.
pub(crate) struct Chunks {
    chunks: mpsc::Receiver<anyhow::Result<Chunk>>,
    /// Received for a look ahead, and not yet returned.
    ahead: VecDeque<anyhow::Result<Chunk>>,
}

impl Chunks {
    /// Starts to read. A file that cannot be read ends the input after the files before it.
    pub(crate) fn open(files: Vec<PathBuf>, delimiter: Delimiter) -> Self {
        let (sender, chunks) = mpsc::channel(CHUNKS_WAITING_MAX);
        std::thread::spawn(move || {
            let read = match files.as_slice() {
                [] => Reading::new("standard input", &delimiter, &sender)
                    .run(TextStream::new(std::io::stdin().lock())),
                files => files.iter().try_for_each(|file| {
                    let name = file.display().to_string();
                    let opened = File::open(file).with_context(|| format!("cannot open {name}"))?;
                    Reading::new(&name, &delimiter, &sender).run(TextStream::new(opened))
                }),
            };
            if let Err(error) = read {
                drop(sender.blocking_send(Err(error)));
            }
        });
        Self { chunks, ahead: VecDeque::new() }
    }

    /// The next chunk; `None` at the end.
    pub(crate) async fn next(&mut self) -> anyhow::Result<Option<Chunk>> {
        match self.ahead.pop_front() {
            Some(chunk) => chunk.map(Some),
            None => self.chunks.recv().await.transpose(),
        }
    }

    /// A later chunk of the present input, counted from 0. [`Self::next`] still returns it.
    pub(super) async fn peek(&mut self, index: usize) -> Option<&Chunk> {
        while self.ahead.len() <= index {
            self.ahead.push_back(self.chunks.recv().await?);
        }
        self.ahead.get(index)?.as_ref().ok().filter(|chunk| !chunk.is_first)
    }
}

/// One input that is cut into chunks.
struct Reading<'a> {
    source: Arc<str>,
    delimiter: &'a Delimiter,
    chunks: &'a mpsc::Sender<anyhow::Result<Chunk>>,
    is_first: bool,
}

impl<'a> Reading<'a> {
    fn new(
        source: &str,
        delimiter: &'a Delimiter,
        chunks: &'a mpsc::Sender<anyhow::Result<Chunk>>,
    ) -> Self {
        Self { source: source.into(), delimiter, chunks, is_first: true }
    }

    /// Passes on complete records immediately, so that typed lines are sent without delay.
    fn run(mut self, mut input: impl Read) -> anyhow::Result<()> {
        let mut rest = BytesMut::new();
        let mut buffer = vec![0; READ_SIZE];
        // A line that ended in `\r` was sent before it was known whether `\n` follows.
        let mut may_skip_newline = false;
        loop {
            let count = match input.read(&mut buffer) {
                Ok(count) => count,
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => continue,
                Err(error) => {
                    return Err(error).with_context(|| format!("cannot read {}", self.source));
                }
            };
            if count == 0 {
                self.send(rest.freeze());
                return Ok(());
            }
            let read = &buffer[..count];
            let read = read.strip_prefix(b"\n").filter(|_| may_skip_newline).unwrap_or(read);
            rest.extend_from_slice(read);
            let whole = rest.split_to(self.delimiter.last_end(&rest)).freeze();
            let ends_in_return = rest.is_empty() && whole.ends_with(b"\r");
            may_skip_newline = *self.delimiter == Delimiter::Line && ends_in_return;
            if !self.send(whole) {
                return Ok(());
            }
        }
    }

    /// Returns false if the receiver is gone.
    fn send(&mut self, bytes: Bytes) -> bool {
        if bytes.is_empty() {
            return true;
        }
        let (source, delimiter) = (Arc::clone(&self.source), self.delimiter.clone());
        let is_first = std::mem::take(&mut self.is_first);
        self.chunks.blocking_send(Ok(Chunk { bytes, delimiter, source, is_first })).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a few bytes at a time, like a slow pipe.
    struct ChunkedReader(&'static [u8], usize);

    impl Read for ChunkedReader {
        fn read(&mut self, to: &mut [u8]) -> std::io::Result<usize> {
            let (now, rest) = self.0.split_at(self.1.min(self.0.len()));
            to[..now.len()].copy_from_slice(now);
            self.0 = rest;
            Ok(now.len())
        }
    }

    async fn records(text: &'static [u8], step: usize, delimiter: Delimiter) -> Vec<String> {
        let (sender, chunks) = mpsc::channel(1);
        std::thread::spawn(move || {
            Reading::new("text", &delimiter, &sender).run(ChunkedReader(text, step)).unwrap();
        });
        let mut chunks = Chunks { chunks, ahead: VecDeque::new() };
        let mut records = Vec::new();
        while let Some(chunk) = chunks.next().await.unwrap() {
            records.extend(chunk.records().map(|r| String::from_utf8_lossy(r).into_owned()));
        }
        records
    }

    #[tokio::test]
    async fn lines_end_as_on_every_system_however_the_bytes_arrive() {
        for step in 1..8 {
            let found = records(b"a\r\nb\n\r\nc\rd\r\r\ne", step, Delimiter::Line).await;
            assert_eq!(found, ["a", "b", "", "c", "d", "", "e"], "by {step}");
        }
        assert!(records(b"", 1, Delimiter::Line).await.is_empty());
    }

    #[tokio::test]
    async fn a_delimiter_that_was_named_leaves_all_other_bytes_alone() {
        let exact = |text: &'static str| Delimiter::Exact(Bytes::from(text));
        assert_eq!(records(b"a--b-c--", 3, exact("--")).await, ["a", "b-c"]);
        assert_eq!(records(b"a\r\nb\r", 2, exact("\n")).await, ["a\r", "b\r"]);
    }
}
