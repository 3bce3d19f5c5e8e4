//! All logs of a broker. The broker opens them at the start, replicas create them
//! ([`lifecycle`]), delete them ([`discarding`]) and move them ([`movements`]), and a thread of the
//! broker has them flushed, cut to their retention ([`housekeeping`]) and checkpointed
//! ([`checkpointing`]).

mod checkpointing;
mod discarding;
mod duplicates;
pub mod folder_discards;
mod housekeeping;
pub mod lifecycle;
pub(crate) mod loading;
pub(crate) mod log_copy;
pub mod movements;
mod online_logs;
mod problems;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use loading::LoadedDir;
use online_logs::OnlineLogs;
use ottla_common::panics::PanicAlarm;
use ottla_common::problems::Problems;
use ottla_common::types::{TopicPartition, Uuid};
use parking_lot::{Mutex, RwLock};
use tracing::{error, info, warn};

use super::cleaner::CleanerConfig;
use super::cleaner::worker::Cleaner;
use super::error::StorageError;
use super::log::Log;
pub use super::log_manager_config::LogManagerConfig;
use super::trusted_clock::TrustedClock;
use crate::dir::log_dirs::LogDir;
use crate::dir::{completed_moves, ownership};
use crate::flush::flusher::Flusher;
use crate::segment::recent_batches::RecentMemory;

/// Called once when a directory fails, on a thread of its own, with the partitions in it.
pub type FailureListener = Arc<dyn Fn(&Arc<LogDir>, Vec<TopicPartition>) + Send + Sync>;

#[derive(Default)]
struct Logs {
    /// The logs in service. They stay here when their directory goes offline.
    online: OnlineLogs,
    /// Copies that are to replace logs; see [`movements`].
    future: BTreeMap<TopicPartition, Arc<Log>>,
    /// Directories chosen for logs that do not exist yet.
    preferred: BTreeMap<TopicPartition, PathBuf>,
    /// Logs that could not be opened, and why.
    damaged: BTreeMap<TopicPartition, String>,
    /// Logs whose last creation failed, and why.
    uncreated: BTreeMap<TopicPartition, String>,
    /// Folders of logs that no topic owns. They are kept and not served.
    stray: Vec<PathBuf>,
    deleted: Vec<DeletedFolder>,
    /// Closed logs that could not be discarded yet.
    postponed: Vec<folder_discards::PostponedDiscard>,
}

/// A renamed folder that waits for its removal.
#[derive(Debug)]
struct DeletedFolder {
    path: PathBuf,
    /// The size of its log; 0 if an earlier run has left it.
    bytes: u64,
    /// For readers that still use its files.
    delay_ms: i64,
    /// Wall time of the removal; set by the next housekeeping.
    due_ms: Option<i64>,
}

pub struct LogManager {
    config: LogManagerConfig,
    dirs: Vec<Arc<LogDir>>,
    /// The directories that could not be opened, and why.
    missing_dirs: Vec<(PathBuf, String)>,
    logs: RwLock<Logs>,
    /// Held while a log is created, deleted, set aside or replaced.
    changing: Mutex<()>,
    flusher: Flusher,
    /// The threads that compact logs. `None` until `open` starts them, and after the logs close.
    cleaner: Mutex<Option<Cleaner>>,
    /// Periodic work that failed the last time.
    background: Problems,
    producer_id_expiration_ms: AtomicI64,
    listener: RwLock<Option<FailureListener>>,
    #[cfg(test)]
    was_clean_start: bool,
    /// A directory could not be opened, so we do not know which logs are in it.
    lacks_directory: bool,
    /// Wall time at which housekeeping last applied retention.
    last_retention_ms: AtomicI64,
    /// Wall time at which housekeeping last expired producers.
    last_expiry_ms: AtomicI64,
    /// Wall time at which housekeeping last aged the fresh records.
    last_ageing_ms: AtomicI64,
}

impl LogManager {
    /// Locks the directories, recovers and opens all logs in them.
    ///
    /// # Errors
    /// If no directory can be used, or one belongs to another broker, cluster or process.
    pub fn open(config: LogManagerConfig, now_ms: i64) -> Result<Arc<Self>, StorageError> {
        ownership::refuse_foreign(&config.file_system, &config.dirs)?;
        let (mut opened, mut missing_dirs) = (Vec::new(), Vec::new());
        for path in &config.dirs {
            match loading::open_dir(&config, path) {
                Ok(dir) => opened.push(dir),
                // The broker starts without it, as it would continue if the disk failed later.
                Err(error @ StorageError::Io { .. }) if config.dirs.len() > 1 => {
                    error!(directory = %path.display(), %error, "cannot use a log directory");
                    missing_dirs.push((path.clone(), error.to_string()));
                }
                Err(error) => return Err(error),
            }
        }
        // Before any log is opened: a crash in a move between directories may have left two copies.
        completed_moves::finish_all(&config.file_system, &opened)?;
        let load = |dir| loading::load(&config, dir, now_ms);
        let loaded: Vec<LoadedDir> = opened.into_iter().map(load).collect();
        if loaded.is_empty() {
            return Err(StorageError::NoDirectory { what: "any log".to_owned() });
        }
        let dirs: Vec<Arc<LogDir>> = loaded.iter().map(|loaded| loaded.dir.clone()).collect();
        let lacks_directory =
            loaded.len() < config.dirs.len() || loaded.iter().any(|loaded| !loaded.is_complete);
        let was_clean_start = loaded.iter().all(|loaded| loaded.was_clean);
        let (logs, spares) = join(loaded)?;
        let flusher = Flusher::start(&dirs, &config)
            .map_err(StorageError::io("start flusher threads for", Path::new("log.dirs")))?;
        info!(logs = logs.online.len(), damaged = logs.damaged.len(), was_clean_start, "logs open");
        let producer_id_expiration_ms = AtomicI64::new(config.producer_id_expiration_ms);
        let manager = Arc::new(Self {
            config,
            dirs,
            missing_dirs,
            logs: RwLock::new(logs),
            changing: Mutex::new(()),
            flusher,
            cleaner: Mutex::new(None),
            background: Problems::default(),
            producer_id_expiration_ms,
            listener: RwLock::new(None),
            #[cfg(test)]
            was_clean_start,
            lacks_directory,
            last_retention_ms: AtomicI64::new(now_ms),
            last_ageing_ms: AtomicI64::new(now_ms),
            last_expiry_ms: AtomicI64::new(now_ms),
        });
        for dir in &manager.dirs {
            // Weak, since the manager owns the directory, which owns this hook.
            let (weak, failed) = (Arc::downgrade(&manager), Arc::downgrade(dir));
            dir.on_failure(Box::new(move || {
                if let (Some(manager), Some(dir)) = (weak.upgrade(), failed.upgrade()) {
                    manager.panics().guard().run(|| manager.report_failure(&dir));
                }
            }));
        }
        for spare in &spares {
            manager.set_spare_aside(spare)?;
        }
        *manager.cleaner.lock() = Some(manager.new_cleaner(manager.config.cleaner));
        manager.keep_cleaner_running();
        // After another crash, recovery need not read all of this again.
        manager.checkpoint();
        manager.keep_reserves(&manager.logs());
        Ok(manager)
    }

    fn new_cleaner(self: &Arc<Self>, config: CleanerConfig) -> Cleaner {
        let weak = Arc::downgrade(self);
        let logs = move || weak.upgrade().map(|manager| manager.logs()).unwrap_or_default();
        Cleaner::new(config, Box::new(logs), Arc::clone(&self.config.clock))
    }

    /// Starts the cleaner's threads that are not running. Housekeeping calls this again.
    fn keep_cleaner_running(&self) {
        let Some(started) = self.cleaner.lock().as_ref().map(Cleaner::start_threads) else {
            return;
        };
        match started {
            Ok(()) => _ = self.background.clear("cleaner"),
            Err(error) => {
                let sentence = format!("cannot start the threads that compact logs: {error}");
                if self.background.set("cleaner", &sentence) {
                    error!("{sentence}; trying again every second");
                }
            }
        }
    }

    /// Replaces the cleaner's threads. A pass in progress is aborted and started again.
    pub fn set_cleaner_config(self: &Arc<Self>, config: CleanerConfig) {
        let mut cleaner = self.cleaner.lock();
        let Some(before) = cleaner.as_ref().filter(|before| before.config() != config) else {
            return;
        };
        // Two sets of threads could choose the same log.
        before.stop();
        *cleaner = Some(self.new_cleaner(config));
        drop(cleaner);
        info!(?config, "changed the config of the log cleaner");
        self.keep_cleaner_running();
    }

    /// The number of threads that compact logs.
    pub fn cleaner_threads(&self) -> usize {
        self.cleaner.lock().as_ref().map_or(0, |cleaner| cleaner.config().threads)
    }

    /// Sets how long a log remembers a producer that writes nothing.
    pub fn set_producer_id_expiration_ms(&self, expiration_ms: i64) {
        self.producer_id_expiration_ms.store(expiration_ms, Ordering::Relaxed);
    }

    /// Sets `log.verify.cold.reads`.
    pub fn set_verify_cold_reads(&self, verifies: bool) {
        self.dirs.iter().for_each(|dir| dir.set_verify_cold_reads(verifies));
    }

    /// Whether the last run closed every directory cleanly.
    #[cfg(test)]
    pub(crate) fn was_clean_start(&self) -> bool {
        self.was_clean_start
    }

    pub fn has_online_dir(&self) -> bool {
        self.dirs.iter().any(|dir| dir.check_online().is_ok())
    }

    /// The configured directories that are not among [`LogManager::dirs`], each with the reason.
    pub fn missing_dirs(&self) -> &[(PathBuf, String)] {
        &self.missing_dirs
    }

    /// Whether a directory could not be opened, so that we do not know which logs are in it.
    pub fn lacks_directory(&self) -> bool {
        self.lacks_directory
    }

    /// The log of a partition, if its directory is online.
    pub fn log(&self, topic_partition: &TopicPartition) -> Option<Arc<Log>> {
        let log = self.logs.read().online.get(topic_partition).cloned()?;
        log.dir().check_online().is_ok().then_some(log)
    }

    /// The log of a partition, also if its directory is offline.
    pub fn any_log(&self, topic_partition: &TopicPartition) -> Option<Arc<Log>> {
        self.logs.read().online.get(topic_partition).cloned()
    }

    /// All logs, by topic and partition, including those in offline directories.
    pub fn logs(&self) -> Vec<Arc<Log>> {
        self.logs.read().online.values().cloned().collect()
    }

    /// The logs of a topic, including those in offline directories.
    pub fn logs_of_topic(&self, topic: &str) -> Vec<Arc<Log>> {
        let first = TopicPartition::new(topic, 0);
        let logs = self.logs.read();
        let following = logs.online.starting_at(&first);
        let own = following.take_while(|(name, _)| name.topic == first.topic);
        own.map(|(_, log)| log.clone()).collect()
    }

    /// Logs that could not be opened, and why. They are kept unchanged and not served.
    pub fn damaged(&self) -> BTreeMap<TopicPartition, String> {
        self.logs.read().damaged.clone()
    }

    /// The folders of logs that no topic owns.
    pub fn stray(&self) -> Vec<PathBuf> {
        self.logs.read().stray.clone()
    }

    pub fn dirs(&self) -> &[Arc<LogDir>] {
        &self.dirs
    }

    /// Decides whether records may be deleted by their age.
    pub fn clock(&self) -> &Arc<TrustedClock> {
        &self.config.clock
    }

    pub fn panics(&self) -> &PanicAlarm {
        &self.config.panics
    }

    pub fn recent_memory(&self) -> &RecentMemory {
        &self.config.recent_memory
    }

    pub fn flusher(&self) -> &Flusher {
        &self.flusher
    }

    /// Sets what is called when a directory fails.
    pub fn on_failure(&self, listener: FailureListener) {
        *self.listener.write() = Some(listener);
    }

    fn report_failure(&self, dir: &Arc<LogDir>) {
        let in_dir = |log: &&Arc<Log>| log.dir().path() == dir.path();
        // The next start continues copies that were in the directory; until then the original logs
        // are not compacted.
        self.logs.write().future.retain(|_, log| log.dir().path() != dir.path());
        let logs = self.logs();
        let affected =
            logs.iter().filter(in_dir).map(|log| log.topic_partition().clone()).collect();
        let listener = self.listener.read().clone();
        if let Some(listener) = listener {
            listener(dir, affected);
        }
    }

    /// Moves the directories to generations above the `known` ones, and returns all generations.
    /// That of a directory that cannot be written to stays. A generation is a growing number that
    /// tells a directory from an older copy of itself, such as a restored backup.
    pub fn advance_generations(&self, known: &BTreeMap<Uuid, i64>) -> BTreeMap<Uuid, i64> {
        let mut generations = known.clone();
        for dir in &self.dirs {
            let known = known.get(&dir.id()).copied().unwrap_or(0);
            match dir.advance_generation(known) {
                Ok(generation) => drop(generations.insert(dir.id(), generation)),
                Err(error) => {
                    let directory = dir.path().display();
                    warn!(%directory, %error, "cannot advance the directory's generation");
                    dir.fail_unless_shortage(&error);
                }
            }
        }
        generations
    }
}

/// Merges the logs of all directories. Also returns the spare logs of partitions that have two.
fn join(loaded: Vec<LoadedDir>) -> Result<(Logs, Vec<Arc<Log>>), StorageError> {
    let mut spares = Vec::new();
    let mut logs = Logs::default();
    for dir in loaded {
        for log in dir.logs {
            let key = log.topic_partition().clone();
            let log = match logs.online.remove(&key) {
                Some(other) => {
                    let (served, spare) = duplicates::choose(log, other)?;
                    spares.push(spare);
                    served
                }
                None => log,
            };
            logs.online.insert(key, log);
        }
        for log in dir.futures {
            // Of two copies of one log, only one is continued.
            logs.future.insert(log.topic_partition().clone(), Arc::new(log));
        }
        logs.damaged.extend(dir.damaged);
        logs.stray.extend(dir.stray);
        let left = dir.deleted.into_iter();
        logs.deleted.extend(left.map(|path| DeletedFolder {
            path,
            bytes: 0,
            delay_ms: 0,
            due_ms: None,
        }));
    }
    // Their moves continue, and a log is not compacted while it is being copied.
    for log in logs.future.keys().filter_map(|name| logs.online.get(name)) {
        log.set_moving(true);
    }
    Ok((logs, spares))
}
