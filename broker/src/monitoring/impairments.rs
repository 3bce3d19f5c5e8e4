//! What `/health` and the metrics say about a wrong clock, brokers that cannot be reached, and
//! replicas that cannot be read or have lost records.

use ottla_diagnostics::report::clock_difference;

use super::GaugeFigure;
use crate::handlers::shared::context::Parts;
use crate::handlers::shared::faults::DataFaults;

/// A failing disk gives many partitions the same problem.
const LISTED_LOADS_MAX: usize = 10;

pub(super) fn gauges(parts: &Parts) -> [GaugeFigure; 6] {
    let (found, faults) = (parts.impairments.load(), DataFaults::of(parts));
    [
        ("partitions_with_lost_records", "Partitions in the cluster with unacknowledged losses", {
            faults.partitions_with_losses as f64
        }),
        ("undecided_transactions", "Transactions here whose outcome may be lost", {
            faults.undecided_transactions as f64
        }),
        ("differing_replicas", "Replicas here that differ from another, without a majority", {
            faults.differing_replicas as f64
        }),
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
