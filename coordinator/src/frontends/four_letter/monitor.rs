//! The response to ZooKeeper's four-letter word `mntr`: one line with name and value for each
//! metric.

use std::fmt::{Display, Write as _};

use ottla_common::metrics::Durations;

use super::figures::Figure;
use super::report::{Report, decimal};

/// The reported quantiles of durations. Each is the bound of a histogram bucket, so even `min` and
/// `max` are approximate.
const QUANTILES: [(&str, f64); 6] =
    [("min", 0.0), ("p50", 0.5), ("p95", 0.95), ("p99", 0.99), ("p999", 0.999), ("max", 1.0)];

#[derive(Default)]
struct Lines(String);

impl Lines {
    fn put(&mut self, name: &str, value: &dyn Display) {
        let _ = writeln!(self.0, "zk_{name}\t{value}");
    }

    /// Reports durations as ZooKeeper does, in milliseconds.
    fn put_durations(&mut self, name: &str, durations: &Durations) {
        let (count, sum_ms) = (durations.count(), durations.sum_micros as f64 / 1_000.0);
        self.put(&format!("avg_{name}"), &decimal(sum_ms / count.max(1) as f64));
        self.put(&format!("cnt_{name}"), &count);
        self.put(&format!("sum_{name}"), &(durations.sum_micros / 1_000));
        for (quantile, share) in QUANTILES {
            let micros = durations.quantile_micros(share);
            self.put(&format!("{quantile}_{name}"), &micros.div_ceil(1_000));
        }
    }
}

impl Report<'_> {
    pub(super) fn monitor(&self) -> String {
        let mut lines = Lines::default();
        for (name, figure) in self.figures().0 {
            match figure {
                Figure::Text(text) => lines.put(name, &text),
                Figure::Count(count) => lines.put(name, &count),
                Figure::Decimal(number) => lines.put(name, &decimal(number)),
                Figure::Durations(durations) => lines.put_durations(name, &durations),
            }
        }
        lines.0
    }
}
