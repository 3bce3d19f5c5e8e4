//! The shop's consumer groups. Three keep up. `fraud-check` is stuck at a record that it cannot
//! decode, and `warehouse-export` has no members.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ottla_client::admin::Admin;
use ottla_client::cluster::Isolation;
use ottla_client::consumer::{Consumer, ConsumerOptions, FetchedPartition, OffsetReset, Position};
use ottla_client::membership::{GroupProtocol, HeartbeatResult, Membership, MembershipOptions};
use ottla_common::clock::wall_time_ms;
use ottla_common::types::TopicPartition;
use ottla_protocol::records::RecordLimits;

use super::topics::{INVENTORY, ORDERS, PAGE_VIEWS, PAYMENTS};
use super::{Access, RESTART_DELAY};

/// How often a member commits, sends a heartbeat, and tries a bad record again.
const ROUND: Duration = Duration::from_secs(3);

/// After this time somebody skips the bad record, long before retention would.
const GIVE_UP_MS: i64 = 30 * 60_000;

const STUCK_GROUP: &str = "fraud-check";

struct ReaderGroup {
    name: &'static str,
    topic: &'static str,
    protocol: GroupProtocol,
    members: usize,
}

const GROUPS: [ReaderGroup; 4] = [
    ReaderGroup { name: "billing", topic: ORDERS, protocol: GroupProtocol::Classic, members: 2 },
    ReaderGroup { name: STUCK_GROUP, topic: ORDERS, protocol: GroupProtocol::Classic, members: 1 },
    ReaderGroup {
        name: "shipping",
        topic: PAYMENTS,
        protocol: GroupProtocol::Consumer,
        members: 1,
    },
    ReaderGroup {
        name: "analytics",
        topic: PAGE_VIEWS,
        protocol: GroupProtocol::Consumer,
        members: 3,
    },
];

pub(super) async fn abandon_export(admin: &Admin) -> anyhow::Result<()> {
    let offsets = [(TopicPartition::new(INVENTORY, 0), 100)].into();
    let results = admin.set_group_offsets("warehouse-export", &offsets).await?;
    Ok(results.into_iter().try_for_each(|(_, result)| result)?)
}

pub(super) async fn run(access: &Access) {
    let members = GROUPS.iter().flat_map(|group| (1..=group.members).map(move |it| (group, it)));
    let running = members.map(|(group, number)| async move {
        let client_id = format!("{}-{number}", group.name);
        while read(access, group, &client_id).await.is_err() {
            tokio::time::sleep(RESTART_DELAY).await;
        }
    });
    join_all(running).await;
}

/// Runs one member until it fails.
async fn read(access: &Access, group: &ReaderGroup, client_id: &str) -> anyhow::Result<()> {
    let cluster = access.connect(client_id).await?;
    let admin = Admin::new(cluster.clone());
    let coordinator = cluster.retry(|| admin.group_coordinator(group.name)).await?;
    let connection = cluster.own_connection(coordinator).await?;
    let options = MembershipOptions {
        // A static member takes its place again at once when the demo is restarted.
        instance_id: (group.protocol == GroupProtocol::Classic).then(|| client_id.to_owned()),
        ..MembershipOptions::new(group.name, vec![group.topic.to_owned()], group.protocol)
    };
    let mut member = Membership::new(cluster.clone(), connection, options);
    let options = ConsumerOptions {
        isolation: Isolation::ReadCommitted,
        reset: OffsetReset::Earliest,
        fetch_max_wait_ms: 2000,
        ..ConsumerOptions::default()
    };
    let mut reader = Reader {
        consumer: Consumer::new(cluster, options),
        is_strict: group.name == STUCK_GROUP,
        stuck: BTreeMap::new(),
    };
    let mut change = HeartbeatResult::Rejoin;
    loop {
        if change == HeartbeatResult::Rejoin {
            member.join().await?;
        }
        if change != HeartbeatResult::Steady {
            reader.assign(&member).await?;
        }
        let offsets = reader.round().await?;
        if !offsets.is_empty() {
            // A commit fails during a rebalance, which the next heartbeat reports.
            let _ = member.commit(&offsets).await;
        }
        change = member.heartbeat().await?;
    }
}

struct Reader {
    consumer: Consumer,
    /// Whether it stops at a record without a schema.
    is_strict: bool,
    /// The offsets of such records.
    stuck: BTreeMap<TopicPartition, i64>,
}

impl Reader {
    async fn assign(&mut self, member: &Membership) -> anyhow::Result<()> {
        self.stuck.clear();
        let mut revoked: Vec<TopicPartition> = self.consumer.assignment().cloned().collect();
        revoked.retain(|partition| !member.assignment().contains(partition));
        revoked.iter().for_each(|partition| self.consumer.unassign(partition));
        let committed = member.committed().await?;
        for partition in member.assignment() {
            if !self.consumer.assignment().any(|assigned| assigned == partition) {
                let position = committed.get(partition).copied().map(Position::Offset);
                self.consumer.assign(partition.clone(), position.unwrap_or(Position::Earliest));
            }
        }
        Ok(())
    }

    /// Reads for a while, and returns the offsets to commit.
    async fn round(&mut self) -> anyhow::Result<BTreeMap<TopicPartition, i64>> {
        for (partition, offset) in std::mem::take(&mut self.stuck) {
            self.consumer.assign(partition, Position::Offset(offset));
        }
        let deadline = Instant::now() + ROUND;
        while let Some(left) = deadline.checked_duration_since(Instant::now()) {
            for fetched in self.consumer.poll(left).await? {
                let is_new = self.is_strict && !self.stuck.contains_key(&fetched.partition);
                if let Some(offset) = is_new.then(|| first_bad_record(&fetched)).flatten() {
                    self.consumer.unassign(&fetched.partition);
                    self.stuck.insert(fetched.partition, offset);
                }
            }
        }
        let positions = self
            .consumer
            .assignment()
            .filter_map(|partition| Some((partition.clone(), self.consumer.position(partition)?)));
        Ok(positions.chain(self.stuck.clone()).collect())
    }
}

fn first_bad_record(fetched: &FetchedPartition) -> Option<i64> {
    let given_up_ms = wall_time_ms() - GIVE_UP_MS;
    let mut records = fetched.records(RecordLimits::default()).flatten();
    let bad = records.find(|record| {
        record.timestamp > given_up_ms
            && record.value.as_ref().is_none_or(|it| !it.starts_with(&[0]))
    });
    bad.map(|record| record.offset)
}
