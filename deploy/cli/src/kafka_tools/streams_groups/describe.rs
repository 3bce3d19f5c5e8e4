//! `kafka-streams-groups --describe`: prints a group's lag, its members with their tasks
//! (`--members`) or its state (`--state`).

use std::collections::BTreeSet;

use ottla_client::admin::{Admin, GroupDescription, MemberTasks};
use ottla_client::cluster::EARLIEST_TIMESTAMP;
use ottla_common::types::TopicPartition;
use ottla_operations::lag::{end_offsets, offsets_now};

use crate::kafka_tools::consumer_groups::describe::{
    coordinator_address, names, or_dash, print_columns, print_state,
};
use crate::kafka_tools::consumer_groups::print_error;
use crate::kafka_tools::group_tools::GroupFlags;
use crate::partitions::warn_of_failures;

pub(super) async fn run(flags: &GroupFlags, admin: &Admin, id: &str) -> anyhow::Result<()> {
    let group = admin.describe_streams_group(id).await?;
    if flags.state.is_some() {
        state(admin, &group, flags.verbose)
    } else if group.members.is_empty() {
        // Kafka's tool prints nothing then.
        eprintln!("Streams group '{id}' has no active members.");
        Ok(())
    } else if flags.members {
        members(&group, flags.verbose)
    } else {
        offsets(admin, &group, flags.verbose).await
    }
}

fn state(admin: &Admin, group: &GroupDescription, verbose: bool) -> anyhow::Result<()> {
    if group.state == "Empty" {
        print_error(format_args!("Streams group '{}' has no active members.", group.id))?;
    }
    let coordinator = format!("{} ({})", coordinator_address(admin, group), group.coordinator);
    print_state(group, coordinator, "ASSIGNOR", vec![15, 25, 15, 25, 0], verbose)
}

/// `ACTIVE: 0:[0,1]; 1:[2]; STANDBY: 0:[2]; `.
fn tasks_text(tasks: &MemberTasks, prefix: &str) -> String {
    let mut text = String::new();
    let roles = [("ACTIVE", &tasks.active), ("STANDBY", &tasks.standby), ("WARMUP", &tasks.warmup)];
    for (role, tasks) in roles.into_iter().filter(|(_, tasks)| !tasks.is_empty()) {
        text += &format!("{prefix}{role}: ");
        for ids in tasks {
            let numbers: Vec<String> = ids.partitions.iter().map(i32::to_string).collect();
            text += &format!("{}:[{}]; ", ids.subtopology, numbers.join(","));
        }
    }
    text
}

fn members(group: &GroupDescription, verbose: bool) -> anyhow::Result<()> {
    let mut head = names(&["GROUP", "MEMBER", "PROCESS", "CLIENT-ID", "ASSIGNMENTS"]);
    let mut least = vec![15, 15, 15, 15, 0];
    if verbose {
        let more = ["TARGET-ASSIGNMENT-EPOCH", "TOPOLOGY-EPOCH", "MEMBER", "MEMBER-PROTOCOL"];
        head.splice(1..2, names(&more));
        head.insert(5, "MEMBER-EPOCH".to_owned());
        least.splice(1..2, [25, 15, 15, 15, 15]);
    }
    let mut rows = vec![head];
    for member in &group.members {
        let Some(streams) = &member.streams else { continue };
        let mut cells = vec![group.id.clone()];
        let mut tasks = tasks_text(&streams.tasks, "");
        if verbose {
            cells.push(or_dash(group.assignment_epoch));
            cells.push(or_dash(group.topology.as_ref().map(|topology| topology.epoch)));
        }
        cells.push(member.id.clone());
        if verbose {
            cells.push(if streams.is_classic { "classic" } else { "streams" }.to_owned());
            cells.push(or_dash(member.epoch));
            tasks += &tasks_text(&streams.target, "TARGET-");
        }
        cells.extend([streams.process_id.clone(), member.client_id.clone(), tasks]);
        rows.push(cells);
    }
    print_columns(&rows, &least)
}

/// Of the partitions of source topics that active tasks read.
async fn offsets(admin: &Admin, group: &GroupDescription, verbose: bool) -> anyhow::Result<()> {
    let sources = group.topology.as_ref().map(|it| it.source_topics()).unwrap_or_default();
    let assigned = group.members.iter().flat_map(|member| &member.assignment);
    let read: BTreeSet<&TopicPartition> =
        assigned.filter(|name| sources.contains(&*name.topic)).collect();
    let partitions: Vec<TopicPartition> = read.into_iter().cloned().collect();
    let committed = admin.group_offsets(&group.id).await?;
    let (starts, _) = offsets_now(admin, &partitions, EARLIEST_TIMESTAMP).await;
    let (ends, failures) = end_offsets(admin, &partitions).await;
    warn_of_failures(&format!("the lag of group {}", group.id), &failures);
    let mut head = names(&["GROUP", "TOPIC", "PARTITION", "OFFSET-LAG"]);
    let mut least = vec![15, 15, 10, 0];
    if verbose {
        head.splice(3..3, names(&["CURRENT-OFFSET", "LEADER-EPOCH", "LOG-END-OFFSET"]));
        least.splice(3..4, [15, 15, 15, 15]);
    }
    let mut rows = vec![head];
    for name in &partitions {
        let (at, end) = (committed.get(name), ends.get(name).copied());
        let offset = at.map(|at| at.offset);
        let from = offset.or(starts.get(name).copied());
        let mut cells = vec![group.id.clone(), name.topic.to_string(), name.partition.to_string()];
        if verbose {
            let epoch = at.and_then(|at| at.leader_epoch);
            cells.extend([or_dash(offset), or_dash(epoch), or_dash(end)]);
        }
        cells.push(or_dash(end.zip(from).map(|(end, from)| end - from)));
        rows.push(cells);
    }
    print_columns(&rows, &least)
}

#[cfg(test)]
mod tests {
    use ottla_client::admin::TaskIds;

    use super::*;

    #[test]
    fn tasks_are_listed_by_role_and_subtopology() {
        let ids = |id: &str, partitions| TaskIds { subtopology: id.to_owned(), partitions };
        let tasks = MemberTasks {
            active: vec![ids("0", vec![0, 1]), ids("1", vec![2])],
            standby: vec![ids("0", vec![2])],
            warmup: Vec::new(),
        };
        assert_eq!(tasks_text(&tasks, ""), "ACTIVE: 0:[0,1]; 1:[2]; STANDBY: 0:[2]; ");
    }
}
