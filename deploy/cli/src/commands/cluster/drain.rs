//! `ottla cluster drain`, `undrain` and `remove`.
//!
//! A drained broker gets no new replicas (`cordoned.log.dirs=*`, KIP-1066), and its own are moved
//! to other brokers.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, bail, ensure};
use ottla_client::admin::{Admin, ConfigChange, ConfigResource, ConfigSource, OngoingReassignment};
use ottla_common::cluster_tree::{ConfigKind, ConfigOverrides};
use ottla_common::coordination::client::CoordinationClientError;
use ottla_common::coordination::protocol::CoordinationError;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_protocol::ErrorCode;
use serde_json::json;

use super::CORDON;
use crate::commands::topics::plan::{Placed, Plan};
use crate::commands::topics::reassign::{self, PROGRESS_PAUSE};
use crate::commands::topics::{self, Topic, leader};
use crate::commands::{configs, coordinator};
use crate::context::Context;
use crate::output::{Output, count_of};

/// How many partitions an error names.
const NAMED_MAX: usize = 20;

/// Moves all replicas off a broker, and keeps new ones away.
pub async fn drain(context: &Context, broker: BrokerId, waits: bool) -> anyhow::Result<()> {
    let admin = context.admin().await?;
    ensure_known(context, &admin, broker).await?;
    move_replicas(context.output, &admin, broker, waits).await
}

/// Fails for an unknown broker: one that is not running and has neither replicas nor configs.
async fn ensure_known(context: &Context, admin: &Admin, broker: BrokerId) -> anyhow::Result<()> {
    if is_up(admin, broker).await? || !BrokerReplicas::read(admin, broker).await?.held.is_empty() {
        return Ok(());
    }
    let client = coordinator::connect(context).await?;
    let path = ConfigOverrides::path(ConfigKind::Brokers, &broker.to_string());
    let configs = client.exists(&path).await;
    client.close().await;
    ensure!(
        configs?.is_some(),
        "broker {broker} does not exist (\"ottla cluster status\" lists the brokers)"
    );
    Ok(())
}

async fn move_replicas(
    output: Output,
    admin: &Admin,
    broker: BrokerId,
    waits: bool,
) -> anyhow::Result<()> {
    let held = if is_up(admin, broker).await? {
        let before = cordon(admin, broker).await?;
        match begin(admin, broker).await {
            Ok(held) => held,
            Err(error) => {
                // The drain could not start, so undo the cordon.
                let restored = configs::alter(admin, ConfigResource::broker(broker), vec![before]);
                let stays = || format!("{error:#}; broker {broker} stays closed to new replicas");
                restored.await.with_context(stays)?;
                return Err(error);
            }
        }
    } else {
        // A broker that is down is not cordoned.
        BrokerReplicas::read(admin, broker).await?.can_be_copied(broker)?;
        begin(admin, broker).await?
    };
    if held > 0 {
        output.done(format_args!("Moving {} off broker {broker}", count_of(held, "replica")))?;
        return if waits { wait(output, admin, broker).await } else { Ok(()) };
    }
    output.done(format_args!("Broker {broker} has no replicas"))
}

/// Allows new replicas on a broker again. Replicas that were moved away stay where they are.
pub async fn undrain(context: &Context, broker: BrokerId) -> anyhow::Result<()> {
    let admin = context.admin().await?;
    ensure_known(context, &admin, broker).await?;
    let change = vec![ConfigChange::delete(CORDON)];
    configs::alter(&admin, ConfigResource::broker(broker), change).await?;
    context.output.done(format_args!("Broker {broker} accepts new replicas again"))
}

/// Drains a broker and, once it is stopped, removes its registration and its configs.
pub async fn remove(context: &Context, broker: BrokerId) -> anyhow::Result<()> {
    let admin = context.admin().await?;
    move_replicas(context.output, &admin, broker, true).await?;
    let print_state = |state: &str, message: String| match context.output.json {
        true => context.output.value(&json!({ "broker": broker.0, "state": state })),
        false => context.output.line(message),
    };
    if is_up(&admin, broker).await? {
        let next = "is drained; stop it, then run this command again to remove it";
        return print_state("drained", format!("Broker {broker} {next}"));
    }
    let client = coordinator::connect(context).await?;
    let is_known = match admin.unregister_broker(broker).await {
        Ok(()) => true,
        // An earlier run may have failed after this step, with the configs left.
        Err(error) if error.code() == Some(ErrorCode::BrokerIdNotRegistered) => false,
        Err(error) => return Err(error.into()),
    };
    let path = ConfigOverrides::path(ConfigKind::Brokers, &broker.to_string());
    let deleted = client.delete(&path, None).await;
    client.close().await;
    match deleted {
        Ok(()) => {}
        Err(CoordinationClientError::Refused(CoordinationError::NoNode { .. })) => {
            ensure!(is_known, "broker {broker} does not exist");
        }
        Err(error) => bail!("cannot delete {path}: {error}"),
    }
    print_state("forgotten", format!("Removed broker {broker}"))
}

async fn is_up(admin: &Admin, broker: BrokerId) -> anyhow::Result<bool> {
    let cluster = admin.describe_cluster(false).await?;
    Ok(cluster.brokers.iter().any(|each| each.broker_id == broker.0))
}

/// Keeps new replicas away from a broker. Returns the change that undoes this.
async fn cordon(admin: &Admin, broker: BrokerId) -> anyhow::Result<ConfigChange> {
    let entries = configs::describe(admin, ConfigResource::broker(broker)).await?;
    let own = entries
        .into_iter()
        .find(|entry| entry.name == CORDON && entry.source == ConfigSource::DynamicBroker);
    let before = own.and_then(|entry| entry.value);
    let cordon = vec![ConfigChange::set(CORDON, "*")];
    configs::alter(admin, ConfigResource::broker(broker), cordon).await?;
    Ok(before.map_or_else(|| ConfigChange::delete(CORDON), |dirs| ConfigChange::set(CORDON, dirs)))
}

/// Starts to move the replicas that are not moving yet. Returns how many the broker has.
async fn begin(admin: &Admin, broker: BrokerId) -> anyhow::Result<usize> {
    let replicas = BrokerReplicas::read(admin, broker).await?;
    let (mut racks, mut candidates) = (BTreeMap::new(), BTreeSet::new());
    for each in admin.describe_cluster(false).await?.brokers {
        let id = BrokerId(each.broker_id);
        racks.extend(each.rack.map(|rack| (id, rack.to_string())));
        if id != broker && !super::status::is_cordoned(admin, id).await? {
            candidates.insert(id);
        }
    }
    let plan = plan_moves(broker, &replicas.targets, &candidates, &racks)?;
    if !plan.partitions.is_empty() {
        reassign::start(admin, &plan).await?;
    }
    Ok(replicas.held.len())
}

/// Waits until a broker has no replicas, whichever command started to move them.
async fn wait(output: Output, admin: &Admin, broker: BrokerId) -> anyhow::Result<()> {
    let mut printed = None;
    loop {
        let replicas = BrokerReplicas::read(admin, broker).await?;
        let held = replicas.held.len();
        if held == 0 {
            return output.done(format_args!("Broker {broker} is drained"));
        }
        let stay = replicas.targets.iter().filter(|placed| placed.replicas.contains(&broker.0));
        let stay = stay.count();
        ensure!(
            stay == 0,
            "the reassignment was cancelled: {stay} replicas stay on broker {broker}; run the \
             command again"
        );
        if printed != Some(held) {
            output.done(format_args!("{} left on broker {broker}", count_of(held, "replica")))?;
            printed = Some(held);
        }
        tokio::time::sleep(PROGRESS_PAUSE).await;
    }
}

/// The replicas of a broker, and the target of every reassignment.
#[derive(Debug, PartialEq, Eq)]
struct BrokerReplicas {
    /// The partitions with a replica on the broker, including those that are being moved away.
    held: Vec<TopicPartition>,
    /// Those without a leader.
    leaderless: Vec<TopicPartition>,
    /// The replicas of all partitions after the reassignments in progress.
    targets: Vec<Placed>,
}

impl BrokerReplicas {
    async fn read(admin: &Admin, broker: BrokerId) -> anyhow::Result<Self> {
        // Reassignments first: one that completes between the two responses shows as done.
        let moving = admin.list_partition_reassignments().await?;
        Ok(Self::new(broker, &topics::describe(admin, &[]).await?, moving))
    }

    fn new(broker: BrokerId, topics: &[Topic], moving: Vec<OngoingReassignment>) -> Self {
        let ends: BTreeMap<_, _> = moving.into_iter().map(|m| (m.partition, m.removing)).collect();
        let (mut held, mut leaderless, mut targets) = (Vec::new(), Vec::new(), Vec::new());
        for topic in topics {
            for partition in &topic.partitions {
                let placed = Placed::of(topic, partition);
                let name = placed.name();
                if placed.replicas.contains(&broker.0) {
                    held.push(name.clone());
                    leaderless.extend(leader(partition).is_none().then(|| name.clone()));
                }
                let gone = ends.get(&name).map(Vec::as_slice).unwrap_or_default();
                let stay =
                    placed.replicas.into_iter().map(BrokerId).filter(|id| !gone.contains(id));
                targets.push(Placed::new(&name, &stay.collect::<Vec<_>>()));
            }
        }
        Self { held, leaderless, targets }
    }

    /// Fails if a broker that is down has the only copies: a reassignment needs a leader.
    fn can_be_copied(&self, broker: BrokerId) -> anyhow::Result<()> {
        let count = self.leaderless.len();
        let named = self.leaderless.iter().take(NAMED_MAX).map(ToString::to_string);
        let mut names = named.collect::<Vec<_>>().join(", ");
        if count > NAMED_MAX {
            names += ", …";
        }
        ensure!(
            count == 0,
            "broker {broker} is down, and {count} of its partitions have no leader to copy from: \
             {names}; start it again, or delete these topics"
        );
        Ok(())
    }
}

/// Replaces `broker` in each partition, preferably by a broker in a rack that the partition's other
/// replicas do not use, and among those by the one with the fewest replicas. `candidates` are the
/// other brokers that are running and not cordoned; `racks` also has the cordoned ones.
fn plan_moves(
    broker: BrokerId,
    present: &[Placed],
    candidates: &BTreeSet<BrokerId>,
    racks: &BTreeMap<BrokerId, String>,
) -> anyhow::Result<Plan> {
    let mut loads: BTreeMap<BrokerId, usize> = candidates.iter().map(|id| (*id, 0)).collect();
    for id in present.iter().flat_map(|placed| &placed.replicas) {
        if let Some(load) = loads.get_mut(&BrokerId(*id)) {
            *load += 1;
        }
    }
    let mut moves = Vec::new();
    for placed in present.iter().filter(|placed| placed.replicas.contains(&broker.0)) {
        let others: Vec<BrokerId> =
            placed.replicas.iter().copied().map(BrokerId).filter(|id| *id != broker).collect();
        let used: BTreeSet<&String> = others.iter().filter_map(|id| racks.get(id)).collect();
        let free = candidates.iter().filter(|id| !others.contains(id));
        let best = free.min_by_key(|id| {
            let shares_rack = racks.get(id).is_some_and(|rack| used.contains(rack));
            (shares_rack, loads.get(id).copied().unwrap_or(0), **id)
        });
        let Some(instead) = best else {
            bail!(
                "{} has a replica on every other broker; add a broker, or reduce the replicas",
                placed.name()
            );
        };
        *loads.entry(*instead).or_default() += 1;
        let place = |id: &i32| if *id == broker.0 { *instead } else { BrokerId(*id) };
        let replicas: Vec<BrokerId> = placed.replicas.iter().map(place).collect();
        moves.push(Placed::new(&placed.name(), &replicas));
    }
    Ok(Plan::new(moves))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::topics::Partition;

    fn placed(number: i32, replicas: &[i32]) -> Placed {
        let replicas: Vec<BrokerId> = replicas.iter().copied().map(BrokerId).collect();
        Placed::new(&TopicPartition::new("t", number), &replicas)
    }

    fn brokers(racks: &[(i32, &str)]) -> BTreeMap<BrokerId, String> {
        racks.iter().map(|(id, rack)| (BrokerId(*id), (*rack).to_owned())).collect()
    }

    #[test]
    fn replicas_go_to_another_rack_and_to_the_least_loaded_broker() {
        let present = [placed(0, &[1, 2]), placed(1, &[3, 1]), placed(2, &[3, 4])];
        let others = brokers(&[(2, "a"), (3, "b"), (4, "b"), (5, "a")]);
        let candidates = others.keys().copied().collect();
        let plan = plan_moves(BrokerId(1), &present, &candidates, &others).unwrap();
        let replicas: Vec<&[i32]> = plan.partitions.iter().map(|p| &p.replicas[..]).collect();
        assert_eq!(replicas, [&[4, 2][..], &[3, 5]]);
    }

    #[test]
    fn the_rack_of_a_replica_on_a_cordoned_broker_counts_as_used() {
        let racks = brokers(&[(2, "a"), (3, "a"), (4, "b")]);
        let candidates = [BrokerId(3), BrokerId(4)].into();
        let plan = plan_moves(BrokerId(1), &[placed(0, &[1, 2])], &candidates, &racks).unwrap();
        assert_eq!(plan.partitions[0].replicas, [4, 2]);
    }

    fn topic(partitions: Vec<(i32, &[i32])>) -> Topic {
        let partitions = (0..).zip(partitions).map(|(partition_index, (leader_id, replicas))| {
            let replica_nodes = replicas.to_vec();
            Partition { partition_index, leader_id, replica_nodes, ..Partition::default() }
        });
        Topic { name: Some("t".into()), partitions: partitions.collect(), ..Topic::default() }
    }

    #[test]
    fn a_replica_that_is_being_moved_away_still_counts() {
        let topic = topic(vec![(1, &[2, 1]), (3, &[3])]);
        let moving = OngoingReassignment {
            partition: TopicPartition::new("t", 0),
            replicas: vec![BrokerId(2), BrokerId(1)],
            adding: vec![BrokerId(2)],
            removing: vec![BrokerId(1)],
        };
        let replicas = BrokerReplicas::new(BrokerId(1), &[topic], vec![moving]);
        assert_eq!(replicas.held, [TopicPartition::new("t", 0)]);
        assert_eq!(replicas.targets, [placed(0, &[2]), placed(1, &[3])]);
        assert!(replicas.can_be_copied(BrokerId(1)).is_ok());
    }

    #[test]
    fn partitions_without_a_leader_cannot_be_moved() {
        let replicas =
            BrokerReplicas::new(BrokerId(1), &[topic(vec![(-1, &[1]), (-1, &[3])])], vec![]);
        let refused = replicas.can_be_copied(BrokerId(1)).unwrap_err().to_string();
        assert!(
            refused.contains("1 of its partitions have no leader to copy from: t-0;"),
            "{refused}"
        );
    }

    #[test]
    fn without_another_broker_nothing_is_moved() {
        let present = [placed(0, &[1, 2])];
        assert!(
            plan_moves(BrokerId(1), &present, &[BrokerId(2)].into(), &BTreeMap::new()).is_err()
        );
    }
}
