//! A phase of the start: opens and recovers the logs.

use std::sync::Arc;

use ottla_common::clock::{Clock, wall_time_ms};
use ottla_common::panics::PanicAlarm;
use ottla_common::tasks;
use ottla_common::types::Uuid;
use ottla_metadata::config::broker::BrokerConfig;
use ottla_storage::dir::ownership;
use ottla_storage::disk::files::FileSystem;
use ottla_storage::error::StorageError;
use ottla_storage::log_config::LogConfig;
use ottla_storage::log_manager::{LogManager, LogManagerConfig};
use ottla_storage::trusted_clock::TrustedClock;

use super::live::cleaner_config;
use crate::error::Error;

/// Flush threads per log directory: enough that the disk has work while some of them wait for a
/// file's metadata, but few, since one disk serves them all.
const FLUSH_THREADS_PER_DIR: usize = 8;

/// Must come before anything is written to a log directory, the mark of protected mode included.
pub(crate) fn refuse_foreign(config: &BrokerConfig) -> Result<(), Error> {
    Ok(ownership::refuse_foreign(&FileSystem::real(), &config.log_dirs)?)
}

pub(crate) async fn open_logs(
    config: &BrokerConfig,
    cluster_id: Uuid,
    file_system: FileSystem,
    panics: PanicAlarm,
) -> Result<Arc<LogManager>, Error> {
    let manager = LogManagerConfig {
        cluster_id: Some(cluster_id),
        file_system,
        panics,
        ..manager_config(config)
    };
    let opened = tasks::spawn_blocking(move || LogManager::open(manager, wall_time_ms()));
    let opened =
        opened.await.map_err(|error| Error::Config(format!("cannot open the logs: {error}")))?;
    let logs = opened?;
    if !logs.has_online_dir() {
        return Err(StorageError::NoDirectory { what: "any log".to_owned() }.into());
    }
    Ok(logs)
}

pub(super) fn manager_config(config: &BrokerConfig) -> LogManagerConfig {
    let recovery_threads = usize::try_from(config.logs.num_recovery_threads_per_data_dir);
    let interval = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
    let producer_check_ms = config.logs.producer_id_expiration_check_interval_ms;
    LogManagerConfig {
        recovery_threads_per_dir: recovery_threads.unwrap_or(1).max(1),
        flush_threads_per_dir: FLUSH_THREADS_PER_DIR,
        // A log deletes nothing until it has its topic's config.
        default_config: Arc::new(LogConfig { cleanup_delete: false, ..LogConfig::default() }),
        journal_bytes_max: config.logs.log_journal_bytes,
        trash_retention_ms: config.logs.log_trash_retention_ms,
        producer_id_expiration_ms: config.logs.producer_id_expiration_ms,
        producer_id_expiration_check_interval_ms: interval(producer_check_ms),
        retention_check_interval_ms: interval(config.logs.log_retention_check_interval_ms),
        cleaner: cleaner_config(&config.logs),
        clock: Arc::new(TrustedClock::awaiting_comparison(Clock::system())),
        ..LogManagerConfig::new(config.log_dirs.clone(), config.broker_id)
    }
}
