//! Decides when a clock or a link has failed, and when it is trusted again. Pure.

use std::collections::BTreeMap;

use ottla_common::cluster_tree::{Condition, TroubledLink};
use ottla_common::types::{BrokerEpoch, BrokerId};
use ottla_metadata::image::MetadataImage;
use ottla_storage::disk::probation::Probation;

/// A link that has been silent for this fraction of the timeout is pinged.
const PING_DIVISOR: u64 = 6;

/// What has not worked for half of the timeout is suspect, and after all of it has failed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ConditionJudge {
    condition: Condition,
    failing_ms: u64,
    probation: Probation,
}

impl ConditionJudge {
    pub(crate) fn condition(&self) -> Condition {
        self.condition
    }

    /// `has_worked`: at some time in the last `elapsed_ms`.
    pub(crate) fn observe(&mut self, has_worked: bool, elapsed_ms: u64, timeout_ms: u64) {
        self.failing_ms = if has_worked { 0 } else { self.failing_ms + elapsed_ms };
        let has_failed = self.failing_ms >= timeout_ms;
        self.probation.observe(has_failed, elapsed_ms, timeout_ms);
        self.condition = if has_failed {
            Condition::Failed
        } else if self.probation.is_running() || self.failing_ms >= timeout_ms / 2 {
            Condition::Suspect
        } else {
            Condition::Working
        };
    }
}

/// The links from one broker to all others. A broker that registers again starts without a past.
#[derive(Debug)]
pub struct LinkJudges {
    own_id: BrokerId,
    timeout_ms: u64,
    judges: BTreeMap<(BrokerId, BrokerEpoch), ConditionJudge>,
}

impl LinkJudges {
    pub fn new(own_id: BrokerId, timeout_ms: u64) -> Self {
        Self { own_id, timeout_ms, judges: BTreeMap::new() }
    }

    /// `has_answered`: at some time in the last `elapsed_ms`.
    pub fn observe(
        &mut self,
        image: &MetadataImage,
        has_answered: impl Fn(BrokerId) -> bool,
        elapsed_ms: u64,
    ) {
        let earlier = std::mem::take(&mut self.judges);
        let staying = image.brokers.values().filter(|broker| !broker.shutting_down);
        for broker in staying.filter(|broker| broker.id != self.own_id) {
            let key = (broker.id, broker.broker_epoch);
            let mut judge = earlier.get(&key).copied().unwrap_or_default();
            judge.observe(has_answered(broker.id), elapsed_ms, self.timeout_ms);
            self.judges.insert(key, judge);
        }
    }

    /// The brokers to ping. Those that this one follows answer often enough without that.
    pub fn silent(&self) -> impl Iterator<Item = BrokerId> {
        let after_ms = self.timeout_ms / PING_DIVISOR;
        let silent = self.judges.iter().filter(move |(_, judge)| judge.failing_ms >= after_ms);
        silent.map(|((id, _), _)| *id)
    }

    pub fn troubled(&self) -> Vec<TroubledLink> {
        let links = self.judges.iter().map(|(&(to, broker_epoch), judge)| TroubledLink {
            to,
            broker_epoch,
            condition: judge.condition,
        });
        links.filter(|link| link.condition != Condition::Working).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::Condition::{Failed, Suspect, Working};
    use super::*;

    /// The changes of the condition, each with its second, under a timeout of six seconds.
    fn changes(is_failing: impl Fn(u64) -> bool) -> Vec<(u64, Condition)> {
        let mut judge = ConditionJudge::default();
        let change = |second| {
            let before = judge.condition();
            judge.observe(!is_failing(second), 1_000, 6_000);
            (judge.condition() != before).then_some((second, judge.condition()))
        };
        (1..=120).filter_map(change).collect()
    }

    #[test]
    fn a_short_silence_is_forgotten_at_once() {
        assert_eq!(changes(|second| second % 3 != 0), []);
        assert_eq!(changes(|second| second <= 5), [(3, Suspect), (6, Working)]);
    }

    #[test]
    fn each_relapse_doubles_the_wait() {
        let seen = changes(|second| second <= 10 || (31..=40).contains(&second));
        assert_eq!(seen[..4], [(3, Suspect), (6, Failed), (11, Suspect), (16, Working)]);
        assert_eq!(seen[4..], [(33, Suspect), (36, Failed), (41, Suspect), (52, Working)]);
    }
}
