//! The broker's metrics for Prometheus and its health checks, served at `http.listen`; see
//! [`ottla_common::http::monitoring`]. Names begin with `ottla_broker_`, `ottla_mirror_` or
//! `process_`; times are in seconds, sizes in bytes.
//!
//! `metrics.series.max` bounds the series of partitions and of groups, and `series_left_out` counts
//! the omitted ones. The `clients` module adds the metrics that clients push.

mod bucket;
mod clients;
mod disks;
mod groups;
mod impairments;
mod lags;
mod mirrors;
mod moves;
mod retention;
mod server;
mod share;
mod transactions;
mod troubles;
mod usage;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::BoxFuture;
use ottla_common::container::health::ServerHealth;
use ottla_common::http::monitoring::{Pages, encode_durations};
use ottla_common::metrics::Durations;
use ottla_common::net::SharedLimits;
use ottla_common::process::process_metrics::ProcessMetrics;
use ottla_common::protected_mode::ProtectedMode;
use ottla_common::tasks;
use ottla_common::types::{BrokerEpoch, TopicPartition};
use ottla_metadata::image::PartitionImage;
use ottla_protocol::ApiKey;
use ottla_storage::disk::usage::VolumeUsage;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use tokio::sync::watch;

use crate::handlers::APIS;
use crate::handlers::shared::context::Parts;
use crate::handlers::shared::faults::DataFaults;
use crate::network::memory::MemoryBudget;
use crate::replication::partition::leading::Leading;
use crate::telemetry::clients::TelemetryFigures;
use groups::GroupFigures;
use lags::LagFigures;
use retention::RetentionFigures;
pub(crate) use server::start;
pub(crate) use troubles::CoordinatorSurvey;
use usage::UsageFigures;

/// What the HTTP pages read.
pub(crate) struct BrokerPages {
    pub parts: Arc<Parts>,
    /// The broker epoch; `None` while this broker is not registered.
    pub broker_epoch: watch::Receiver<Option<BrokerEpoch>>,
    pub connections: [SharedLimits; 2],
    /// Every limit that can refuse a connection.
    pub connection_limits: Vec<SharedLimits>,
    pub requests: MemoryBudget,
    pub protected_mode: Arc<ProtectedMode>,
    /// Whether this broker has joined a cluster with a controller since it started.
    pub has_joined: AtomicBool,
    pub role_check: Arc<tokio::sync::Mutex<()>>,
    pub coordinators: CoordinatorSurvey,
}

impl BrokerPages {
    /// `/ready`, and whether `/health` would say `degraded`.
    pub(crate) async fn container_health(self: Arc<Self>) -> ServerHealth {
        match self.readiness().await {
            Err(_) => ServerHealth::NotReady,
            Ok(()) if self.faults().is_empty() => ServerHealth::Ready,
            Ok(()) => ServerHealth::Degraded,
        }
    }

    /// Whether this broker is registered, and the cluster has a controller.
    fn joined(&self) -> Result<(), String> {
        if self.broker_epoch.borrow().is_none() {
            return Err("not registered with the coordinator".to_owned());
        }
        let image = self.parts.image.load();
        if !image.brokers.contains_key(&self.parts.broker_id) {
            return Err("the cluster's metadata does not show this broker yet".to_owned());
        }
        image.controller.map(drop).ok_or_else(|| "the cluster has no controller".to_owned())
    }

    /// Whether a broker that has joined its cluster can still serve.
    async fn serves(&self) -> Result<(), String> {
        // `Some` only if the session with the coordinators may have expired.
        let Some(silence) = self.parts.admin.silence() else { return Ok(()) };
        let mut led = self.parts.replicas.all();
        // A change of a role may wait for the disk. So may only one check at a time.
        let turn = Arc::clone(&self.role_check).lock_owned().await;
        let leads = tasks::spawn_blocking(move || {
            let _turn = turn;
            led.retain(|partition| partition.is_leader());
            led.is_empty() || led.iter().any(|partition| partition.leads_for_sure())
        });
        if leads.await.unwrap_or(false) {
            return Ok(());
        }
        Err(format!(
            "no contact with the coordinators for {} s, and no follower confirms that this broker \
             is still the leader",
            silence.as_secs()
        ))
    }
}

impl Pages for BrokerPages {
    fn metrics(&self) -> Result<String, fmt::Error> {
        let mut registry = Registry::default();
        registry.register_collector(Box::new(ProcessMetrics));
        let mirrors = mirrors::MirrorFigures(self.parts.mirrors.reports(None));
        registry.sub_registry_with_prefix("ottla_mirror").register_collector(Box::new(mirrors));
        let ours = registry.sub_registry_with_prefix("ottla_broker");
        ours.register_collector(Box::new(Figures::of(self)));
        let mut text = String::new();
        text::encode(&mut text, &registry)?;
        Ok(text)
    }

    fn refresh_metrics(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.parts.lag.refresh(lags::REFRESH_TIMEOUT))
    }

    fn disk_metrics(&self) -> Option<String> {
        disks::alone(&self.parts)
    }

    fn health(&self) -> Result<(), String> {
        if !self.parts.replicas.logs().has_online_dir() {
            return Err("no log directory is online".to_owned());
        }
        Ok(())
    }

    fn faults(&self) -> Vec<String> {
        troubles::faults(&self.parts)
    }

    fn refresh(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.coordinators.refresh(&self.parts))
    }

    fn warnings(&self) -> Vec<String> {
        let dirs = self.parts.replicas.logs().dirs().iter();
        let full = dirs.filter(|dir| dir.space().is_short()).map(|dir| {
            let free = match dir.volume_usage() {
                Some(VolumeUsage { inodes: Some(inodes), .. }) if inodes.used_percent() >= 99 => {
                    format!(" ({} inodes free)", inodes.free)
                }
                Some(usage) => format!(" ({} bytes free)", usage.free_bytes),
                None => String::new(),
            };
            let path = dir.path().display();
            format!("the disk of log directory {path} is full{free}: appends are rejected")
        });
        let silence = self.parts.admin.silence().map(|silence| {
            let seconds = silence.as_secs();
            format!(
                "this broker's cluster metadata is {seconds} s old: it cannot reach the \
                 coordinators"
            )
        });
        let problems = self.parts.problems.sentences();
        let logs = self.parts.replicas.logs().problems();
        full.chain(logs)
            .chain(DataFaults::of(&self.parts).warnings(|_| true))
            .chain(impairments::warnings(&self.parts))
            .chain(self.parts.image.load().lack_of(self.parts.broker_id))
            .chain(troubles::slow_disks(&self.parts))
            .chain(self.connection_limits.iter().filter_map(SharedLimits::recent_refusal))
            .chain(self.parts.dynamic.at(&self.parts.image.load()).problem())
            .chain(silence)
            .chain(self.coordinators.warnings())
            .chain(problems)
            .chain(self.parts.retention.problems())
            .chain(lags::warnings(&self.parts.lag.report(), self.parts.retention.hold_warnings()))
            .chain(self.parts.audit.as_ref().and_then(ottla_common::audit::AuditLog::problem))
            .chain(self.protected_mode.warning())
            .collect()
    }

    fn readiness(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async {
            self.health()?;
            // Checked only until it first succeeds: a broker that loses the coordinators or the
            // controller later can still serve the partitions that it leads.
            if self.has_joined.load(Ordering::Acquire) {
                return self.serves().await;
            }
            self.joined()?;
            // Halts a rolling restart, which would take the keys from all brokers.
            if self.parts.logins.authenticator.lacks_keys() {
                return Err("the OAuth provider's keys are not loaded yet".to_owned());
            }
            self.has_joined.store(true, Ordering::Release);
            Ok(())
        })
    }
}

/// Name, description and value.
type GaugeFigure = (&'static str, &'static str, f64);

#[derive(Debug)]
struct PartitionFigures {
    name: TopicPartition,
    log_end_offset: i64,
    log_start_offset: i64,
    last_stable_offset_lag: i64,
    size_bytes: u64,
    is_leader: bool,
}

/// A snapshot of all metrics.
#[derive(Debug)]
struct Figures {
    gauges: Vec<GaugeFigure>,
    counters: Vec<(&'static str, &'static str, u64)>,
    requests: Vec<(&'static str, Durations)>,
    transaction_verifications: Durations,
    partitions: Vec<PartitionFigures>,
    lags: LagFigures,
    retention: RetentionFigures,
    groups: GroupFigures,
    usage: UsageFigures,
    telemetry: TelemetryFigures,
}

impl Figures {
    fn of(pages: &BrokerPages) -> Self {
        let parts = &pages.parts;
        let metrics = &parts.metrics;
        let mut partitions = partitions(parts);
        let series_max = parts.dynamic.at(&parts.image.load()).config.metrics_series_max as usize;
        let lags = LagFigures::of(&parts.lag.report(), series_max);
        let left_out = partitions.len().saturating_sub(series_max) + lags.left_out;
        partitions.truncate(series_max);
        let mut gauges = gauges(pages);
        gauges.extend(disks::gauges(parts, false));
        gauges.extend(impairments::gauges(parts));
        gauges.extend(transactions::gauges(parts));
        gauges.extend(share::gauges(parts));
        gauges.extend(bucket::gauges(parts));
        gauges.extend(moves::gauges(parts));
        gauges.extend(metrics.certificates.expiry_s().map(|expiry_s| {
            let help = "When the first of the listeners' certificates expires, as Unix time";
            ("tls_certificate_expiry_timestamp_seconds", help, expiry_s as f64)
        }));
        gauges.push(("series_left_out", "Partition and lag series omitted", left_out as f64));
        let took = |key: ApiKey| metrics.requests(key).map(|took| (key.name(), took.get()));
        let requests = APIS.iter().filter_map(|api| took(api.key));
        let mut figures = Self {
            gauges,
            counters: vec![
                ("produced_bytes", "Bytes appended from producers", metrics.produced_bytes.get()),
                ("produced_records", "Records appended from producers", {
                    metrics.produced_records.get()
                }),
                ("consumed_bytes", "Bytes sent to consumers", metrics.consumed_bytes.get()),
                ("replicated_bytes", "Bytes sent to followers", metrics.replicated_bytes.get()),
                ("throttled_requests", "Requests throttled by quotas", {
                    metrics.throttled_requests.get()
                }),
                ("throttled_seconds", "Total throttle time of requests", {
                    metrics.throttled_ms.get() / 1000
                }),
                ("throttled_connections", "Connections rejected by IP quotas", {
                    metrics.throttled_connections.get()
                }),
                ("refused_connections", "Connections beyond max.connections or the open files", {
                    let limits = pages.connections.iter().chain([&parts.descriptors.clients]);
                    limits.map(|limit| limit.counts().refused).sum()
                }),
                ("stalled_connections", "Connections closed because clients did not read", {
                    parts.unread.closed()
                }),
                ("authorization_denials", "Operations denied by the authorizer", {
                    metrics.authorization_denials.get()
                }),
                ("dropped_audit_lines", "Lines missing from the audit log", {
                    pages.parts.audit.as_ref().map_or(0, |log| log.dropped_lines())
                }),
                (
                    "logins",
                    "Successful authentications by SASL or certificate",
                    metrics.logins.get(),
                ),
                ("expired_logins", "Connections closed for not re-authenticating", {
                    metrics.expired_logins.get()
                }),
                ("failed_logins", "Failed SASL authentications and TLS handshakes", {
                    metrics.failed_logins.get()
                }),
                ("failed_schema_validations", "Batches that do not fit their topic's schemas", {
                    metrics.failed_schema_validations.get()
                }),
                ("isr_shrinks", "Replicas that local leaders removed from their ISRs", {
                    metrics.isr_shrinks.get()
                }),
                ("isr_expands", "Replicas that joined the ISRs of local leaders", {
                    metrics.isr_expands.get()
                }),
                ("leader_elections", "Leaders elected by this broker as controller", {
                    metrics.leader_elections.get()
                }),
                ("unclean_leader_elections", "Elections that may have lost committed records", {
                    metrics.unclean_leader_elections.get()
                }),
                ("failed_transaction_verifications", "First writes of transactions refused", {
                    parts.verifier.failures.get()
                }),
            ],
            requests: requests.filter(|(_, took)| took.count() > 0).collect(),
            transaction_verifications: parts.verifier.took.get(),
            partitions,
            lags,
            retention: RetentionFigures::of(parts),
            groups: GroupFigures::of(parts),
            usage: UsageFigures::of(parts),
            telemetry: parts.telemetry.figures(),
        };
        figures.counters.extend(repairs(parts));
        figures.counters.extend(share::counters(parts));
        figures.counters.extend(bucket::counters(parts));
        figures.counters.extend(moves::counters(parts));
        figures.counters.extend(refusals(parts));
        figures
    }
}

/// What the limits for each principal have refused.
fn refusals(parts: &Parts) -> [(&'static str, &'static str, u64); 2] {
    let (ids, schemas) = (&parts.metrics.refused_producer_ids, &parts.metrics.refused_schemas);
    [
        ("refused_producer_ids", "Producer IDs beyond producer.ids.per.hour.max", ids.get()),
        ("refused_schemas", "Additions beyond schema.registry.user.bytes.max", schemas.get()),
    ]
}

fn repairs(parts: &Parts) -> [(&'static str, &'static str, u64); 3] {
    let (metrics, dirs) = (&parts.metrics, parts.replicas.logs().dirs());
    let refetched = dirs.iter().map(|dir| dir.trash().refetched_records()).sum();
    [
        ("scrubbed_bytes", "Bytes that scrubs have read", metrics.scrubbed_bytes.get()),
        ("repaired_ranges", "Damaged parts of logs that were repaired", {
            metrics.repaired_ranges.get()
        }),
        ("refetched_records", "Committed records dropped to be fetched again", refetched),
    ]
}

fn gauges(pages: &BrokerPages) -> Vec<GaugeFigure> {
    let parts = &pages.parts;
    let image = parts.image.load();
    let held = parts.replicas.all();
    let (mut leaders, mut under_replicated, mut under_min_isr, mut at_min_isr) = (0, 0, 0, 0);
    for partition in &held {
        let Some(isr) = partition.leading().map(Leading::isr) else { continue };
        let name = partition.topic_partition();
        let placed = image.topic(&name.topic).and_then(|topic| topic.partition(name.partition));
        let min_insync = partition.replica().settings().min_insync;
        // A replica that is being added is not missed.
        let lacks_replica = |placed: &PartitionImage| {
            placed.replicas.iter().any(|id| !isr.contains(id) && !placed.adding.contains(id))
        };
        leaders += 1;
        under_replicated += i32::from(placed.is_some_and(lacks_replica));
        under_min_isr += i32::from(isr.len() < min_insync);
        at_min_isr += i32::from(isr.len() == min_insync);
    }
    let all = image.topics.values().flat_map(|topic| &topic.partitions);
    let offline = all.filter(|partition| partition.leader.is_none()).count();
    let dirs = parts.replicas.logs().dirs();
    let is_controller = image.controller == Some(parts.broker_id);
    let size: u64 = held.iter().map(|partition| partition.log().figures().size_bytes()).sum();
    let registered = pages.broker_epoch.borrow().is_some();
    vec![
        (
            "uptime_seconds",
            "Time since the start",
            parts.metrics.started_at.elapsed().as_secs_f64(),
        ),
        ("registered", "Whether this broker is registered", f64::from(registered)),
        ("controller", "Whether this broker is the controller", f64::from(is_controller)),
        ("coordinator_contact_age_seconds", "Time since the last contact with a coordinator", {
            parts.admin.since_contact().as_secs_f64()
        }),
        ("brokers", "Live brokers in the cluster", image.brokers.len() as f64),
        ("image_zxid", "Zxid of the metadata image", image.zxid.0 as f64),
        ("partitions", "Replicas on this broker", held.len() as f64),
        ("leaders", "Leaders on this broker", f64::from(leaders)),
        ("under_replicated_partitions", "Local leaders with replicas out of sync", {
            f64::from(under_replicated)
        }),
        ("under_min_isr_partitions", "Local leaders whose ISR is below min.insync.replicas", {
            f64::from(under_min_isr)
        }),
        ("at_min_isr_partitions", "Local leaders whose ISR equals min.insync.replicas", {
            f64::from(at_min_isr)
        }),
        (
            "partitions_with_lossy_leader",
            "Replicas here with committed records that the leader lacks",
            { held.iter().filter(|partition| partition.keeps_committed()).count() as f64 },
        ),
        ("offline_partitions", "Partitions in the cluster without a leader", offline as f64),
        ("log_size_bytes", "Size of all logs", size as f64),
        ("trash_size_bytes", "Size of the discarded records in the trash", {
            dirs.iter().map(|dir| dir.trash().size_bytes()).sum::<u64>() as f64
        }),
        ("connections", "Open client connections", {
            pages.connections.iter().map(|limit| limit.counts().open).sum::<usize>() as f64
        }),
        ("unread_reply_bytes", "Memory held by replies that clients have not read", {
            parts.unread.size() as f64
        }),
        ("recent_batch_bytes", "Memory held by new batches for the journal and the followers", {
            parts.replicas.logs().recent_memory().used() as f64
        }),
        ("request_bytes", "Memory held by requests in flight", pages.requests.used() as f64),
        ("requests_without_memory", "Requests waiting for memory", pages.requests.waiting() as f64),
    ]
}

fn partitions(parts: &Parts) -> Vec<PartitionFigures> {
    let held = parts.replicas.all();
    let mut figures: Vec<PartitionFigures> = held
        .iter()
        .map(|partition| PartitionFigures {
            name: partition.topic_partition().clone(),
            log_end_offset: partition.log().log_end_offset(),
            log_start_offset: partition.log().log_start_offset(),
            last_stable_offset_lag: {
                // Read before the high watermark: both may advance in between, and the lag must not
                // be negative.
                let last_stable_offset = partition.log().last_stable_offset();
                partition.high_watermark().saturating_sub(last_stable_offset)
            },
            size_bytes: partition.log().figures().size_bytes(),
            is_leader: partition.is_leader(),
        })
        .collect();
    // If there are too many, every scrape omits the same: empty logs first, then followers.
    figures.sort_by_cached_key(|of| (of.size_bytes == 0, !of.is_leader, of.name.clone()));
    figures
}

impl Collector for Figures {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        for (name, help, value) in &self.gauges {
            encoder.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(value)?;
        }
        for (name, help, value) in &self.counters {
            let mut counter = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            counter.encode_counter::<NoLabelSet, _, u64>(value, None)?;
        }
        let (name, help) = ("build", "Version of the broker");
        let mut build = encoder.encode_descriptor(name, help, None, MetricType::Info)?;
        build.encode_info(&[("version", env!("CARGO_PKG_VERSION"))])?;
        let (name, help) = ("request_seconds", "Request latency by API");
        let mut requests = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for (api, took) in &self.requests {
            encode_durations(requests.encode_family(&[("api", *api)])?, took)?;
        }
        let (name, help) = ("transaction_verification_seconds", "Time to verify a first write");
        let verifications = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        encode_durations(verifications, &self.transaction_verifications)?;
        self.encode_partitions(&mut encoder)?;
        self.lags.encode(&mut encoder)?;
        self.retention.encode(&mut encoder)?;
        self.groups.encode(&mut encoder)?;
        self.usage.encode(&mut encoder)?;
        clients::encode(&self.telemetry, &mut encoder)
    }
}

impl Figures {
    fn encode_partitions(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        type PartitionFigure = fn(&PartitionFigures) -> f64;
        let figures: [(&str, &str, PartitionFigure); 4] = [
            ("log_end_offset", "Log end offset", |p| p.log_end_offset as f64),
            ("log_start_offset", "Log start offset", |p| p.log_start_offset as f64),
            ("last_stable_offset_lag", "Committed records after the first open transaction", |p| {
                p.last_stable_offset_lag as f64
            }),
            ("partition_size_bytes", "Size of the partition's log", |p| p.size_bytes as f64),
        ];
        for (name, help, figure) in figures {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for partition in &self.partitions {
                let labels = labels_of(&partition.name);
                family.encode_family(&labels)?.encode_gauge(&figure(partition))?;
            }
        }
        Ok(())
    }
}

fn labels_of(name: &TopicPartition) -> [(&'static str, String); 2] {
    [("topic", name.topic.to_string()), ("partition", name.partition.to_string())]
}
