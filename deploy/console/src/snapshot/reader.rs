//! Reads snapshots, with a few requests to each broker. Only the metadata is required: whatever
//! else fails is left unknown.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::admin::{Admin, OngoingReassignment};
use ottla_client::cluster::{
    ClusterMetadata, EARLIEST_TIMESTAMP, Isolation, LATEST_TIMESTAMP, TopicMetadata,
};
use ottla_common::clock::{monotonic_ms, wall_time_ms};
use ottla_common::kafka_client::ClientError;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_operations::bucket::BucketStatus;
use ottla_operations::connect::ConnectClient;
use ottla_operations::health::HealthProblem;
use ottla_operations::losses::{Freshness, Losses};
use ottla_operations::rates::{Rate, TrafficReading};
use ottla_operations::{mirror, status};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::describe_log_dirs::response::DescribeLogDirsResult;
use ottla_protocol::metadata_age;

use super::groups::{self, CountedLags};
use super::{BrokerRow, Disk, Flow, LogRange, Snapshot, TopicRow, Totals};
use crate::connect::ConnectPoller;
use crate::limits::{DENIED_PAUSE_MS, DISKS_EVERY_MS};

/// The time over which [`TopicRow::steady_rate`] averages.
const STEADY_S: f64 = 30.0;
const CLIENTS_MAX: usize = 20;
const MIRRORS_TIMEOUT: Duration = Duration::from_secs(5);
const BUCKET_TIMEOUT: Duration = Duration::from_secs(2);
const MOVES_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct SnapshotReader {
    admin: Admin,
    traffic: Option<TrafficReading>,
    log_dirs: Vec<(i32, Vec<DescribeLogDirsResult>)>,
    log_dirs_due_ms: u64,
    /// Until when nothing is asked that takes Describe on the cluster.
    denied_until_ms: u64,
    /// When the end offsets were last read, on the monotonic clock.
    ends_at_ms: u64,
    counted: CountedLags,
    connect: Option<ConnectPoller>,
}

impl SnapshotReader {
    pub(crate) fn new(admin: Admin, connect: Option<ConnectClient>) -> Self {
        Self {
            admin,
            traffic: None,
            log_dirs: Vec::new(),
            log_dirs_due_ms: 0,
            denied_until_ms: 0,
            ends_at_ms: 0,
            counted: HashMap::new(),
            connect: connect.map(ConnectPoller::new),
        }
    }

    pub(crate) async fn read(&mut self, previous: &Snapshot) -> Result<Snapshot, ClientError> {
        let metadata = self.admin.cluster().refresh_all().await?;
        let described = self.admin.describe_cluster(false).await.ok();
        let mut snapshot = Snapshot {
            cluster_id: metadata.cluster_id.clone().unwrap_or_default(),
            metadata_age: described.as_ref().and_then(metadata_age::get),
            brokers: brokers(&metadata),
            topics: metadata.topics().map(topic).collect(),
            ..Snapshot::default()
        };
        if snapshot.topics.iter().any(|topic| topic.under_replicated > 0) {
            discount_copies(&mut snapshot, &status::reassignments(&self.admin).await);
        }
        if let Some(poller) = &mut self.connect {
            snapshot.connect = poller.poll(&self.admin).await;
        }
        // Commits before ends, so that no commit seems to lie beyond the end of its log.
        let reading = groups::read(&self.admin, &metadata, &mut snapshot);
        let ((), losses) = tokio::join!(reading, Losses::read(&self.admin, &[], Freshness::Recent));
        if losses.is_partial() {
            let sentence = crate::text::sentence(&HealthProblem::LossesUnknown.to_string());
            snapshot.group_warnings.push(sentence);
        }
        snapshot.losses = losses;
        let elapsed_s = self.read_offsets(&mut snapshot).await;
        if monotonic_ms() >= self.denied_until_ms {
            self.read_traffic(&mut snapshot).await;
            if snapshot.has_traffic {
                let links = mirror::links(&self.admin, MIRRORS_TIMEOUT).await;
                snapshot.mirrors = links.unwrap_or_else(|_| previous.mirrors.clone());
                let (bucket, moves) = tokio::join!(
                    BucketStatus::read(self.admin.cluster(), BUCKET_TIMEOUT),
                    ottla_operations::moves::status(&self.admin, MOVES_TIMEOUT)
                );
                snapshot.bucket = bucket;
                snapshot.moves = moves.map_err(|error| error.to_string()).transpose();
            }
            let has_changed = snapshot.topics.len() != previous.topics.len();
            if monotonic_ms() >= self.log_dirs_due_ms || has_changed {
                self.read_log_dirs(&metadata).await;
            }
        }
        for (broker, dirs) in &self.log_dirs {
            add_log_dirs(&mut snapshot, *broker, dirs);
        }
        snapshot.at_ms = wall_time_ms().max(previous.at_ms + 1);
        for topic in &mut snapshot.topics {
            compare(topic, previous, elapsed_s);
        }
        groups::add_lags(&self.admin, &mut snapshot, previous, &mut self.counted).await;
        add_totals(&mut snapshot, previous.at_ms > 0);
        Ok(snapshot)
    }

    /// Returns the seconds since the previous reading.
    async fn read_offsets(&mut self, snapshot: &mut Snapshot) -> f64 {
        let before_ms = self.ends_at_ms;
        for timestamp in [EARLIEST_TIMESTAMP, LATEST_TIMESTAMP] {
            let mut wanted = Vec::new();
            for topic in &snapshot.topics {
                let partitions = topic.metadata.partitions.iter();
                for partition in partitions.filter(|partition| partition.leader.is_some()) {
                    let name = Arc::clone(&topic.metadata.name);
                    wanted.push((TopicPartition::new(name, partition.partition), timestamp));
                }
            }
            self.ends_at_ms = monotonic_ms();
            let cluster = self.admin.cluster();
            for (name, listed) in cluster.list_offsets(&wanted, Isolation::ReadUncommitted).await {
                let Some(index) = snapshot.topic_index(&name.topic) else { continue };
                let Some(log) = snapshot.topics[index].log_mut(name.partition) else { continue };
                let offset = listed.ok().and_then(|listed| listed.offset);
                *(if timestamp == LATEST_TIMESTAMP { &mut log.end } else { &mut log.start }) =
                    offset;
            }
        }
        (self.ends_at_ms - before_ms).max(1) as f64 / 1000.0
    }

    async fn read_traffic(&mut self, snapshot: &mut Snapshot) {
        let reading = TrafficReading::read(&self.admin).await.ok();
        let reading = reading.filter(TrafficReading::has_report);
        snapshot.has_traffic = reading.is_some();
        let earlier = std::mem::replace(&mut self.traffic, reading);
        let (Some(now), Some(earlier)) = (&self.traffic, earlier) else { return };
        let mut rates = now.rates_since(&earlier, usize::MAX);
        // Looking at a quiet cluster must not make it look busy.
        let own_id = &self.admin.cluster().options().client.client_id;
        if let Some(index) = rates.clients.iter().position(|client| client.name == *own_id) {
            let own = rates.clients.remove(index).consumed_bytes_per_second;
            let total = &mut rates.total.consumed_bytes_per_second;
            *total = total.saturating_sub(own);
        }
        snapshot.totals.flow = flow(&rates.total);
        for broker in &mut snapshot.brokers {
            let id = broker.id.to_string();
            broker.flow =
                rates.brokers.iter().find(|rate| rate.name == id).map(flow).unwrap_or_default();
        }
        for topic in &mut snapshot.topics {
            topic.flow = Flow { records_in: None, bytes_in: Some(0.0), bytes_out: Some(0.0) };
        }
        for rate in &rates.topics {
            if let Some(index) = snapshot.topic_index(&rate.name) {
                snapshot.topics[index].flow = flow(rate);
            }
        }
        rates.clients.truncate(CLIENTS_MAX);
        snapshot.clients = rates.clients;
    }

    async fn read_log_dirs(&mut self, metadata: &ClusterMetadata) {
        let mut asked = Vec::new();
        for id in metadata.brokers.keys() {
            asked.push(self.admin.describe_log_dirs(*id, None));
        }
        let answers = join_all(asked).await;
        let mut errors = answers.iter().filter_map(|answer| answer.as_ref().err());
        if errors.any(|error| error.code() == Some(ErrorCode::ClusterAuthorizationFailed)) {
            self.denied_until_ms = monotonic_ms() + DENIED_PAUSE_MS;
        }
        let answers = metadata.brokers.keys().zip(answers);
        self.log_dirs = answers.map(|(id, dirs)| (id.0, dirs.unwrap_or_default())).collect();
        self.log_dirs_due_ms = monotonic_ms() + DISKS_EVERY_MS;
    }
}

fn flow(rate: &Rate) -> Flow {
    Flow {
        records_in: Some(rate.produced_records_per_second as f64),
        bytes_in: Some(rate.produced_bytes_per_second as f64),
        bytes_out: Some(rate.consumed_bytes_per_second as f64),
    }
}

fn brokers(metadata: &ClusterMetadata) -> Vec<BrokerRow> {
    let running = metadata.brokers.values().map(|node| BrokerRow {
        id: node.id.0,
        address: Some(node.address()),
        rack: node.rack.clone(),
        is_controller: metadata.controller == Some(node.id),
        ..BrokerRow::default()
    });
    let mut rows: Vec<BrokerRow> = running.collect();
    for partition in metadata.topics().flat_map(|topic| &topic.partitions) {
        for &BrokerId(id) in &partition.replicas {
            let index = rows.binary_search_by_key(&id, |row| row.id).unwrap_or_else(|index| {
                rows.insert(index, BrokerRow { id, ..BrokerRow::default() });
                index
            });
            rows[index].replicas += 1;
            rows[index].leaders += usize::from(partition.leader == Some(BrokerId(id)));
        }
    }
    rows
}

fn topic(metadata: &Arc<TopicMetadata>) -> TopicRow {
    let (mut offline, mut under_replicated) = (0, 0);
    for partition in &metadata.partitions {
        offline += usize::from(partition.leader.is_none());
        under_replicated +=
            usize::from(partition.in_sync_replicas.len() < partition.replicas.len());
    }
    TopicRow {
        metadata: Arc::clone(metadata),
        logs: vec![LogRange::default(); metadata.partitions.len()],
        offsets: 0,
        size_bytes: None,
        flow: Flow::default(),
        steady_rate: 0.0,
        offline,
        under_replicated,
        groups: Vec::new(),
        has_new_leader: false,
    }
}

/// A partition does not lack the replicas that are still being copied.
fn discount_copies(snapshot: &mut Snapshot, moving: &[OngoingReassignment]) {
    for OngoingReassignment { partition: name, adding, .. } in moving {
        let Some(index) = snapshot.topic_index(&name.topic) else { continue };
        let row = &mut snapshot.topics[index];
        let mut partitions = row.metadata.partitions.iter();
        let Some(found) = partitions.find(|it| it.partition == name.partition) else { continue };
        let mut missing = found.replicas.iter().filter(|id| !found.in_sync_replicas.contains(id));
        if found.in_sync_replicas.len() < found.replicas.len()
            && missing.all(|id| adding.contains(id))
        {
            row.under_replicated -= 1;
        }
    }
}

fn add_log_dirs(snapshot: &mut Snapshot, broker: i32, dirs: &[DescribeLogDirsResult]) {
    let mut disks = Vec::new();
    for dir in dirs {
        let mut disk = Disk {
            path: dir.log_dir.to_string(),
            is_offline: dir.error_code != 0,
            is_cordoned: dir.is_cordoned,
            replicas: 0,
            log_bytes: 0,
            total_bytes: dir.total_bytes,
            free_bytes: dir.usable_bytes,
        };
        for topic in &dir.topics {
            let index = snapshot.topic_index(topic.name.as_str());
            for replica in &topic.partitions {
                disk.replicas += 1;
                disk.log_bytes += replica.partition_size;
                let Some(index) = index else { continue };
                if let Some(log) = snapshot.topics[index].log_mut(replica.partition_index) {
                    log.size_bytes = log.size_bytes.max(Some(replica.partition_size));
                }
            }
        }
        disks.push(disk);
    }
    let mut running = snapshot.brokers.iter_mut().filter(|row| row.address.is_some());
    if let Some(row) = running.find(|row| row.id == broker) {
        row.disks = disks;
    }
}

/// Adds up a topic's logs, and derives its rate from how far their ends have moved. That works
/// with any broker.
fn compare(topic: &mut TopicRow, previous: &Snapshot, elapsed_s: f64) {
    for log in &topic.logs {
        topic.offsets += log.offsets().unwrap_or(0);
        if let Some(size) = log.size_bytes {
            topic.size_bytes = Some(topic.size_bytes.unwrap_or(0) + size);
        }
    }
    let before = previous.topic(topic.name()).filter(|then| then.metadata.id == topic.metadata.id);
    let Some(before) = before else { return };
    let mut added = None;
    for (now, then) in topic.logs.iter().zip(&before.logs) {
        if let (Some(now), Some(then)) = (now.end, then.end) {
            added = Some(added.unwrap_or(0) + (now - then).max(0));
        }
    }
    topic.flow.records_in = added.map(|added| added as f64 / elapsed_s);
    let rate = topic.flow.records_in.unwrap_or(0.0);
    let weight = if before.flow.records_in.is_some() { elapsed_s / STEADY_S } else { 1.0 };
    topic.steady_rate = before.steady_rate + (rate - before.steady_rate) * weight.min(1.0);
    let mut pairs = topic.metadata.partitions.iter().zip(&before.metadata.partitions);
    topic.has_new_leader = pairs.any(|(now, then)| now.leader != then.leader);
}

fn add_totals(snapshot: &mut Snapshot, has_rates: bool) {
    let mut totals = Totals { flow: snapshot.totals.flow, ..Totals::default() };
    let mut records_in = 0.0;
    for topic in snapshot.topics.iter().filter(|topic| !topic.is_internal()) {
        totals.topics += 1;
        totals.partitions += topic.logs.len();
        records_in += topic.flow.records_in.unwrap_or(0.0);
    }
    totals.flow.records_in = has_rates.then_some(records_in);
    totals.size_bytes =
        snapshot.brokers.iter().filter_map(BrokerRow::log_bytes).reduce(|a, b| a + b);
    totals.lag = snapshot.groups.iter().filter_map(|group| group.lag).fold(0, i64::saturating_add);
    snapshot.totals = totals;
}
