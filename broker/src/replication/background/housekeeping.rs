//! The periodic work on a broker's logs: retention and checkpoints.

use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock::wall_time_ms;
use ottla_common::shutdown::Shutdown;
use ottla_common::{panics, tasks};
use ottla_metadata::config::broker::LogsConfig;

use crate::replication::replica_manager::ReplicaManager;

const HOUSEKEEPING_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) fn start(replicas: &Arc<ReplicaManager>, config: &LogsConfig, background: &Shutdown) {
    let checkpoint_interval = Duration::from_millis(config.log_flush_offset_checkpoint_interval_ms);
    background.spawn(maintain_logs(replicas.clone(), checkpoint_interval, background.clone()));
}

/// Applies retention, removes deleted files and writes checkpoints.
async fn maintain_logs(
    replicas: Arc<ReplicaManager>,
    checkpoint_interval: Duration,
    shutdown: Shutdown,
) {
    let mut rounds = tokio::time::interval(HOUSEKEEPING_INTERVAL);
    let mut checkpointed_at = tokio::time::Instant::now();
    // The slow first part of a checkpoint, which housekeeping does not wait for.
    let mut emptying: Option<tokio::task::JoinHandle<()>> = None;
    loop {
        if shutdown.run_until_stopped(rounds.tick()).await.is_none() {
            break;
        }
        let replicas = replicas.clone();
        let is_checkpoint_due = match emptying.take_if(|task| task.is_finished()) {
            Some(task) => panics::propagate(task.await).is_some(),
            None => false,
        };
        if emptying.is_none() && checkpointed_at.elapsed() >= checkpoint_interval {
            checkpointed_at = tokio::time::Instant::now();
            let replicas = replicas.clone();
            emptying = Some(tasks::spawn_blocking(move || replicas.logs().empty_journals()));
        }
        let round = tasks::spawn_blocking(move || {
            // Only leaders apply retention; followers delete what their leader has deleted.
            let all = replicas.all();
            all.iter().for_each(|partition| partition.take_retention_role());
            let starts: Vec<i64> = all.iter().map(|it| it.log().log_start_offset()).collect();
            replicas.logs().housekeeping(wall_time_ms());
            all.iter().zip(starts).for_each(|(it, before)| it.replica().announce_start(before));
            // Flushes records that no client waits for, so that the high watermark can pass them.
            replicas.all().iter().for_each(|partition| partition.replica().flush_tail());
            if is_checkpoint_due {
                replicas.logs().write_checkpoints();
            }
        });
        panics::propagate(round.await);
    }
    if let Some(task) = emptying {
        panics::propagate(task.await);
    }
}
