//! `ottla consume --group`: reads as a member of a consumer group.
//!
//! At least once: a record is printed before its offset is committed, so after a crash records may
//! be printed again, and none is skipped.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufWriter, Write};
use std::pin::pin;
use std::time::Duration;

use ottla_client::admin::Admin;
use ottla_client::cluster::Cluster;
use ottla_client::consumer::{Consumer, Position};
use ottla_client::membership::{GroupProtocol, HeartbeatResult, Membership, MembershipOptions};
use ottla_common::kafka_client::{ClientError, ClientOptions, Connection};
use ottla_common::shutdown::signalled;
use ottla_common::types::TopicPartition;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use tokio::time::Instant;

use super::{Finished, LATEST, Reading, Shown, Start, offsets, partitions, print, starts};
use crate::output::{misuse, printable};

const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
/// How long --exit-at-end waits for an assignment.
const ASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(10);
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

struct Reader {
    cluster: Cluster,
    group: String,
    member: Membership,
    consumer: Consumer,
    /// Where to start in partitions without a committed offset.
    start: Position,
    /// Set if reading stops at the ends of partitions.
    until: Option<Until>,
    /// The offset to commit for each partition: all records before it are printed. A partition has
    /// none until its first fetch.
    next: BTreeMap<TopicPartition, i64>,
    /// The offsets that this member has committed, so that unchanged ones are not sent again.
    committed: BTreeMap<TopicPartition, i64>,
    committed_at: Instant,
    heartbeat_at: Instant,
}

/// The end offsets of all partitions when reading started.
struct Until {
    reading: Reading,
    ends: BTreeMap<TopicPartition, i64>,
    began: Instant,
}

/// How to take part in a group.
pub(crate) struct GroupRole {
    pub group: String,
    /// `None`: the consumer protocol (KIP-848) if the broker offers it, or else the classic one.
    pub protocol: Option<GroupProtocol>,
    /// The name of a static member (KIP-345).
    pub instance_id: Option<String>,
}

/// Reads records as a member of a group, and prints each with `write`, until a signal arrives or
/// the reading is done.
pub(crate) async fn read(
    cluster: &Cluster,
    reading: &Reading,
    role: GroupRole,
    write: impl FnMut(&mut dyn Write, &Shown<'_>) -> std::io::Result<()>,
) -> anyhow::Result<Finished> {
    let Start::At(start) = reading.start else {
        return Err(misuse("--offset -N cannot be used with --group"));
    };
    let until = match reading.exit_at_end {
        true => {
            let all = partitions(cluster, reading).await?;
            let ends = offsets(cluster, &all, LATEST, reading.isolation).await?;
            Some(Until { reading: reading.clone(), ends, began: Instant::now() })
        }
        false => None,
    };
    let GroupRole { group, protocol, instance_id } = role;
    let connection = connect(cluster, &group).await?;
    let offers = connection.version_of::<ConsumerGroupHeartbeatRequest>(i16::MAX).is_ok();
    let usual = if offers { GroupProtocol::Consumer } else { GroupProtocol::Classic };
    let topics = reading.topics.clone();
    let options = MembershipOptions {
        instance_id,
        ..MembershipOptions::new(&group, topics, protocol.unwrap_or(usual))
    };
    let mut reader = Reader {
        cluster: cluster.clone(),
        group,
        member: Membership::new(cluster.clone(), connection, options),
        consumer: Consumer::new(cluster.clone(), reading.consumer_options()),
        start,
        until,
        next: BTreeMap::new(),
        committed: BTreeMap::new(),
        committed_at: Instant::now(),
        heartbeat_at: Instant::now(),
    };
    let mut finished = Finished::default();
    let done = {
        let reading = pin!(reader.run(reading, &mut finished, write));
        tokio::select! {
            done = reading => done,
            stopped = signalled() => stopped.map_err(Into::into),
        }
    };
    // Leave in any case, so that the group need not wait for the session timeout.
    let left = tokio::time::timeout(LEAVE_TIMEOUT, reader.leave()).await;
    done?;
    if let Ok(left) = left {
        left?;
    }
    Ok(finished)
}

/// Connects to the group coordinator.
async fn connect(cluster: &Cluster, group: &str) -> Result<Connection, ClientError> {
    let admin = Admin::new(cluster.clone());
    // JoinGroup is answered when all members have joined, which may take the rebalance timeout.
    let request_timeout_ms = 330_000;
    let options = ClientOptions { request_timeout_ms, ..cluster.options().client.clone() };
    cluster
        .retry(async || {
            let found = admin.group_coordinator(group).await?;
            let metadata = cluster.metadata();
            let node = metadata.brokers.get(&found);
            let node = node.ok_or(ClientError::UnknownBroker { broker: found.0 })?;
            Connection::connect(&node.address(), &options).await
        })
        .await
}

impl Reader {
    async fn run(
        &mut self,
        reading: &Reading,
        finished: &mut Finished,
        mut write: impl FnMut(&mut dyn Write, &Shown<'_>) -> std::io::Result<()>,
    ) -> anyhow::Result<()> {
        let mut to = BufWriter::with_capacity(1 << 20, std::io::stdout().lock());
        let began = Instant::now();
        self.join().await?;
        finished.join_time = began.elapsed();
        let mut last_record = Instant::now();
        let left_max = reading.records_max.unwrap_or(u64::MAX);
        while finished.records < left_max && !self.is_at_end() {
            if Instant::now() >= self.heartbeat_at {
                self.heartbeat().await?;
            }
            let timeout = super::poll_timeout(reading, last_record);
            let fetched = self.consumer.poll(timeout).await?;
            for partition in &fetched {
                let left = left_max - finished.records;
                let end =
                    self.until.as_ref().and_then(|until| until.ends.get(&partition.partition));
                let end = end.copied();
                let (printed, next) = print(partition, end, left, &mut to, &mut write)?;
                // Records past the end were fetched but not printed: do not commit them.
                let next = end.map_or(next, |end| next.min(end));
                finished.records += printed;
                self.next.insert(partition.partition.clone(), next);
            }
            // Before any commit, so that a committed record is never only in the buffer.
            to.flush()?;
            if !fetched.is_empty() {
                last_record = Instant::now();
            } else if reading.idle_timeout.is_some_and(|limit| last_record.elapsed() >= limit) {
                finished.timed_out = true;
                break;
            }
            if self.committed_at.elapsed() >= COMMIT_INTERVAL {
                self.commit().await?;
            }
        }
        Ok(())
    }

    /// Gives up all partitions, joins the group, and starts to read the new assignment.
    async fn join(&mut self) -> anyhow::Result<()> {
        self.release(&BTreeSet::new());
        while let Err(error) = self.member.join().await {
            self.recover(error).await?;
        }
        self.take().await
    }

    async fn heartbeat(&mut self) -> anyhow::Result<()> {
        loop {
            match self.member.heartbeat().await {
                Ok(HeartbeatResult::Steady) => break,
                Ok(HeartbeatResult::Changed) => self.take().await?,
                Ok(HeartbeatResult::Rejoin) => {
                    self.commit().await?;
                    return self.join().await;
                }
                Err(error) => self.recover(error).await?,
            }
        }
        self.plan_heartbeat();
        Ok(())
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
        if assigned.iter().any(|name| !self.next.contains_key(name)) {
            let committed = loop {
                match self.member.committed().await {
                    Ok(committed) => break committed,
                    Err(error) => self.recover(error).await?,
                }
            };
            let news: Vec<&TopicPartition> =
                assigned.iter().filter(|name| !self.is_read(name)).collect();
            let fresh = news.iter().filter(|name| !committed.contains_key(**name));
            let fresh: Vec<TopicPartition> = fresh.map(|name| (*name).clone()).collect();
            // `is_at_end` needs an offset even for a partition that never returns a record.
            let begun = match &self.until {
                Some(until) => starts(&self.cluster, &until.reading, &fresh, &until.ends).await?,
                None => BTreeMap::new(),
            };
            for name in news {
                let known = committed.get(name).or_else(|| begun.get(name)).copied();
                let position = known.map_or(self.start, Position::Offset);
                self.consumer.assign(name.clone(), position);
            }
        }
        // Report released partitions, and catch up on overdue heartbeats.
        self.heartbeat_at = Instant::now();
        Ok(())
    }

    fn is_at_end(&self) -> bool {
        let Some(until) = &self.until else { return false };
        let mut assigned = self.consumer.assignment().peekable();
        if assigned.peek().is_none() {
            return until.began.elapsed() >= ASSIGNMENT_TIMEOUT;
        }
        assigned.all(|name| {
            let end = until.ends.get(name).copied().unwrap_or(0);
            self.consumer.position(name).is_some_and(|position| position >= end)
        })
    }

    fn is_read(&self, name: &TopicPartition) -> bool {
        self.consumer.assignment().any(|read| read == name)
    }

    /// Stops reading all partitions but these.
    fn release(&mut self, kept: &BTreeSet<TopicPartition>) {
        let read: Vec<TopicPartition> = self.consumer.assignment().cloned().collect();
        for name in read.iter().filter(|name| !kept.contains(name)) {
            self.consumer.unassign(name);
        }
        self.next.retain(|name, _| kept.contains(name));
        self.committed.retain(|name, _| kept.contains(name));
    }

    /// Commits the offsets of printed records. During a rebalance the group refuses them: the
    /// records are then read again, by this member or another.
    async fn commit(&mut self) -> anyhow::Result<()> {
        self.committed_at = Instant::now();
        let is_new =
            |(name, next): &(&TopicPartition, &i64)| self.committed.get(*name) != Some(*next);
        let news = self.next.iter().filter(is_new).map(|(name, next)| (name.clone(), *next));
        let news: BTreeMap<TopicPartition, i64> = news.collect();
        if news.is_empty() {
            return Ok(());
        }
        match self.member.commit(&news).await {
            Ok(()) => self.committed.extend(news),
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
        let connection = connect(&self.cluster, &self.group).await?;
        self.member.reconnect(connection);
        Ok(())
    }

    async fn leave(&mut self) -> anyhow::Result<()> {
        self.commit().await?;
        Ok(self.member.leave().await?)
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
