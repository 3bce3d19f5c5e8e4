//! What `/health` and the metrics say about a wrong clock, brokers that cannot be reached, and
//! replicas that cannot be read.

use ottla_diagnostics::report::clock_difference;

use super::GaugeFigure;
use crate::handlers::shared::context::Parts;

/// A failing disk gives many partitions the same problem.
const LISTED_LOADS_MAX: usize = 10;

pub(super) fn gauges(parts: &Parts) -> [GaugeFigure; 3] {
    let found = parts.impairments.load();
    [
        ("wrong_clock", "Whether no majority of the clocks agrees with this broker's", {
            f64::from(found.clock_ahead_ms.is_some())
        }),
        ("unreachable_brokers", "Registered brokers that this one cannot reach", {
            found.unreachable.len() as f64
        }),
        ("unreadable_replicas", "Replicas here that are damaged or cannot be loaded", {
            found.unreadable.len() as f64
        }),
    ]
}

pub(super) fn warnings(parts: &Parts) -> Vec<String> {
    let found = parts.impairments.load();
    let clock = found.clock_ahead_ms.map(|ahead_ms| {
        format!("this broker's clock is {}; check the time services", clock_difference(ahead_ms))
    });
    let links = found.unreachable.iter();
    let links = links.map(|(id, reason)| format!("this broker cannot reach broker {id}: {reason}"));
    let loads = found.unreadable.iter().filter_map(|(name, replica)| {
        Some(format!("this broker cannot load {name}: {}", replica.load_failure.as_ref()?))
    });
    clock.into_iter().chain(links).chain(loads.take(LISTED_LOADS_MAX)).collect()
}
