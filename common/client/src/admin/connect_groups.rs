//! The groups in which the workers of Kafka Connect share their connectors and tasks. They use the
//! classic protocol, with metadata and assignments in a format of their own.

use std::collections::BTreeSet;

use ottla_common::kafka_client::ClientError;
use ottla_protocol::messages::describe_groups::DescribeGroupsRequest;
use ottla_protocol::messages::describe_groups::response::DescribedGroupMember;
use ottla_protocol::wire::{Reader, WireError};

use super::{Admin, check};

/// A connector's name with the ID of a task, or with `None` for the connector itself.
pub type ConnectJob = (String, Option<u32>);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConnectWorker {
    /// `HOST:PORT`, as in Connect's statuses.
    pub id: String,
    pub jobs: BTreeSet<ConnectJob>,
    /// Whether the group holds jobs back, in the hope that the worker that had them returns.
    pub is_waiting: bool,
}

#[derive(Default)]
struct Assignment {
    assigned: BTreeSet<ConnectJob>,
    revoked: BTreeSet<ConnectJob>,
    delay_ms: i32,
}

impl Admin {
    /// The members of a group with the protocol type `connect`. There are none while it rebalances.
    pub async fn connect_workers(&self, group: &str) -> Result<Vec<ConnectWorker>, ClientError> {
        self.with_coordinator(group, |connection, _| async move {
            let request =
                DescribeGroupsRequest { groups: vec![group.into()], ..Default::default() };
            let mut workers = Vec::new();
            for found in connection.send(&request).await?.groups {
                check(&format!("group {group}"), found.error_code, found.error_message.as_ref())?;
                if found.group_state.as_str() == "Stable" {
                    // Anybody may call a protocol `connect`, so another format is no error.
                    let all: Result<_, _> = found.members.into_iter().map(worker).collect();
                    workers = all.unwrap_or_default();
                }
            }
            Ok(workers)
        })
        .await
    }
}

/// From version 1 on, the metadata has the jobs with which the worker has joined, and the
/// assignment only the changes.
fn worker(member: DescribedGroupMember) -> Result<ConnectWorker, WireError> {
    let mut metadata = Reader::new(member.member_metadata);
    let (_version, url, _offset) = (metadata.i16()?, metadata.string(false)?, metadata.i64()?);
    let before = if metadata.remaining() > 0 { metadata.nullable_bytes(false)? } else { None };
    let before = before.map(|it| assignment(Reader::new(it))).transpose()?.unwrap_or_default();
    let changes = assignment(Reader::new(member.member_assignment))?;
    let address = url.split_once("://").map_or(url.as_str(), |(_, rest)| rest);
    Ok(ConnectWorker {
        id: address.trim_end_matches('/').to_owned(),
        jobs: &(&before.assigned - &changes.revoked) | &changes.assigned,
        is_waiting: changes.delay_ms > 0,
    })
}

fn assignment(mut bytes: Reader) -> Result<Assignment, WireError> {
    let (_version, _error) = (bytes.i16()?, bytes.i16()?);
    let (_leader, _leader_url, _offset) =
        (bytes.string(false)?, bytes.string(false)?, bytes.i64()?);
    let assigned = jobs(&mut bytes)?;
    if bytes.remaining() == 0 {
        return Ok(Assignment { assigned, ..Assignment::default() });
    }
    Ok(Assignment { assigned, revoked: jobs(&mut bytes)?, delay_ms: bytes.i32()? })
}

fn jobs(bytes: &mut Reader) -> Result<BTreeSet<ConnectJob>, WireError> {
    let mut jobs = BTreeSet::new();
    // The count of a null array is -1, and so is the task that stands for the connector.
    for _ in 0..bytes.i32()? {
        let name = bytes.string(false)?;
        let tasks = bytes.values::<i32>(false)?;
        jobs.extend(tasks.into_iter().map(|id| (name.to_string(), u32::try_from(id).ok())));
    }
    Ok(jobs)
}
