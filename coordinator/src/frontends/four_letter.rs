//! ZooKeeper's four-letter words: a client sends a word, receives a text, and the connection is
//! closed. Only the words that the configuration allows are answered. A word carries no
//! credentials, so if the member requires a login, a client gets only `ruok` unless its TLS
//! certificate counts as one. The texts have ZooKeeper's format (`report`).

pub(crate) mod figures;
mod monitor;
mod report;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ottla_common::net::ListenerCounts;
use ottla_common::tasks;
use ottla_common::types::MemberId;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use self::figures::Figures;
use self::report::Report;
use super::{Arrival, Connections};
use crate::config::Config;
use crate::limits::{CLOSE_DEADLINE_MS, FOUR_LETTER_ANSWER_SIZE_MAX};
use crate::requests::Service;

pub(crate) const WORDS: [&str; 18] = [
    "conf", "cons", "crst", "dirs", "dump", "envi", "gtmk", "hash", "isro", "mntr", "ruok", "srst",
    "srvr", "stat", "stmk", "wchc", "wchp", "wchs",
];

/// ZooKeeper's default trace mask.
const TRACE_MASK: u64 = 306;

/// Whether a connection begins with a four-letter word; `None` if there are too few bytes to tell.
pub(crate) fn is_word(read: &[u8]) -> Option<bool> {
    let (word, is_whole) = match read.split_at_checked(4) {
        Some((word, _)) => (word, true),
        None => (read, false),
    };
    let may_be_one = WORDS.iter().any(|known| known.as_bytes().starts_with(word));
    if may_be_one && !is_whole { None } else { Some(may_be_one) }
}

/// The parts of the configuration that the words report.
#[derive(Clone, Debug)]
pub struct ReportedConfig {
    member_id: MemberId,
    listen: String,
    tls_listen: Option<String>,
    data_dir: PathBuf,
    connections_per_ip_max: usize,
    session_timeout_min_ms: u32,
    session_timeout_max_ms: u32,
}

impl ReportedConfig {
    pub fn of(config: &Config) -> Self {
        Self {
            member_id: config.member_id,
            listen: config.listen.clone(),
            tls_listen: config.tls.as_ref().map(|tls| tls.listen.clone()),
            data_dir: config.data_dir.clone(),
            connections_per_ip_max: config.connections_per_ip_max,
            session_timeout_min_ms: config.session_timeout_min_ms,
            session_timeout_max_ms: config.session_timeout_max_ms,
        }
    }
}

/// Answers four-letter words.
#[derive(Debug)]
pub struct FourLetterWords {
    service: Arc<Service>,
    connections: Connections,
    config: ReportedConfig,
    /// The counters of all client ports.
    listeners: Mutex<Vec<ListenerCounts>>,
    trace_mask: Mutex<u64>,
    started_ms: u64,
}

impl FourLetterWords {
    /// Reports on `service` and `connections`.
    pub fn new(service: Arc<Service>, connections: Connections, config: ReportedConfig) -> Self {
        let started_ms = service.clock().monotonic_ms();
        let trace_mask = Mutex::new(TRACE_MASK);
        Self { service, connections, config, listeners: Mutex::default(), trace_mask, started_ms }
    }

    /// Adds the counters of another client port.
    pub(crate) fn add_listener(&self, counts: ListenerCounts) {
        self.listeners.lock().push(counts);
    }

    /// A sentence for each limit of the client ports that has refused connections lately.
    pub(crate) fn refusals(&self) -> BTreeSet<String> {
        self.listeners.lock().iter().filter_map(ListenerCounts::recent_refusal).collect()
    }

    /// Answers the word at the start of a connection, and closes the connection.
    pub async fn serve(&self, mut arrival: Arrival) {
        arrival.connection.word_received();
        let deadline = Duration::from_millis(CLOSE_DEADLINE_MS);
        let answering = async {
            let answer = self.answer(&mut arrival).await?;
            arrival.stream.write_all(answer.as_bytes()).await?;
            arrival.stream.shutdown().await
        };
        if let Ok(Err(error)) = tokio::time::timeout(deadline, answering).await {
            tracing::debug!(peer = %arrival.peer, %error, "four-letter word not answered");
        }
    }

    async fn answer(&self, arrival: &mut Arrival) -> std::io::Result<String> {
        let word = arrival.read.first_chunk::<4>().map(|word| String::from_utf8_lossy(word));
        let word = word.unwrap_or_default().into_owned();
        if !self.service.options().zookeeper.allows_word(&word) {
            return Ok(format!("{word} is not executed because it is not in the whitelist.\n"));
        }
        if arrival.must_log_in && word != "ruok" {
            return Ok(format!(
                "{word} is not executed because this member requires authentication.\n"
            ));
        }
        match word.as_str() {
            "dirs" | "conf" => {
                let folder = self.config.data_dir.clone();
                let size = tasks::spawn_blocking(move || folder_size(&folder)).await?;
                return Ok(self.report().of_folder(&word, size));
            }
            "stmk" => return self.set_trace_mask(arrival).await,
            _ => {}
        }
        let mut answer = self.report().of_word(&word);
        if answer.len() > FOUR_LETTER_ANSWER_SIZE_MAX {
            let mut ends = (0..=FOUR_LETTER_ANSWER_SIZE_MAX).rev();
            let end = ends.find(|end| answer.is_char_boundary(*end)).unwrap_or(0);
            answer.truncate(end);
            answer.push_str("\n(the rest is left out)\n");
        }
        Ok(answer)
    }

    /// The metrics that `mntr` reports. Available even without a leader.
    pub fn figures(&self) -> Figures {
        self.report().figures()
    }

    fn report(&self) -> Report<'_> {
        let live = self.service.live();
        Report { words: self, live, status: self.service.status(&live.view()) }
    }

    /// Reads the trace mask after the word, and stores it for `gtmk`. It does not affect logging.
    async fn set_trace_mask(&self, arrival: &mut Arrival) -> std::io::Result<String> {
        // The word and an 8-byte mask.
        while arrival.read.len() < 12 {
            if arrival.stream.read_buf(&mut arrival.read).await? == 0 {
                return Ok(String::new());
            }
        }
        let mask = arrival.read.get(4..).and_then(<[u8]>::first_chunk);
        let mask = mask.map_or(0, |bytes| u64::from_be_bytes(*bytes));
        *self.trace_mask.lock() = mask;
        Ok(mask.to_string())
    }
}

/// Total size of all files in a folder and its subfolders, in bytes.
fn folder_size(folder: &Path) -> u64 {
    let mut folders = vec![folder.to_owned()];
    let mut size = 0;
    while let Some(folder) = folders.pop() {
        let Ok(entries) = std::fs::read_dir(&folder) else { continue };
        for entry in entries.flatten() {
            match entry.metadata() {
                Ok(metadata) if metadata.is_dir() => folders.push(entry.path()),
                Ok(metadata) => size += metadata.len(),
                Err(_) => {}
            }
        }
    }
    size
}
