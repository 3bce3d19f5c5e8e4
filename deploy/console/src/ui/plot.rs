//! Plots and sparklines of the history, as SVG. The script only adds the cursor.

use std::fmt::Write as _;

use maud::{Html, html};
use parking_lot::MutexGuard;

use crate::history::{EventKind, History, Metric, Timeline};
use crate::visit::Visit;

const WIDTH: f64 = 1000.0;
const HEIGHT: f64 = 200.0;
const POINTS_MAX: usize = 120;
const SPARKLINE_POINTS_MAX: usize = 24;
const RANGES: [(&str, i64); 3] = [("5m", 300_000), ("15m", 900_000), ("1h", 3_600_000)];

pub(crate) struct Line {
    label: &'static str,
    values: Vec<f64>,
}

/// Holds the lock of the history: drop it before awaiting anything.
pub(crate) struct Plotter<'a> {
    history: MutexGuard<'a, History>,
    timeline: Timeline,
    marks: Vec<(i64, &'static str)>,
}

fn range(visit: &Visit) -> usize {
    RANGES.iter().position(|(name, _)| *name == visit.parameter("range")).unwrap_or(0)
}

pub(crate) fn range_picker(visit: &Visit) -> Html {
    let ranges = RANGES.map(|(name, _)| (name, visit.url_with(&[("range", name)])));
    super::tabs("segments", "Time range", &ranges, range(visit))
}

/// The smallest round number that is at least `value`, and whose half is round too.
fn ceiling(value: f64) -> f64 {
    let power = 10_f64.powf(value.max(2.0).log10().floor());
    let steps = [1.0, 2.0, 3.0, 4.0, 6.0, 8.0, 10.0].map(|step| step * power);
    steps.into_iter().find(|step| *step >= value.max(2.0)).unwrap_or(value)
}

impl<'a> Plotter<'a> {
    pub(crate) fn new(visit: &'a Visit) -> Self {
        Self::over(visit, RANGES[range(visit)].1, POINTS_MAX)
    }

    pub(crate) fn for_sparklines(visit: &'a Visit) -> Self {
        Self::over(visit, RANGES[0].1, SPARKLINE_POINTS_MAX)
    }

    fn over(visit: &'a Visit, span_ms: i64, points_max: usize) -> Self {
        let history = visit.viewer.history.lock();
        Self { timeline: history.timeline(span_ms, points_max), history, marks: Vec::new() }
    }

    /// Marks the events of one topic or group, or of all.
    pub(crate) fn marking(mut self, kind: EventKind, name: Option<&str>) -> Self {
        let label = if kind == EventKind::Election { "New leader" } else { "Rebalance" };
        let times = self.history.events(kind, name).into_iter();
        self.marks.extend(times.filter(|at| *at >= self.timeline.from_ms).map(|at| (at, label)));
        self
    }

    pub(crate) fn line(&self, label: &'static str, metric: Metric, name: &str) -> Line {
        Line { label, values: self.history.values(&self.timeline, metric, name) }
    }

    /// The sum of several series.
    pub(crate) fn sum(&self, label: &'static str, metric: Metric, names: &[&str]) -> Line {
        let mut values = vec![0.0; self.timeline.times_ms.len()];
        for name in names {
            let more = self.history.values(&self.timeline, metric, name);
            values.iter_mut().zip(more).for_each(|(sum, value)| *sum += value);
        }
        Line { label, values }
    }

    fn x(&self, at_ms: i64) -> i64 {
        let Timeline { from_ms, to_ms, .. } = self.timeline;
        (at_ms - from_ms) * WIDTH as i64 / (to_ms - from_ms)
    }

    /// The line and the area below it. Both break where values are unknown.
    fn paths(&self, values: &[f64], top: f64) -> Html {
        let (mut line, mut area, mut is_open) = (String::new(), String::new(), false);
        for (at_ms, value) in self.timeline.times_ms.iter().zip(values) {
            let (x, y) = (self.x(*at_ms), (HEIGHT - value / top * HEIGHT).round() as i64);
            let _ = match (value.is_nan(), is_open) {
                (true, true) => write!(area, "V{HEIGHT}Z"),
                (true, false) => Ok(()),
                (false, true) => write!(line, "L{x} {y}").and(write!(area, "L{x} {y}")),
                (false, false) => write!(line, "M{x} {y}h0").and(write!(area, "M{x} {HEIGHT}V{y}")),
            };
            is_open = !value.is_nan();
        }
        if is_open {
            let _ = write!(area, "V{HEIGHT}Z");
        }
        html! { path.area d=(area) {} path.line d=(line) {} }
    }

    /// Nothing for a series that has been 0 throughout.
    pub(crate) fn sparkline(&self, metric: Metric, name: &str) -> Html {
        let values = self.history.values(&self.timeline, metric, name);
        let top = values.iter().copied().fold(0.0, f64::max);
        html! {
            @if top > 0.0 {
                svg.sparkline viewBox="0 0 1000 200" preserveAspectRatio="none" aria-hidden="true" {
                    (self.paths(&values, top * 1.1))
                }
            }
        }
    }

    pub(crate) fn plot(&self, title: &str, format: fn(f64) -> String, lines: &[Line]) -> Html {
        let Timeline { from_ms, to_ms, times_ms, .. } = &self.timeline;
        let all = lines.iter().flat_map(|line| &line.values);
        let top = ceiling(all.copied().fold(0.0, f64::max) * 1.05);
        let shown = |value: &f64| if value.is_nan() { "–".to_owned() } else { format(*value) };
        let points: Vec<String> =
            times_ms.iter().map(|at| format!("{}:{at}", self.x(*at))).collect();
        html! {
            figure.plot data-points=(points.join(" ")) {
                figcaption {
                    h3 { (title) }
                    @for (index, line) in lines.iter().enumerate() {
                        @let values: Vec<String> = line.values.iter().map(shown).collect();
                        span.legend.{ "series-" (index) }.single[lines.len() == 1] {
                            (line.label) " "
                            b data-values=(values.join("|")) {
                                (values.last().map_or("–", |it| it))
                            }
                        }
                    }
                }
                div.y aria-hidden="true" {
                    span { (format(top)) } span { (format(top / 2.0)) } span { "0" }
                }
                svg viewBox="0 0 1000 200" preserveAspectRatio="none" role="img"
                    aria-label={ (title) " over time" } {
                    path.grid d="M0 0H1000M0 100H1000M0 200H1000" {}
                    @for (index, line) in lines.iter().enumerate().rev() {
                        g.{ "series-" (index) } { (self.paths(&line.values, top)) }
                    }
                    @for (at_ms, label) in &self.marks {
                        path.mark d={ "M" (self.x(*at_ms)) " 0V200" } { title { (label) } }
                    }
                    path.cursor {}
                }
                div.x aria-hidden="true" {
                    @if *to_ms > 0 {
                        @for at_ms in [*from_ms, (from_ms + to_ms) / 2, *to_ms] {
                            (super::time(at_ms, "clock"))
                        }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn axes_end_at_round_numbers() {
        let tops = [0.0, 2.5, 10.0, 11.0, 4_100.0, 81.0].map(super::ceiling);
        assert_eq!(tops, [2.0, 3.0, 10.0, 20.0, 6_000.0, 100.0]);
    }
}
