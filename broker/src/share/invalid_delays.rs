//! Warns, in the log and in `/health`, of records that were delivered immediately because their
//! delay header holds no valid time.
//!
//! A time without a zone is not guessed: the producer's zone is unknown, and the stored schedule
//! relies on all releases reading a header in the same way.

use std::sync::atomic::Ordering;

use ottla_common::clock::monotonic_ms;
use tracing::warn;

use super::leader::ShareLeader;

/// How long the warning lasts after the last such record.
const WARNING_MS: u64 = 60 * 60 * 1000;

fn problem_key(leader: &ShareLeader) -> String {
    format!("share/delays/{}/{}", leader.partition.topic_partition(), leader.key.group_id)
}

pub(super) fn report(leader: &ShareLeader, header: &str) {
    let sentence = format!(
        "share group {:?} has delivered records of {} without their delay, because their header \
         {header:?} is not a valid time. Write a Unix time, or a time with its zone, such as \
         2027-01-31T12:00:00Z",
        leader.key.group_id,
        leader.partition.topic_partition()
    );
    leader.delay_warning_ends_ms.store(monotonic_ms() + WARNING_MS, Ordering::Relaxed);
    if leader.surroundings.problems.set(&problem_key(leader), sentence.as_str()) {
        warn!("{sentence}");
    }
}

pub(super) fn end_old_warning(leader: &ShareLeader) {
    if leader.delay_warning_ends_ms.load(Ordering::Relaxed) <= monotonic_ms() {
        end_warning(leader);
    }
}

pub(super) fn end_warning(leader: &ShareLeader) {
    if leader.delay_warning_ends_ms.swap(u64::MAX, Ordering::Relaxed) != u64::MAX {
        leader.surroundings.problems.clear(&problem_key(leader));
    }
}
