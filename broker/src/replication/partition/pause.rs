//! Holds back `acks=1` writes while a leader hands over on purpose, so that its successor can copy
//! all that was acknowledged. Other writes continue: `acks=all` is safe, and `acks=0` promises
//! nothing. `transfers` decides when to pause.
//!
//! A pause first raises the count and then reads the end of the acknowledged records; an append
//! first raises that end and then reads the count. So either the successor is awaited for a record,
//! or its producer waits for the commit.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ottla_common::types::BrokerId;
use tokio::time::Instant;

use super::Partition;
use super::leading::Leading;
use crate::replication::follower_session::FollowerUpdate;
use crate::replication::waiting::FetchWaiter;

/// No pause lasts this long. Clients give up a request after 30 s.
const HOLD_MAX: Duration = Duration::from_secs(20);

/// The writes resume when this is dropped.
pub struct WritePause(Arc<Partition>);

impl WritePause {
    pub(crate) fn begin(partition: &Arc<Partition>) -> Self {
        partition.replica.pauses.fetch_add(1, Ordering::SeqCst);
        Self(partition.clone())
    }

    pub fn is_on(partition: &Partition) -> bool {
        partition.replica.pauses.load(Ordering::SeqCst) > 0
    }

    /// Waits until the pause or the leadership has ended.
    pub(crate) async fn wait_out(partition: &Partition) {
        let (mut waiter, deadline) = (FetchWaiter::new(), Instant::now() + HOLD_MAX);
        waiter.register(partition.watchers().waiters());
        let leads = || partition.leading().is_some_and(|leading| leading.successor().is_none());
        while Self::is_on(partition) && leads() && waiter.wait(deadline).await {}
    }
}

impl Drop for WritePause {
    fn drop(&mut self) {
        self.0.replica.pauses.fetch_sub(1, Ordering::SeqCst);
        self.0.watchers().waiters().look_again();
    }
}

/// A follower's way to the records that were acknowledged up to some moment. Never waits for a
/// disk.
pub(crate) struct CatchUp {
    partition: Arc<Partition>,
    follower: BrokerId,
    /// `None` while a change of the role hides it.
    end_offset: Option<i64>,
}

impl CatchUp {
    pub(crate) fn begin(partition: &Arc<Partition>, follower: BrokerId) -> Self {
        let mut catch_up = Self { partition: partition.clone(), follower, end_offset: None };
        if !catch_up.is_done() {
            partition.watchers().tell_followers(FollowerUpdate::ProducersWait);
        }
        catch_up
    }

    /// Also true if this broker does not lead.
    pub(crate) fn is_done(&mut self) -> bool {
        let Some(role) = self.partition.role.try_read() else { return false };
        let Some(leading) = Leading::of(role, &self.partition.replica) else { return true };
        let end_offset = *self.end_offset.get_or_insert_with(|| leading.acknowledged_end());
        leading.leadership().is_copied_by(self.follower, end_offset)
    }
}

/// The ISR, with the replicas that are joining it. Empty if this broker does not lead.
pub(crate) fn future_isr(partition: &Partition) -> Vec<BrokerId> {
    partition.try_leading().map(|it| it.leadership().counted().collect()).unwrap_or_default()
}

/// The in-sync followers that lack acknowledged records, with their lag in milliseconds.
pub(crate) fn backlogs(partition: &Partition, now_ms: u64) -> Vec<(BrokerId, u64)> {
    let Some(leading) = partition.try_leading() else { return Vec::new() };
    leading.leadership().backlogs(leading.acknowledged_end(), now_ms)
}
