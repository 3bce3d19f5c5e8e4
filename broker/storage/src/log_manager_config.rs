//! How a broker keeps its logs: the settings that are not those of a topic.

use std::path::PathBuf;
use std::sync::Arc;

use ottla_common::panics::PanicAlarm;
use ottla_common::types::{BrokerId, Uuid};

use super::cleaner::CleanerConfig;
use super::log_config::LogConfig;
use super::trusted_clock::TrustedClock;
use crate::disk::files::FileSystem;
use crate::segment::recent_batches::RecentMemory;

#[derive(Clone, Debug)]
pub struct LogManagerConfig {
    /// `log.dirs`.
    pub dirs: Vec<PathBuf>,
    /// Checked against and written to `meta.properties`.
    pub broker_id: BrokerId,
    /// Checked and written too; `None` until the broker has joined a cluster.
    pub cluster_id: Option<Uuid>,
    /// For each log until it gets the config of its topic.
    pub default_config: Arc<LogConfig>,
    /// `num.recovery.threads.per.data.dir`.
    pub recovery_threads_per_dir: usize,
    /// Flusher threads of each directory.
    pub flush_threads_per_dir: usize,
    /// `log.journal.bytes`: the most that the journal of each directory takes; 0 for none.
    pub journal_bytes_max: u64,
    /// `log.trash.retention.ms`.
    pub trash_retention_ms: i64,
    /// `producer.id.expiration.ms`.
    pub producer_id_expiration_ms: i64,
    /// `producer.id.expiration.check.interval.ms`.
    pub producer_id_expiration_check_interval_ms: i64,
    /// `log.retention.check.interval.ms`.
    pub retention_check_interval_ms: i64,
    pub cleaner: CleanerConfig,
    pub file_system: FileSystem,
    pub recent_memory: Arc<RecentMemory>,
    /// Decides whether records may be deleted by their age.
    pub clock: Arc<TrustedClock>,
    /// Raised if a thread panics that the logs cannot do without.
    pub panics: PanicAlarm,
}

impl LogManagerConfig {
    /// Kafka's defaults.
    pub fn new(dirs: Vec<PathBuf>, broker_id: BrokerId) -> Self {
        Self {
            dirs,
            broker_id,
            cluster_id: None,
            default_config: Arc::default(),
            recovery_threads_per_dir: 2,
            flush_threads_per_dir: 4,
            journal_bytes_max: 0,
            trash_retention_ms: crate::disk::trash::DEFAULT_RETENTION_MS,
            producer_id_expiration_ms: 24 * 60 * 60 * 1000,
            producer_id_expiration_check_interval_ms: 10 * 60 * 1000,
            retention_check_interval_ms: 5 * 60 * 1000,
            cleaner: CleanerConfig::default(),
            file_system: FileSystem::real(),
            recent_memory: Arc::new(RecentMemory::of_this_machine()),
            clock: Arc::default(),
            panics: PanicAlarm::default(),
        }
    }
}
