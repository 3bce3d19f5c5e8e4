//! The metrics of transactions: those that are open in the logs of local leaders, and the work for
//! their markers.

use ottla_common::clock::wall_time_ms;

use super::GaugeFigure;
use crate::handlers::shared::context::Parts;

/// How long a transaction may stay open beyond the longest timeout before it counts as late. The
/// commit or abort marker of a late transaction was probably lost.
const GRACE_MS: i64 = 5 * 60 * 1000;

pub(crate) fn gauges(parts: &Parts) -> Vec<GaugeFigure> {
    let now_ms = wall_time_ms();
    let max_age_ms = i64::from(parts.config.transactions.max_timeout_ms).saturating_add(GRACE_MS);
    let (mut open, mut late, mut producers) = (0, 0, 0);
    for partition in parts.replicas.all().iter().filter(|partition| partition.is_leader()) {
        let figures = partition.log().producer_figures(now_ms, max_age_ms);
        open += figures.open_transactions;
        late += usize::from(figures.has_late_transaction);
        producers += figures.producers;
    }
    let metrics = &parts.metrics;
    vec![
        ("open_transactions", "Open transactions in the logs, one for each partition", open as f64),
        (
            "partitions_with_late_transactions",
            "Partitions with a transaction that is open for longer than any may be",
            late as f64,
        ),
        ("producer_ids", "Producers whose sequence numbers the logs track", producers as f64),
        ("markers_without_leader", "Transaction markers whose partitions have no leader", {
            metrics.markers_without_leader.get() as f64
        }),
        (
            "unreported_markers",
            "Written transaction markers that the coordinator must still store",
            { metrics.unreported_markers.get() as f64 },
        ),
    ]
}
