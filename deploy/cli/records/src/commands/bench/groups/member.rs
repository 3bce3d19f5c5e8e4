//! A member of the group benchmark as a task: joins, sends heartbeats and commits when they are
//! due, and leaves when it is cancelled.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_client::membership::{HeartbeatResult, Membership};
use ottla_common::kafka_client::ClientError;
use ottla_common::latencies::Latencies;
use ottla_common::types::TopicPartition;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::tracker::GroupTracker;

/// The time before a failed request is sent again.
const PAUSE: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Intervals {
    /// `None`: as the protocol says.
    pub heartbeat: Option<Duration>,
    /// `None`: no commits.
    pub commit: Option<Duration>,
}

/// Latencies and errors of all members.
#[derive(Debug, Default)]
pub(crate) struct Counted {
    /// `None` while nothing is measured.
    measured: Mutex<Option<Measured>>,
    errors: Mutex<BTreeMap<String, u64>>,
}

/// The latencies of requests.
#[derive(Debug, Default)]
pub(crate) struct Measured {
    pub heartbeats: Latencies,
    pub commits: Latencies,
}

impl Counted {
    /// Measures for `time`.
    pub(crate) async fn measure(&self, time: Duration) -> Measured {
        *self.measured.lock() = Some(Measured::default());
        tokio::time::sleep(time).await;
        self.measured.lock().take().unwrap_or_default()
    }

    /// The number of failures by error.
    pub(crate) fn errors(&self) -> BTreeMap<String, u64> {
        self.errors.lock().clone()
    }

    pub(crate) fn describe(&self) -> String {
        format!("errors of members so far: {:?}", self.errors.lock())
    }

    fn failed(&self, error: &ClientError) {
        let name = match (error, error.code()) {
            (_, Some(code)) => code.to_string(),
            (ClientError::Disconnected { .. }, None) => "disconnected".to_owned(),
            (ClientError::TimedOut { .. }, None) => "timed out".to_owned(),
            _ => error.to_string(),
        };
        *self.errors.lock().entry(name).or_default() += 1;
    }

    fn took(&self, began: Instant, histogram: impl FnOnce(&mut Measured) -> &mut Latencies) {
        if let Some(measured) = &mut *self.measured.lock() {
            histogram(measured).add(began.elapsed(), 1);
        }
    }
}

pub(crate) struct Task {
    pub member: Membership,
    /// The member's number within its group.
    pub number: usize,
    pub tracker: Arc<GroupTracker>,
    pub counted: Arc<Counted>,
    pub intervals: watch::Receiver<Intervals>,
    /// Makes the member leave.
    pub leave: CancellationToken,
}

impl Task {
    pub(crate) async fn run(mut self) {
        let leave = self.leave.clone();
        leave.run_until_cancelled(self.work()).await;
        self.tracker.report(self.number, None);
        if let Err(error) = self.member.leave().await {
            self.counted.failed(&error);
        }
    }

    async fn work(&mut self) {
        self.join().await;
        // All members start at the same time. Spread their heartbeats.
        let mut heartbeat_at = Instant::now() + self.heartbeat_interval().mul_f64(fastrand::f64());
        let mut commit_at = self.next_commit(fastrand::f64());
        let mut commits = 0;
        loop {
            let commit_due = async {
                match commit_at {
                    Some(at) => tokio::time::sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = tokio::time::sleep_until(heartbeat_at) => {
                    self.heartbeat().await;
                    heartbeat_at = Instant::now() + self.heartbeat_interval();
                }
                () = commit_due => {
                    commits += 1;
                    self.commit(commits).await;
                    commit_at = self.next_commit(1.0);
                }
                _ = self.intervals.changed() => {
                    let share = fastrand::f64();
                    heartbeat_at = Instant::now() + self.heartbeat_interval().mul_f64(share);
                    commit_at = self.next_commit(fastrand::f64());
                }
            }
        }
    }

    fn heartbeat_interval(&self) -> Duration {
        let usual = Duration::from_millis(self.member.heartbeat_interval_ms());
        self.intervals.borrow().heartbeat.unwrap_or(usual)
    }

    /// When to commit next: after `share` of the interval, from 0 to 1.
    fn next_commit(&self, share: f64) -> Option<Instant> {
        let interval = self.intervals.borrow().commit;
        interval.map(|interval| Instant::now() + interval.mul_f64(share))
    }

    /// The tracker times rebalances. It sees one as complete only when all members have reported
    /// the same new epoch, and their partition counts add up to the expected total.
    fn report(&self) {
        let has = (self.member.epoch(), self.member.assignment().len());
        self.tracker.report(self.number, Some(has));
    }

    async fn join(&mut self) {
        self.tracker.report(self.number, None);
        while let Err(error) = self.member.join().await {
            self.counted.failed(&error);
            tokio::time::sleep(PAUSE).await;
        }
        self.report();
    }

    /// Sends heartbeats until the group asks nothing more of this member.
    async fn heartbeat(&mut self) {
        loop {
            let began = Instant::now();
            let beat = self.member.heartbeat().await;
            self.counted.took(began, |measured| &mut measured.heartbeats);
            match beat {
                Ok(HeartbeatResult::Steady) => return self.report(),
                // This member reads no records, so it can confirm revoked partitions immediately.
                Ok(HeartbeatResult::Changed) => self.report(),
                Ok(HeartbeatResult::Rejoin) => return self.join().await,
                Err(error) => {
                    self.counted.failed(&error);
                    return tokio::time::sleep(PAUSE).await;
                }
            }
        }
    }

    async fn commit(&self, offset: i64) {
        let offsets = self.member.assignment().iter().map(|name| (name.clone(), offset));
        let offsets: BTreeMap<TopicPartition, i64> = offsets.collect();
        if offsets.is_empty() {
            return;
        }
        let began = Instant::now();
        match self.member.commit(&offsets).await {
            Ok(()) => self.counted.took(began, |measured| &mut measured.commits),
            Err(error) => self.counted.failed(&error),
        }
    }
}
