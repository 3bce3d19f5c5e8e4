//! `ottla bench groups`: many groups, or many members of one. Measures the time until all are
//! stable, the latency of heartbeats and commits then, and the time that a rebalance takes.
//!
//! Each member is a task with its own connection, all from one address: for more than 4,096
//! members, a broker needs a higher `max.connections.per.ip`. Members learn of a rebalance from
//! heartbeat responses. So that their interval does not dominate the result, all members of a
//! rebalancing group send heartbeats every `--prompt-ms`.

mod member;
mod tracker;

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use clap::Args;
use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_client::admin::{Admin, NewTopic};
use ottla_client::cluster::Cluster;
use ottla_client::membership::{GroupProtocol, Membership, MembershipOptions};
use ottla_client::units::duration_ms;
use ottla_common::kafka_client::{ClientOptions, Connection};
use ottla_common::latencies::{Latencies, Percentiles};
use ottla_common::quantities::count_text;
use ottla_operations::topics;
use serde::Serialize;
use tokio::sync::watch;
use tokio::task::JoinSet;

use self::member::{Counted, Intervals, Task};
use self::tracker::GroupTracker;
use crate::context::Context;
use crate::flag_values::seconds;
use crate::output::{Output, misuse};

/// The time allowed for a rebalance.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(180);
/// How long a group waits for a member that does not join again.
const REBALANCE_TIMEOUT_MS: i32 = 60_000;
/// The rate of all members' heartbeats until all groups are stable.
const PROMPT_HEARTBEATS_PER_MS: usize = 5;
/// Connections that are opened at the same time.
const OPENED_AT_ONCE: usize = 64;

/// Flags of `ottla bench groups`.
#[derive(Args, Clone, Debug)]
pub struct GroupsArguments {
    /// The topic that all groups read; created if it does not exist.
    #[arg(default_value = "ottla-bench-groups")]
    topic: String,
    /// The number of groups.
    #[arg(short, long, default_value_t = 10)]
    groups: usize,
    /// The number of members of each group.
    #[arg(short, long, default_value_t = 10)]
    members: usize,
    /// The number of partitions, if the topic is created.
    #[arg(short, long, default_value_t = 10)]
    partitions: i32,
    /// The replication factor, if the topic is created; -1 is the cluster's default.
    #[arg(short, long, default_value_t = -1, allow_hyphen_values = true)]
    replication_factor: i16,
    /// How long to measure heartbeats and commits once all groups are stable.
    #[arg(short, long, default_value_t = 10, value_parser = seconds)]
    seconds: u64,
    /// The group protocol: classic or consumer.
    #[arg(long, default_value = "consumer")]
    protocol: GroupProtocol,
    /// The heartbeat interval of a member; by default 3,000 ms in the classic protocol, and what
    /// the broker asks for in the consumer protocol.
    #[arg(long, value_parser = duration_ms)]
    heartbeat_ms: Option<u64>,
    /// The commit interval of a member; 0 means no commits.
    #[arg(long, default_value_t = 5_000, value_parser = duration_ms)]
    commit_ms: u64,
    /// The number of rebalances to measure: a member of the first group leaves, another joins.
    #[arg(long, default_value_t = 1)]
    rebalances: usize,
    /// The heartbeat interval during rebalances.
    #[arg(long, default_value_t = 200, value_parser = duration_ms)]
    prompt_ms: u64,
}

impl GroupsArguments {
    /// The intervals until all groups are stable: short, since in the consumer protocol a partition
    /// moves only after a heartbeat of its owner, but longer with many members.
    fn settling_intervals(&self) -> Intervals {
        let members = self.groups.saturating_mul(self.members);
        let spread_ms = u64::try_from(members / PROMPT_HEARTBEATS_PER_MS).unwrap_or(u64::MAX);
        let heartbeat = Duration::from_millis(self.prompt_ms.max(spread_ms));
        Intervals { heartbeat: Some(heartbeat), commit: None }
    }
}

/// Sends `intervals` to the members of all groups; does nothing for `None`.
fn set_intervals(groups: &[Group], intervals: Option<Intervals>) {
    for (group, intervals) in groups.iter().zip(intervals.into_iter().cycle()) {
        group.intervals.send_replace(intervals);
    }
}

#[derive(Debug, Serialize)]
struct Report {
    benchmark: &'static str,
    protocol: String,
    groups: usize,
    members: usize,
    partitions: i32,
    /// The time from the first join until all groups are stable.
    stable_ms: f64,
    /// The time from the first join until a group is stable.
    stable_after: Percentiles,
    /// The latency of heartbeats while all groups are stable.
    heartbeat: Percentiles,
    heartbeats: u64,
    commit: Percentiles,
    commits: u64,
    /// For each rebalance: the time after a member left until the others had its partitions.
    leave_ms: Vec<f64>,
    /// For each rebalance: the time after a member joined until all had their partitions.
    join_ms: Vec<f64>,
    /// The number of failures by error.
    errors: std::collections::BTreeMap<String, u64>,
}

struct Group {
    options: MembershipOptions,
    /// The address of the group coordinator.
    address: String,
    tracker: Arc<GroupTracker>,
    intervals: watch::Sender<Intervals>,
    /// Cancelling a token makes that member leave. The index is the member's number in `tracker`.
    members: Vec<tokio_util::sync::CancellationToken>,
}

struct Bench {
    cluster: Cluster,
    client: ClientOptions,
    counted: Arc<Counted>,
    tasks: JoinSet<()>,
}

pub(crate) async fn run(context: &Context, arguments: &GroupsArguments) -> anyhow::Result<()> {
    if arguments.groups == 0 || arguments.members == 0 || arguments.prompt_ms == 0 {
        return Err(misuse("--groups, --members and --prompt-ms must be at least 1"));
    }
    if arguments.members == 1 && arguments.rebalances > 0 {
        return Err(misuse("a rebalance needs two --members; for one, add --rebalances 0"));
    }
    let cluster = context.cluster().await?;
    let (name, count) = (&arguments.topic, arguments.partitions);
    let topic = NewTopic::new(name, count, arguments.replication_factor);
    let partitions = topics::ensure(&cluster, &topic).await?.partitions_count();
    // JoinGroup is answered when all members have joined.
    let request_timeout_ms = SETTLE_TIMEOUT.as_millis().try_into()?;
    let client =
        ClientOptions { request_timeout_ms, ..super::leader_connections::options(&cluster) };
    let counted = Arc::new(Counted::default());
    let mut bench = Bench { cluster, client, counted, tasks: JoinSet::new() };

    let mut groups = bench.groups(arguments).await?;
    let usual = groups.first().map(|group| *group.intervals.borrow());
    set_intervals(&groups, Some(arguments.settling_intervals()));
    let stable = bench.start(&mut groups, arguments.members, partitions).await?;
    set_intervals(&groups, usual);
    let measured = bench.counted.measure(Duration::from_secs(arguments.seconds)).await;
    let (mut leave_ms, mut join_ms) = (Vec::new(), Vec::new());
    if let Some(group) = groups.first_mut() {
        let usual = *group.intervals.borrow();
        let prompt = Duration::from_millis(arguments.prompt_ms);
        group.intervals.send_replace(Intervals { heartbeat: Some(prompt), commit: None });
        for _ in 0..arguments.rebalances {
            leave_ms.push(millis(bench.one_leaves(group).await?));
            join_ms.push(millis(bench.one_joins(group).await?));
        }
        group.intervals.send_replace(usual);
    }
    bench.stop(&groups).await;
    let report = Report {
        benchmark: "groups",
        protocol: arguments.protocol.to_string(),
        groups: arguments.groups,
        members: arguments.members,
        partitions,
        stable_ms: stable.percentiles().max_ms,
        stable_after: stable.percentiles(),
        heartbeat: measured.heartbeats.percentiles(),
        heartbeats: measured.heartbeats.count(),
        commit: measured.commits.percentiles(),
        commits: measured.commits.count(),
        leave_ms,
        join_ms,
        errors: bench.counted.errors(),
    };
    report.print(context.output)
}

impl Bench {
    /// Creates the groups, without members.
    async fn groups(&self, arguments: &GroupsArguments) -> anyhow::Result<Vec<Group>> {
        // Each run has new groups, so that it does not wait for members of an earlier one.
        let run = fastrand::u32(..);
        let admin = Admin::new(self.cluster.clone());
        let intervals = Intervals {
            heartbeat: arguments.heartbeat_ms.map(|ms| Duration::from_millis(ms.max(1))),
            commit: Some(Duration::from_millis(arguments.commit_ms)).filter(|time| !time.is_zero()),
        };
        let mut groups = Vec::with_capacity(arguments.groups);
        for number in 0..arguments.groups {
            let name = format!("ottla-bench-{run:08x}-{number}");
            let found = self.cluster.retry(|| admin.group_coordinator(&name)).await?;
            let metadata = self.cluster.metadata();
            let address = metadata.brokers.get(&found).context("an unknown broker")?.address();
            let topics = vec![arguments.topic.clone()];
            let options = MembershipOptions {
                rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
                ..MembershipOptions::new(&name, topics, arguments.protocol)
            };
            let (intervals, _) = watch::channel(intervals);
            let tracker = Arc::new(GroupTracker::default());
            groups.push(Group { options, address, tracker, intervals, members: Vec::new() });
        }
        Ok(groups)
    }

    /// Opens all connections, then lets all members join. Returns how long each group took to
    /// become stable.
    async fn start(
        &mut self,
        groups: &mut [Group],
        members: usize,
        partitions: i32,
    ) -> anyhow::Result<Latencies> {
        let places = groups.iter().enumerate().flat_map(|(group, found)| {
            let address = found.address.clone();
            (0..members).map(move |_| (group, address.clone()))
        });
        let places: Vec<(usize, String)> = places.collect();
        let Self { cluster, client, .. } = &*self;
        let open = async |(group, address): (usize, String)| {
            let connection = cluster.own_connection_to(&address, client).await;
            connection.map(|connection| (group, connection))
        };
        let count = count_text(places.len() as u64);
        let opened = stream::iter(places).map(open).buffer_unordered(OPENED_AT_ONCE);
        let opened: Result<Vec<(usize, Connection)>, _> = opened.try_collect().await;
        let opened = opened.with_context(|| {
            format!(
                "open {count} connections (a broker takes 4,096 from one address, or as many as \
                 `ottla configs set broker default max.connections.per.ip=N` says)"
            )
        })?;
        for group in groups.iter() {
            group.tracker.expect(members, partitions);
        }
        let began = Instant::now();
        for (index, connection) in opened {
            if let Some(group) = groups.get_mut(index) {
                self.add(group, connection);
            }
        }
        let mut stable = Latencies::default();
        for group in groups.iter() {
            let settled = group.tracker.settled(SETTLE_TIMEOUT).await;
            let settled = settled.with_context(|| self.counted.describe())?;
            stable.add(settled.saturating_duration_since(began), 1);
        }
        Ok(stable)
    }

    fn add(&mut self, group: &mut Group, connection: Connection) {
        let leave = tokio_util::sync::CancellationToken::new();
        let options = group.options.clone();
        let task = Task {
            member: Membership::new(self.cluster.clone(), connection, options),
            number: group.members.len(),
            tracker: Arc::clone(&group.tracker),
            counted: Arc::clone(&self.counted),
            intervals: group.intervals.subscribe(),
            leave: leave.clone(),
        };
        group.members.push(leave);
        self.tasks.spawn(task.run());
    }

    /// One member leaves. Returns how long it took until the others had its partitions.
    async fn one_leaves(&mut self, group: &mut Group) -> anyhow::Result<Duration> {
        group.tracker.expect_fewer();
        let began = Instant::now();
        if let Some(last) = group.members.pop() {
            last.cancel();
        }
        let settled = group.tracker.settled(SETTLE_TIMEOUT).await;
        let settled = settled.with_context(|| self.counted.describe())?;
        Ok(settled.saturating_duration_since(began))
    }

    /// One member joins. Returns how long it took until all had their partitions.
    async fn one_joins(&mut self, group: &mut Group) -> anyhow::Result<Duration> {
        let connection = self.cluster.own_connection_to(&group.address, &self.client).await?;
        group.tracker.expect_more();
        let began = Instant::now();
        self.add(group, connection);
        let settled = group.tracker.settled(SETTLE_TIMEOUT).await;
        let settled = settled.with_context(|| self.counted.describe())?;
        Ok(settled.saturating_duration_since(began))
    }

    /// Lets all members leave, within a limited time.
    async fn stop(&mut self, groups: &[Group]) {
        for member in groups.iter().flat_map(|group| &group.members) {
            member.cancel();
        }
        let all = async { while self.tasks.join_next().await.is_some() {} };
        // Members that have not left by then are removed when their sessions expire.
        let _ = tokio::time::timeout(Duration::from_secs(20), all).await;
    }
}

impl Report {
    fn print(&self, output: Output) -> anyhow::Result<()> {
        if output.json {
            return output.value(self);
        }
        output.line(format_args!(
            "{} groups of {} members ({} protocol), {} partitions: all stable after {:.2} s",
            count_text(self.groups as u64),
            count_text(self.members as u64),
            self.protocol,
            self.partitions,
            self.stable_ms / 1000.0,
        ))?;
        for (name, count, took) in [
            ("heartbeats", self.heartbeats, &self.heartbeat),
            ("commits", self.commits, &self.commit),
        ] {
            output.line(format_args!(
                "{} {name}: p50 {:.2}  p99 {:.2}  p99.9 {:.2}  max {:.2} ms",
                count_text(count),
                took.p50_ms,
                took.p99_ms,
                took.p999_ms,
                took.max_ms,
            ))?;
        }
        for (name, times) in [("leaves", &self.leave_ms), ("joins", &self.join_ms)] {
            let times: Vec<String> = times.iter().map(|ms| format!("{ms:.0}")).collect();
            output.line(format_args!("rebalance after one {name}: {} ms", times.join(", ")))?;
        }
        for (name, count) in &self.errors {
            output.line(format_args!("{} times {name}", count_text(*count)))?;
        }
        Ok(())
    }
}

fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}
