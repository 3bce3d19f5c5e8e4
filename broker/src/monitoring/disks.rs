//! The metrics of the log directories' health. They need no lock that a call to a disk can hold, so
//! a scrape gets them also while a disk holds up the others.

use std::sync::Arc;

use ottla_storage::dir::log_dirs::LogDir;
use prometheus_client::encoding::text;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

use super::GaugeFigure;
use crate::handlers::shared::context::Parts;

/// A disk on which a call has waited this long is taken for the cause of a late scrape. With
/// syncs of 5 s the whole page still arrives, and Prometheus waits for 10 s.
const HOLDS_UP_FROM_MS: u64 = 6_000;

pub(super) fn gauges(parts: &Parts, are_alone: bool) -> [GaugeFigure; 5] {
    let dirs = parts.replicas.logs().dirs();
    let count = |is_meant: fn(&&Arc<LogDir>) -> bool| dirs.iter().filter(is_meant).count() as f64;
    [
        ("metrics_incomplete", "Whether a slow disk has kept the other metrics off this page", {
            f64::from(are_alone)
        }),
        ("offline_log_dirs", "Log directories that have failed", {
            count(|dir| dir.offline_reason().is_some())
        }),
        ("full_log_dirs", "Log directories on full disks", count(|dir| dir.space().is_short())),
        ("stalled_log_dirs", "Log directories on disks that hang", {
            count(|dir| dir.health().is_stalled())
        }),
        ("slow_log_dirs", "Log directories whose fsyncs take a second or more", {
            count(|dir| dir.health().slow_sync_ms().is_some())
        }),
    ]
}

/// A page with only these metrics, while a call to a disk is late.
pub(super) fn alone(parts: &Parts) -> Option<String> {
    let dirs = parts.replicas.logs().dirs();
    dirs.iter().find(|dir| dir.waiting_ms() >= HOLDS_UP_FROM_MS)?;
    let (mut registry, mut page) = (Registry::with_prefix("ottla_broker"), String::new());
    for (name, help, value) in gauges(parts, true) {
        registry.register(name, help, ConstGauge::new(value));
    }
    text::encode(&mut page, &registry).ok().map(|()| page)
}
