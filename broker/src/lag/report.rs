//! The result of a round: the lag and the losses of each group in each partition.

use std::sync::Arc;

use ottla_common::clock::monotonic_ms;
use ottla_diagnostics::losses::{GroupLoss, LossReport};
use ottla_retention::position::Loss;

/// An older report shows that a disk holds up the rounds. Its lags count as unknown.
const AGE_MAX_MS: u64 = 60_000;

#[derive(Debug, Default)]
pub(crate) struct LagReport {
    /// Monotonic.
    pub at_ms: u64,
    pub topics: Vec<TopicLag>,
    /// The partitions of `__consumer_offsets` that are loading, or whose leadership is in doubt.
    pub unreadable_shards: usize,
    /// Since the broker's start.
    pub lost_offsets: u64,
}

/// One group in one topic.
#[derive(Debug)]
pub(crate) struct TopicLag {
    pub group: Arc<str>,
    pub topic: Arc<str>,
    pub is_shared: bool,
    /// Whether members subscribe to the topic, or the group has recently committed there.
    pub is_active: bool,
    pub partitions: Vec<PartitionLag>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct PartitionLag {
    pub number: i32,
    pub offset: Option<i64>,
    pub lag: Option<i64>,
    /// Whether the leader has answered. If not, the following fields are of an earlier round.
    pub is_checked: bool,
    pub is_stalled: bool,
    pub is_at_risk: bool,
    pub loss: Loss,
    pub reported_trimmed: i64,
    pub is_undecided: bool,
    pub reported_at_ms: Option<u64>,
}

impl LagReport {
    pub(crate) fn is_outdated(&self) -> bool {
        monotonic_ms().saturating_sub(self.at_ms) > AGE_MAX_MS
    }

    pub(crate) fn losses(&self) -> LossReport {
        let now_ms = monotonic_ms();
        LossReport {
            groups: self.topics.iter().filter_map(|topic| topic.loss(now_ms)).collect(),
            is_complete: self.unreadable_shards == 0 && !self.is_outdated(),
            holds: Vec::new(),
        }
    }
}

impl TopicLag {
    fn loss(&self, now_ms: u64) -> Option<GroupLoss> {
        let mut found = GroupLoss::default();
        for partition in &self.partitions {
            let Loss { expired, trimmed } = partition.loss;
            if let lost @ 1.. = expired + trimmed {
                found.partitions.insert(partition.number, lost);
            }
            found.expired += expired;
            found.trimmed += partition.reported_trimmed;
            found.partitions_at_risk += usize::from(partition.is_at_risk);
            found.undecided.extend(partition.is_undecided.then_some(partition.number));
            found.unchecked.extend((!partition.is_checked).then_some(partition.number));
        }
        let reported = self.partitions.iter().filter_map(|partition| partition.reported_at_ms);
        found.reported_ago_ms = reported.max().map(|at_ms| now_ms.saturating_sub(at_ms));
        (found != GroupLoss::default()).then(|| GroupLoss {
            group: self.group.to_string(),
            topic: self.topic.to_string(),
            ..found
        })
    }
}
