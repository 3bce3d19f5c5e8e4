//! `ottla consume --group`: reads as a member of a consumer group.
//!
//! At least once: a record has left the process before its offset is committed, so after a crash or
//! a failed write records may be printed again, and none is skipped.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ottla_client::cluster::Cluster;
use ottla_client::consumer::Position;
use ottla_client::membership::{
    Assignor, GroupProtocol, HeartbeatResult, Membership, MembershipOptions,
};
use ottla_common::kafka_client::{ClientError, Connection};
use ottla_common::quantities::count_of;
use ottla_common::shutdown::signalled;
use ottla_common::types::TopicPartition;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use tokio::time::{Instant, timeout, timeout_at};

use super::backlog::{Backlog, Piece};
use super::group_coordinator::GroupCoordinator;
use super::partitions::Partitions;
use super::printer::Printer;
use super::subscription::{self, Subscription};
use super::{Finished, Reading, Shown, Start, pipe};
use crate::output::{misuse, printable};
use crate::waiting::{SILENCE_MAX, announce, announced};

const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
/// How long --exit-at-end waits for an assignment.
const ASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How long a write may block before the member leaves its group: while a rebalance waits for it,
/// and at all. The second is the default of Kafka's `max.poll.interval.ms`.
const BLOCKED_REBALANCE_MAX: Duration = Duration::from_secs(10);
const BLOCKED_MAX: Duration = Duration::from_secs(300);
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a commit waits for the reader of a pipe, and a signal for the output.
const PIPE_TIMEOUT: Duration = Duration::from_secs(1);
/// How often in a row. A program may read the pipe only after this one has ended.
const PIPE_WAITS_MAX: u32 = 5;

struct Reader<'a> {
    cluster: &'a Cluster,
    reading: &'a Reading,
    role: GroupRole,
    member: Membership,
    coordinator: GroupCoordinator,
    subscription: Subscription<'a>,
    /// The topics with which the member has joined.
    subscribed: Vec<String>,
    partitions: Partitions<'a>,
    backlog: Backlog,
    printer: Printer,
    finished: Finished,
    /// Whether `warn_of_start` has run.
    has_warned: bool,
    /// The offsets after records that are written, but may still be in a pipe.
    written: BTreeMap<TopicPartition, i64>,
    /// Whether the reader of the pipe is so slow that commits do not wait for it.
    is_reader_slow: bool,
    /// The offset to commit for each partition: all records before it have arrived.
    next: BTreeMap<TopicPartition, i64>,
    /// The offsets that this member has committed, so that unchanged ones are not sent again.
    committed: BTreeMap<TopicPartition, i64>,
    /// The last of them for each partition, also after its release.
    last_commits: BTreeMap<TopicPartition, i64>,
    /// The offsets after the records that it had written when its blocked output made it leave.
    left_at: BTreeMap<TopicPartition, i64>,
    /// Those of deleted topics. Commits go by name, so a late one lands in the topic's successor.
    stale: BTreeMap<TopicPartition, i64>,
    committed_at: Instant,
    heartbeat_at: Instant,
}

/// How to take part in a group.
pub(crate) struct GroupRole {
    pub group: String,
    /// `None`: the consumer protocol (KIP-848) if the broker offers it, or else the classic one.
    pub protocol: Option<GroupProtocol>,
    /// For the classic protocol.
    pub assignors: Vec<Assignor>,
    /// The name of a static member (KIP-345).
    pub instance_id: Option<String>,
    /// Whether to commit the offsets of printed records.
    pub commits: bool,
    /// Whether to commit records only once the reader of standard output, a pipe, has them.
    pub follows_pipe: bool,
    /// Gets the time that the first join took.
    pub join_time: Arc<OnceLock<Duration>>,
}

impl GroupRole {
    pub(crate) fn new(group: &str, protocol: Option<GroupProtocol>) -> Self {
        Self {
            group: group.to_owned(),
            protocol,
            assignors: Assignor::ALL.into(),
            instance_id: None,
            commits: true,
            follows_pipe: false,
            join_time: Arc::default(),
        }
    }
}

/// Reads records as a member of a group, and prints each with `write`, until a signal arrives or
/// the reading is done.
pub(crate) async fn read(
    cluster: &Cluster,
    reading: &Reading,
    role: GroupRole,
    write: impl FnMut(&mut dyn Write, &Shown<'_>) -> std::io::Result<()>,
) -> anyhow::Result<Finished> {
    if let Start::Last(_) = reading.start {
        return Err(misuse("--offset -N cannot be used with --group"));
    }
    let subscription = Subscription::open(cluster, reading).await?;
    let (coordinator, connection) = connect(cluster, reading, &role.group).await?;
    let offers = connection.version_of::<ConsumerGroupHeartbeatRequest>(i16::MAX).is_ok();
    let usual = if offers { GroupProtocol::Consumer } else { GroupProtocol::Classic };
    let protocol = role.protocol.unwrap_or(usual);
    let options = MembershipOptions {
        assignors: role.assignors.clone(),
        instance_id: role.instance_id.clone(),
        ..MembershipOptions::new(&role.group, Vec::new(), protocol)
    };
    let mut reader = Reader {
        cluster,
        reading,
        role: GroupRole { protocol: Some(protocol), ..role },
        member: Membership::new(cluster.clone(), connection, options),
        coordinator,
        subscription,
        subscribed: Vec::new(),
        partitions: Partitions::new(cluster, reading),
        backlog: Backlog::default(),
        printer: Printer::new()?,
        finished: Finished::default(),
        has_warned: false,
        written: BTreeMap::new(),
        is_reader_slow: false,
        next: BTreeMap::new(),
        committed: BTreeMap::new(),
        last_commits: BTreeMap::new(),
        left_at: BTreeMap::new(),
        stale: BTreeMap::new(),
        committed_at: Instant::now(),
        heartbeat_at: Instant::now(),
    };
    let done = tokio::select! {
        done = reader.run(write) => done,
        stopped = signalled() => stopped.map_err(Into::into),
        never = subscription::refresh(cluster, reading) => match never {},
    };
    // Leave in any case, so that the group need not wait for the session timeout.
    let left = timeout(LEAVE_TIMEOUT, reader.leave()).await;
    done?;
    if let Ok(left) = left {
        left?;
    }
    Ok(reader.finished)
}

/// Waits for the group's coordinator: without an end, unless the reading has one.
async fn connect(
    cluster: &Cluster,
    reading: &Reading,
    group: &str,
) -> Result<(GroupCoordinator, Connection), ClientError> {
    let began = Instant::now();
    let waits =
        || reading.end.is_none() && reading.idle_timeout.is_none_or(|it| began.elapsed() < it);
    loop {
        match GroupCoordinator::connect(cluster, group).await {
            Err(error) if error.is_retriable() && waits() => tokio::time::sleep(RETRY_PAUSE).await,
            connected => return connected,
        }
    }
}

impl Reader<'_> {
    async fn run(
        &mut self,
        mut write: impl FnMut(&mut dyn Write, &Shown<'_>) -> std::io::Result<()>,
    ) -> anyhow::Result<()> {
        let began = Instant::now();
        self.join().await?;
        self.role.join_time.get_or_init(|| began.elapsed());
        self.partitions.restart_timeout();
        let left_max = self.reading.records_max.unwrap_or(u64::MAX);
        let mut may_announce = true;
        while self.finished.records < left_max && !self.partitions.is_at_end() {
            self.follow().await?;
            if Instant::now() >= self.heartbeat_at {
                self.heartbeat().await?;
            }
            if self.partitions.is_empty() {
                if self.reading.end.is_some() && began.elapsed() >= ASSIGNMENT_TIMEOUT {
                    break;
                }
                if began.elapsed() >= SILENCE_MAX && std::mem::take(&mut may_announce) {
                    announce(&format!("group {} to assign partitions", self.role.group));
                }
            }
            if self.backlog.is_empty() {
                let fetched = self.partitions.poll().await?;
                self.commit_starts().await?;
                let Some(fetched) = fetched else {
                    self.finished.timed_out = true;
                    break;
                };
                for partition in fetched {
                    let end = self.partitions.end(&partition.partition);
                    self.backlog.add(partition, end);
                }
            }
            let left = left_max - self.finished.records;
            let pieces = self.backlog.take(self.printer.portion_bytes, left, &mut write)?;
            if !pieces.is_empty() {
                self.print(pieces).await?;
            }
            if self.committed_at.elapsed() >= COMMIT_INTERVAL {
                self.until_arrived().await?;
                self.commit().await?;
            }
        }
        self.until_arrived().await
    }

    /// Without a commit, the next member would start at a later end, and skip records.
    async fn commit_starts(&mut self) -> anyhow::Result<()> {
        let starts = self.partitions.take_starts();
        if starts.is_empty() {
            return Ok(());
        }
        for (name, offset) in starts {
            if !self.written.contains_key(&name) {
                self.next.entry(name).or_insert(offset);
            }
        }
        self.send_offsets().await
    }

    /// Stays in the group while the output blocks. A rebalance waits a little, so that these
    /// records are committed before another member gets their partitions.
    async fn print(&mut self, pieces: Vec<Piece>) -> anyhow::Result<()> {
        self.printer.start(pieces);
        let (mut due, mut has_waited) = (HeartbeatResult::Steady, false);
        let mut give_up_at = Instant::now() + BLOCKED_MAX;
        let pieces = loop {
            if let Ok(written) = timeout_at(self.heartbeat_at, self.printer.finish()).await {
                break written?;
            }
            if Instant::now() >= give_up_at {
                return self.step_aside().await;
            }
            match self.coordinator.watching(self.member.keep_alive()).await {
                Ok(result) => due = due.max(result),
                Err(error) => self.recover(error).await?,
            }
            if due != HeartbeatResult::Steady {
                give_up_at = give_up_at.min(Instant::now() + BLOCKED_REBALANCE_MAX);
            }
            self.plan_heartbeat();
            has_waited = true;
        };
        self.count(pieces);
        if has_waited {
            // The group may still wait for the member to confirm its assignment.
            self.heartbeat_at = Instant::now();
        }
        self.partitions.restart_timeout();
        self.obey(due).await
    }

    /// Leaves the group until the write ends, so that a forgotten pager holds up nobody.
    async fn step_aside(&mut self) -> anyhow::Result<()> {
        self.commit().await?;
        if let Err(error) = self.coordinator.watching(self.member.leave()).await {
            tracing::debug!(%error, "cannot leave the group; the session will expire");
        }
        let mut left_at = std::mem::take(&mut self.written);
        self.release(&BTreeSet::new());
        let pieces = self.printer.finish().await?;
        // Not earlier: standard error may be the same full pipe.
        let group = printable(&self.role.group);
        eprintln!("Note: this member left group {group} while its output was blocked");
        self.count(pieces);
        left_at.append(&mut self.written);
        self.left_at.append(&mut left_at);
        self.join().await?;
        self.partitions.restart_timeout();
        Ok(())
    }

    /// Takes note of pieces that are written.
    fn count(&mut self, pieces: Vec<Piece>) {
        for Piece { partition, next_offset, records, .. } in pieces {
            self.finished.records += records;
            self.written.insert(partition, next_offset);
        }
    }

    /// Stays in the group while the reader of a pipe takes what is written.
    async fn until_arrived(&mut self) -> anyhow::Result<()> {
        let mut waits = 0;
        while !self.confirm().await? {
            waits += 1;
            if waits == PIPE_WAITS_MAX {
                eprintln!(
                    "Note: the next program is slow; records are committed before it has them"
                );
                self.is_reader_slow = true;
            }
            if Instant::now() >= self.heartbeat_at {
                self.heartbeat().await?;
            }
            self.partitions.restart_timeout();
        }
        Ok(())
    }

    /// Returns whether the written records count as arrived. Fails like a write if the reader of a
    /// pipe has ended before it had them.
    async fn confirm(&mut self) -> std::io::Result<bool> {
        if self.role.follows_pipe && !self.written.is_empty() {
            let patience = if self.is_reader_slow { Duration::ZERO } else { PIPE_TIMEOUT };
            match timeout(patience, pipe::until_read()).await {
                Ok(read) => read?,
                Err(_) if self.is_reader_slow => {}
                Err(_) => return Ok(false),
            }
        }
        self.next.append(&mut self.written);
        Ok(true)
    }

    /// Joins again after a change of the topics. In the consumer protocol the broker assigns new
    /// partitions by itself.
    async fn follow(&mut self) -> anyhow::Result<()> {
        let added = self.subscription.update();
        if added.is_empty() {
            return Ok(());
        }
        let mut must_join = self.role.protocol == Some(GroupProtocol::Classic)
            || self.subscribed != self.subscription.topics();
        for replaced in added.iter().filter(|added| added.is_replacement) {
            // The offset belongs to the deleted topic.
            self.written.remove(&replaced.name);
            self.next.remove(&replaced.name);
            self.left_at.remove(&replaced.name);
            self.stale.extend(self.last_commits.remove_entry(&replaced.name));
            must_join = true;
        }
        if must_join {
            self.commit().await?;
            self.join().await?;
        }
        Ok(())
    }

    /// Gives up all partitions, joins the group, and starts to read the new assignment.
    async fn join(&mut self) -> anyhow::Result<()> {
        self.release(&BTreeSet::new());
        self.subscribed = self.subscription.topics();
        self.member.subscribe(self.subscribed.clone());
        let subject = format!("group {} to rebalance", self.role.group);
        loop {
            let joining = self.coordinator.watching(self.member.join());
            match announced(|| subject.clone(), joining).await {
                Ok(()) => return self.take().await,
                Err(error) => self.recover(error).await?,
            }
        }
    }

    async fn heartbeat(&mut self) -> anyhow::Result<()> {
        loop {
            match self.coordinator.watching(self.member.heartbeat()).await {
                Ok(HeartbeatResult::Steady) => break,
                Ok(HeartbeatResult::Rejoin) => return self.obey(HeartbeatResult::Rejoin).await,
                Ok(changed) => self.obey(changed).await?,
                Err(error) => self.recover(error).await?,
            }
        }
        self.plan_heartbeat();
        Ok(())
    }

    async fn obey(&mut self, result: HeartbeatResult) -> anyhow::Result<()> {
        match result {
            HeartbeatResult::Steady => Ok(()),
            HeartbeatResult::Changed => self.take().await,
            HeartbeatResult::Rejoin => {
                self.commit().await?;
                self.join().await
            }
        }
    }

    fn plan_heartbeat(&mut self) {
        let interval = Duration::from_millis(self.member.heartbeat_interval_ms());
        self.heartbeat_at = Instant::now() + interval;
    }

    /// Switches to the current assignment of the member. Commits first, because `release` forgets
    /// the offsets of revoked partitions.
    async fn take(&mut self) -> anyhow::Result<()> {
        self.commit().await?;
        let assigned: BTreeSet<TopicPartition> = self.member.assignment().iter().cloned().collect();
        self.release(&assigned);
        if assigned.iter().any(|name| !self.partitions.contains(name)) {
            let committed = loop {
                match self.coordinator.watching(self.member.committed()).await {
                    Ok(committed) => break committed,
                    Err(error) => self.recover(error).await?,
                }
            };
            self.warn_of_start(committed.len());
            for name in assigned {
                let (stale, left_at) = (self.stale.remove(&name), self.left_at.remove(&name));
                let start = match committed.get(&name).filter(|offset| Some(**offset) != stale) {
                    _ if self.partitions.contains(&name) => continue,
                    // Unless another member has read on, it need not repeat what it has written.
                    Some(offset) => match left_at {
                        Some(next) if self.last_commits.get(&name) == Some(offset) => {
                            self.written.insert(name.clone(), next);
                            Start::At(Position::Offset(next))
                        }
                        _ => Start::At(Position::Offset(*offset)),
                    },
                    None if self.subscription.is_new(&name) => {
                        self.reading.start.for_new_partition()
                    }
                    None => self.reading.start,
                };
                self.partitions.add(name, start);
            }
        }
        // Report released partitions, and catch up on overdue heartbeats.
        self.heartbeat_at = Instant::now();
        Ok(())
    }

    /// Says once that an offset or a time does not apply to `committed` partitions.
    fn warn_of_start(&mut self, committed: usize) {
        let is_exact =
            matches!(self.reading.start, Start::At(Position::Offset(_) | Position::Timestamp(_)));
        if !std::mem::replace(&mut self.has_warned, true) && is_exact && committed > 0 {
            eprintln!(
                "Warning: in {} the group continues at its committed offset, not at the given \
                 start (\"ottla groups reset\" moves offsets)",
                count_of(committed, "partition")
            );
        }
    }

    /// Stops reading all partitions but these.
    fn release(&mut self, kept: &BTreeSet<TopicPartition>) {
        for name in self.partitions.names().iter().filter(|name| !kept.contains(name)) {
            self.partitions.remove(name);
        }
        self.backlog.retain(|name| kept.contains(name));
        self.written.retain(|name, _| kept.contains(name));
        self.next.retain(|name, _| kept.contains(name));
        self.committed.retain(|name, _| kept.contains(name));
    }

    /// Commits the offsets of records that have arrived, even if later ones never will.
    async fn commit(&mut self) -> anyhow::Result<()> {
        let confirmed = self.confirm().await;
        self.send_offsets().await?;
        confirmed?;
        Ok(())
    }

    /// During a rebalance the group refuses the offsets: the records are then read again, by this
    /// member or another.
    async fn send_offsets(&mut self) -> anyhow::Result<()> {
        self.committed_at = Instant::now();
        let is_new =
            |(name, next): &(&TopicPartition, &i64)| self.committed.get(*name) != Some(*next);
        let news = self.next.iter().filter(is_new).map(|(name, next)| (name.clone(), *next));
        let news: BTreeMap<TopicPartition, i64> = news.collect();
        // An empty group would take an outsider's offsets, over those of its last members.
        if news.is_empty() || !self.role.commits || self.member.epoch() < 0 {
            return Ok(());
        }
        match self.coordinator.watching(self.member.commit(&news)).await {
            Ok(()) => {
                self.last_commits.extend(news.clone());
                self.committed.extend(news);
            }
            Err(error) if error.is_retriable() => self.recover(error).await?,
            Err(error) if error.code().is_some_and(is_rebalance) => {
                tracing::debug!(%error, "offsets were not committed");
            }
            Err(error) if error.code().is_some() => {
                eprintln!("Warning: offsets were not committed: {}", printable(&error.to_string()));
            }
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Reconnects to the group coordinator after a retriable error.
    async fn recover(&mut self, error: ClientError) -> anyhow::Result<()> {
        if !error.is_retriable() {
            return Err(error.into());
        }
        tracing::debug!(%error, "looking for the group's coordinator");
        tokio::time::sleep(self.cluster.backoff().next(fastrand::f64())).await;
        let connection;
        (self.coordinator, connection) =
            connect(self.cluster, self.reading, &self.role.group).await?;
        self.member.reconnect(connection);
        Ok(())
    }

    async fn leave(&mut self) -> anyhow::Result<()> {
        if let Ok(Ok(pieces)) = timeout(PIPE_TIMEOUT, self.printer.finish()).await {
            self.count(pieces);
        }
        let committed = self.commit().await;
        let left = self.member.leave().await;
        committed?;
        Ok(left?)
    }
}

/// Whether a commit was refused only because the group has moved on.
fn is_rebalance(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::RebalanceInProgress
            | ErrorCode::IllegalGeneration
            | ErrorCode::UnknownMemberId
            | ErrorCode::StaleMemberEpoch
            | ErrorCode::FencedMemberEpoch
    )
}
