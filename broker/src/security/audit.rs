//! The audit log: one line of JSON for each change that a client has made and for each denial.
//!
//! Requests only queue their lines; a thread of its own writes them. A slow disk therefore never
//! delays a client: when the queue is full, lines are dropped and counted, and the log says how
//! many. Denials may fill only half of the queue, so that a client without rights cannot crowd out
//! changes. The file is opened for each batch, so it can be rotated by renaming it.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use ottla_common::clock::wall_time_ms;
use ottla_common::log_throttle::LogThrottle;
use ottla_metadata::config::BrokerConfig;
use ottla_metadata::limits::AUDIT_QUEUE_SIZE_MAX;
use serde::Serialize;
use serde_json::{Value, json};
use tracing::error;

use crate::error::Error;
use crate::metrics::Metrics;

const ERROR_LOG_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum AuditKind {
    Change,
    Denial,
}

/// One line. It must contain no secrets.
#[derive(Debug, Serialize)]
pub struct AuditEvent<'a> {
    pub time_ms: i64,
    pub event: AuditKind,
    pub broker: i32,
    pub principal: String,
    pub host: IpAddr,
    pub listener: &'a str,
    pub client_id: Option<&'a str>,
    pub request: &'a str,
    pub operation: &'a str,
    pub resource_type: &'a str,
    pub resource: &'a str,
    /// What was changed, or the rule that denied.
    #[serde(skip_serializing_if = "Value::is_null")]
    pub details: Value,
}

/// Dropping it ends the thread, once that has written what is queued.
#[derive(Debug)]
pub struct AuditLog {
    lines: Sender<Vec<u8>>,
    /// Bytes that were queued and are not written yet.
    queued: Arc<AtomicUsize>,
    metrics: Arc<Metrics>,
}

impl AuditLog {
    /// `None` if `audit.log.file` is not set.
    pub fn start(config: &BrokerConfig, metrics: &Arc<Metrics>) -> Result<Option<Self>, Error> {
        let Some(path) = &config.authorization.audit_log_file else { return Ok(None) };
        let failed = |error: io::Error| {
            let path = path.display();
            Error::Config(format!(
                "audit.log.file: cannot write to {path}: {error}; its folder must exist and be \
                 writable"
            ))
        };
        open(path).map_err(failed)?;
        let (log, writer) = Self::new(path.clone(), metrics.clone());
        let thread = std::thread::Builder::new().name("audit-log".to_owned());
        thread.spawn(move || writer.run()).map_err(failed)?;
        Ok(Some(log))
    }

    fn new(path: PathBuf, metrics: Arc<Metrics>) -> (Self, Writer) {
        let (sender, lines) = channel();
        let queued = Arc::new(AtomicUsize::new(0));
        let writer = Writer { path, lines, queued: queued.clone(), metrics: metrics.clone() };
        (Self { lines: sender, queued, metrics }, writer)
    }

    pub fn record(&self, event: &AuditEvent<'_>) {
        if self.enqueue(event).is_none() {
            self.metrics.dropped_audit_lines.add(1);
        }
    }

    fn enqueue(&self, event: &AuditEvent<'_>) -> Option<()> {
        let limit = match event.event {
            AuditKind::Change => AUDIT_QUEUE_SIZE_MAX,
            AuditKind::Denial => AUDIT_QUEUE_SIZE_MAX / 2,
        };
        let mut line = serde_json::to_vec(event).ok()?;
        line.push(b'\n');
        if self.queued.fetch_add(line.len(), Ordering::Relaxed) + line.len() > limit {
            self.queued.fetch_sub(line.len(), Ordering::Relaxed);
            return None;
        }
        self.lines.send(line).ok()
    }
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)
}

/// Whether the file ends within a line, as after a write to a full disk or a power cut.
fn is_torn(path: &Path) -> io::Result<bool> {
    let metadata = std::fs::metadata(path)?;
    let mut last = [b'\n'];
    if metadata.is_file() && metadata.len() > 0 {
        File::open(path)?.read_exact_at(&mut last, metadata.len() - 1)?;
    }
    Ok(last != [b'\n'])
}

struct Writer {
    path: PathBuf,
    lines: Receiver<Vec<u8>>,
    queued: Arc<AtomicUsize>,
    metrics: Arc<Metrics>,
}

impl Writer {
    fn run(self) {
        let errors = LogThrottle::new(ERROR_LOG_INTERVAL);
        let mut reported = 0;
        while let Ok(mut batch) = self.lines.recv() {
            let mut count = 1;
            // This loop is bounded: `queued` falls only after the write, so senders hit the limit.
            for line in self.lines.try_iter() {
                batch.extend(line);
                count += 1;
            }
            let (size, dropped) = (batch.len(), self.metrics.dropped_audit_lines.get());
            if dropped > reported {
                let lines = dropped - reported;
                let gap = json!({"time_ms": wall_time_ms(), "event": "dropped", "lines": lines});
                batch.extend(format!("{gap}\n").bytes());
            }
            if is_torn(&self.path).unwrap_or(false) {
                batch.insert(0, b'\n');
            }
            match open(&self.path).and_then(|mut file| file.write_all(&batch)) {
                Ok(()) => reported = dropped,
                Err(error) => {
                    self.metrics.dropped_audit_lines.add(count);
                    if errors.count().is_some() {
                        let path = self.path.display();
                        error!(%path, %error, "cannot write the audit log: its lines are lost");
                    }
                }
            }
            self.queued.fetch_sub(size, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn denial(resource: &str) -> AuditEvent<'_> {
        AuditEvent {
            time_ms: 1,
            event: AuditKind::Denial,
            broker: 1,
            principal: "User:alice".to_owned(),
            host: [127, 0, 0, 1].into(),
            listener: "PLAINTEXT",
            client_id: None,
            request: "DeleteGroups",
            operation: "Delete",
            resource_type: "Group",
            resource,
            details: Value::Null,
        }
    }

    #[test]
    fn a_torn_line_does_not_spoil_the_next_one() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("audit.log");
        std::fs::write(&path, "{\"time_").unwrap();
        for resource in ["first", "second"] {
            let (log, writer) = AuditLog::new(path.clone(), Arc::default());
            log.record(&denial(resource));
            drop(log);
            writer.run();
        }
        let text = std::fs::read_to_string(path).unwrap();
        let parse = |line| serde_json::from_str::<Value>(line).unwrap()["resource"].clone();
        assert_eq!(text.lines().skip(1).map(parse).collect::<Vec<_>>(), ["first", "second"]);
    }

    #[test]
    fn a_flood_of_denials_is_counted_and_leaves_room_for_changes_in_the_audit_log() {
        let folder = tempfile::tempdir().unwrap();
        let (path, metrics) = (folder.path().join("audit.log"), Arc::new(Metrics::default()));
        let (log, writer) = AuditLog::new(path.clone(), metrics.clone());
        let resource = "a\n".repeat(10_000);
        let mut event = denial(&resource);
        while metrics.dropped_audit_lines.get() < 3 {
            log.record(&event);
        }
        event.event = AuditKind::Change;
        log.record(&event);
        drop(log);
        writer.run();
        let text = std::fs::read_to_string(path).unwrap();
        let mut lines = text.lines().rev().map(|line| serde_json::from_str::<Value>(line).unwrap());
        assert_eq!(lines.next().unwrap()["lines"], 3);
        assert_eq!(lines.next().unwrap()["event"], "change");
        assert_eq!(lines.next().unwrap()["resource"], resource);
    }
}
