//! Acknowledges a batch without storing it, when an interceptor forces that.

use bytes::Bytes;
use ottla_common::clock::wall_time_ms;
use ottla_protocol::ErrorCode;
use ottla_storage::log::check_client_batch;

use crate::replication::partition::{AppendRefused, Appended, Partition};

/// Refuses what an append would refuse. The next batch gets the same offset as this one.
pub(super) fn discard(partition: &Partition, records: Bytes) -> Result<Appended, AppendRefused> {
    let log = partition.log();
    let (base_offset, log_start_offset) = (log.log_end_offset(), log.log_start_offset());
    let not_leader = || AppendRefused::new(ErrorCode::NotLeaderOrFollower, log_start_offset);
    let leader_epoch = partition.leadership().ok_or_else(not_leader)?;
    check_client_batch(records, &log.config(), wall_time_ms())
        .map_err(|error| AppendRefused::from_storage(error, log_start_offset))?;
    Ok(Appended {
        base_offset,
        last_offset: base_offset,
        log_append_time_ms: -1,
        log_start_offset,
        leader_epoch,
        awaits_commit: false,
    })
}
