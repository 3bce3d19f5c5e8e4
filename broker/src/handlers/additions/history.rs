//! Answers a query for the broker's history: Ottla's addition to DescribeCluster.
//!
//! What concerns a topic or a group needs Describe on it. Other principals' clients, failed logins,
//! disks and warnings need Describe on the cluster, and the values of others' quotas
//! DescribeConfigs. What the client may not see is left out as if it did not exist.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock::wall_time_ms;
use ottla_common::types::TopicPartition;
use ottla_diagnostics::age_ms;
use ottla_diagnostics::limits::REPORTED_FLOWS_MAX;
use ottla_diagnostics::losses::LossReport;
use ottla_diagnostics::report::{
    ClientName, CoordinatorReport, DirReport, GroupReport, HistoryQuery, HistoryReport,
    IncidentKind, IncidentReport, Point, ReplicaReport, UnreachableBroker,
};
use ottla_diagnostics::series::Growth;
use ottla_diagnostics::wire;
use ottla_metadata::ensemble::{MemberTrouble, TroubledMember, survey};
use ottla_protocol::messages::describe_cluster::DescribeClusterRequest;
use ottla_storage::dir::log_dirs::LogDir;

use super::{backlogs, traffic};
use crate::handlers::Served;
use crate::handlers::shared::authorization::{Operation, Resource};
use crate::handlers::shared::context::Context;
use crate::handlers::shared::faults::DataFaults;
use crate::history::now_ms;
use crate::network::{Close, Reply};
use crate::replication::background::repairs::damage_of;
use crate::replication::partition::Partition;
use crate::sampling::{key_of, sample, sample_syncs};

/// The time over which the growth of logs is measured. Retention frees space in steps, by default
/// every five minutes.
const GROWTH_WINDOW_MS: u64 = 10 * 60 * 1000;

/// How many growing topics a directory names.
const GROWING_MAX: usize = 3;

/// A failing disk makes thousands of replicas unusable.
const UNUSABLE_MAX: usize = 10;

/// How long a query waits for a new check of the groups.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);

struct Asker<'a> {
    context: &'a Context,
    query: &'a HistoryQuery,
    topics: HashSet<&'a str>,
    name: ClientName,
    is_privileged: bool,
}

pub(super) fn handle(context: Context, request: DescribeClusterRequest) -> Served {
    let Some(query) = wire::query(&request) else { return traffic::handle(&context, &request) };
    if !query.coordinators && !query.refreshes_losses && !query.awaits_backlogs {
        return Served::Now(reply(&context, &request, &report(&context, &query)));
    }
    Served::Later(Box::pin(async move {
        if query.refreshes_losses {
            context.parts.lag.refresh(REFRESH_TIMEOUT).await;
        }
        let coordinators = if query.coordinators { coordinators(&context).await } else { None };
        let mut report = HistoryReport { coordinators, ..report(&context, &query) };
        if query.awaits_backlogs {
            report.backlogs = backlogs::lasting(&context).await;
        }
        reply(&context, &request, &report)
    }))
}

fn reply(
    context: &Context,
    request: &DescribeClusterRequest,
    report: &HistoryReport,
) -> Result<Reply, Close> {
    // One request may ask for both history and traffic.
    let mut response = traffic::describe(context, request);
    if response.error_code == 0 {
        wire::add(&mut response, report);
    }
    context.reply(response)
}

fn report(context: &Context, query: &HistoryQuery) -> HistoryReport {
    let asker = Asker {
        context,
        query,
        topics: query.topics.iter().map(String::as_str).collect(),
        name: context.connection.client_name(context.header.client_id.as_deref()),
        is_privileged: context.is_authorized_unaudited(Operation::Describe, Resource::Cluster),
    };
    let metrics = &context.parts.metrics;
    let mut report = HistoryReport {
        uptime_ms: u64::try_from(metrics.started_at.elapsed().as_millis()).unwrap_or(u64::MAX),
        asker: asker.name.clone(),
        is_privileged: asker.is_privileged,
        replicas: asker.replicas(),
        losses: (query.losses || query.group.is_some()).then(|| asker.losses()),
        ..HistoryReport::default()
    };
    if query.replicas_only {
        return report;
    }
    let incidents = metrics.history.incidents(now_ms()).into_iter();
    report.incidents = incidents.filter_map(|incident| asker.shown(incident)).collect();
    let is_shown = |topic: &str| asker.may_describe(Resource::Topic(topic));
    report.events = metrics.history.events(&is_shown, now_ms());
    report.events.sort_by_key(|event| std::cmp::Reverse(event.ago_ms));
    report.group = query.group.as_deref().and_then(|group| asker.group(group));
    // Every client of a listener gets its certificate.
    let expiry_ms = metrics.certificates.expiry_s().map(|expiry_s| expiry_s.saturating_mul(1000));
    report.certificate_left_ms = expiry_ms.map(|at_ms| at_ms.saturating_sub(wall_time_ms()));
    report.lacks_oauth_keys = context.parts.logins.authenticator.lacks_keys();
    let is_fault_shown = |topic: Option<&str>| topic.map_or(asker.is_privileged, is_shown);
    report.faults = DataFaults::of(&context.parts).listed(is_fault_shown);
    report.backlogs = backlogs::old(context);
    if context.image.controller == Some(context.parts.broker_id) {
        let image = &context.image;
        report.misplacements.extend(image.brokers.keys().filter_map(|id| image.lack_of(*id)));
        report.misplacements.extend(image.lack_of_racks(is_shown));
    }
    if asker.is_privileged {
        let replicas = &context.parts.replicas;
        report.dirs = replicas.logs().dirs().iter().map(|dir| asker.dir(dir)).collect();
        report.dirs.extend(replicas.logs().missing_dirs().iter().map(|(path, why)| DirReport {
            path: path.display().to_string(),
            offline_reason: Some(why.clone()),
            ..DirReport::default()
        }));
        report.unusable = asker.unusable();
        for (topic, number) in &report.unusable {
            let damage = damage_of(replicas.logs(), &TopicPartition::new(topic.as_str(), *number));
            report.damage.extend(damage.into_iter().take(UNUSABLE_MAX));
        }
        report.unreadable_bucket = context.parts.tiering.unreadable();
        let impairments = context.parts.impairments.load();
        report.clock_ahead_ms = impairments.clock_ahead_ms;
        for (id, reason) in &impairments.unreachable {
            report.unreachable.push(UnreachableBroker { broker: id.0, reason: reason.clone() });
        }
        report.warnings = replicas.logs().problems();
        report.warnings.extend(context.parts.problems.sentences());
        report.warnings.extend(context.parts.retention.problems());
        report.warnings.extend(DataFaults::of(&context.parts).warnings(is_fault_shown));
        sample_syncs(&metrics.history, replicas);
        let (syncs, now_ms) = (metrics.history.syncs.lock(), now_ms());
        (report.syncs, report.sync_ms) =
            (syncs.count.points(now_ms), syncs.total_ms.points(now_ms));
    }
    report
}

/// The coordinators that are in trouble, for a client that may describe the cluster.
async fn coordinators(context: &Context) -> Option<Vec<CoordinatorReport>> {
    if !context.is_authorized_unaudited(Operation::Describe, Resource::Cluster) {
        return None;
    }
    let admin = &context.parts.admin;
    let troubled = survey(&admin.coordinator_addresses(), admin.coordinator_login()).await?;
    let report = |TroubledMember { id, address, trouble }| {
        let report = CoordinatorReport { id: id.0, address, ..CoordinatorReport::default() };
        match trouble {
            MemberTrouble::NoAnswer(reason) => {
                CoordinatorReport { failure: Some(reason), ..report }
            }
            MemberTrouble::Stalled => report,
            MemberTrouble::Missing => CoordinatorReport { is_missing: true, ..report },
        }
    };
    Some(troubled.into_iter().map(report).collect())
}

impl Asker<'_> {
    fn unusable(&self) -> Vec<(String, i32)> {
        let Context { image, parts, .. } = self.context;
        let mut unusable = BTreeSet::from_iter(parts.replicas.logs().unusable());
        unusable.extend(parts.impairments.load().unreadable.keys().cloned());
        let unusable = unusable.into_iter().filter(|name| {
            let placed = image.topic(&name.topic).and_then(|topic| topic.partition(name.partition));
            placed.is_some_and(|placed| placed.replicas.contains(&parts.broker_id))
                && self.may_describe(Resource::Topic(&name.topic))
        });
        unusable.take(UNUSABLE_MAX).map(|name| (name.topic.to_string(), name.partition)).collect()
    }

    fn losses(&self) -> LossReport {
        let mut losses = self.context.parts.lag.report().losses();
        let is_shown = |group: &str, topic: &str| {
            (self.query.losses || self.query.group.as_deref() == Some(group))
                && self.may_describe(Resource::Group(group))
                && self.may_describe(Resource::Topic(topic))
        };
        losses.groups.retain(|loss| is_shown(&loss.group, &loss.topic));
        losses.holds = self.context.parts.retention.hold_warnings();
        losses.holds.retain(|hold| is_shown(&hold.group, &hold.topic));
        losses
    }

    fn may_describe(&self, resource: Resource<'_>) -> bool {
        self.context.is_authorized_unaudited(Operation::Describe, resource)
    }

    fn may_see(&self, client: &ClientName) -> bool {
        self.is_privileged || client.principal == self.name.principal
    }

    fn replicas(&self) -> Vec<ReplicaReport> {
        let (mut reports, mut flows) = (Vec::new(), 0);
        let looks_at_all = self.query.troubled || self.query.client.is_some();
        for partition in self.context.parts.replicas.all() {
            let topic = &*partition.topic_partition().topic;
            let is_named = self.topics.contains(topic);
            if !(is_named || looks_at_all) || !self.may_describe(Resource::Topic(topic)) {
                continue;
            }
            let Some(mut report) = self.replica(&partition, is_named) else { continue };
            flows += report.readers.len() + report.writers.len();
            if flows > REPORTED_FLOWS_MAX {
                (report.readers, report.writers, report.is_crowded) = (vec![], vec![], true);
            }
            reports.push(report);
        }
        reports
    }

    /// `None` if the query does not ask for this replica.
    fn replica(&self, partition: &Partition, is_named: bool) -> Option<ReplicaReport> {
        let history = &self.context.parts.metrics.history;
        sample(history, partition);
        let is_unstable =
            partition.log().last_stable_offset() < partition.log().figures().offsets.high_watermark;
        let tail = history.replicas.get(&key_of(partition))?.uncommitted;
        let awaited =
            tail.and_then(|tail| Some(partition.leading()?.replicas_short_of(tail.end_offset)));
        let (replica, now_ms) = (history.replicas.get(&key_of(partition))?, now_ms());
        let is_shown = |client: &ClientName| {
            let is_asked = self.query.client.as_deref().is_some_and(|name| client.is(name));
            (is_named || is_asked) && self.may_see(client)
        };
        let readers = replica.readers.report(&is_shown, now_ms);
        let writers = replica.writers.report(&is_shown, now_ms);
        let is_troubled = self.query.troubled && (is_unstable || tail.is_some());
        if !is_named && !is_troubled && readers.is_empty() && writers.is_empty() {
            return None;
        }
        let uncommitted = tail
            .map(|tail| Point { ago_ms: age_ms(tail.since_ms, now_ms), value: tail.end_offset });
        Some(ReplicaReport {
            topic: partition.topic_partition().topic.to_string(),
            partition: partition.topic_partition().partition,
            high_watermarks: replica.high_watermarks.points(now_ms),
            uncommitted,
            awaited: awaited.into_iter().flatten().map(|id| id.0).collect(),
            readers,
            writers,
            is_crowded: replica.readers.is_crowded(),
        })
    }

    /// The incident without the parts that the asker may not see.
    fn shown(&self, mut incident: IncidentReport) -> Option<IncidentReport> {
        // A failed login names the user that the client claimed to be, and whether it exists.
        let is_proven = incident.kind != IncidentKind::LoginFailed;
        if !(self.is_privileged || is_proven && self.may_see(&incident.client)) {
            return None;
        }
        // Also from the client itself, which may have asked for the topic by its ID.
        if incident.topic.take_if(|name| !self.may_describe(Resource::Topic(name))).is_some() {
            incident.message = "a topic that you may not describe".to_owned();
        }
        if incident.group.take_if(|name| !self.may_describe(Resource::Group(name))).is_some() {
            incident.message = "a group that you may not describe".to_owned();
        }
        if incident.kind == IncidentKind::Throttled
            && incident.client.principal != self.name.principal
            && !self.context.is_authorized_unaudited(Operation::DescribeConfigs, Resource::Cluster)
        {
            incident.message.clear();
        }
        Some(incident)
    }

    /// `None` unless this broker coordinates the group.
    fn group(&self, id: &str) -> Option<GroupReport> {
        if !self.may_describe(Resource::Group(id)) {
            return None;
        }
        let read = self.context.read_group(id, |shard| shard.history_of(id, wall_time_ms()));
        // The history matters most when nothing can be committed.
        let mut report = read.ok()?.skip_commit();
        report.commits.retain(|commit| self.may_describe(Resource::Topic(&commit.topic)));
        Some(report)
    }

    fn has_floor(&self, topic: &str) -> bool {
        let Context { image, parts, .. } = self.context;
        parts.dynamic.topic(image, topic).retention_min_ms >= 0
    }

    fn dir(&self, dir: &Arc<LogDir>) -> DirReport {
        let (history, now_ms) = (&self.context.parts.metrics.history, now_ms());
        let partitions = self.context.parts.replicas.all();
        let (mut topics, mut growth_span_ms) = (BTreeMap::<&str, f64>::new(), 0);
        for partition in
            partitions.iter().filter(|held| held.log().figures().dir.path() == dir.path())
        {
            let Some(replica) = history.replicas.get(&key_of(partition)) else { continue };
            let growth = Growth::of(&replica.sizes.points(now_ms), GROWTH_WINDOW_MS);
            growth_span_ms = growth_span_ms.max(growth.span_ms);
            *topics.entry(&partition.topic_partition().topic).or_default() += growth.amount;
        }
        // The cast saturates.
        #[allow(clippy::cast_possible_truncation)]
        let rate = |amount| Growth { amount, span_ms: growth_span_ms }.per_second() as i64;
        let mut growing: Vec<(String, i64)> = topics
            .iter()
            .filter(|(topic, bytes)| **bytes > 0.0 && self.may_describe(Resource::Topic(topic)))
            .map(|(topic, bytes)| ((*topic).to_owned(), rate(*bytes)))
            .collect();
        growing.sort_by_key(|(_, rate)| std::cmp::Reverse(*rate));
        growing.truncate(GROWING_MAX);
        let with_floor = topics.iter().filter(|(topic, _)| self.has_floor(topic));
        let space = self.context.parts.retention.space(dir);
        let inodes = space.and_then(|space| space.volume.inodes);
        DirReport {
            path: dir.path().display().to_string(),
            total_bytes: space.map(|space| space.volume.total_bytes),
            usable_bytes: space.map(|space| space.volume.free_bytes),
            reclaimable_bytes: space.map_or(0, |space| space.reclaimable_bytes),
            total_inodes: inodes.map(|inodes| inodes.total),
            free_inodes: inodes.map(|inodes| inodes.free),
            offline_reason: dir.offline_reason(),
            is_full: dir.space().is_short(),
            stalled_ms: dir.health().is_stalled().then(|| dir.waiting_ms()),
            slow_sync_ms: dir.health().slow_sync_ms(),
            trash_bytes: dir.trash().size_bytes(),
            expendable_bytes: space.map_or(0, |space| space.expendable_bytes),
            growth_bytes_per_second: rate(topics.values().sum()),
            growth_span_ms,
            floor_growth_bytes_per_second: rate(with_floor.map(|(_, bytes)| *bytes).sum()),
            growing,
        }
    }
}
