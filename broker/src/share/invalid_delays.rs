//! Warns, in the log and in `/health`, of records that were delivered immediately because their
//! delay header holds no valid time.
//!
//! A time without a zone is not guessed: the producer's zone is unknown, and the stored schedule
//! relies on all releases reading a header in the same way.

use std::time::Duration;

use ottla_common::tasks;
use tracing::warn;

use super::leader::ShareLeader;

/// The warning outlasts the group's workers, which may be short-lived.
const WARNING_TIME: Duration = Duration::from_secs(60 * 60);

pub(super) fn report(leader: &ShareLeader, header: &str) {
    let (group, topic) = (&leader.key.group_id, &leader.partition.topic_partition().topic);
    let sentence = format!(
        "share group {group:?} has delivered records of {topic} without their delay, because their \
         header {header:?} is not a valid time. Write a Unix time, or a time with its zone, such \
         as 2027-01-31T12:00:00Z"
    );
    let (key, problems) = (format!("share/delays/{topic}/{group}"), &leader.surroundings.problems);
    if problems.set(&key, sentence.as_str()) {
        warn!("{sentence}");
        let problems = problems.clone();
        tasks::spawn(async move {
            tokio::time::sleep(WARNING_TIME).await;
            problems.clear(&key);
        });
    }
}
