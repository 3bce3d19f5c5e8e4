//! The open connections and their traffic, for operators. The counters are relaxed atomics, so that
//! they cost a request almost nothing.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, AtomicI64, AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;

/// The open connections of a member. Clones share the list.
#[derive(Clone, Debug, Default)]
pub struct Connections(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    open: Mutex<Open>,
    totals: Counters,
}

#[derive(Debug, Default)]
struct Open {
    by_number: BTreeMap<u64, Arc<ConnectionStats>>,
    /// How many connections were ever opened, which is also the number of the newest.
    opened: u64,
}

/// Packets and request latencies since the start or the last reset.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    received: AtomicU64,
    sent: AtomicU64,
    answered: AtomicU64,
    latency_total_ms: AtomicU64,
    latency_max_ms: AtomicU64,
    /// One more than the minimum, so that 0 means none.
    latency_min_ms: AtomicU64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Counts {
    pub received: u64,
    pub sent: u64,
    /// The number of requests that are included in the latencies.
    pub answered: u64,
    pub latency_min_ms: u64,
    pub latency_average_ms: f64,
    pub latency_max_ms: u64,
}

/// The state and the counters of one connection.
#[derive(Debug)]
pub struct ConnectionStats {
    pub peer: SocketAddr,
    /// Whether it uses TLS.
    pub is_secure: bool,
    /// Time of the connection, in milliseconds since 1970.
    pub since_ms: i64,
    counters: Counters,
    /// Zero until there is a session.
    session_id: AtomicI64,
    session_timeout_ms: AtomicU64,
    outstanding: AtomicU64,
    last_operation: AtomicI32,
    last_xid: AtomicI64,
    last_zxid: AtomicI64,
    last_response_ms: AtomicI64,
    last_latency_ms: AtomicU64,
}

/// The session and the last request of a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LastRequest {
    /// Zero until there is a session.
    pub session_id: i64,
    pub session_timeout_ms: u64,
    /// The number of unanswered requests.
    pub outstanding: u64,
    /// ZooKeeper's opcode of the last request, or zero.
    pub operation: i32,
    pub xid: i64,
    /// The zxid of the last reply.
    pub zxid: i64,
    /// Time of the last reply, in milliseconds since 1970.
    pub response_ms: i64,
    /// The latency of the last request.
    pub latency_ms: u64,
}

/// A connection's entry in the list. Dropping this removes it.
#[derive(Debug)]
pub struct ConnectionGuard {
    connections: Connections,
    stats: Arc<ConnectionStats>,
    number: u64,
}

impl Connections {
    pub fn add(&self, peer: SocketAddr, is_secure: bool, since_ms: i64) -> ConnectionGuard {
        let stats = Arc::new(ConnectionStats {
            peer,
            is_secure,
            since_ms,
            counters: Counters::default(),
            session_id: AtomicI64::new(0),
            session_timeout_ms: AtomicU64::new(0),
            outstanding: AtomicU64::new(0),
            last_operation: AtomicI32::new(0),
            last_xid: AtomicI64::new(0),
            last_zxid: AtomicI64::new(0),
            last_response_ms: AtomicI64::new(0),
            last_latency_ms: AtomicU64::new(0),
        });
        let mut open = self.0.open.lock();
        open.opened += 1;
        let number = open.opened;
        open.by_number.insert(number, Arc::clone(&stats));
        ConnectionGuard { connections: self.clone(), stats, number }
    }

    /// The open connections, oldest first.
    pub fn list(&self) -> Vec<Arc<ConnectionStats>> {
        self.0.open.lock().by_number.values().map(Arc::clone).collect()
    }

    pub fn count(&self) -> usize {
        self.0.open.lock().by_number.len()
    }

    pub fn opened(&self) -> u64 {
        self.0.open.lock().opened
    }

    /// The number of unanswered requests on all connections.
    pub fn outstanding(&self) -> u64 {
        self.list().iter().map(|stats| stats.outstanding.load(Relaxed)).sum()
    }

    /// The traffic of all connections, including closed ones.
    pub(crate) fn totals(&self) -> Counts {
        self.0.totals.get()
    }

    /// Resets the totals.
    pub(crate) fn reset_totals(&self) {
        self.0.totals.reset();
    }
}

impl ConnectionGuard {
    /// Counts a session that was opened or resumed. The request for it and the reply are packets
    /// too.
    pub(crate) fn session_opened(&self, session_id: i64, session_timeout_ms: u32) {
        self.word_received();
        self.sent(1);
        self.stats.session_id.store(session_id, Relaxed);
        self.stats.session_timeout_ms.store(session_timeout_ms.into(), Relaxed);
    }

    /// Counts a four-letter word. Its reply is not counted.
    pub(crate) fn word_received(&self) {
        self.stats.counters.received.fetch_add(1, Relaxed);
        self.connections.0.totals.received.fetch_add(1, Relaxed);
    }

    /// Counts a request. `operation` is ZooKeeper's opcode, or zero.
    pub fn received(&self, operation: i32, xid: i64) {
        let stats = &self.stats;
        stats.counters.received.fetch_add(1, Relaxed);
        self.connections.0.totals.received.fetch_add(1, Relaxed);
        stats.outstanding.fetch_add(1, Relaxed);
        stats.last_operation.store(operation, Relaxed);
        stats.last_xid.store(xid, Relaxed);
    }

    /// Counts an answered request. `latency_ms` is the time since it was read, `now_ms` the time
    /// since 1970. The reply is counted by [`ConnectionGuard::sent`].
    pub fn answered(&self, zxid: i64, latency_ms: u64, now_ms: i64) {
        let stats = &self.stats;
        let outstanding = stats.outstanding.load(Relaxed).saturating_sub(1);
        stats.outstanding.store(outstanding, Relaxed);
        stats.last_zxid.store(zxid, Relaxed);
        stats.last_response_ms.store(now_ms, Relaxed);
        stats.last_latency_ms.store(latency_ms, Relaxed);
        stats.counters.took(latency_ms);
        self.connections.0.totals.took(latency_ms);
    }

    /// Counts sent packets: replies and events.
    pub fn sent(&self, packets: u64) {
        self.stats.counters.sent.fetch_add(packets, Relaxed);
        self.connections.0.totals.sent.fetch_add(packets, Relaxed);
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.connections.0.open.lock().by_number.remove(&self.number);
    }
}

impl ConnectionStats {
    pub fn counts(&self) -> Counts {
        self.counters.get()
    }

    /// Resets the counters.
    pub fn reset(&self) {
        self.counters.reset();
    }

    pub fn last(&self) -> LastRequest {
        LastRequest {
            session_id: self.session_id.load(Relaxed),
            session_timeout_ms: self.session_timeout_ms.load(Relaxed),
            outstanding: self.outstanding.load(Relaxed),
            operation: self.last_operation.load(Relaxed),
            xid: self.last_xid.load(Relaxed),
            zxid: self.last_zxid.load(Relaxed),
            response_ms: self.last_response_ms.load(Relaxed),
            latency_ms: self.last_latency_ms.load(Relaxed),
        }
    }
}

impl Counters {
    fn took(&self, latency_ms: u64) {
        self.answered.fetch_add(1, Relaxed);
        self.latency_total_ms.fetch_add(latency_ms, Relaxed);
        self.latency_max_ms.fetch_max(latency_ms, Relaxed);
        let shown = latency_ms.saturating_add(1);
        let _ = self
            .latency_min_ms
            .try_update(Relaxed, Relaxed, |least| (least == 0 || shown < least).then_some(shown));
    }

    fn get(&self) -> Counts {
        let answered = self.answered.load(Relaxed);
        let total_ms = self.latency_total_ms.load(Relaxed);
        Counts {
            received: self.received.load(Relaxed),
            sent: self.sent.load(Relaxed),
            answered,
            latency_min_ms: self.latency_min_ms.load(Relaxed).saturating_sub(1),
            latency_average_ms: total_ms as f64 / answered.max(1) as f64,
            latency_max_ms: self.latency_max_ms.load(Relaxed),
        }
    }

    fn reset(&self) {
        for counter in [
            &self.received,
            &self.sent,
            &self.answered,
            &self.latency_total_ms,
            &self.latency_max_ms,
            &self.latency_min_ms,
        ] {
            counter.store(0, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_exchanged_is_counted_for_the_connection_and_for_all() {
        let connections = Connections::default();
        let peer = SocketAddr::from(([127, 0, 0, 1], 9));
        let (one, other) = (connections.add(peer, false, 5), connections.add(peer, true, 6));
        one.session_opened(7, 4_000);
        one.received(4, 1);
        one.received(5, 2);
        one.answered(3, 2, 50);
        one.sent(1);
        other.received(1, 1);
        other.answered(4, 1, 60);
        let last = connections.list()[0].last();
        assert_eq!((last.session_id, last.outstanding, last.operation, last.xid), (7, 1, 5, 2));
        assert_eq!((last.zxid, last.response_ms, last.latency_ms), (3, 50, 2));
        assert_eq!(connections.outstanding(), 1);
        let totals = connections.totals();
        assert_eq!((totals.received, totals.sent, totals.answered), (4, 2, 2));
        assert_eq!((totals.latency_min_ms, totals.latency_max_ms), (1, 2));
        assert!((totals.latency_average_ms - 1.5).abs() < 1e-9, "{totals:?}");
        drop(one);
        assert_eq!(connections.count(), 1);
        assert_eq!(connections.totals().received, 4, "what is gone still counts");
        connections.reset_totals();
        assert_eq!(connections.totals(), Counts::default());
        assert_eq!(connections.list()[0].counts().received, 1);
    }
}
