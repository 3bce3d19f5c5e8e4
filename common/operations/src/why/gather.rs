//! Collects the evidence. Every request has a time limit, and one that fails leaves a gap in the
//! evidence: the question is asked when the cluster is in trouble.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_common::clock::wall_time_ms;
use ottla_common::kafka_client::ClientError;
use ottla_common::types::{BrokerId, CONSUMER_OFFSETS, TopicPartition, partition_for};
use ottla_diagnostics::losses::HoldWarning;
use ottla_diagnostics::report::{
    ClientName, DirReport, HistoryQuery, HistoryReport, IncidentKind, IncidentReport, Point,
};
use ottla_diagnostics::{age_ms, clipped};
use ottla_protocol::ErrorCode;

use super::evidence::{BrokerEvidence, Evidence, PartitionEvidence, TransactionEvidence};
use super::{CLI_CLIENT_ID, CONSOLE_CLIENT_ID, Subject, WhyOptions, group_kinds, samples, words};
use crate::history::{self, within};
use crate::lag::{Lags, Offsets, committed_offsets, start_offsets};
use crate::{ineffective, mirror, moves, record_offsets};
use ottla_client::admin::{
    Admin, ConfigResource, GroupDescription, GroupMember, TransactionFilter,
};
use ottla_client::cluster::{EARLIEST_TIMESTAMP, Isolation, LATEST_TIMESTAMP, TopicMetadata};

/// How many open transactions are looked up.
const TRANSACTIONS_MAX: usize = 5;

struct Gathering<'a> {
    admin: &'a Admin,
    time_limit: Duration,
    evidence: Evidence,
    /// The index of each of the evidence's partitions.
    places: HashMap<TopicPartition, usize>,
}

pub(super) async fn gather(admin: &Admin, subject: &Subject, options: &WhyOptions) -> Evidence {
    let evidence = Evidence {
        subject: subject.clone(),
        now_ms: wall_time_ms(),
        patience_ms: millis(options.patience),
        ..Evidence::default()
    };
    let time_limit = options.request_timeout;
    let mut gathering = Gathering { admin, time_limit, evidence, places: HashMap::new() };
    if let Err(error) = gathering.look(options.watch).await {
        gathering.evidence.obstacle = Some(format!("the cluster does not answer ({error})"));
    }
    gathering.evidence
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Appends the current value to a series, if it has changed.
fn extend(points: &mut Vec<Point>, value: i64) {
    if points.last().is_none_or(|last| last.value != value) {
        points.push(Point { ago_ms: 0, value });
    }
}

impl Gathering<'_> {
    async fn look(&mut self, watch: Duration) -> Result<(), ClientError> {
        let mut query = HistoryQuery::default();
        let subject = self.evidence.subject.clone();
        match &subject {
            Subject::Group(group) => {
                self.add_topics(&[]).await?;
                self.look_at_group(group, true).await?;
                query.group = Some(group.clone());
            }
            Subject::Topic(topic) => {
                self.add_topics(std::slice::from_ref(topic)).await?;
                if self.evidence.partitions.is_empty() {
                    self.evidence.obstacle = Some(self.why_missing(topic));
                }
            }
            Subject::Client(client) => {
                self.add_topics(&[]).await?;
                query.client = Some(client.clone());
            }
            Subject::Cluster => {
                let all = self.admin.cluster().refresh_all();
                let metadata = within(self.time_limit, "Metadata", all).await?;
                metadata.topics().for_each(|topic| self.add_partitions(topic, None));
                query.troubled = true;
            }
        }
        if matches!(subject, Subject::Group(_) | Subject::Topic(_)) {
            query.topics = self.topics(&|_| true);
        }
        query.losses = matches!(subject, Subject::Cluster | Subject::Topic(_));
        self.read_history(&query).await?;
        self.read_offsets().await;
        self.watch(watch).await?;
        if let Subject::Group(group) = &subject {
            self.find_markers().await;
            self.add_offsets_partition(group).await;
        }
        self.read_configs().await;
        self.review_configs().await;
        self.read_reassignments().await;
        self.read_dirs().await;
        self.read_transactions().await;
        self.read_mirrors().await;
        if matches!(subject, Subject::Cluster | Subject::Topic(_)) {
            self.read_moves().await;
        }
        if subject == Subject::Cluster {
            self.read_coordinators().await;
        }
        samples::take(self.admin.cluster(), &mut self.evidence, self.time_limit).await;
        Ok(())
    }

    fn why_missing(&self, topic: &str) -> String {
        match self.admin.cluster().metadata().topic_error(topic) {
            Some(ErrorCode::TopicAuthorizationFailed) => "you may not describe it".to_owned(),
            None | Some(ErrorCode::UnknownTopicOrPartition) => "it does not exist".to_owned(),
            Some(code) => format!("the cluster answers {code}"),
        }
    }

    fn topics(&self, test: &dyn Fn(&PartitionEvidence) -> bool) -> Vec<String> {
        let chosen = self.evidence.select(test);
        let names: BTreeSet<&String> = chosen.into_iter().map(|it| &it.topic).collect();
        names.into_iter().cloned().collect()
    }

    fn partition(&mut self, name: &TopicPartition) -> Option<&mut PartitionEvidence> {
        self.evidence.partitions.get_mut(*self.places.get(name)?)
    }

    /// Also refreshes the list of brokers.
    async fn add_topics(&mut self, topics: &[String]) -> Result<(), ClientError> {
        let names: Vec<&str> = topics.iter().map(String::as_str).collect();
        let refreshing = self.admin.cluster().refresh(&names);
        let metadata = within(self.time_limit, "Metadata", refreshing).await?;
        for topic in names.iter().filter_map(|name| metadata.topic(name)) {
            self.add_partitions(topic, None);
        }
        Ok(())
    }

    fn add_partitions(&mut self, topic: &TopicMetadata, only: Option<i32>) {
        let ids = |brokers: &[BrokerId]| brokers.iter().map(|broker| broker.0).collect();
        for found in &topic.partitions {
            let name = TopicPartition::new(topic.name.clone(), found.partition);
            if only.is_some_and(|only| only != found.partition) || self.places.contains_key(&name) {
                continue;
            }
            self.places.insert(name, self.evidence.partitions.len());
            self.evidence.partitions.push(PartitionEvidence {
                topic: topic.name.to_string(),
                partition: found.partition,
                leader: found.leader.map(|leader| leader.0),
                replicas: ids(&found.replicas),
                in_sync: ids(&found.in_sync_replicas),
                ..PartitionEvidence::default()
            });
        }
    }

    /// Reads the members and the committed offsets, and adds their topics.
    async fn look_at_group(&mut self, group: &str, is_first: bool) -> Result<(), ClientError> {
        let (described, committed) = tokio::join!(
            within(self.time_limit, "DescribeGroups", self.admin.describe_group(group)),
            within(self.time_limit, "OffsetFetch", committed_offsets(self.admin, group)),
        );
        let mut progress = BTreeMap::new();
        let committed = if described.as_ref().is_ok_and(GroupDescription::is_share_group) {
            let listing = self.admin.share_group_offsets(group);
            within(self.time_limit, "DescribeShareGroupOffsets", listing).await.map(|listed| {
                progress = listed;
                start_offsets(&progress)
            })
        } else {
            committed
        };
        let (described, committed) = match (described, committed) {
            (Ok(described), Ok(committed)) => (described, committed),
            (Err(error), _) | (_, Err(error)) => {
                self.evidence.obstacle = Some(match error.code() {
                    Some(ErrorCode::GroupIdNotFound) => "it does not exist".to_owned(),
                    Some(ErrorCode::GroupAuthorizationFailed) => {
                        "you may not describe it".to_owned()
                    }
                    Some(ErrorCode::TopicAuthorizationFailed) => {
                        "you may not describe all of its topics".to_owned()
                    }
                    _ => format!("its coordinator does not answer ({error})"),
                });
                return Ok(());
            }
        };
        let assigned = described.members.iter().flat_map(|member| &member.assignment);
        let topics: BTreeSet<String> =
            committed.keys().chain(assigned).map(|name| name.topic.to_string()).collect();
        self.add_topics(&Vec::from_iter(topics)).await?;
        self.look_at_kind(&described).await?;
        let is_rebalancing = !matches!(described.state.as_str(), "Stable" | "Empty" | "NotReady");
        let known = &mut self.evidence.group;
        known.is_rebalancing = is_rebalancing && (is_first || known.is_rebalancing);
        known.members = described.members.iter().map(member_name).collect();
        self.evidence.partitions.iter_mut().for_each(|partition| partition.owner = None);
        for member in &described.members {
            for name in &member.assignment {
                // A share group that has not fetched yet may begin anywhere.
                let has_position = !described.is_share_group() || committed.contains_key(name);
                if let Some(partition) = self.partition(name).filter(|_| has_position) {
                    partition.owner = Some(member_name(member));
                }
            }
        }
        for (name, offset) in committed {
            if let Some(partition) = self.partition(&name) {
                extend(&mut partition.commits, offset);
                partition.unfinished = progress.get(&name).and_then(|offset| offset.lag);
            }
        }
        Ok(())
    }

    async fn look_at_kind(&mut self, group: &GroupDescription) -> Result<(), ClientError> {
        let (admin, time_limit) = (self.admin, self.time_limit);
        self.evidence.group.not_ready = group_kinds::not_ready(admin, group, time_limit).await?;
        if group.is_share_group() && self.evidence.group.queue.is_none() {
            let queue = group_kinds::queue(admin, &group.id, time_limit).await;
            if let Err(error) = &queue {
                let text = format!("The group's delays and order were not checked ({error}).");
                self.evidence.blind_spots.push(text);
            }
            self.evidence.group.queue = Some(queue.unwrap_or_default());
        }
        Ok(())
    }

    /// The group also depends on the partition that takes its commits.
    async fn add_offsets_partition(&mut self, group: &str) {
        let refreshing = self.admin.cluster().refresh(&[CONSUMER_OFFSETS]);
        let Ok(metadata) = within(self.time_limit, "Metadata", refreshing).await else { return };
        let Some(topic) = metadata.topic(CONSUMER_OFFSETS) else { return };
        let partition = partition_for(group, topic.partitions_count());
        self.add_partitions(topic, Some(partition));
    }

    async fn read_history(&mut self, query: &HistoryQuery) -> Result<(), ClientError> {
        let cluster = self.admin.cluster();
        let answers = history::ask_all(cluster, query, self.time_limit).await;
        self.evidence.now_ms = wall_time_ms();
        if query.client.is_some() {
            let reports = answers.values().flatten().filter_map(|answer| answer.history.as_ref());
            let used = reports.flat_map(|report| &report.replicas).map(|it| it.topic.clone());
            let used: BTreeSet<String> = used.collect();
            self.add_topics(&Vec::from_iter(used)).await?;
        }
        let (metadata, mut longest_ms) = (cluster.metadata(), 0);
        for (id, answer) in answers {
            let address = metadata.brokers.get(&BrokerId(id)).map(|node| node.address());
            let mut broker =
                BrokerEvidence { address: address.unwrap_or_default(), ..Default::default() };
            match answer {
                Ok(answer) => {
                    broker.isolated_ms = answer.metadata_age.map(millis);
                    broker.history = answer.history;
                }
                Err(ClientError::Connect { reason, .. }) => {
                    (broker.failure, broker.is_unreachable) = (Some(reason), true);
                }
                Err(error) => broker.failure = Some(error.to_string()),
            }
            if let Some(report) = &mut broker.history {
                broker.dirs = std::mem::take(&mut report.dirs);
                if report.uptime_ms >= longest_ms {
                    longest_ms = report.uptime_ms;
                    self.evidence.events = std::mem::take(&mut report.events);
                }
                self.distribute(id, report);
            }
            self.evidence.brokers.insert(id, broker);
        }
        self.evidence.holds = HoldWarning::merged(&self.evidence.holds);
        self.evidence.incidents = merged(std::mem::take(&mut self.evidence.incidents));
        Ok(())
    }

    async fn read_coordinators(&mut self) {
        let mut reports = self.evidence.brokers.values().filter_map(|it| it.history.as_ref());
        if !reports.any(|report| report.is_privileged) {
            return;
        }
        match history::troubled_coordinators(self.admin.cluster()).await {
            Some(troubled) => self.evidence.coordinators = troubled,
            None => {
                let text = "No broker could say whether all coordinators work.";
                self.evidence.blind_spots.push(text.to_owned());
            }
        }
    }

    /// Moves the parts of a broker's report to their places in the evidence.
    fn distribute(&mut self, broker: i32, report: &mut HistoryReport) {
        for mut replica in std::mem::take(&mut report.replicas) {
            let name = TopicPartition::new(replica.topic.as_str(), replica.partition);
            let Some(partition) = self.partition(&name) else { continue };
            if partition.leader == Some(broker) {
                partition.ends = std::mem::take(&mut replica.high_watermarks);
            }
            partition.reports.insert(broker, replica);
        }
        if let Some(losses) = &mut report.losses {
            self.evidence.holds.append(&mut losses.holds);
        }
        if let Some(mut group) = report.group.take() {
            for commit in std::mem::take(&mut group.commits) {
                let name = TopicPartition::new(commit.topic, commit.partition);
                let Some(partition) = self.partition(&name) else { continue };
                (partition.commits, partition.pending_ms) = (commit.offsets, commit.pending_ms);
            }
            self.evidence.group.history = group;
            self.evidence.group.losses = report.losses.take().unwrap_or_default();
        }
        // An earlier question may have been denied a look at records or configs.
        let is_own_look = |incident: &IncidentReport| {
            let is_look = incident.group.is_none() && incident.what != "Write";
            let is_asker = incident.client == report.asker;
            let is_tool = is_asker || incident.client.id == CLI_CLIENT_ID;
            let is_of_configs = incident.what == "DescribeConfigs";
            incident.kind == IncidentKind::Denied
                && (is_look && is_asker || is_of_configs && is_tool)
        };
        let is_asked_for = matches!(self.evidence.subject, Subject::Client(_));
        let is_about_console = self.evidence.subject == Subject::Client(CONSOLE_CLIENT_ID.into());
        let incidents = std::mem::take(&mut report.incidents).into_iter().filter(|it| {
            is_about_console || it.kind != IncidentKind::Denied || it.client.id != CONSOLE_CLIENT_ID
        });
        self.evidence.incidents.extend(incidents.filter(|it| is_asked_for || !is_own_look(it)));
    }

    /// In this order, and after the commits, so that no offset seems to be beyond a later one.
    async fn read_offsets(&mut self) {
        let brokers = &self.evidence.brokers;
        let answers = |id| brokers.get(&id).is_some_and(|broker| broker.failure.is_none());
        let led = self.evidence.select(&|partition| partition.leader.is_some_and(answers));
        let names: Vec<TopicPartition> = led.into_iter().map(PartitionEvidence::key).collect();
        let (cluster, time_limit) = (self.admin.cluster(), self.time_limit);
        let list = |timestamp, isolation| {
            record_offsets::list(cluster, &names, timestamp, isolation, time_limit)
        };
        let (starts, ends) = tokio::join!(
            list(EARLIEST_TIMESTAMP, Isolation::ReadUncommitted),
            list(LATEST_TIMESTAMP, Isolation::ReadUncommitted),
        );
        // After the ends: a last stable offset below them is then held back by a transaction.
        let stable = list(LATEST_TIMESTAMP, Isolation::ReadCommitted).await;
        for name in &names {
            let Some(partition) = self.partition(name) else { continue };
            partition.start = starts.offsets.get(name).copied();
            partition.last_stable = stable.offsets.get(name).copied();
            if let Some(end) = ends.offsets.get(name) {
                extend(&mut partition.ends, *end);
            }
        }
    }

    /// Takes a second look after a while, where brokers have no history to show.
    async fn watch(&mut self, watch: Duration) -> Result<(), ClientError> {
        let evidence = &self.evidence;
        let forgets = |it: &BrokerEvidence| it.failure.is_none() && it.history.is_none();
        let is_worth_it = match &evidence.subject {
            Subject::Group(_) => evidence.partitions.iter().any(|it| evidence.lag(it) > 0),
            Subject::Topic(_) => evidence.partitions.len() > 1,
            Subject::Client(_) | Subject::Cluster => false,
        };
        // No broker keeps a history of start offsets.
        let is_live_queue = evidence.group.queue.is_some() && !evidence.group.members.is_empty();
        if !is_worth_it || !(is_live_queue || evidence.brokers.values().any(forgets)) {
            return Ok(());
        }
        tokio::time::sleep(watch).await;
        for partition in &mut self.evidence.partitions {
            for point in partition.ends.iter_mut().chain(&mut partition.commits) {
                point.ago_ms = point.ago_ms.saturating_add(millis(watch));
            }
        }
        self.evidence.now_ms = wall_time_ms();
        if let Subject::Group(group) = self.evidence.subject.clone() {
            self.look_at_group(&group, false).await?;
        }
        self.read_offsets().await;
        Ok(())
    }

    async fn find_markers(&mut self) {
        let evidence = &self.evidence;
        let lagging = evidence.select(&|it| evidence.lag(it) > 0 && !it.is_unstable());
        let committed: Offsets =
            lagging.into_iter().filter_map(|it| Some((it.key(), it.committed()?))).collect();
        if committed.is_empty() {
            return;
        }
        let lags = Lags::between(self.admin, committed).await;
        for name in lags.committed.keys() {
            if let Some(partition) = self.partition(name) {
                partition.has_only_markers = lags.lag(name) == Some(0);
            }
        }
    }

    /// Of the topics that lack replicas in sync, or in which the group lags.
    async fn read_configs(&mut self) {
        let evidence = &self.evidence;
        let topics =
            self.topics(&|it| it.in_sync.len() < it.replicas.len() || evidence.lag(it) > 0);
        if topics.is_empty() {
            return;
        }
        let resources: Vec<_> = topics.into_iter().map(ConfigResource::topic).collect();
        let keys = [
            "min.insync.replicas",
            "retention.ms",
            "retention.bytes",
            "retention.groups",
            "cleanup.policy",
        ];
        let describing = self.admin.describe_configs(&resources, Some(&keys));
        let described = within(self.time_limit, "DescribeConfigs", describing).await;
        let known = described.unwrap_or_default().into_iter();
        let known: HashMap<_, _> = known.filter_map(|(of, it)| Some((of.name, it.ok()?))).collect();
        if known.len() < resources.len() {
            let text = "min.insync.replicas and retention were not checked: that takes \
                        DescribeConfigs on the topics.";
            self.evidence.blind_spots.push(text.to_owned());
        }
        let group = self.evidence.group_name().map(str::to_owned);
        for partition in &mut self.evidence.partitions {
            let Some(entries) = known.get(&partition.topic) else { continue };
            let value = |key: &str| entries.iter().find(|it| it.name == key)?.value.as_deref();
            let deletes = value("cleanup.policy").is_some_and(|it| it.contains("delete"));
            let limit = |key| value(key)?.parse::<u64>().ok().filter(|_| deletes);
            let min_in_sync = value("min.insync.replicas").and_then(|it| it.parse::<usize>().ok());
            partition.min_in_sync = min_in_sync.map(|min| min.min(partition.replicas.len()));
            partition.retention_ms = limit("retention.ms");
            partition.has_size_limit = limit("retention.bytes").is_some();
            let mut named = value("retention.groups").into_iter().flat_map(|list| list.split(','));
            partition.waits_for_group = named.any(|name| Some(name.trim()) == group.as_deref());
        }
    }

    async fn review_configs(&mut self) {
        let resource = match &self.evidence.subject {
            _ if self.evidence.obstacle.is_some() => return,
            Subject::Group(group) => ConfigResource::group(group),
            Subject::Topic(topic) => ConfigResource::topic(topic),
            // A silent broker has had its time already.
            Subject::Cluster if self.evidence.brokers.values().all(|it| it.failure.is_none()) => {
                ConfigResource::all_brokers()
            }
            Subject::Cluster | Subject::Client(_) => return,
        };
        let review = ineffective::review(self.admin, &resource, self.time_limit).await;
        self.evidence.ineffective = review.found;
        // Kafka has no configs of groups before 4.0.
        if let Some(error) =
            review.failure.filter(|it| it.code() != Some(ErrorCode::InvalidRequest))
        {
            let text = format!("Not all configs were checked for their effect ({error}).");
            self.evidence.blind_spots.push(text);
        }
    }

    /// Only Ottla has mirrors and a bucket, and shows them to those who may describe the cluster.
    async fn read_mirrors(&mut self) {
        let mut histories = self.evidence.brokers.values().filter_map(|it| it.history.as_ref());
        if histories.any(|history| history.is_privileged) {
            let bucket = crate::bucket::BucketStatus::read(self.admin.cluster(), self.time_limit);
            let (bucket, links) = tokio::join!(bucket, mirror::links(self.admin, self.time_limit));
            self.evidence.bucket = bucket;
            match links {
                Ok(links) => self.evidence.mirrors = links,
                Err(error) => {
                    self.evidence.blind_spots.push(format!("Mirrors were not checked ({error})."));
                }
            }
        }
    }

    async fn read_moves(&mut self) {
        let mut histories = self.evidence.brokers.values().filter_map(|it| it.history.as_ref());
        if !histories.any(|history| history.is_privileged) {
            return;
        }
        match moves::status(self.admin, self.time_limit).await {
            Ok(reply) => self.evidence.moves = reply.unwrap_or_default(),
            Err(error) => {
                let text = format!("Moves of replicas and throttles were not checked ({error}).");
                self.evidence.blind_spots.push(text);
            }
        }
    }

    /// A replica that is being added is out of sync for a good reason.
    async fn read_reassignments(&mut self) {
        if self.evidence.partitions.iter().all(|it| it.in_sync.len() >= it.replicas.len()) {
            return;
        }
        let listing = self.admin.list_partition_reassignments();
        let listed = within(self.time_limit, "ListPartitionReassignments", listing).await;
        for moving in listed.unwrap_or_default() {
            if let Some(partition) = self.partition(&moving.partition) {
                partition.is_reassigned = true;
            }
        }
    }

    /// From the brokers that have no history.
    async fn read_dirs(&mut self) {
        let mut asked = BTreeMap::new();
        for (id, broker) in &self.evidence.brokers {
            if broker.history.is_none() && broker.failure.is_none() {
                let describing = self.admin.describe_log_dirs(BrokerId(*id), Some(&[]));
                asked.insert(*id, within(self.time_limit, "DescribeLogDirs", describing));
            }
        }
        let ids: Vec<i32> = asked.keys().copied().collect();
        for (id, dirs) in ids.into_iter().zip(join_all(asked.into_values()).await) {
            let Some(broker) = self.evidence.brokers.get_mut(&id) else { continue };
            broker.dirs.extend(dirs.unwrap_or_default().into_iter().map(|dir| {
                let error = ErrorCode::from_code(dir.error_code);
                DirReport {
                    path: dir.log_dir.to_string(),
                    total_bytes: u64::try_from(dir.total_bytes).ok(),
                    usable_bytes: u64::try_from(dir.usable_bytes).ok(),
                    offline_reason: (!error.is_none()).then(|| error.to_string()),
                    ..DirReport::default()
                }
            }));
        }
    }

    async fn read_transactions(&mut self) {
        let evidence = &self.evidence;
        // The history may show that a transaction has only just begun.
        let mut unstable = evidence.select(&|it| {
            let is_young = it.last_stable.is_some_and(|stable| it.remembers(stable))
                && evidence.unstable_ms(it) < evidence.short_patience_ms();
            it.is_unstable() && !is_young
        });
        unstable.sort_by_cached_key(|it| {
            let hidden = it.end().unwrap_or(0).saturating_sub(it.last_stable.unwrap_or(0));
            std::cmp::Reverse((evidence.unstable_ms(it), hidden))
        });
        let names: Vec<_> = unstable.iter().take(TRANSACTIONS_MAX).map(|it| it.key()).collect();
        let mut asked = Vec::new();
        for name in &names {
            asked.push(within(self.time_limit, "DescribeProducers", transaction(self.admin, name)));
        }
        for (name, found) in names.iter().zip(join_all(asked).await) {
            match (found, self.partition(name)) {
                (Ok(found), Some(partition)) => partition.transaction = found,
                (Err(error), _) => self.evidence.blind_spots.push(words::capital(&format!(
                    "the open transaction in {name} could not be looked up ({error})."
                ))),
                (Ok(_), None) => {}
            }
        }
    }
}

async fn transaction(
    admin: &Admin,
    name: &TopicPartition,
) -> Result<Option<TransactionEvidence>, ClientError> {
    let open = admin.open_transactions(name, None).await?;
    let Some(open) = open.into_iter().min_by_key(|open| open.start_offset) else { return Ok(None) };
    let filter = TransactionFilter { producer_ids: vec![open.producer_id], ..Default::default() };
    let id = admin.list_transactions(&filter).await?.pop().map(|listed| listed.transactional_id);
    let described = match &id {
        Some(id) => Some(admin.describe_transaction(id).await?),
        None => None,
    };
    let described = described.filter(|described| described.partitions.contains(name));
    let since_ms = match described.as_ref().and_then(|described| described.started_at_ms) {
        Some(started_at_ms) => Some(started_at_ms),
        // No coordinator knows it, so it hangs, or it has ended meanwhile.
        None => {
            let is_it =
                |it: &ottla_client::admin::OpenTransaction| it.start_offset == open.start_offset;
            let is_open = admin.open_transactions(name, None).await?.iter().any(is_it);
            Some(open.last_timestamp_ms).filter(|at_ms| is_open && *at_ms >= 0)
        }
    };
    Ok(Some(TransactionEvidence {
        producer_id: open.producer_id,
        id,
        age_ms: since_ms.map(|since_ms| age_ms(since_ms, wall_time_ms())),
        timeout_ms: described.and_then(|described| u64::try_from(described.timeout_ms).ok()),
    }))
}

/// The member as the brokers' history names it.
fn member_name(member: &GroupMember) -> ClientName {
    // Java prints an address as `name/127.0.0.1`.
    let host = member.host.rsplit('/').next().unwrap_or_default();
    let host = host.parse().map_or_else(|_| host.to_owned(), |ip: IpAddr| ip.to_string());
    ClientName { id: clipped(&member.client_id).to_owned(), host, ..ClientName::default() }
}

/// Adds up what several brokers report about the same thing. Returns the latest first.
fn merged(mut incidents: Vec<IncidentReport>) -> Vec<IncidentReport> {
    incidents.sort_by_key(|incident| incident.last_ago_ms);
    let (mut places, mut merged) = (HashMap::new(), Vec::<IncidentReport>::new());
    for incident in &incidents {
        let IncidentReport { kind, client, topic, group, what, .. } = incident;
        let place = *places.entry((kind, client, topic, group, what)).or_insert(merged.len());
        match merged.get_mut(place) {
            Some(known) => {
                known.count = known.count.saturating_add(incident.count);
                known.first_ago_ms = known.first_ago_ms.max(incident.first_ago_ms);
            }
            None => merged.push(incident.clone()),
        }
    }
    merged
}
