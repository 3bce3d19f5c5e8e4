//! The metrics of one member of the coordinator ensemble. `frontends/http/exposition.rs` exports
//! them; admin requests read them too.

use std::sync::atomic::{AtomicU64, Ordering};

use ottla_common::coordination::protocol::{Op, Request};
use ottla_common::metrics::Histogram;
use ottla_common::problems::Problems;
use ottla_common::tls::ServedCertificates;

#[derive(Debug, Default)]
pub struct Metrics {
    /// How long each flush of the log took.
    pub flushes: Histogram,
    /// How long each successful snapshot took to write.
    pub snapshots: Histogram,
    /// How often this member learned of a new leader.
    pub leader_changes: Counter,
    /// How long this member was without a known leader before each change.
    pub elections: Histogram,
    /// Sessions that this member expired as the leader.
    pub sessions_expired: Counter,
    /// Connections of Kafka clients that a broker has taken.
    pub handovers: Counter,
    /// Those for which brokers were tried in vain, or there was no room.
    pub failed_handovers: Counter,
    /// What `/health` lists as warnings.
    pub problems: Problems,
    pub certificates: ServedCertificates,
    requests: [Histogram; RequestKind::ALL.len()],
}

#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    pub(crate) fn add_one(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Request types with separate histograms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    Create,
    Delete,
    Set,
    /// Any other write.
    OtherWrite,
    Multi,
    Get,
    Exists,
    List,
    /// Any other read.
    OtherRead,
    /// Wait until all committed writes are applied.
    Sync,
    /// Add or remove watches, or subscribe.
    Watch,
    /// Ping, authenticate, or close the session.
    Session,
}

impl RequestKind {
    /// In the order of their discriminants, which index the histograms.
    pub const ALL: [Self; 12] = [
        Self::Create,
        Self::Delete,
        Self::Set,
        Self::OtherWrite,
        Self::Multi,
        Self::Get,
        Self::Exists,
        Self::List,
        Self::OtherRead,
        Self::Sync,
        Self::Watch,
        Self::Session,
    ];

    /// The label in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Delete => "delete",
            Self::Set => "set",
            Self::OtherWrite => "other_write",
            Self::Multi => "multi",
            Self::Get => "get",
            Self::Exists => "exists",
            Self::List => "list",
            Self::OtherRead => "other_read",
            Self::Sync => "sync",
            Self::Watch => "watch",
            Self::Session => "session",
        }
    }

    /// Whether it changes the tree.
    pub fn is_write(self) -> bool {
        matches!(self, Self::Create | Self::Delete | Self::Set | Self::OtherWrite | Self::Multi)
    }

    /// Whether it reads from the tree.
    pub fn is_read(self) -> bool {
        matches!(self, Self::Get | Self::Exists | Self::List | Self::OtherRead)
    }

    pub fn of(request: &Request) -> Self {
        match request {
            Request::Write(Op::Create { .. }) => Self::Create,
            Request::Write(Op::Delete { .. } | Op::DeleteRecursive { .. }) => Self::Delete,
            Request::Write(Op::SetData { .. }) => Self::Set,
            Request::Write(_) => Self::OtherWrite,
            Request::Multi(_) => Self::Multi,
            Request::Get { .. } => Self::Get,
            Request::Exists { .. } => Self::Exists,
            Request::GetChildren { .. } => Self::List,
            Request::Sync => Self::Sync,
            Request::AddWatch { .. }
            | Request::RemoveWatches { .. }
            | Request::Subscribe { .. }
            | Request::Unsubscribe { .. } => Self::Watch,
            Request::Ping | Request::Auth { .. } | Request::CloseSession => Self::Session,
            _ => Self::OtherRead,
        }
    }
}

impl Metrics {
    /// Latency of requests of one kind, from entering the session's queue to leaving it.
    pub fn requests(&self, kind: RequestKind) -> &Histogram {
        match self.requests.get(kind as usize) {
            Some(histogram) => histogram,
            None => unreachable!("there is a histogram for {kind:?}"),
        }
    }

    /// The number of answered requests.
    pub(crate) fn requests_answered(&self) -> u64 {
        self.requests.iter().map(|histogram| histogram.get().count()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_has_its_place() {
        for (place, kind) in RequestKind::ALL.into_iter().enumerate() {
            assert_eq!(kind as usize, place);
            Metrics::default().requests(kind).observe_micros(1);
        }
    }
}
