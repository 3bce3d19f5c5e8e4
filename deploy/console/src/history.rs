//! The last hour of rates and lags, for plots. Pure.
//!
//! A series stores only the changes of its value, and none exists for what has always been 0, so
//! ten thousand idle topics cost nothing.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use crate::limits::{HISTORY_EVENTS_MAX, HISTORY_MS, HISTORY_POINTS_MAX};
use crate::snapshot::Snapshot;

/// A plot never shows less, so that its first few points do not fill it.
const SPAN_MIN_MS: i64 = 30_000;
const SERIES_POINTS_MIN: usize = 16;

/// The series of the cluster and of brokers are named by [`cluster_or_broker`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Metric {
    RecordsIn,
    BytesIn,
    BytesOut,
    Size,
    Lag,
    TopicRecordsIn,
    TopicBytesIn,
    TopicBytesOut,
    GroupLag,
}

pub(crate) fn cluster_or_broker(broker: Option<i32>) -> String {
    broker.map(|id| id.to_string()).unwrap_or_default()
}

#[derive(Default)]
pub(crate) struct History {
    ticks: VecDeque<Tick>,
    /// The number of the oldest tick.
    first_tick: u32,
    series: [HashMap<Arc<str>, Series>; Metric::GroupLag as usize + 1],
    events: VecDeque<Event>,
}

#[derive(Clone, Copy)]
struct Tick {
    at_ms: i64,
    has_failed: bool,
}

struct Series {
    /// The value from each tick on; NaN is unknown.
    changes: VecDeque<(u32, f32)>,
    updated: u32,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum EventKind {
    Election,
    Rebalance,
}

struct Event {
    at_ms: i64,
    kind: EventKind,
    name: Arc<str>,
}

/// The times of a plot's points. Each stands for one tick or for the average of several.
pub(crate) struct Timeline {
    pub from_ms: i64,
    pub to_ms: i64,
    pub times_ms: Vec<i64>,
    ticks: Vec<std::ops::Range<u32>>,
}

impl Series {
    fn set(&mut self, tick: u32, value: f32) {
        self.updated = tick;
        if self.changes.back().is_none_or(|(_, last)| last.to_bits() != value.to_bits()) {
            self.changes.push_back((tick, value));
        }
    }
}

impl History {
    fn next_tick(&self) -> u32 {
        self.first_tick + self.ticks.len() as u32
    }

    fn add_tick(&mut self, tick: Tick) {
        self.ticks.push_back(tick);
        while self.ticks.front().is_some_and(|first| first.at_ms < tick.at_ms - HISTORY_MS) {
            self.ticks.pop_front();
            self.first_tick += 1;
        }
    }

    /// Leaves a gap in all plots.
    pub(crate) fn add_failure(&mut self, at_ms: i64) {
        self.add_tick(Tick { at_ms, has_failed: true });
    }

    fn set(&mut self, metric: Metric, name: &Arc<str>, value: Option<f64>) {
        if value == Some(0.0) {
            return;
        }
        let (tick, all) = (self.next_tick(), &mut self.series[metric as usize]);
        match (all.get_mut(name), value) {
            (Some(series), _) => series.set(tick, value.unwrap_or(f64::NAN) as f32),
            (None, Some(value)) => {
                let changes = VecDeque::from([(0, 0.0), (tick, value as f32)]);
                all.insert(Arc::clone(name), Series { changes, updated: tick });
            }
            (None, None) => {}
        }
    }

    pub(crate) fn add(&mut self, snapshot: &Snapshot) {
        let (cluster, totals) = (cluster_or_broker(None).into(), &snapshot.totals);
        self.set(Metric::Lag, &cluster, Some(totals.lag as f64));
        self.set(Metric::Size, &cluster, totals.size_bytes.map(|size| size as f64));
        let brokers =
            snapshot.brokers.iter().map(|it| (cluster_or_broker(Some(it.id)).into(), it.flow));
        for (name, flow) in brokers.chain([(cluster, totals.flow)]) {
            self.set(Metric::RecordsIn, &name, flow.records_in);
            self.set(Metric::BytesIn, &name, flow.bytes_in);
            self.set(Metric::BytesOut, &name, flow.bytes_out);
        }
        for topic in &snapshot.topics {
            let name = &topic.metadata.name;
            self.set(Metric::TopicRecordsIn, name, topic.flow.records_in);
            self.set(Metric::TopicBytesIn, name, topic.flow.bytes_in);
            self.set(Metric::TopicBytesOut, name, topic.flow.bytes_out);
            if topic.has_new_leader {
                self.add_event(snapshot.at_ms, EventKind::Election, name);
            }
        }
        for group in &snapshot.groups {
            self.set(Metric::GroupLag, &group.id, group.lag.map(|lag| lag as f64));
            if group.has_rebalanced {
                self.add_event(snapshot.at_ms, EventKind::Rebalance, &group.id);
            }
        }
        self.trim();
        self.add_tick(Tick { at_ms: snapshot.at_ms, has_failed: false });
    }

    fn add_event(&mut self, at_ms: i64, kind: EventKind, name: &Arc<str>) {
        if self.events.len() == HISTORY_EVENTS_MAX {
            self.events.pop_front();
        }
        self.events.push_back(Event { at_ms, kind, name: Arc::clone(name) });
    }

    /// Sets the series without a new value to 0, and drops what is too old or too much.
    fn trim(&mut self) {
        let (tick, first_tick) = (self.next_tick(), self.first_tick);
        for all in &mut self.series {
            let points_max = (HISTORY_POINTS_MAX / all.len().max(1)).max(SERIES_POINTS_MIN);
            all.retain(|_, series| {
                if series.updated != tick {
                    series.set(tick, 0.0);
                }
                let changes = &mut series.changes;
                while changes.len() > points_max
                    || changes.get(1).is_some_and(|(next, _)| *next <= first_tick)
                {
                    changes.pop_front();
                }
                changes.len() > 1 || changes.front().is_some_and(|(_, value)| *value != 0.0)
            });
        }
    }

    /// The last `span_ms`, or as much as there is, in about `points_max` points.
    pub(crate) fn timeline(&self, span_ms: i64, points_max: usize) -> Timeline {
        let to_ms = self.ticks.back().map_or(0, |tick| tick.at_ms);
        let skipped = self.ticks.partition_point(|tick| tick.at_ms < to_ms - span_ms);
        let step = (self.ticks.len() - skipped).div_ceil(points_max).max(1) as u32;
        let (mut times_ms, mut ticks) = (Vec::new(), Vec::new());
        let mut first = self.first_tick + skipped as u32;
        while first < self.next_tick() {
            // Aligned, so that a point keeps its value from one refresh to the next.
            let end = ((first / step + 1) * step).min(self.next_tick());
            times_ms.push(self.ticks[(end - 1 - self.first_tick) as usize].at_ms);
            ticks.push(first..end);
            first = end;
        }
        let from_ms = times_ms.first().map_or(to_ms, |first| *first).min(to_ms - SPAN_MIN_MS);
        Timeline { from_ms, to_ms, times_ms, ticks }
    }

    /// A value for each point of a timeline that was made under the same lock; NaN is unknown.
    pub(crate) fn values(&self, timeline: &Timeline, metric: Metric, name: &str) -> Vec<f64> {
        let none = VecDeque::from([(0, 0.0)]);
        let changes = self.series[metric as usize].get(name).map_or(&none, |it| &it.changes);
        let first = timeline.ticks.first().map_or(0, |ticks| ticks.start);
        let mut next = changes.partition_point(|(tick, _)| *tick <= first);
        let mut value = next.checked_sub(1).map_or(f32::NAN, |index| changes[index].1);
        let mut values = Vec::with_capacity(timeline.ticks.len());
        for ticks in &timeline.ticks {
            let (mut sum, mut known) = (0.0, 0.0);
            for tick in ticks.clone() {
                if let Some(change) = changes.get(next).filter(|change| change.0 == tick) {
                    (value, next) = (change.1, next + 1);
                }
                if !value.is_nan() && !self.ticks[(tick - self.first_tick) as usize].has_failed {
                    (sum, known) = (sum + f64::from(value), known + 1.0);
                }
            }
            values.push(sum / known);
        }
        values
    }

    /// The times of the events of one topic or group, or of all.
    pub(crate) fn events(&self, kind: EventKind, name: Option<&str>) -> Vec<i64> {
        let wanted = |it: &&Event| it.kind == kind && name.is_none_or(|name| *it.name == *name);
        let mut times: Vec<i64> = self.events.iter().filter(wanted).map(|it| it.at_ms).collect();
        times.dedup();
        times
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::GroupRow;

    fn with_lags(at_ms: i64, lags: &[i64]) -> Snapshot {
        let group = |(index, lag): (usize, &i64)| GroupRow {
            id: format!("g{index}").into(),
            lag: Some(*lag),
            ..GroupRow::default()
        };
        Snapshot {
            at_ms,
            groups: lags.iter().enumerate().map(group).collect(),
            ..Snapshot::default()
        }
    }

    fn shown(history: &History, points_max: usize) -> String {
        let timeline = history.timeline(HISTORY_MS, points_max);
        format!("{:?}", history.values(&timeline, Metric::GroupLag, "g0"))
    }

    #[test]
    fn a_failed_snapshot_is_a_gap_and_points_are_averages() {
        let mut history = History::default();
        for (at_ms, lag) in [(1, 0), (2, 4), (3, 4)] {
            history.add(&with_lags(at_ms, &[lag]));
        }
        history.add_failure(4);
        history.add(&with_lags(5, &[0]));
        assert_eq!(shown(&history, 10), "[0.0, 4.0, 4.0, NaN, 0.0]");
        assert_eq!(shown(&history, 3), "[2.0, 4.0, 0.0]");
    }

    #[test]
    fn what_has_been_zero_for_an_hour_takes_no_memory() {
        let mut history = History::default();
        history.add(&with_lags(1, &[7, 0]));
        assert_eq!(history.series[Metric::GroupLag as usize].len(), 1);
        for hours in 1..=4 {
            history.add(&with_lags(hours * (HISTORY_MS + 2), &[0, 0]));
        }
        assert!(history.series.iter().all(HashMap::is_empty));
        assert_eq!(shown(&history, 10), "[0.0]");
    }

    #[test]
    fn many_series_share_the_limit() {
        let mut history = History::default();
        for tick in 1..=60 {
            history.add(&with_lags(tick, &[tick; 5_000]));
        }
        let all = history.series[Metric::GroupLag as usize].values();
        assert_eq!(all.map(|series| series.changes.len()).sum::<usize>(), HISTORY_POINTS_MAX);
        assert!(shown(&history, 100).starts_with("[NaN,"));
    }
}
