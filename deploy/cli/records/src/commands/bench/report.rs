//! The progress of a benchmark, and its results.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};
use ottla_common::latencies::{Latencies, Percentiles};
use ottla_common::quantities::{count_text, size_text};
use ottla_common::tasks;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::output::Output;

/// The progress of all connections.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    /// Records acknowledged, or received.
    pub records: AtomicU64,
    /// Bytes on the wire; with transactions, bytes of the values.
    pub bytes: AtomicU64,
    /// Since the last [`Counters::take_window`].
    window: Mutex<WindowSums>,
    warmup_records: u64,
    /// Without a warm-up, it stays empty.
    steady: Mutex<Steady>,
}

/// What has happened after the warm-up.
#[derive(Debug, Default)]
struct Steady {
    /// The end of the warm-up, and the last acknowledgement.
    times: Option<(Instant, Instant)>,
    latencies: Latencies,
}

#[derive(Debug, Default)]
struct WindowSums {
    records: u64,
    latency_ms: f64,
    latency_max_ms: f64,
}

/// The acknowledged records of an interval, for a progress line of `kafka-producer-perf-test`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Window {
    pub records: u64,
    pub latency_avg_ms: f64,
    pub latency_max_ms: f64,
}

impl Counters {
    pub(crate) fn with_warmup(warmup_records: u64) -> Self {
        Self { warmup_records, ..Self::default() }
    }

    pub(crate) fn add(&self, records: u64, bytes: u64) {
        let before = self.records.fetch_add(records, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        if self.warmup_records > 0 {
            let (mut steady, now) = (self.steady.lock(), Instant::now());
            let began = steady.times.filter(|_| before + records > self.warmup_records);
            steady.times = Some((began.map_or(now, |(began, _)| began), now));
        }
    }

    /// The records since the warm-up; `None` without one.
    pub(crate) fn after_warmup(&self) -> Option<Summary> {
        let (steady, records) = (self.steady.lock(), self.records.load(Ordering::Relaxed));
        let (began, ended) = steady.times?;
        let records = records.saturating_sub(self.warmup_records);
        let counters = Self { records: records.into(), ..Self::default() };
        let summary = Summary::new("produce", ended - began, &counters, Value::Null);
        Some(summary.with_latency("acknowledged_after", steady.latencies.percentiles()))
    }

    /// Adds the latency of records that were acknowledged together.
    pub(crate) fn add_latency(&self, records: u64, latency: Duration) {
        let latency_ms = latency.as_secs_f64() * 1000.0;
        let mut window = self.window.lock();
        window.records += records;
        window.latency_ms += latency_ms * records as f64;
        window.latency_max_ms = window.latency_max_ms.max(latency_ms);
        let beyond = self.records.load(Ordering::Relaxed).saturating_sub(self.warmup_records);
        if self.warmup_records > 0 && beyond > 0 {
            let mut steady = self.steady.lock();
            steady.latencies.add(latency, records.min(beyond));
            // The request that ends the warm-up has been under way since before its answer.
            if let Some((began, ended)) = &mut steady.times {
                *began = (*began).min(*ended - latency);
            }
        }
    }

    /// Returns the count and latency of the records since the previous call, and resets them.
    pub(crate) fn take_window(&self) -> Window {
        let WindowSums { records, latency_ms, latency_max_ms } =
            std::mem::take(&mut *self.window.lock());
        Window { records, latency_avg_ms: latency_ms / records.max(1) as f64, latency_max_ms }
    }
}

/// The slowest acknowledgement of each second.
#[derive(Debug)]
pub(crate) struct Timeline {
    began: Instant,
    slowest_ms: Mutex<Vec<Option<f64>>>,
}

impl Timeline {
    pub(crate) fn new(began: Instant) -> Self {
        Self { began, slowest_ms: Mutex::default() }
    }

    pub(crate) fn add(&self, due: Instant, latency: Duration) {
        let second = due.saturating_duration_since(self.began).as_secs() as usize;
        let mut seconds = self.slowest_ms.lock();
        if seconds.len() <= second {
            seconds.resize(second + 1, None);
        }
        let slowest_ms = seconds[second].get_or_insert(0.0);
        *slowest_ms = slowest_ms.max(latency.as_secs_f64() * 1000.0);
    }

    pub(crate) fn slowest_ms(&self) -> Vec<Option<f64>> {
        self.slowest_ms.lock().clone()
    }
}

/// Shows the current rate on standard error, if that is a terminal, until it is dropped.
pub(crate) struct ProgressDisplay {
    task: tokio::task::JoinHandle<()>,
    bar: ProgressBar,
}

impl ProgressDisplay {
    /// Starts a progress bar. `records` is the total, if it is known.
    pub(crate) fn start(counters: Arc<Counters>, records: Option<u64>) -> Self {
        let template = "{elapsed_precise} {wide_bar} {msg}";
        let bar = match records {
            Some(records) => ProgressBar::new(records).with_style(
                ProgressStyle::with_template(template)
                    .unwrap_or_else(|_| ProgressStyle::default_bar()),
            ),
            None => ProgressBar::new_spinner(),
        };
        let shown = bar.clone();
        let task = tasks::spawn(async move {
            let mut ticks = tokio::time::interval(Duration::from_millis(500));
            let (mut before, mut before_bytes, mut since) = (0, 0, Instant::now());
            loop {
                ticks.tick().await;
                let records = counters.records.load(Ordering::Relaxed);
                let bytes = counters.bytes.load(Ordering::Relaxed);
                let seconds = since.elapsed().as_secs_f64().max(1e-3);
                shown.set_position(records);
                shown.set_message(format!(
                    "{} records, {} records/s, {}/s",
                    count_text(records),
                    count_text(((records - before) as f64 / seconds) as u64),
                    size_text((bytes - before_bytes) as f64 / seconds),
                ));
                (before, before_bytes, since) = (records, bytes, Instant::now());
            }
        });
        Self { task, bar }
    }
}

impl Drop for ProgressDisplay {
    fn drop(&mut self) {
        self.task.abort();
        self.bar.finish_and_clear();
    }
}

/// The results of a benchmark.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Summary {
    /// `produce`, `consume` or `latency`.
    pub benchmark: &'static str,
    pub seconds: f64,
    /// Records acknowledged, or received.
    pub records: u64,
    /// Bytes on the wire, after compression; with transactions, bytes of the values.
    pub bytes: u64,
    pub records_per_second: f64,
    /// 10^6 bytes per second.
    pub megabytes_per_second: f64,
    /// The measured latencies, by name.
    #[serde(flatten)]
    pub latencies: Map<String, Value>,
    /// The slowest acknowledgement of the requests that were due in each second, if asked for.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub timeline_ms: Vec<Option<f64>>,
    pub settings: Map<String, Value>,
}

impl Summary {
    pub(crate) fn new(
        benchmark: &'static str,
        elapsed: Duration,
        counters: &Counters,
        settings: Value,
    ) -> Self {
        let seconds = elapsed.as_secs_f64().max(1e-9);
        let records = counters.records.load(Ordering::Relaxed);
        let bytes = counters.bytes.load(Ordering::Relaxed);
        Self {
            benchmark,
            seconds,
            records,
            bytes,
            records_per_second: records as f64 / seconds,
            megabytes_per_second: bytes as f64 / seconds / 1e6,
            latencies: Map::new(),
            timeline_ms: Vec::new(),
            settings: settings.as_object().cloned().unwrap_or_default(),
        }
    }

    pub(crate) fn with_latency(mut self, name: &str, latency: Percentiles) -> Self {
        let value = serde_json::to_value(latency).unwrap_or_default();
        self.latencies.insert(name.to_owned(), value);
        self
    }

    pub(crate) fn print(&self, output: Output) -> anyhow::Result<()> {
        if output.json {
            return output.value(self);
        }
        output.line(format_args!(
            "{} records in {:.2} s: {} records/s, {}/s",
            count_text(self.records),
            self.seconds,
            count_text(self.records_per_second as u64),
            size_text(self.megabytes_per_second * 1e6),
        ))?;
        for (name, latency) in &self.latencies {
            let latency = Percentiles::deserialize(latency)?;
            output.line(format_args!("{:<20} {latency}", name.replace('_', " ")))?;
        }
        for (second, slowest_ms) in self.timeline_ms.iter().enumerate() {
            match slowest_ms {
                Some(ms) => output.line(format_args!("second {second:<13} max {ms:.2} ms"))?,
                None => output.line(format_args!("second {second:<13} no request"))?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeline_has_the_slowest_request_of_each_second_and_no_zero_for_none() {
        let began = Instant::now();
        let timeline = Timeline::new(began);
        for (due_ms, latency_ms) in [(0, 500), (900, 4000), (2100, 250), (2200, 125)] {
            timeline.add(began + Duration::from_millis(due_ms), Duration::from_millis(latency_ms));
        }
        assert_eq!(timeline.slowest_ms(), [Some(4000.0), None, Some(250.0)]);
    }

    #[test]
    fn a_window_has_what_came_since_the_last_one() {
        let counters = Counters::default();
        counters.add_latency(3, Duration::from_millis(2));
        counters.add_latency(1, Duration::from_millis(6));
        let window = counters.take_window();
        assert_eq!((window.records, window.latency_avg_ms, window.latency_max_ms), (4, 3.0, 6.0));
        assert_eq!(counters.take_window().records, 0);
    }
}
