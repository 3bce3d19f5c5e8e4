//! The audit log of brokers and coordinators: one line of JSON for each event.
//!
//! Callers only queue their lines; a thread of its own writes them. A slow disk therefore never
//! delays a client: when the queue is full, lines are dropped and counted, and the log says how
//! many. Events that a client can cause without end may fill only a part of the queue, so that they
//! cannot crowd out changes. The file is opened for each batch, so it can be rotated by renaming.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use parking_lot::Mutex;
use serde::Serialize;
use serde_json::json;
use tokio::sync::oneshot;
use tracing::error;

use crate::clock::wall_time_ms;
use crate::log_throttle::LogThrottle;
use crate::panics::PanicAlarm;
use crate::text::printable_json;

/// Bytes of lines that may wait for the disk: about four requests that create 10,000 ACLs each.
const QUEUE_SIZE_MAX: usize = 16 * 1024 * 1024;

/// The characters of a client's text that a line contains.
const TEXT_LENGTH_MAX: usize = 1024;

/// How long a stopping server waits for the file.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(15);

const ERROR_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The value of `event` in a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuditKind {
    Change,
    Denial,
    LoginFailure,
    Login,
    /// An operation that the authorizer has allowed.
    Access,
}

impl AuditKind {
    /// Also the word in `audit.log.events`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Change => "change",
            Self::Denial => "denial",
            Self::LoginFailure => "login_failure",
            Self::Login => "login",
            Self::Access => "access",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        let all = [Self::Change, Self::Denial, Self::LoginFailure, Self::Login, Self::Access];
        all.into_iter().find(|kind| kind.name().eq_ignore_ascii_case(name))
    }

    /// How full the queue may be with a line of this kind.
    fn queue_size_max(self) -> usize {
        match self {
            Self::Change => QUEUE_SIZE_MAX,
            Self::Denial | Self::LoginFailure => QUEUE_SIZE_MAX / 2,
            Self::Login | Self::Access => QUEUE_SIZE_MAX / 4,
        }
    }
}

/// `audit.log.file` and `audit.log.events`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditConfig {
    pub file: PathBuf,
    pub events: Vec<AuditKind>,
}

/// Clones share the file. The thread ends after the last one is dropped.
#[derive(Clone, Debug)]
pub struct AuditLog {
    messages: Sender<Message>,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    config: AuditConfig,
    /// Bytes that were queued and are not written yet.
    queued: AtomicUsize,
    dropped: AtomicU64,
    /// Why the last write has failed, if it has.
    failure: Mutex<Option<String>>,
}

#[derive(Debug)]
enum Message {
    Line(Vec<u8>),
    /// Asks for a reply when all earlier lines are on disk.
    Flush(oneshot::Sender<()>),
}

#[derive(Serialize)]
struct Line<'a, T> {
    time_ms: i64,
    event: &'a str,
    #[serde(flatten)]
    fields: T,
}

impl AuditLog {
    /// Fails if the file cannot be written.
    pub fn start(config: &AuditConfig, panics: &PanicAlarm) -> io::Result<Self> {
        let failed = |error: io::Error| {
            let path = config.file.display();
            let text = format!(
                "audit.log.file: cannot write to {path}: {error}; its directory must exist and be \
                 writable"
            );
            io::Error::new(error.kind(), text)
        };
        open(&config.file).map_err(failed)?;
        let (log, writer) = Self::new(config.clone());
        let thread = std::thread::Builder::new().name("audit-log".to_owned());
        let guard = panics.guard();
        thread.spawn(move || guard.run(|| writer.run())).map_err(failed)?;
        Ok(log)
    }

    fn new(config: AuditConfig) -> (Self, Writer) {
        let (sender, messages) = channel();
        let (queued, dropped) = (AtomicUsize::new(0), AtomicU64::new(0));
        let shared = Arc::new(Shared { config, queued, dropped, failure: Mutex::default() });
        (Self { messages: sender, shared: shared.clone() }, Writer { messages, shared })
    }

    /// Queues a line, if events of this kind are wanted. `fields` returns a struct or a map without
    /// secrets.
    pub fn record<T: Serialize>(&self, kind: AuditKind, fields: impl FnOnce() -> T) {
        if !self.shared.config.events.contains(&kind) {
            return;
        }
        let line = Line { time_ms: wall_time_ms(), event: kind.name(), fields: fields() };
        let line =
            serde_json::to_string(&line).map(|line| printable_json(&line).as_bytes().to_vec());
        if line.ok().and_then(|line| self.enqueue(kind, line)).is_none() {
            self.shared.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn enqueue(&self, kind: AuditKind, mut line: Vec<u8>) -> Option<()> {
        line.push(b'\n');
        let queued = &self.shared.queued;
        if queued.fetch_add(line.len(), Ordering::Relaxed) + line.len() > kind.queue_size_max() {
            queued.fetch_sub(line.len(), Ordering::Relaxed);
            return None;
        }
        self.messages.send(Message::Line(line)).ok()
    }

    /// The lines that the file lacks, because the queue was full or a write failed.
    pub fn dropped_lines(&self) -> u64 {
        self.shared.dropped.load(Ordering::Relaxed)
    }

    /// A warning for `/health`, from a failed write until the next that succeeds.
    pub fn problem(&self) -> Option<String> {
        let (path, failure) = (self.shared.config.file.display(), self.shared.failure.lock());
        failure.as_ref().map(|error| format!("the audit log {path} has lost lines: {error}"))
    }

    /// Waits until the queued lines are on disk. A server calls it when it has stopped serving.
    pub async fn flush(&self) {
        let (done, written) = oneshot::channel();
        // If the thread is gone, `written` fails.
        let _ = self.messages.send(Message::Flush(done));
        if !matches!(tokio::time::timeout(FLUSH_TIMEOUT, written).await, Ok(Ok(()))) {
            let (path, bytes) = (self.shared.config.file.display(), &self.shared.queued);
            let bytes = bytes.load(Ordering::Relaxed);
            error!(%path, bytes, "cannot write the audit log in time: its last lines are lost");
        }
    }
}

/// Limits a client's text: a request can repeat its client ID in thousands of lines.
pub fn shortened(text: &str) -> &str {
    let end = text.char_indices().nth(TEXT_LENGTH_MAX);
    end.and_then(|(end, _)| text.get(..end)).unwrap_or(text)
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)
}

/// Whether the file ends within a line, as after a write to a full disk or a power cut.
fn is_torn(path: &Path) -> io::Result<bool> {
    let metadata = std::fs::metadata(path)?;
    let mut last = *b"\n";
    if metadata.is_file() && metadata.len() > 0 {
        File::open(path)?.read_exact_at(&mut last, metadata.len() - 1)?;
    }
    Ok(last != *b"\n")
}

struct Writer {
    messages: Receiver<Message>,
    shared: Arc<Shared>,
}

impl Writer {
    fn run(self) {
        let Shared { config, queued, dropped, failure } = &*self.shared;
        let errors = LogThrottle::new(ERROR_LOG_INTERVAL);
        let mut reported = 0;
        while let Ok(first) = self.messages.recv() {
            let (mut batch, mut count, mut flushes) = (Vec::new(), 0, Vec::new());
            // This loop is bounded: `queued` falls only after the write, so senders hit the limit.
            for message in std::iter::once(first).chain(self.messages.try_iter()) {
                match message {
                    Message::Line(line) => {
                        batch.extend(line);
                        count += 1;
                    }
                    Message::Flush(done) => flushes.push(done),
                }
            }
            let (size, missing) = (batch.len(), dropped.load(Ordering::Relaxed));
            if missing > reported {
                let lines = missing - reported;
                let gap = json!({"time_ms": wall_time_ms(), "event": "dropped", "lines": lines});
                batch.extend(format!("{gap}\n").bytes());
            }
            let appended = append(&config.file, batch, !flushes.is_empty());
            *failure.lock() = appended.as_ref().err().map(ToString::to_string);
            match appended {
                Ok(()) => reported = missing,
                Err(error) => {
                    dropped.fetch_add(count, Ordering::Relaxed);
                    if errors.count().is_some() || !flushes.is_empty() {
                        let path = config.file.display();
                        error!(%path, %error, "cannot write the audit log: its lines are lost");
                    }
                }
            }
            queued.fetch_sub(size, Ordering::Relaxed);
            for done in flushes {
                let _ = done.send(());
            }
        }
    }
}

fn append(path: &Path, mut batch: Vec<u8>, syncs: bool) -> io::Result<()> {
    if is_torn(path).unwrap_or(false) {
        batch.insert(0, b'\n');
    }
    let mut file = open(path)?;
    file.write_all(&batch)?;
    // A pipe or a terminal cannot be synced.
    if syncs && file.metadata()?.is_file() { file.sync_data() } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn config(folder: &tempfile::TempDir) -> AuditConfig {
        let events = vec![AuditKind::Change, AuditKind::Denial];
        AuditConfig { file: folder.path().join("audit.log"), events }
    }

    #[test]
    fn a_torn_line_does_not_spoil_the_next_one() {
        let folder = tempfile::tempdir().unwrap();
        let config = config(&folder);
        std::fs::write(&config.file, "{\"time_").unwrap();
        for resource in ["first", "second"] {
            let (log, writer) = AuditLog::new(config.clone());
            log.record(AuditKind::Denial, || json!({"resource": resource}));
            log.record(AuditKind::Login, || json!({"resource": "not wanted"}));
            drop(log);
            writer.run();
        }
        let text = std::fs::read_to_string(config.file).unwrap();
        let parse = |line| serde_json::from_str::<Value>(line).unwrap()["resource"].clone();
        assert_eq!(text.lines().skip(1).map(parse).collect::<Vec<_>>(), ["first", "second"]);
    }

    #[tokio::test]
    async fn a_flood_of_denials_leaves_room_for_changes_and_a_flush_waits_for_all() {
        let folder = tempfile::tempdir().unwrap();
        let (log, writer) = AuditLog::new(config(&folder));
        let fields = json!({"resource": "a\n".repeat(10_000)});
        while log.dropped_lines() < 3 {
            log.record(AuditKind::Denial, || &fields);
        }
        log.record(AuditKind::Change, || &fields);
        std::thread::spawn(move || writer.run());
        log.flush().await;
        let text = std::fs::read_to_string(config(&folder).file).unwrap();
        let mut lines = text.lines().rev().map(|line| serde_json::from_str::<Value>(line).unwrap());
        assert_eq!(lines.next().unwrap()["lines"], 3);
        assert_eq!(lines.next().unwrap()["event"], "change");
        assert_eq!(lines.next().unwrap()["resource"], fields["resource"]);
    }

    #[tokio::test]
    async fn a_failed_write_is_a_problem_until_one_succeeds() {
        let folder = tempfile::tempdir().unwrap();
        let config = config(&folder);
        let log = AuditLog::start(&config, &PanicAlarm::default()).unwrap();
        std::fs::remove_file(&config.file).unwrap();
        std::fs::create_dir(&config.file).unwrap();
        log.record(AuditKind::Change, || json!({}));
        log.flush().await;
        assert!(log.problem().unwrap().contains("has lost lines"));
        std::fs::remove_dir(&config.file).unwrap();
        log.flush().await;
        assert_eq!(log.problem(), None);
        assert!(std::fs::read_to_string(&config.file).unwrap().contains("\"lines\":1"));
    }

    #[tokio::test]
    async fn a_clients_text_cannot_command_the_terminal() {
        let folder = tempfile::tempdir().unwrap();
        let log = AuditLog::start(&config(&folder), &PanicAlarm::default()).unwrap();
        let user = "a\u{1b}[2J\u{9b}2J\u{7f}\u{2028}\u{202e}";
        log.record(AuditKind::Denial, || json!({"user": user}));
        log.flush().await;
        let text = std::fs::read_to_string(config(&folder).file).unwrap();
        assert!(!text.trim_end().contains(crate::text::is_unprintable), "{text:?}");
        assert_eq!(serde_json::from_str::<Value>(&text).unwrap()["user"], user);
    }
}
