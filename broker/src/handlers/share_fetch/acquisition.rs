//! The fetching half of a ShareFetch: acquires records from the session's partitions, and waits
//! for some if there are none.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_all;
use ottla_common::process::held_memory::HeldMemory;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::share_fetch::ShareFetchRequest;
use ottla_protocol::traffic::Traffic;
use ottla_share::limits::FETCH_SIZE_MAX;
use ottla_share::partition::{Delivery, Demand};
use ottla_share::refusal::Refusal;
use ottla_share::sessions::{INITIAL_EPOCH, Member, SessionView};
use ottla_share::state::{PartitionId, ShareKey};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::handlers::shared::authorization::{Operation, Resource};
use crate::handlers::shared::context::Context;
use crate::replication::waiting::FetchWaiter;
use crate::share::leader::ShareLeader;

/// `share_acquire_mode` of a client that takes no more than `max_records`.
const RECORD_LIMIT: i8 = 1;

/// How often a fetch with `min_bytes` looks for records that were released or have become due.
const MIN_BYTES_INTERVAL: Duration = Duration::from_millis(100);

/// How often a fetch without memory for records asks again.
const MEMORY_INTERVAL: Duration = Duration::from_millis(50);

type Results = Vec<(PartitionId, Result<Delivery, Refusal>)>;

pub(super) struct Acquisition {
    member: Member,
    session_id: u64,
    /// For all partitions together.
    demand: Demand,
    min_bytes: u64,
    leaders: Vec<(PartitionId, Arc<ShareLeader>)>,
    /// The partitions that have records or an error.
    results: Results,
}

impl Acquisition {
    /// `None` if the request asks for no records, or the client may have none now.
    pub(super) fn new(
        context: &Context,
        member: &Member,
        session: SessionView,
        request: &ShareFetchRequest,
    ) -> Option<Self> {
        // Records that were acquired and not sent would stay locked, so the quota is checked first.
        let charge = context.charge.as_ref();
        if request.max_records <= 0 || charge.is_some_and(|charge| !charge.fetched(0)) {
            return None;
        }
        let quota = charge.and_then(|charge| charge.fetch_bytes_max()).unwrap_or(u64::MAX);
        let configured =
            u64::from(context.parts.config.network.fetch_max_bytes.min(FETCH_SIZE_MAX));
        let max_bytes = u64::try_from(request.max_bytes).unwrap_or(0).min(configured).min(quota);
        let demand = Demand {
            member_id: member.member_id.clone(),
            max_records: request.max_records.into(),
            is_record_limit: request.share_acquire_mode == RECORD_LIMIT,
            batch_size: request.batch_size.into(),
            max_bytes: usize::try_from(max_bytes).unwrap_or(usize::MAX),
            min_one_batch: true,
        };
        let (mut leaders, mut results) = (Vec::new(), Vec::new());
        for id in session.partitions {
            let key = ShareKey { group_id: member.group_id.clone(), id };
            match context.share_source(id).and_then(|source| context.parts.share.lead(key, source))
            {
                Ok(leader) => {
                    leader.note_fetch(request.share_session_epoch == INITIAL_EPOCH);
                    leaders.push((id, leader));
                }
                Err(refusal) => results.push((id, Err(refusal))),
            }
        }
        let min_bytes = u64::try_from(request.min_bytes).unwrap_or(0).min(max_bytes);
        let (member, session_id) = (member.clone(), session.id);
        Some(Self { member, session_id, demand, min_bytes, leaders, results })
    }

    pub(super) fn partitions(&self) -> usize {
        self.leaders.len() + self.results.len()
    }

    /// Counts the records that it returns in `held`.
    pub(super) async fn run(
        mut self,
        context: &Context,
        wait: Duration,
        held: &mut HeldMemory,
    ) -> Results {
        let deadline = Instant::now() + wait;
        if self.min_bytes > 1 && !self.has_news() {
            self.wait_for_min_bytes(deadline).await;
        }
        // Nobody would release what is acquired after the session's end.
        while context.parts.share.with_sessions(|it| it.is_open(&self.member, self.session_id)) {
            let Some(allowance) = context.parts.unread.records_allowance() else {
                if self.has_news() || Instant::now() >= deadline {
                    break;
                }
                sleep_until(deadline.min(Instant::now() + MEMORY_INTERVAL)).await;
                continue;
            };
            self.drop_forbidden(context);
            let max_bytes = self.demand.max_bytes.min(allowance);
            // Before the reading, so that fetches on other threads see it.
            held.set(max_bytes);
            let is_interrupted = self.acquire(context, max_bytes);
            held.set(self.size());
            if self.has_news() || Instant::now() >= deadline {
                break;
            }
            if is_interrupted {
                tokio::task::yield_now().await;
                continue;
            }
            if self.leaders.is_empty() {
                sleep_until(deadline).await;
                break;
            }
            let turns: Vec<_> = self.leaders.iter().map(|(_, it)| Box::pin(it.turn())).collect();
            if timeout_at(deadline, select_all(turns)).await.is_err() {
                return self.results;
            }
        }
        for (_, leader) in &self.leaders {
            leader.wake_a_fetch();
        }
        self.results
    }

    /// Leaves out the partitions that the client may no longer read after a wait. Its next fetch
    /// gets the error, which for the group belongs to the whole response.
    fn drop_forbidden(&mut self, context: &Context) {
        let image = context.parts.image.load();
        if Arc::ptr_eq(&image.acls, &context.image.acls) {
            return;
        }
        let context = Context { image, ..context.clone() };
        let may_read = |it: Resource<'_>| context.is_authorized_unaudited(Operation::Read, it);
        let may_read_group = may_read(Resource::Group(&self.member.group_id));
        self.leaders.retain(|(_, leader)| {
            let topic = Resource::Topic(&leader.partition.topic_partition().topic);
            let is_allowed = may_read_group && may_read(topic);
            if !is_allowed {
                leader.wake_a_fetch();
            }
            is_allowed
        });
    }

    /// The bytes of the acquired records.
    fn size(&self) -> usize {
        let deliveries = self.results.iter().filter_map(|(_, result)| result.as_ref().ok());
        deliveries.map(|delivery| delivery.records.len()).sum()
    }

    /// Whether the response should be sent now. Clients fetch again at once, so an error that is
    /// likely to last, such as a deleted or forbidden topic, waits like an empty partition.
    fn has_news(&self) -> bool {
        let is_urgent = |result: &Result<Delivery, Refusal>| match result {
            Ok(_) => true,
            Err(refusal) => refusal.code == ErrorCode::NotLeaderOrFollower,
        };
        self.partitions() == 0 || self.results.iter().any(|(_, result)| is_urgent(result))
    }

    /// Waits outside the partitions' queues, where it would hold up fetches that take less.
    async fn wait_for_min_bytes(&self, deadline: Instant) {
        let mut waiter = FetchWaiter::new();
        for (_, leader) in &self.leaders {
            leader.partition.watch(&mut waiter);
        }
        while self.available_bytes() < self.min_bytes && Instant::now() < deadline {
            waiter.wait(deadline.min(Instant::now() + MIN_BYTES_INTERVAL)).await;
        }
    }

    fn available_bytes(&self) -> u64 {
        self.leaders.iter().map(|(_, leader)| leader.available_bytes()).fold(0, u64::saturating_add)
    }

    /// Asks each partition once. Returns whether one has more to search.
    fn acquire(&mut self, context: &Context, max_bytes: usize) -> bool {
        let mut demand = Demand { max_bytes, ..self.demand.clone() };
        let half = demand.max_bytes / 2;
        let mut is_interrupted = false;
        self.leaders.retain(|(id, leader)| {
            // Each further partition would read a batch that may not fit. They come first in turn.
            if demand.max_records <= 0 || !demand.min_one_batch && demand.max_bytes <= half {
                return true;
            }
            let result = leader.acquire(&demand);
            let is_usable = result.is_ok();
            if let Ok(delivery) = &result {
                is_interrupted |= delivery.is_interrupted;
                if delivery.acquired.is_empty() {
                    return true;
                }
                demand.max_records -= delivery.count();
                demand.min_one_batch = false;
                demand.max_bytes = demand.max_bytes.saturating_sub(delivery.records.len());
                count(context, leader, delivery.records.len() as u64);
            } else {
                leader.wake_a_fetch();
            }
            self.results.push((*id, result));
            is_usable
        });
        is_interrupted
    }
}

fn count(context: &Context, leader: &ShareLeader, consumed_bytes: u64) {
    let (topic, client_id) = (&leader.partition.topic_partition().topic, &context.header.client_id);
    let traffic = Traffic { consumed_bytes, ..Traffic::default() };
    context.parts.metrics.count_traffic(topic, client_id.as_deref(), traffic);
    if let Some(charge) = &context.charge {
        charge.delivered(consumed_bytes);
    }
}
