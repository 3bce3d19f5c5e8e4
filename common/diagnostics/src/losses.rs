//! What a group coordinator says about records that were deleted before its groups read them,
//! what a leader says about records that it keeps for groups, and the sentences for both in
//! `/health`, `ottla cluster health` and the console.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ottla_common::quantities::{count_of, duration_text};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LossReport {
    /// Omits the groups and topics where all is well.
    pub groups: Vec<GroupLoss>,
    /// False if groups may be missing.
    pub is_complete: bool,
    /// Of the partitions that the broker leads, whoever coordinates the groups.
    pub holds: Vec<HoldWarning>,
}

/// Retention keeps records for a group in `retention.groups`, and an operator should look at it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HoldWarning {
    pub topic: String,
    pub group: String,
    pub partitions: usize,
    pub cause: HoldCause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HoldCause {
    /// The group has no offset in the partitions, or does not exist.
    NoOffset,
    /// The group's coordinator has not answered for a while.
    Unavailable,
    /// The group is behind, and no `retention.bytes` limits what that costs.
    NoSizeLimit,
}

impl HoldCause {
    pub const ALL: [Self; 3] = [Self::NoOffset, Self::Unavailable, Self::NoSizeLimit];

    /// For programs.
    pub fn name(self) -> &'static str {
        match self {
            Self::NoOffset => "no_offset",
            Self::Unavailable => "unavailable",
            Self::NoSizeLimit => "no_size_limit",
        }
    }

    /// Never says to remove the group from the config: that deletes its unread records for good.
    pub fn advice(self) -> &'static str {
        match self {
            Self::NoOffset => "check the group's name, or start its consumers",
            Self::Unavailable => "check the brokers, and the leaders of __consumer_offsets",
            Self::NoSizeLimit => {
                "let the group catch up, and set retention.bytes above the partitions' current size"
            }
        }
    }
}

impl fmt::Display for HoldCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoOffset => "the group has no offset there, or does not exist",
            Self::Unavailable => "the group's coordinator does not answer",
            Self::NoSizeLimit => "the group is behind, and the topic has no size limit",
        })
    }
}

impl HoldWarning {
    /// Adds up the partitions that several leaders report.
    pub fn merged(holds: &[Self]) -> Vec<Self> {
        let mut merged = BTreeMap::new();
        for hold in holds {
            let entry = merged.entry((&hold.topic, &hold.group, hold.cause));
            let sum = entry.or_insert_with(|| Self { partitions: 0, ..hold.clone() });
            sum.partitions = sum.partitions.saturating_add(hold.partitions);
        }
        merged.into_values().collect()
    }

    /// The warning without its advice.
    pub fn summary(&self) -> String {
        let Self { topic, group, partitions, cause } = self;
        format!(
            "old records stay in {} of {topic} for group {group} (retention.groups): {cause}",
            count_of(*partitions, "partition")
        )
    }
}

impl fmt::Display for HoldWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.summary(), self.cause.advice())
    }
}

/// One group in one topic. A loss stays until a day after the group has continued.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupLoss {
    pub group: String,
    pub topic: String,
    /// The lost offsets of each partition that has any, including trimmed ones.
    pub partitions: BTreeMap<i32, i64>,
    /// The lost offsets of all partitions, without trimmed ones.
    pub expired: i64,
    /// The offsets that DeleteRecords took from a group in `retention.groups`; 0 for other groups.
    pub trimmed: i64,
    /// `None` if the loss deserves no warning: it is old, deliberate, or of an abandoned group.
    pub reported_ago_ms: Option<u64>,
    pub partitions_at_risk: usize,
    /// The partitions whose leaders have not answered, and where more may be lost.
    pub unchecked: BTreeSet<i32>,
    /// The partitions with deleted offsets that members may have read, and have yet to commit.
    pub undecided: BTreeSet<i32>,
}

/// Losses come before risks and holds, and recent ones first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LossWarning {
    Lost { ago_ms: u64, group: String, topic: String, expired: i64, trimmed: i64 },
    AtRisk { group: String, topic: String, partitions: usize },
    Held(HoldWarning),
}

impl LossWarning {
    /// Whether it still raises an alert.
    pub fn is_current(&self) -> bool {
        matches!(self, Self::AtRisk { .. } | Self::Held(_) | Self::Lost { ago_ms: ..3_600_000, .. })
    }
}

impl LossReport {
    pub fn warnings(&self) -> Vec<LossWarning> {
        let mut warnings = Vec::new();
        for loss in &self.groups {
            let names = || (loss.group.clone(), loss.topic.clone());
            if let Some(ago_ms) = loss.reported_ago_ms {
                let (group, topic) = names();
                let GroupLoss { expired, trimmed, .. } = *loss;
                warnings.push(LossWarning::Lost { ago_ms, group, topic, expired, trimmed });
            }
            if let partitions @ 1.. = loss.partitions_at_risk {
                let (group, topic) = names();
                warnings.push(LossWarning::AtRisk { group, topic, partitions });
            }
        }
        warnings.extend(HoldWarning::merged(&self.holds).into_iter().map(LossWarning::Held));
        warnings.sort();
        warnings
    }
}

impl fmt::Display for LossWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lost { ago_ms, group, topic, expired, trimmed } => {
                let cause = match (*expired, *trimmed) {
                    (_, 0) => "retention",
                    (0, _) => "DeleteRecords",
                    _ => "retention and DeleteRecords",
                };
                write!(
                    f,
                    "group {group} has lost {} of {topic} to {cause} (noticed {} ago)",
                    count_of(expired.saturating_add(*trimmed), "unread offset"),
                    duration_text(*ago_ms)
                )
            }
            Self::Held(hold) => write!(f, "{hold}"),
            Self::AtRisk { group, topic, partitions } => write!(
                f,
                "group {group} has unread records near the retention limit in {} of {topic}",
                count_of(*partitions, "partition")
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_holds_of_several_leaders_add_up_by_cause() {
        let hold = |partitions, cause| HoldWarning {
            topic: "orders".into(),
            group: "billing".into(),
            partitions,
            cause,
        };
        let silent = hold(2, HoldCause::Unavailable);
        let holds =
            vec![hold(1, HoldCause::NoOffset), silent.clone(), hold(3, HoldCause::NoOffset)];
        let warnings = LossReport { holds, ..LossReport::default() }.warnings();
        assert_eq!(warnings, [silent, hold(4, HoldCause::NoOffset)].map(LossWarning::Held));
    }

    #[test]
    fn a_trim_is_counted_and_not_blamed_on_retention() {
        let text = |expired, trimmed| {
            let loss = GroupLoss {
                topic: "t".into(),
                expired,
                trimmed,
                reported_ago_ms: Some(0),
                ..GroupLoss::default()
            };
            LossReport { groups: vec![loss], ..LossReport::default() }
                .warnings()
                .remove(0)
                .to_string()
        };
        assert!(text(2, 0).contains("2 unread offsets of t to retention ("));
        assert!(text(0, 3).contains("3 unread offsets of t to DeleteRecords ("));
        assert!(text(2, 3).contains("5 unread offsets of t to retention and DeleteRecords ("));
    }

    #[test]
    fn the_report_of_an_older_broker_parses() {
        let report: LossReport = serde_json::from_str(r#"{"groups":[{"expired":2}]}"#).unwrap();
        assert_eq!(report.groups, [GroupLoss { expired: 2, ..GroupLoss::default() }]);
        assert!(report.holds.is_empty());
    }
}
