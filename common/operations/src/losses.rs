//! Asks the brokers which records were deleted before their groups read them. Only the brokers know
//! of a loss once its group has continued.

use std::time::Duration;

use futures_util::future::try_join_all;
use ottla_client::admin::Admin;
use ottla_common::types::TopicPartition;
pub use ottla_diagnostics::losses::LossWarning;
use ottla_diagnostics::losses::{GroupLoss, LossReport};
use ottla_diagnostics::report::HistoryQuery;

use super::history;

/// Longer than a broker waits for a new check of its groups.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Debug, Default)]
pub struct Losses {
    /// Sorted by group and topic.
    report: LossReport,
    /// False if only Kafka or older brokers have answered.
    is_offered: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// The brokers check their groups first.
    New,
    /// As of their last checks, for callers that ask again and again.
    Recent,
}

impl Losses {
    /// The losses of at least these groups, or of all if none are named.
    pub async fn read(admin: &Admin, groups: &[String], freshness: Freshness) -> Self {
        let mut finding = Vec::new();
        for group in groups {
            finding.push(admin.group_coordinator(group));
        }
        let found = history::within(ANSWER_TIMEOUT, "FindCoordinator", try_join_all(finding)).await;
        let brokers = match found {
            Ok(coordinators) if !groups.is_empty() => coordinators.into_iter().collect(),
            _ => admin.cluster().metadata().brokers.keys().copied().collect(),
        };
        let refreshes_losses = freshness == Freshness::New;
        let query = HistoryQuery {
            losses: true,
            refreshes_losses,
            replicas_only: true,
            ..Default::default()
        };
        let answers = history::ask_each(admin.cluster(), &brokers, &query, ANSWER_TIMEOUT).await;
        let mut all = Self { is_offered: answers.values().all(Result::is_err), ..Self::default() };
        all.report.is_complete = !answers.is_empty();
        for answer in answers.into_values() {
            let found = answer.ok().and_then(|answer| answer.history?.losses);
            all.is_offered |= found.is_some();
            let found = found.unwrap_or_default();
            all.report.is_complete &= found.is_complete;
            all.report.groups.extend(found.groups);
            all.report.holds.extend(found.holds);
        }
        // Two brokers may report a group while it moves.
        let order = |loss: &GroupLoss| (loss.reported_ago_ms.is_none(), loss.unchecked.len());
        let groups = &mut all.report.groups;
        groups.sort_by(|one, other| (key(one), order(one)).cmp(&(key(other), order(other))));
        groups.dedup_by(|one, other| key(one) == key(other));
        all
    }

    pub fn warnings(&self) -> Vec<LossWarning> {
        self.report.warnings()
    }

    /// Whether the cluster checks for losses, and some of its groups could not be checked.
    pub fn is_partial(&self) -> bool {
        let is_unchecked = |loss: &GroupLoss| !loss.unchecked.is_empty();
        self.is_offered && (!self.report.is_complete || self.report.groups.iter().any(is_unchecked))
    }

    /// The offsets that a group has lost in a partition; `None` if that is unknown. `gap` is how
    /// far its offset lies before the log's start, which has to do if no broker says more.
    pub fn of(&self, group: &str, name: &TopicPartition, gap: Option<i64>) -> Option<i64> {
        let groups = &self.report.groups;
        let found = groups.binary_search_by(|loss| key(loss).cmp(&(group, &name.topic)));
        let found = found.ok().and_then(|index| groups.get(index));
        let lost = found.and_then(|loss| loss.partitions.get(&name.partition).copied());
        if found.map_or(self.report.is_complete, |loss| !loss.unchecked.contains(&name.partition)) {
            let is_undecided = found.is_some_and(|loss| loss.undecided.contains(&name.partition));
            return if is_undecided { lost } else { lost.or(Some(0)) };
        }
        // One offset may be the marker after the group's last record.
        lost.max(gap.filter(|gap| *gap > 1))
    }
}

fn key(loss: &GroupLoss) -> (&str, &str) {
    (&loss.group, &loss.topic)
}
