//! Settles the losses of logs that have no other replica, before they are served.

use std::collections::BTreeSet;

use ottla_common::clock::wall_time_ms;
use ottla_common::panics;
use ottla_common::types::{TopicPartition, Uuid};
use ottla_storage::error::StorageError;
use ottla_storage::log::Log;
use ottla_storage::repair::resolve_transactions;
use tracing::warn;

use super::KeptLogs;

pub(super) async fn accept_losses(
    kept: &KeptLogs,
    alone: Vec<TopicPartition>,
    outdated: &BTreeSet<Uuid>,
) {
    for name in alone {
        let is_outdated = kept.is_in(&name, outdated);
        let log = kept.logs.get(&name).map(|found| found.log.clone());
        let Some(log) = log.filter(|log| is_outdated || log.damage().has_losses()) else {
            continue;
        };
        let accepting = tokio::task::spawn_blocking(move || accept(&log, is_outdated));
        if let Some(Err(error)) = panics::propagate(accepting.await) {
            warn!(partition = %name, %error, "cannot settle the losses of a log yet");
        }
    }
}

fn accept(log: &Log, is_outdated: bool) -> Result<(), StorageError> {
    if is_outdated {
        log.damage().unresolved().note_lost_end()?;
    }
    resolve_transactions(log, &|_| true, wall_time_ms())
}
