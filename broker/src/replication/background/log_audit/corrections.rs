//! The two changes that a replica makes to its partition's state because of what its log holds.
//! Both leave the partition without a leader, so that the controller compares the logs.

use ottla_common::cluster_tree::{AwaitedLog, LogPosition, PartitionState, TopicAssignment};
use ottla_common::coordination::client::{Client, CoordinationClientError};
use ottla_common::coordination::protocol::Op;
use ottla_common::types::{BrokerId, TopicPartition, Zxid};
use tracing::warn;

use crate::replication::background::directories::DirectoryVersion;

/// How far a leader epoch is raised above the highest one in a log. Other replicas, clients and
/// transaction markers may know higher ones, from elections after which nothing was written here.
pub(super) const EPOCH_LEAP: i32 = 1000;

pub(super) struct Correction {
    name: TopicPartition,
    topic_czxid: Zxid,
    kind: CorrectionKind,
}

enum CorrectionKind {
    Raise { used: i32 },
    Reclaim { directory: Option<DirectoryVersion>, end: Option<LogPosition> },
}

impl Correction {
    /// Moves the leader epoch beyond `used`, which must never be given out again.
    pub(super) fn raise(name: TopicPartition, topic_czxid: Zxid, used: i32) -> Self {
        Self { name, topic_czxid, kind: CorrectionKind::Raise { used } }
    }

    /// Makes this broker the ISR of a partition that has none, if it has the awaited log.
    /// `directory` is where the start found the log; `end` is `None` if it lacks records.
    pub(super) fn reclaim(
        name: TopicPartition,
        topic_czxid: Zxid,
        directory: Option<DirectoryVersion>,
        end: Option<LogPosition>,
    ) -> Self {
        Self { name, topic_czxid, kind: CorrectionKind::Reclaim { directory, end } }
    }

    /// Does nothing if the state in the tree no longer calls for it.
    pub(super) async fn write(
        self,
        client: Client,
        broker_id: BrokerId,
    ) -> Result<(), CoordinationClientError> {
        let Self { name, topic_czxid, kind } = self;
        let path = PartitionState::path(&name.topic, name.partition);
        loop {
            let Some((data, stat)) = client.get(&path).await? else { return Ok(()) };
            let Ok(mut state) = PartitionState::decode(&data) else { return Ok(()) };
            let topic = TopicAssignment::path(&name.topic);
            let mut ops = vec![Op::Check { path: topic, version: None, czxid: Some(topic_czxid) }];
            let what = match kind {
                CorrectionKind::Raise { used } if state.leader_epoch > used => return Ok(()),
                CorrectionKind::Raise { used } => {
                    (state.leader, state.leader_epoch) = (None, used.saturating_add(EPOCH_LEAP));
                    "the partition's state is older than its log, as after a restore of the \
                     coordinators: raised its leader epoch. The most complete replica will lead"
                }
                CorrectionKind::Reclaim { directory, end } => {
                    let path = AwaitedLog::path(&name.topic, name.partition);
                    let found = client.get(&path).await?;
                    let awaited = found.and_then(|(data, _)| AwaitedLog::decode(&data).ok());
                    let awaited = awaited.filter(|log| log.leader_epoch == state.leader_epoch);
                    let has_members = !state.isr.is_empty() || !state.elr.is_empty();
                    if has_members || !awaited.is_some_and(|log| is_awaited(&log, directory, end)) {
                        return Ok(());
                    }
                    state.isr.push(broker_id);
                    ops.push(Op::Delete { path, version: None });
                    "this broker has the records that the last in-sync replica had: joined the ISR"
                }
            };
            let (data, version) = (state.encode(), Some(stat.version));
            ops.push(Op::SetData { path: path.clone(), data, version });
            match client.multi(ops).await {
                Ok(_) => {
                    warn!(partition = %name, leader_epoch = state.leader_epoch, "{what}");
                    return Ok(());
                }
                Err(error) if error.is_lost_race_behind(1) => {}
                Err(error) => return Err(error),
            }
        }
    }
}

fn is_awaited(
    awaited: &AwaitedLog,
    directory: Option<DirectoryVersion>,
    end: Option<LogPosition>,
) -> bool {
    let is_back = directory.is_some_and(|directory| {
        awaited.directories.get(&directory.id).is_some_and(|last| directory.continues(*last))
    });
    let has_all = awaited.end.zip(end).is_some_and(|(wanted, end)| {
        wanted.offset == 0 || (end.epoch == wanted.epoch && end.offset >= wanted.offset)
    });
    is_back || has_all
}
