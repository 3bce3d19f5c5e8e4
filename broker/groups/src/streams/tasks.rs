//! Sets of tasks, and the offsets that members report for the state on their disks.

use std::collections::BTreeMap;

use ottla_protocol::messages::streams_group_heartbeat::StreamsGroupHeartbeatRequest;
use ottla_protocol::messages::streams_group_heartbeat::request::TaskOffset;
use ottla_protocol::wire::KafkaString;

use super::layout::Layout;
use crate::membership::progress::{Partitions, add_partitions};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TaskRole {
    Active,
    Standby,
    /// Never assigned here, but an adopted group may have such tasks.
    Warmup,
}

/// A role and the id of a subtopology.
pub type TaskKey = (TaskRole, KafkaString);

pub type Tasks = Partitions<TaskKey>;

/// The subtopologies of one role in a map by [`TaskKey`].
pub(super) fn in_role<V>(
    tasks: &BTreeMap<TaskKey, V>,
    role: TaskRole,
) -> impl Iterator<Item = (&KafkaString, &V)> {
    tasks.iter().filter(move |((has, _), _)| *has == role).map(|((_, id), value)| (id, value))
}

/// The tasks that a member reports as owned; `None` if it does not report them.
pub(super) fn owned_tasks(request: &StreamsGroupHeartbeatRequest) -> Option<Tasks> {
    let mut owned = Tasks::new();
    for (role, list) in [
        (TaskRole::Active, &request.active_tasks),
        (TaskRole::Standby, &request.standby_tasks),
        (TaskRole::Warmup, &request.warmup_tasks),
    ] {
        for ids in list.as_ref()? {
            add_partitions(&mut owned, (role, ids.subtopology_id.clone()), &ids.partitions);
        }
    }
    Some(owned)
}

/// For each task, the sum of the offsets of its changelogs.
pub(super) type TaskOffsets = BTreeMap<(KafkaString, i32), i64>;

#[derive(Clone, Debug, Default)]
pub(super) struct ReportedOffsets {
    /// How far the member's state is.
    pub offsets: TaskOffsets,
    /// How far the changelogs are.
    pub end_offsets: TaskOffsets,
}

impl ReportedOffsets {
    /// Takes the lists that a request has. Tasks that do not exist are left out, which bounds them.
    pub(super) fn update(&mut self, request: &StreamsGroupHeartbeatRequest, layout: &Layout) {
        let replace = |known: &mut TaskOffsets, sent: &Option<Vec<TaskOffset>>| {
            let Some(sent) = sent else { return };
            known.clear();
            for task in sent {
                if let Some((id, count)) = layout.task_counts.get_key_value(&task.subtopology_id)
                    && (0..*count).contains(&task.partition)
                {
                    known.insert((id.clone(), task.partition), task.offset);
                }
            }
        };
        replace(&mut self.offsets, &request.task_offsets);
        replace(&mut self.end_offsets, &request.task_end_offsets);
    }
}
