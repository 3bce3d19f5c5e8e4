//! What follows the start of a plan: how many of its bytes have arrived, and its elections.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_common::kafka_client::ClientError;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_protocol::ErrorCode;
use tokio::time::{Instant, sleep, timeout};

use super::{Sizes, partitions, sizes, sizes_on};
use crate::reassignment::{Counts, PROGRESS_PAUSE, Plan};
use crate::topics::{describe, leader};
use ottla_client::admin::{Admin, ElectionType};

/// How long progress waits for the sizes on a broker.
const SIZES_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a preferred leader may take to get in sync.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(60);

/// The bytes that a plan copies.
#[derive(Debug)]
pub struct Transfer<'a> {
    plan: &'a Plan,
    /// The new replicas of each broker, with their sizes at the start.
    awaited: BTreeMap<BrokerId, Sizes>,
    /// What each broker had received when it last answered.
    received: BTreeMap<BrokerId, i64>,
}

impl<'a> Transfer<'a> {
    /// `present` is the assignment before the plan. Sizes that no broker reports count as 0.
    pub async fn new(admin: &Admin, plan: &'a Plan, present: &Plan) -> Self {
        let sizes = sizes(admin).await.unwrap_or_default();
        let present = present.partitions.iter().map(|placed| (placed.name(), placed.brokers()));
        let present: BTreeMap<_, _> = present.collect();
        let mut awaited: BTreeMap<BrokerId, Sizes> = BTreeMap::new();
        for placed in &plan.partitions {
            let name = placed.name();
            let bytes = sizes.get(&name).copied().unwrap_or(0);
            for broker in placed.brokers() {
                if present.get(&name).is_some_and(|old| !old.contains(&broker)) {
                    awaited.entry(broker).or_default().insert(name.clone(), bytes);
                }
            }
        }
        Self { plan, awaited, received: BTreeMap::new() }
    }

    pub fn total_bytes(&self) -> u64 {
        self.awaited.values().flat_map(Sizes::values).sum::<i64>().unsigned_abs()
    }

    /// The progress of the partitions, and the bytes that have arrived.
    pub async fn read(&mut self, admin: &Admin) -> Result<(Counts, u64), ClientError> {
        let counts = Counts::read(admin, self.plan).await?;
        if counts.moving == 0 {
            return Ok((counts, self.total_bytes()));
        }
        let asked = self.awaited.keys().map(|&id| timeout(SIZES_TIMEOUT, sizes_on(admin, id)));
        for ((broker, awaited), answer) in self.awaited.iter().zip(join_all(asked).await) {
            let Ok(Ok(sizes)) = answer else { continue };
            let arrived = awaited.iter().filter_map(|(name, all)| Some(sizes.get(name)?.min(all)));
            self.received.insert(*broker, arrived.sum());
        }
        Ok((counts, self.received.values().sum::<i64>().unsigned_abs()))
    }
}

/// Lets the first replica of every partition lead. Waits for those that are not in sync yet.
pub async fn elect_preferred(admin: &Admin) -> Result<(), ClientError> {
    let deadline = Instant::now() + ELECTION_TIMEOUT;
    loop {
        let topics = describe(admin, &[]).await?;
        let misled =
            partitions(&topics).filter(|(_, it)| leader(it) != it.replica_nodes.first().copied());
        let misled: Vec<TopicPartition> = misled.map(|(name, _)| name).collect();
        if misled.is_empty() {
            return Ok(());
        }
        let results = admin.elect_leaders(ElectionType::Preferred, Some(&misled)).await?;
        let mut errors = results.into_iter().filter_map(|(_, result)| result.err());
        match errors.find(|error| error.code() != Some(ErrorCode::ElectionNotNeeded)) {
            None => return Ok(()),
            Some(error) if error.is_retriable() && Instant::now() < deadline => {}
            Some(error) => return Err(error),
        }
        sleep(PROGRESS_PAUSE).await;
    }
}
