//! The metrics of share groups: the sessions and share partitions of this broker, and what happens
//! to their records.

use super::GaugeFigure;
use crate::handlers::shared::context::Parts;

pub(crate) fn gauges(parts: &Parts) -> [GaugeFigure; 4] {
    let it = parts.share.gauges();
    [
        ("share_sessions", "Open share sessions", it.sessions as f64),
        ("share_partitions", "Loaded share partitions", it.partitions as f64),
        ("share_acquired_records", "Records that members have locked", it.acquired as f64),
        ("share_waiting_records", "Records that wait for a delay or backoff", it.waiting as f64),
    ]
}

pub(crate) fn counters(parts: &Parts) -> [(&'static str, &'static str, u64); 13] {
    let it = parts.share.counters();
    let counters = [
        ("share_delivered_records", "Deliveries to members of share groups", &it.delivered),
        ("share_redelivered_records", "Deliveries after the first of a record", &it.redelivered),
        ("share_accepted_records", "Records that members accepted", &it.accepted),
        ("share_released_records", "Records released by members or their sessions", &it.released),
        ("share_rejected_records", "Records that members rejected", &it.rejected),
        ("share_renewed_locks", "Locks of records that members renewed", &it.renewed),
        ("share_expired_locks", "Locks of records that timed out", &it.expired),
        ("share_exhausted_records", "Records whose last delivery failed", &it.exhausted),
        ("share_overtaken_records", "Waiting records that retention deleted", &it.overtaken),
        ("share_invalid_delays", "Records whose delay header holds no time", &it.invalid_times),
        ("share_dead_letters", "Records written to dead-letter topics", &it.dead_letters),
        ("share_failed_dead_letters", "Dead letters that were given up", &it.failed_dead_letters),
        ("share_state_writes", "Writes of share partitions to their state", &it.state_writes),
    ];
    counters.map(|(name, help, counter)| (name, help, counter.get()))
}
