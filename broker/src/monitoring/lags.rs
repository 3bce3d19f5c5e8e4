//! The metrics of the groups' lag and losses.
//!
//! If there are too many series, those of idle groups without lag go first. Then a group gets one
//! series for all partitions of a topic, so that no group that is active or lags is ever missing.

use std::cmp::Reverse;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use ottla_diagnostics::losses::{GroupLoss, HoldWarning, LossReport};
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

use crate::lag::report::{LagReport, PartitionLag, TopicLag};

/// How long a scrape waits for new lags. A silent leader must not make it fail.
pub(super) const REFRESH_TIMEOUT: Duration = Duration::from_millis(500);

/// How many losses, risks and holds `/health` names.
const WARNINGS_MAX: usize = 10;

#[derive(Debug)]
struct LagSeries {
    group: Arc<str>,
    topic: Arc<str>,
    /// `None` for the sum of all.
    partition: Option<i32>,
    is_shared: bool,
    offset: f64,
    lag: f64,
}

#[derive(Debug, Default)]
pub(super) struct LagFigures {
    series: Vec<LagSeries>,
    losses: Vec<GroupLoss>,
    lost_offsets: u64,
    unknown: usize,
    pub left_out: usize,
}

impl LagFigures {
    pub(super) fn of(report: &LagReport, series_max: usize) -> Self {
        let partitions = || report.topics.iter().flat_map(|topic| &topic.partitions);
        let mut figures = Self {
            losses: report.losses().groups,
            lost_offsets: report.lost_offsets,
            unknown: report.unreadable_shards,
            ..Self::default()
        };
        if report.is_outdated() {
            figures.unknown += partitions().count().max(1);
            return figures;
        }
        figures.unknown += partitions().filter(|partition| !partition.is_checked).count();
        let excess = partitions().count().saturating_sub(series_max);
        let mut topics: Vec<&TopicLag> = report.topics.iter().collect();
        // A sum hides one stalled partition among others that move.
        topics.sort_by_cached_key(|topic| {
            let is_stalled = topic.partitions.iter().any(|partition| partition.is_stalled);
            (matters(topic), is_stalled && topic.is_active, Reverse(topic.partitions.len()))
        });
        for topic in topics {
            let all = &topic.partitions;
            if figures.left_out < excess && !matters(topic) {
                figures.left_out += all.len();
            } else if figures.left_out < excess && all.len() > 1 {
                figures.left_out += all.len() - 1;
                figures.series.extend(sum(topic, all));
            } else {
                figures.series.extend(all.chunks(1).filter_map(|one| sum(topic, one)));
            }
        }
        figures
    }

    pub(super) fn encode(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        type LagFigure = fn(&LagSeries) -> Option<f64>;
        let figures: [(&str, &str, LagFigure); 3] = [
            ("consumer_group_lag", "Records after the committed offset", |series| {
                (!series.is_shared).then_some(series.lag)
            }),
            ("consumer_group_offset", "Committed offset", |series| {
                (!series.is_shared).then_some(series.offset)
            }),
            ("share_group_lag", "Unfinished records, including delayed ones", |series| {
                series.is_shared.then_some(series.lag)
            }),
        ];
        for (name, help, figure) in figures {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for series in &self.series {
                let Some(value) = figure(series) else { continue };
                let partition = series.partition.map(|number| number.to_string());
                let partition = ("partition", partition.as_deref().unwrap_or("all"));
                let labels = [("group", &*series.group), ("topic", &*series.topic), partition];
                family.encode_family(&labels)?.encode_gauge(&value)?;
            }
        }
        let (name, help) = ("unknown_lags", "Offsets of groups that cannot be checked now");
        let mut unknown = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        unknown.encode_gauge(&(self.unknown as f64))?;
        self.encode_losses(encoder)
    }

    fn encode_losses(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        type LossFigure = fn(&GroupLoss) -> Option<f64>;
        let figures: [(&str, &str, LossFigure); 3] = [
            ("group_lost_offsets", "Unread offsets that were deleted, for a day", |loss| {
                loss.reported_ago_ms.map(|_| loss.expired.saturating_add(loss.trimmed) as f64)
            }),
            ("group_loss_age_seconds", "Time since the group's last loss was noticed", |loss| {
                loss.reported_ago_ms.map(|ago_ms| ago_ms as f64 / 1000.0)
            }),
            ("group_partitions_at_risk", "Partitions with unread records near expiry", |loss| {
                (loss.partitions_at_risk > 0).then_some(loss.partitions_at_risk as f64)
            }),
        ];
        for (name, help, figure) in figures {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for loss in &self.losses {
                let Some(value) = figure(loss) else { continue };
                let labels = [("group", loss.group.as_str()), ("topic", loss.topic.as_str())];
                family.encode_family(&labels)?.encode_gauge(&value)?;
            }
        }
        let help = "Unread offsets that retention deleted, including those of abandoned groups, \
                    or that a trim took from a group in retention.groups";
        let mut total =
            encoder.encode_descriptor("lost_offsets", help, None, MetricType::Counter)?;
        total.encode_counter::<NoLabelSet, _, u64>(&self.lost_offsets, None)
    }
}

fn matters(topic: &TopicLag) -> bool {
    topic.is_active || topic.partitions.iter().any(|partition| partition.lag != Some(0))
}

/// Adds up the partitions whose lag is known; `None` if there are none.
fn sum(topic: &TopicLag, partitions: &[PartitionLag]) -> Option<LagSeries> {
    let lags = partitions.iter().filter_map(|partition| Some(partition.lag? as f64));
    Some(LagSeries {
        group: topic.group.clone(),
        topic: topic.topic.clone(),
        partition: if let [only] = partitions { Some(only.number) } else { None },
        is_shared: topic.is_shared,
        offset: partitions.iter().filter_map(|partition| Some(partition.offset? as f64)).sum(),
        lag: lags.reduce(|sum, lag| sum + lag)?,
    })
}

pub(super) fn warnings(report: &LagReport, holds: Vec<HoldWarning>) -> Vec<String> {
    let all = LossReport { holds, ..report.losses() }.warnings();
    let mut warnings: Vec<_> = all.iter().take(WARNINGS_MAX).map(ToString::to_string).collect();
    if all.len() > WARNINGS_MAX {
        let count = all.len();
        warnings.push(format!("\"ottla cluster health --json\" lists all {count} such warnings"));
    }
    if report.is_outdated() {
        warnings.push("the lag of groups is unknown: reading their offsets hangs".to_owned());
    }
    warnings
}

#[cfg(test)]
mod tests {
    use ottla_common::clock::monotonic_ms;

    use super::*;

    /// A group in a topic of three partitions, each with this lag.
    fn group(name: &str, is_active: bool, lag: Option<i64>, is_stalled: bool) -> TopicLag {
        let is_checked = lag.is_some();
        let partition =
            |number| PartitionLag { number, lag, is_checked, is_stalled, ..Default::default() };
        let partitions = (0..3).map(partition).collect();
        TopicLag { group: name.into(), topic: "t".into(), is_shared: false, is_active, partitions }
    }

    fn figures(topics: Vec<TopicLag>, series_max: usize) -> LagFigures {
        LagFigures::of(
            &LagReport { at_ms: monotonic_ms(), topics, ..Default::default() },
            series_max,
        )
    }

    #[test]
    fn the_limit_drops_idle_groups_and_sums_the_others() {
        let series_within = |series_max| {
            let groups = vec![
                group("stuck", true, Some(1), true),
                group("busy", true, Some(0), false),
                group("stopped", false, Some(2), true),
                group("done", false, Some(0), false),
            ];
            let found = figures(groups, series_max);
            assert_eq!(found.series.len() + found.left_out, 12);
            let text = |series: &LagSeries| format!("{}={}", series.group, series.lag);
            found.series.iter().map(text).collect::<Vec<_>>().join(" ")
        };
        assert!(series_within(12).contains("done") && !series_within(11).contains("done"));
        assert_eq!(series_within(5), "busy=0 stopped=6 stuck=1 stuck=1 stuck=1");
        assert_eq!(series_within(1), "busy=0 stopped=6 stuck=3");
    }

    #[test]
    fn an_unknown_lag_has_no_series_and_is_counted() {
        let found = figures(vec![group("cut-off", true, None, false)], 10);
        assert_eq!((found.series.len(), found.unknown), (0, 3));
    }
}
