//! The connections that read or write one partition, and where the readers are.
//!
//! Produce and Fetch note each batch here, so a note allocates nothing and compares only pointers.
//! Connections are kept apart because consumers of different groups often share a client ID.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::age_ms;
use crate::limits::{FLOWS_MAX, HISTORY_MS};
use crate::report::{ClientName, FlowReport};

/// A rate is the average of one to two such periods.
const RATE_PERIOD_MS: u64 = 30_000;

/// The client at the other end of one connection.
#[derive(Debug)]
pub struct Visitor {
    pub name: ClientName,
    is_connected: AtomicBool,
}

impl Visitor {
    pub fn new(name: ClientName) -> Arc<Self> {
        Arc::new(Self { name, is_connected: AtomicBool::new(true) })
    }

    pub fn disconnect(&self) {
        self.is_connected.store(false, Ordering::Relaxed);
    }

    fn is_connected(&self) -> bool {
        self.is_connected.load(Ordering::Relaxed)
    }
}

/// One partition's part of a produce request or of a fetch response.
#[derive(Clone, Copy, Debug, Default)]
pub struct Transfer {
    /// The offset that was fetched, or at which the batch was appended.
    pub offset: i64,
    pub bytes: u64,
    pub is_read_committed: bool,
}

#[derive(Clone, Copy, Debug)]
struct Mark {
    at_ms: i64,
    bytes: u64,
}

#[derive(Debug)]
struct Flow {
    visitor: Arc<Visitor>,
    first_at_ms: i64,
    first_offset: i64,
    last_at_ms: i64,
    last: Transfer,
    bytes: u64,
    /// `bytes` at the starts of the last two periods, the older first.
    marks: [Mark; 2],
    repeated_offset: i64,
    repeated_at_ms: i64,
    repeats: u32,
}

#[derive(Debug, Default)]
pub struct Flows(Vec<Flow>);

impl Flows {
    pub fn note(&mut self, visitor: &Arc<Visitor>, transfer: Transfer, now_ms: i64) {
        let Some(flow) = self.0.iter_mut().find(|flow| Arc::ptr_eq(&flow.visitor, visitor)) else {
            return self.add(visitor, transfer, now_ms);
        };
        let had_it = transfer.offset < flow.last.offset
            || transfer.offset == flow.last.offset && flow.last.bytes > 0;
        if had_it && transfer.bytes > 0 {
            let earlier = if flow.repeated_offset == transfer.offset { flow.repeats } else { 0 };
            flow.repeats = earlier.saturating_add(1);
            (flow.repeated_offset, flow.repeated_at_ms) = (transfer.offset, now_ms);
        }
        flow.bytes = flow.bytes.wrapping_add(transfer.bytes);
        (flow.last, flow.last_at_ms) = (transfer, now_ms);
    }

    fn add(&mut self, visitor: &Arc<Visitor>, transfer: Transfer, now_ms: i64) {
        let flow = Flow {
            visitor: Arc::clone(visitor),
            first_at_ms: now_ms,
            first_offset: transfer.offset,
            last_at_ms: now_ms,
            last: transfer,
            bytes: transfer.bytes,
            marks: [Mark { at_ms: now_ms, bytes: 0 }; 2],
            repeated_offset: -1,
            repeated_at_ms: now_ms,
            repeats: 0,
        };
        if !self.is_full() {
            self.0.reserve_exact(1);
            return self.0.push(flow);
        }
        let worth = |flow: &&mut Flow| (flow.visitor.is_connected(), flow.last_at_ms);
        if let Some(least) = self.0.iter_mut().min_by_key(worth) {
            *least = flow;
        }
    }

    fn is_full(&self) -> bool {
        self.0.len() >= FLOWS_MAX
    }

    /// Whether open connections may have been displaced.
    pub fn is_crowded(&self) -> bool {
        self.is_full() && self.0.iter().all(|flow| flow.visitor.is_connected())
    }

    /// Starts a new period of the rates when one is due, and forgets old connections. An open one
    /// stays however long it is silent: that is what a hung consumer looks like.
    pub fn age(&mut self, now_ms: i64) {
        self.0.retain_mut(|flow| {
            let [_, newer] = flow.marks;
            if age_ms(newer.at_ms, now_ms) >= RATE_PERIOD_MS {
                flow.marks = [newer, Mark { at_ms: now_ms, bytes: flow.bytes }];
            }
            flow.visitor.is_connected() || age_ms(flow.last_at_ms, now_ms) <= HISTORY_MS
        });
    }

    pub fn report(&self, is_shown: &dyn Fn(&ClientName) -> bool, now_ms: i64) -> Vec<FlowReport> {
        let shown = self.0.iter().filter(|flow| is_shown(&flow.visitor.name));
        let reports = shown.map(|flow| {
            let [older, _] = flow.marks;
            let bytes = flow.bytes.wrapping_sub(older.bytes).saturating_mul(1000);
            FlowReport {
                client: flow.visitor.name.clone(),
                is_connected: flow.visitor.is_connected(),
                bytes_per_second: bytes.div_ceil(age_ms(older.at_ms, now_ms).max(1000)),
                first_ago_ms: age_ms(flow.first_at_ms, now_ms),
                first_offset: flow.first_offset,
                last_ago_ms: age_ms(flow.last_at_ms, now_ms),
                offset: flow.last.offset,
                is_read_committed: flow.last.is_read_committed,
                repeated_offset: flow.repeated_offset,
                repeated_ago_ms: age_ms(flow.repeated_at_ms, now_ms),
                repeats: flow.repeats,
            }
        });
        reports.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn visitor(id: &str) -> Arc<Visitor> {
        Visitor::new(ClientName { id: id.to_owned(), ..ClientName::default() })
    }

    fn fetch(offset: i64, bytes: u64) -> Transfer {
        Transfer { offset, bytes, is_read_committed: false }
    }

    #[test]
    fn only_records_that_a_connection_gets_again_count_as_repeats() {
        let (mut flows, one, other) = (Flows::default(), visitor("app"), visitor("app"));
        for transfer in [fetch(5, 0), fetch(5, 0), fetch(5, 100), fetch(9, 0)] {
            flows.note(&one, transfer, 0);
        }
        flows.note(&other, fetch(5, 100), 0);
        assert!(flows.report(&|_| true, 0).iter().all(|flow| flow.repeats == 0));
        flows.note(&one, fetch(5, 100), 0);
        flows.note(&one, fetch(5, 100), 0);
        let flow = &flows.report(&|_| true, 0)[0];
        assert_eq!((flow.repeated_offset, flow.repeats), (5, 2));
    }

    #[test]
    fn closed_connections_make_room_and_a_silent_open_one_stays() {
        let (mut flows, hung) = (Flows::default(), visitor("hung"));
        flows.note(&hung, fetch(1, 1), 0);
        for at_ms in 1..200 {
            let short = visitor("short");
            flows.note(&short, fetch(1, 1), at_ms);
            short.disconnect();
        }
        assert_eq!(flows.report(&|_| true, 200).len(), FLOWS_MAX);
        assert!(!flows.is_crowded());
        flows.age(3_600_000);
        let left = flows.report(&|_| true, 3_600_000);
        assert_eq!(left.iter().map(|flow| &*flow.client.id).collect::<Vec<_>>(), ["hung"]);
    }
}
