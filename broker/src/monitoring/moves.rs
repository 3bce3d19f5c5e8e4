//! The metrics of drains, balancing and healing. Only the controller has the gauges, and it omits
//! those that it has not measured yet.

use ottla_moves::requests::{MoveReply, PlanReport};

use super::GaugeFigure;
use crate::handlers::shared::context::Parts;

pub(super) fn gauges(parts: &Parts) -> Vec<GaugeFigure> {
    let Ok(MoveReply { plans, healing, .. }) = parts.mover.status() else { return Vec::new() };
    let moving: usize = plans.iter().map(|report| report.moving).sum();
    let running: Vec<&PlanReport> = plans.iter().filter(|it| it.plan.is_running()).collect();
    let mut gauges = vec![
        ("moves_in_progress", "Replicas that plans are copying", moving as f64),
        ("move_plans", "Drains, balancings and plans of healing that run", running.len() as f64),
    ];
    let progress: Option<Vec<_>> = running.iter().map(|report| report.progress.as_ref()).collect();
    if let Some(progress) = progress {
        let partitions: usize = progress.iter().map(|each| each.left.partitions).sum();
        gauges.push(("move_partitions_left", "Partitions that plans have yet to move", {
            partitions as f64
        }));
        let bytes: i64 = progress.iter().map(|each| each.left.bytes).sum();
        if progress.iter().all(|each| each.unmeasured == 0) {
            gauges.push(("move_bytes_left", "Bytes that plans have yet to copy", bytes as f64));
        }
        let blocked = running.iter().filter(|report| !report.obstacles().is_empty()).count();
        gauges.push(("move_plans_blocked", "Plans that cannot move some replicas", blocked as f64));
    }
    if let Some(check) = &healing.check {
        let is_held = check.suspension.is_some() || healing.pause_left_ms.is_some();
        gauges.extend([
            ("healing_held", "Whether healing is paused or suspended", f64::from(is_held)),
            ("healing_plans_due", "Plans that healing may not or cannot begin", {
                check.proposals.len() as f64
            }),
        ]);
    }
    gauges
}

pub(super) fn counters(parts: &Parts) -> [(&'static str, &'static str, u64); 2] {
    let mover = &parts.mover;
    [
        ("started_moves", "Moves that this broker has started as controller", mover.started.get()),
        ("reverted_moves", "Moves that it has reverted", mover.reverted.get()),
    ]
}
