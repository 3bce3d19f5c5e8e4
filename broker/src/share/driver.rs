//! The task of a share partition. It loads the state, and then does three things side by side:
//! writes the changes, writes dead letters, and watches the log, the time and the leadership.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ottla_metadata::config::OffsetReset;
use ottla_protocol::ErrorCode;
use ottla_share::coordinator::StateCall;
use ottla_share::coordinator::calls::{StateRead, StateWrite, Summarize};
use ottla_share::refusal::Refusal;
use ottla_share::state::{Progress, StoredState};
use tokio::time::{Instant, sleep};
use tracing::{debug, warn};

use super::leader::ShareLeader;
use super::retention::RetentionWarning;
use super::state_client::{StateClient, is_open};
use super::{Shares, dead_letters};
use crate::replication::outcome::{EARLIEST, LATEST};
use crate::replication::partition::Isolation;
use crate::replication::waiting::FetchWaiter;

/// The longest time between two looks at the log's start, the configs and the group's sessions.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// The pause before a new leader asks again for the end of its log.
const OFFSET_RETRY: Duration = Duration::from_millis(20);

const NOT_LEADER: Refusal = Refusal { code: ErrorCode::NotLeaderOrFollower, message: None };

pub(super) async fn run(shares: Arc<Shares>, leader: Arc<ShareLeader>) {
    let refusal = tokio::select! {
        () = shares.background.stopped() => NOT_LEADER,
        () = watch(&shares, &leader) => NOT_LEADER,
        Err(refusal) = serve(&shares.state, &leader) => for_clients(&leader, refusal),
    };
    let mut table = shares.table.lock();
    table.remove(&leader);
    if !table.leaders.contains_key(&leader.key.group_id) {
        dead_letters::end_warning(&leader);
    }
    drop(table);
    leader.close(refusal);
}

/// Returns when the leadership has ended, or the group no longer needs the share partition.
async fn watch(shares: &Shares, leader: &Arc<ShareLeader>) {
    let mut waiter = FetchWaiter::new();
    leader.partition.watch(&mut waiter);
    let mut retention = RetentionWarning::new(leader);
    let mut next_look = Instant::now();
    while leader.is_current() {
        let longest_sleep = leader.advance(LOOK_INTERVAL);
        let now = Instant::now();
        let is_time = now >= next_look;
        if (is_time || leader.may_be_unused.load(Ordering::Relaxed))
            && shares.drop_if_unused(leader)
        {
            return;
        }
        if is_time {
            next_look = now + LOOK_INTERVAL;
            leader.may_be_unused.store(false, Ordering::Relaxed);
            retention.check();
        }
        tokio::select! {
            _ = waiter.wait(next_look.min(now + longest_sleep)) => {}
            () = leader.look_again.notified() => {}
        }
    }
}

/// Returns only if the share coordinator refuses a call for good.
async fn serve(client: &StateClient, leader: &ShareLeader) -> Result<Infallible, Refusal> {
    let read = StateRead { leader_epoch: leader.leader_epoch, sequence: client.next_sequence() };
    let StoredState { state_epoch, mut progress } = call(client, leader, read).await?;
    let write = |change| StateWrite {
        state_epoch,
        leader_epoch: leader.leader_epoch,
        sequence: client.next_sequence(),
        change,
    };
    if progress.start_offset < 0 {
        // Stored before the first delivery. The next leader's `latest` would skip records.
        progress = Progress::starting_at(first_offset(leader).await?);
        call(client, leader, write(progress.clone())).await?;
    }
    leader.activate(&progress);
    leader.look_again.notify_one();
    let writing = async {
        let mut start_offset = progress.start_offset;
        loop {
            if leader.may_be_reset.swap(false, Ordering::Relaxed) {
                // The epoch alone is not enough: it begins again if the group was deleted.
                let stored = call(client, leader, Summarize).await?;
                if (stored.state_epoch, stored.start_offset) != (state_epoch, start_offset) {
                    return Err(Refusal::from(ErrorCode::FencedStateEpoch));
                }
            }
            let Some(change) = leader.update(|records, _| records.take_write())?.flatten() else {
                leader.has_write.notified().await;
                continue;
            };
            start_offset = start_offset.max(change.start_offset);
            call(client, leader, write(change)).await?;
            leader.confirm_write();
        }
    };
    tokio::select! {
        ended = writing => ended,
        ended = dead_letters::keep_writing(leader) => ended,
    }
}

/// Repeats a call until it has a final answer.
async fn call<C: StateCall>(
    client: &StateClient,
    leader: &ShareLeader,
    call: C,
) -> Result<C::Answer, Refusal> {
    let calls = [(leader.key.id, call)];
    loop {
        match client.call(&leader.key.group_id, &calls).await.pop() {
            Some(answer) if !is_open(&answer) => return answer,
            _ => {
                let (group, partition) = (&leader.key.group_id, leader.partition.topic_partition());
                warn!(?group, %partition, "cannot reach the share coordinator; trying again");
            }
        }
    }
}

/// Where a group begins to read, by `share.auto.offset.reset`.
async fn first_offset(leader: &ShareLeader) -> Result<i64, Refusal> {
    let config = leader.config(&leader.surroundings.image.load());
    let timestamp = match config.auto_offset_reset {
        OffsetReset::Latest => LATEST,
        OffsetReset::Earliest => EARLIEST,
        OffsetReset::ByDuration(age_ms) => {
            leader.partition.replica().clock().time_ms().saturating_sub(age_ms).max(0)
        }
    };
    let find = |timestamp| leader.partition.list_offset(timestamp, Isolation::ReadUncommitted);
    loop {
        // The end is taken first, so that no record arrives between the two lookups.
        let end = if timestamp == EARLIEST { Ok(None) } else { find(LATEST) };
        match end.and_then(|end| Ok(find(timestamp)?.or(end))) {
            Ok(Some(found)) => return Ok(found.offset),
            Ok(None) | Err(ErrorCode::OffsetNotAvailable) => sleep(OFFSET_RETRY).await,
            Err(code) => return Err(code.into()),
        }
    }
}

/// Translates the coordinator's error. Clients know few errors in a partition of a ShareFetch.
fn for_clients(leader: &ShareLeader, refusal: Refusal) -> Refusal {
    let (group, partition) = (&leader.key.group_id, leader.partition.topic_partition());
    let Refusal { code, message } = refusal;
    match code {
        ErrorCode::FencedLeaderEpoch | ErrorCode::FencedStateEpoch => {
            debug!(?group, %partition, %code, "dropping a share partition that was fenced");
            NOT_LEADER
        }
        ErrorCode::NotLeaderOrFollower
        | ErrorCode::UnknownTopicOrPartition
        | ErrorCode::KafkaStorageError => refusal,
        ErrorCode::InvalidRequest => Refusal::new(
            ErrorCode::UnknownServerError,
            "The share partition is not initialized. Fetch only partitions that the group assigns.",
        ),
        _ => {
            warn!(?group, %partition, %code, reason = message, "cannot use the share state");
            Refusal { code: ErrorCode::UnknownServerError, message }
        }
    }
}
