//! A member's metrics for Prometheus. Names begin with `ottla_coordinator_` or `process_`; times
//! are in seconds, sizes in bytes. Metrics that ZooKeeper has too are also exported under
//! ZooKeeper's names (`zookeeper`).

use std::fmt;

use ottla_common::coordination::protocol::admin::{MemberStatus, Members};
use ottla_common::http::monitoring::encode_durations;
use ottla_common::metrics::Durations;
use ottla_common::process::process_metrics::ProcessMetrics;
use ottla_common::types::MemberId;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

use super::disk_space::DiskSpace;
use super::zookeeper::ZooKeeperNames;
use crate::frontends::FrontEnds;
use crate::metrics::RequestKind;

/// A snapshot of the metrics.
#[derive(Debug)]
pub(crate) struct Exposition {
    status: MemberStatus,
    members: Members,
    is_stalled: bool,
    flushes: Durations,
    snapshots: Durations,
    leader_changes: u64,
    handovers: u64,
    failed_handovers: u64,
    failed_logins: u64,
    dropped_audit_lines: u64,
    disk_free_bytes: Option<u64>,
    certificate_expiry_s: Option<i64>,
    requests: Vec<(RequestKind, Durations)>,
    zookeeper: ZooKeeperNames,
}

impl Exposition {
    /// Takes a snapshot of a member's metrics.
    pub(crate) fn new(front_ends: &FrontEnds, disk: &DiskSpace) -> Self {
        let service = front_ends.service();
        let metrics = &service.options().metrics;
        let requests = RequestKind::ALL.map(|kind| (kind, metrics.requests(kind).get()));
        // The view must end here. `figures` takes another, which would wait for a writer that waits
        // for this one.
        let status = service.status(&service.live().view());
        Self {
            status,
            members: service.members(),
            is_stalled: service.ensemble().is_stalled(),
            flushes: metrics.flushes.get(),
            snapshots: metrics.snapshots.get(),
            leader_changes: metrics.leader_changes.get(),
            handovers: metrics.handovers.get(),
            failed_handovers: metrics.failed_handovers.get(),
            failed_logins: service.options().login_log.failures(),
            dropped_audit_lines: service.options().login_log.dropped_lines(),
            disk_free_bytes: disk.free_bytes(),
            certificate_expiry_s: metrics.certificates.expiry_s(),
            requests: requests.into(),
            // The metrics that ZooKeeper's four-letter word `mntr` reports.
            zookeeper: ZooKeeperNames(front_ends.words().figures()),
        }
    }

    /// Encodes the metrics in Prometheus' text format.
    pub(crate) fn text(mut self) -> Result<String, fmt::Error> {
        let mut registry = Registry::default();
        registry.register_collector(Box::new(std::mem::take(&mut self.zookeeper)));
        registry.register_collector(Box::new(ProcessMetrics));
        let ours = registry.sub_registry_with_prefix("ottla_coordinator");
        ours.register_collector(Box::new(self));
        let mut text = String::new();
        text::encode(&mut text, &registry)?;
        Ok(text)
    }

    fn gauges(&self) -> [(&'static str, &'static str, f64); 21] {
        let (status, figures) = (&self.status, &self.status.figures);
        let zxid = |zxid: ottla_common::types::Zxid| zxid.0 as f64;
        let lag = figures.committed.0.saturating_sub(status.zxid.0).max(0);
        let knows_leader = status.leader_id.is_some();
        [
            ("leader", "Whether this member leads", f64::from(figures.role == "leader")),
            ("knows_leader", "Whether this member knows a leader", f64::from(knows_leader)),
            ("term", "The term that this member is in", figures.term as f64),
            ("zxid", "The last change that is applied here", zxid(status.zxid)),
            ("committed_zxid", "The last change known to be committed", zxid(figures.committed)),
            ("apply_lag", "Changes that are committed and not applied here", lag as f64),
            ("log_first_zxid", "The oldest change in the log", zxid(figures.first)),
            ("snapshot_zxid", "The change behind which the last snapshot stands", {
                zxid(figures.snapshot)
            }),
            ("log_size_bytes", "The log on disk", figures.log_size as f64),
            ("sessions", "Sessions of the ensemble", status.session_count as f64),
            ("connections", "Connections with a session on this member", {
                figures.connections as f64
            }),
            ("outstanding", "Proposals of this member without an outcome yet", {
                figures.outstanding as f64
            }),
            ("watches", "Watches on this member", status.watch_count as f64),
            ("nodes", "Nodes in the tree", status.node_count as f64),
            ("ephemerals", "Ephemeral nodes in the tree", figures.ephemerals as f64),
            ("data_bytes", "All nodes' paths and data", figures.data_size as f64),
            ("members", "Members of the ensemble", self.members.members.len() as f64),
            // Truncated to what a float represents exactly. Comparable between members at the same
            // zxid.
            ("digest", "A digest of the state", (status.tree_digest >> 12) as f64),
            ("failed", "Whether the log takes nothing more", {
                f64::from(figures.failure.is_some())
            }),
            ("stalled", "Whether this member is too far behind to serve clients", {
                f64::from(self.is_stalled)
            }),
            ("uptime_seconds", "Since the start", figures.uptime_ms as f64 / 1_000.0),
        ]
    }

    /// How far the other members are behind, as far as this member knows. Only the leader does.
    fn peer_lags(&self) -> impl Iterator<Item = (MemberId, f64)> {
        let members = self.members.members.iter();
        members.filter_map(|(id, member)| {
            let behind = self.status.figures.committed.0.saturating_sub(member.acknowledged?.0);
            Some((*id, behind.max(0) as f64))
        })
    }
}

impl Collector for Exposition {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let free = |bytes| ("disk_free_bytes", "Free space for the data directory", bytes as f64);
        let expiry = self.certificate_expiry_s.map(|expiry_s| {
            let help = "When the first of the ports' certificates expires, as Unix time";
            ("tls_certificate_expiry_timestamp_seconds", help, expiry_s as f64)
        });
        let optional = self.disk_free_bytes.map(free).into_iter().chain(expiry);
        for (name, help, value) in self.gauges().into_iter().chain(optional) {
            encoder.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(&value)?;
        }
        for (name, help, count) in [
            ("leader_changes", "How often this member learnt of a leader", self.leader_changes),
            ("handovers", "Kafka clients that a broker has taken", self.handovers),
            ("failed_handovers", "Kafka clients no broker took at once", self.failed_handovers),
            ("failed_logins", "Failed authentications of clients and members", self.failed_logins),
            ("dropped_audit_lines", "Lines missing from the audit log", self.dropped_audit_lines),
        ] {
            let mut counter = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            counter.encode_counter::<NoLabelSet, _, u64>(&count, None)?;
        }
        let (name, help) = ("build", "The version");
        let mut build = encoder.encode_descriptor(name, help, None, MetricType::Info)?;
        build.encode_info(&[("version", self.status.build_version.as_str())])?;
        let (name, help) = ("peer_lag", "Committed changes that a member is not known to have");
        let mut lags = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (id, lag) in self.peer_lags() {
            lags.encode_family(&[("member", id.0)])?.encode_gauge(&lag)?;
        }
        let histogram = MetricType::Histogram;
        let (name, help) = ("flush_seconds", "How long flushes of the log took");
        encode_durations(encoder.encode_descriptor(name, help, None, histogram)?, &self.flushes)?;
        let histogram = MetricType::Histogram;
        let (name, help) = ("snapshot_seconds", "How long snapshots took");
        encode_durations(encoder.encode_descriptor(name, help, None, histogram)?, &self.snapshots)?;
        let histogram = MetricType::Histogram;
        let (name, help) = ("request_seconds", "How long requests took, by what was asked");
        let mut requests = encoder.encode_descriptor(name, help, None, histogram)?;
        for (kind, took) in &self.requests {
            encode_durations(requests.encode_family(&[("kind", kind.name())])?, took)?;
        }
        Ok(())
    }
}
