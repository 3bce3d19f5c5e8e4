//! The throttles of a reassignment, between brokers (KIP-73) and between log directories (KIP-113):
//! set when it starts, removed when it is complete.

use std::collections::{BTreeMap, BTreeSet};

use ottla_common::kafka_client::ClientError;
use ottla_common::types::BrokerId;

use super::plan::{Placed, Plan};
use super::{is_moving, log_dirs};
use crate::topics::described;
use ottla_client::admin::{Admin, ConfigChange, ConfigResource, OngoingReassignment};

/// Configs of a broker: bytes per second that it sends and fetches of throttled replicas.
const RATES: [&str; 2] =
    ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];

/// Config of a broker: bytes per second that it copies between its log directories.
const LOG_DIRS_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

/// Configs of a topic: its throttled replicas, as leaders and as followers.
const REPLICAS: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

/// For each topic, the replicas that send and those that fetch during a plan, as `partition:broker`
/// and in the order of [`REPLICAS`]. `present` is the current assignment of the plan's partitions.
/// Every current replica counts as a sender, since it may become the leader.
fn replicas_of(plan: &Plan, present: &Plan) -> BTreeMap<String, [BTreeSet<String>; 2]> {
    let now: BTreeMap<_, _> = present.partitions.iter().map(|held| (held.name(), held)).collect();
    let mut topics: BTreeMap<String, [BTreeSet<String>; 2]> = BTreeMap::new();
    for placed in &plan.partitions {
        let Some(held) = now.get(&placed.name()) else { continue };
        let named = |replicas: &[i32]| -> BTreeSet<String> {
            replicas.iter().map(|broker| format!("{}:{broker}", placed.partition)).collect()
        };
        let joining = |broker: &&i32| !held.replicas.contains(broker);
        let joining: Vec<i32> = placed.replicas.iter().filter(joining).copied().collect();
        let [senders, fetchers] = topics.entry(placed.topic.clone()).or_default();
        senders.extend(named(&held.replicas));
        fetchers.extend(named(&joining));
    }
    topics
}

/// Adds the moves that are in progress in the same topics. Each list replaces the topic's config,
/// and without them they would lose their throttle.
fn add_ongoing(
    topics: &mut BTreeMap<String, [BTreeSet<String>; 2]>,
    ongoing: &[OngoingReassignment],
) {
    for OngoingReassignment { partition, replicas, adding, .. } in ongoing {
        let Some([senders, fetchers]) = topics.get_mut(&*partition.topic) else { continue };
        for broker in replicas {
            let side = if adding.contains(broker) { &mut *fetchers } else { &mut *senders };
            side.insert(format!("{}:{broker}", partition.partition));
        }
    }
}

/// The brokers with replicas of a plan, before or after it.
fn brokers_of(plan: &Plan, present: &Plan) -> BTreeSet<BrokerId> {
    let replicas = |placed: &Placed| placed.replicas.clone();
    let all = plan.partitions.iter().chain(&present.partitions).flat_map(replicas);
    all.map(BrokerId).collect()
}

async fn alter(
    admin: &Admin,
    changes: Vec<(ConfigResource, Vec<ConfigChange>)>,
) -> Result<(), ClientError> {
    let results = admin.incremental_alter_configs(&changes, false).await?;
    results.into_iter().try_for_each(|(_, result)| result)
}

/// Changes the configs of these brokers, or of all, as far as they are running: only a broker
/// itself takes its configs. Returns the running brokers.
async fn alter_brokers(
    admin: &Admin,
    only: Option<&BTreeSet<BrokerId>>,
    changes: &[ConfigChange],
) -> Result<Vec<BrokerId>, ClientError> {
    let altered = admin.cluster().ask_all(|id| async move {
        if only.is_some_and(|only| !only.contains(&id)) {
            return Ok(());
        }
        alter(admin, vec![(ConfigResource::broker(id), changes.to_vec())]).await
    });
    Ok(altered.await?.into_iter().map(|(id, ())| id).collect())
}

/// A list that is too long for a config names all replicas of the topic instead.
fn list_of(replicas: BTreeSet<String>) -> String {
    let list = replicas.into_iter().collect::<Vec<_>>().join(",");
    if i16::try_from(list.len()).is_ok() { list } else { "*".to_owned() }
}

/// Limits the bytes per second that each broker sends, and fetches, for a plan. Call it before the
/// plan starts.
pub async fn set(
    admin: &Admin,
    plan: &Plan,
    present: &Plan,
    bytes_per_second: u64,
) -> Result<(), ClientError> {
    let mut topics = replicas_of(plan, present);
    add_ongoing(&mut topics, &admin.list_partition_reassignments().await?);
    let topics = topics.into_iter().map(|(topic, sides)| {
        let lists = sides.map(list_of);
        let changes = REPLICAS.into_iter().zip(lists);
        let changes = changes.map(|(key, list)| ConfigChange::set(key, list)).collect();
        (ConfigResource::topic(topic), changes)
    });
    let rates = || RATES.map(|key| ConfigChange::set(key, bytes_per_second.to_string())).to_vec();
    alter_brokers(admin, Some(&brokers_of(plan, present)), &rates()).await?;
    // Last, since rates alone throttle nothing.
    alter(admin, topics.collect()).await
}

/// Limits the bytes per second that each broker copies to the log directories of a plan. Call it
/// before the plan starts.
pub async fn set_for_log_dirs(
    admin: &Admin,
    plan: &Plan,
    bytes_per_second: u64,
) -> Result<(), ClientError> {
    let mut brokers = BTreeSet::new();
    brokers.extend(plan.wanted_dirs().keys().map(|replica| replica.broker));
    let rate = || vec![ConfigChange::set(LOG_DIRS_RATE, bytes_per_second.to_string())];
    alter_brokers(admin, Some(&brokers), &rate()).await.map(drop)
}

/// Removes the throttles from all live brokers and from the topics of the plan, and returns the
/// brokers. Does nothing while any reassignment is in progress, since a broker has one throttle for
/// all of them, or while a replica of the plan is on its way to another log directory.
pub async fn clear_if_idle(
    admin: &Admin,
    plan: &Plan,
) -> Result<Option<Vec<BrokerId>>, ClientError> {
    if is_moving(admin).await? {
        return Ok(None);
    }
    // A broker that is down must not keep the throttles of a cancelled plan in place.
    let moves = log_dirs::progress(admin, &plan.wanted_dirs()).await.unwrap_or_default();
    if moves.iter().any(log_dirs::DirectoryMove::is_moving) {
        return Ok(None);
    }
    let none =
        |keys: &[&str]| -> Vec<_> { keys.iter().copied().map(ConfigChange::delete).collect() };
    let rates = [RATES.as_slice(), &[LOG_DIRS_RATE]].concat();

    let (topics, _) = described(admin, &plan.topics()).await?;
    let topics = topics.into_iter().filter_map(|topic| topic.name);
    let of_topics = topics.map(|topic| (ConfigResource::topic(topic.as_str()), none(&REPLICAS)));
    alter(admin, of_topics.collect()).await?;
    alter_brokers(admin, None, &none(&rates)).await.map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_common::types::TopicPartition;

    fn plan(replicas: &[i32]) -> Plan {
        let replicas: Vec<_> = replicas.iter().copied().map(BrokerId).collect();
        Plan::new(vec![Placed::new(&TopicPartition::new("orders", 4), &replicas)])
    }

    #[test]
    fn a_move_in_progress_keeps_its_throttle() {
        let mut topics = replicas_of(&plan(&[1]), &plan(&[1]));
        let ongoing = OngoingReassignment {
            partition: TopicPartition::new("orders", 0),
            replicas: vec![BrokerId(1), BrokerId(2)],
            adding: vec![BrokerId(2)],
            removing: Vec::new(),
        };
        add_ongoing(&mut topics, &[ongoing]);
        let [senders, fetchers] = &topics["orders"];
        assert!(senders.contains("0:1") && fetchers.contains("0:2"));
    }

    #[test]
    fn a_list_of_thousands_of_replicas_becomes_a_star() {
        let list = |count: i32| list_of((0..count).map(|number| format!("{number}:1")).collect());
        assert_eq!([list(2), list(6000)], ["0:1,1:1", "*"]);
    }

    #[test]
    fn present_replicas_send_and_new_ones_fetch() {
        let (plan, present) = (plan(&[2, 3, 4]), plan(&[1, 2]));
        let [senders, fetchers] = &replicas_of(&plan, &present)["orders"];
        assert_eq!(senders.iter().map(String::as_str).collect::<Vec<_>>(), ["4:1", "4:2"]);
        assert_eq!(fetchers.iter().map(String::as_str).collect::<Vec<_>>(), ["4:3", "4:4"]);
        let brokers: Vec<i32> = brokers_of(&plan, &present).iter().map(|id| id.0).collect();
        assert_eq!(brokers, [1, 2, 3, 4]);
    }
}
