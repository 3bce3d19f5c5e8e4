//! Waits for a group's progress, and removes its members.

use std::time::Duration;

use ottla_client::admin::{Admin, GroupDescription, GroupMember};
use ottla_common::kafka_client::ClientError;
use ottla_operations::lag::{Lags, Offsets};
use ottla_operations::why::{self, Subject, Verdict, WhyOptions};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::leave_group::LeaveGroupRequest;
use ottla_protocol::messages::leave_group::request::MemberIdentity;
use ottla_protocol::messages::share_group_heartbeat::ShareGroupHeartbeatRequest;
use ottla_protocol::messages::streams_group_heartbeat::StreamsGroupHeartbeatRequest;
use serde::Deserialize;

use super::Operations;
use super::waiting::{TimeoutMs, Wait};
use crate::error::ControlError;

/// The member epoch of a heartbeat that leaves the group.
const LEAVING: i32 = -1;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WaitAssigned {
    group: String,
    members: Option<usize>,
    #[serde(default)]
    timeout_ms: TimeoutMs,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WaitConsumed {
    group: String,
    topics: Vec<String>,
    #[serde(default)]
    timeout_ms: TimeoutMs,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Evict {
    group: String,
}

impl Operations {
    /// Returns once the members would receive a record that is written next.
    pub(crate) async fn wait_assigned(&self, wanted: WaitAssigned) -> Result<(), ControlError> {
        let (group, wait) = (&wanted.group, Wait::new(wanted.timeout_ms));
        loop {
            let paused = match self.unassigned(group, wanted.members.unwrap_or(1)).await {
                Ok(None) => return Ok(()),
                Ok(Some(state)) => wait.pause(format!("group {group:?} {state}")).await,
                Err(error) => wait.pause_after(error).await,
            };
            if let Err(error) = paused {
                return Err(self.explained(error, group).await);
            }
        }
    }

    /// What keeps a group from being assigned, if anything.
    async fn unassigned(&self, group: &str, members: usize) -> Result<Option<String>, ClientError> {
        let admin = self.admin().await?;
        let described = admin.describe_group(group).await?;
        if described.members.len() < members {
            return Ok(Some(format!("has {} of {members} members", described.members.len())));
        }
        if described.state != "Stable" {
            return Ok(Some(format!("is in the state {}", described.state)));
        }
        if described.members.iter().all(|member| member.assignment.is_empty()) {
            return Ok(Some("has no partitions: do its topics exist?".to_owned()));
        }
        // Without a committed offset, a member may start at the end, which it looks up only now.
        let committed = Lags::of(admin, group).await?.committed;
        let readers = self.readers.lock();
        let has_no_position = |member: &GroupMember| {
            let mut assigned = member.assignment.iter();
            let name = assigned.find(|name| {
                !committed.contains_key(name)
                    && !readers.has_fetched(&member.client_id, group, name)
            })?;
            Some(format!("has assigned {name} to {:?}, which has not fetched it", member.client_id))
        };
        Ok(described.members.iter().find_map(has_no_position))
    }

    /// Returns once the group has committed all records that the topics have.
    pub(crate) async fn wait_consumed(&self, wanted: WaitConsumed) -> Result<(), ControlError> {
        if wanted.topics.is_empty() {
            return Err(ControlError::Invalid("name at least one topic".to_owned()));
        }
        let (group, wait) = (&wanted.group, Wait::new(wanted.timeout_ms));
        for topic in &wanted.topics {
            loop {
                self.settle(topic, &wait).await?;
                let paused = match self.unconsumed(group, topic).await {
                    Ok(None) => break,
                    Ok(Some(state)) => wait.pause(format!("group {group:?} {state}")).await,
                    Err(error) => wait.pause_after(error).await,
                };
                if let Err(error) = paused {
                    return Err(self.explained(error, group).await);
                }
            }
        }
        Ok(())
    }

    /// What a group has not committed of a topic, if anything.
    async fn unconsumed(&self, group: &str, topic: &str) -> Result<Option<String>, ClientError> {
        let (admin, names) = (self.admin().await?, self.partitions(topic).await?);
        let begun = Lags::of(admin, group).await?;
        let others = names.iter().filter(|name| !begun.committed.contains_key(name));
        let others =
            Lags::between(admin, others.map(|name| (name.clone(), 0)).collect::<Offsets>()).await;
        let mut behind = Vec::new();
        for name in &names {
            match begun.lag(name).or_else(|| others.lag(name)) {
                Some(0) => {}
                Some(lag) => behind.push(format!("{lag} in {name}")),
                None => return Ok(Some(format!("has an unknown lag: {name} is unavailable"))),
            }
        }
        Ok((!behind.is_empty()).then(|| format!("has uncommitted records: {}", behind.join(", "))))
    }

    /// Adds to a timeout what `ottla why group` finds.
    async fn explained(&self, error: ControlError, group: &str) -> ControlError {
        let (ControlError::TimedOut(text), Ok(admin)) = (&error, self.admin().await) else {
            return error;
        };
        let described = admin.describe_group(group).await;
        if described.is_err_and(|error| error.code() == Some(ErrorCode::GroupIdNotFound)) {
            let hint = "No consumer has joined this group, or committed offsets for it.";
            return ControlError::TimedOut(format!("{text}\n{hint}"));
        }
        let options = WhyOptions {
            patience: Duration::from_secs(1),
            watch: Duration::from_millis(500),
            ..WhyOptions::default()
        };
        let answer = why::explain(admin, &Subject::Group(group.to_owned()), &options).await;
        // Where it cannot tell, its advice is about permissions and other clusters.
        if answer.verdict != Verdict::Problem {
            return error;
        }
        let finding = answer.finding;
        let mut lines = vec![text.clone(), finding.sentence];
        lines.extend(finding.evidence.iter().map(|fact| format!("- {}", fact.text)));
        lines.extend(finding.next_step);
        ControlError::TimedOut(lines.join("\n"))
    }

    /// Removes all members of a group, and returns their number.
    pub(crate) async fn evict(&self, wanted: Evict) -> Result<usize, ControlError> {
        let admin = self.admin().await?;
        let group = admin.describe_group(&wanted.group).await?;
        let mut evicted = 0;
        for member in &group.members {
            evicted += usize::from(remove(admin, &group, &member.id).await?);
        }
        Ok(evicted)
    }

    /// Returns false if the group has no such member.
    pub(crate) async fn evict_member(
        &self,
        group: &str,
        member: &str,
    ) -> Result<bool, ClientError> {
        let admin = self.admin().await?;
        match admin.describe_group(group).await {
            Ok(group) if group.members.iter().any(|known| known.id == member) => {
                remove(admin, &group, member).await
            }
            Err(error) if error.code() != Some(ErrorCode::GroupIdNotFound) => Err(error),
            _ => Ok(false),
        }
    }
}

/// Leaves the group in the member's name, which has the effect of an expired session.
async fn remove(
    admin: &Admin,
    group: &GroupDescription,
    member: &str,
) -> Result<bool, ClientError> {
    let attempt = || async {
        let connection = admin.cluster().connection(admin.group_coordinator(&group.id).await?);
        let connection = connection.await?;
        let (group_id, member_id) = (group.id.as_str().into(), member.into());
        let code = match group.kind {
            "share" => {
                let request = ShareGroupHeartbeatRequest {
                    group_id,
                    member_id,
                    member_epoch: LEAVING,
                    ..Default::default()
                };
                connection.send(&request).await?.error_code
            }
            "streams" => {
                let request = StreamsGroupHeartbeatRequest {
                    group_id,
                    member_id,
                    member_epoch: LEAVING,
                    ..Default::default()
                };
                connection.send(&request).await?.error_code
            }
            _ => {
                let reason = Some("evicted by a test".into());
                let members = vec![MemberIdentity { member_id, reason, ..Default::default() }];
                let request = LeaveGroupRequest { group_id, members, ..Default::default() };
                let response = connection.send(&request).await?;
                response.members.first().map_or(response.error_code, |member| member.error_code)
            }
        };
        match ErrorCode::from_code(code) {
            ErrorCode::UnknownMemberId => Ok(false),
            code => {
                let subject = || format!("evicting a member of group {:?}", group.id);
                ClientError::check(subject, code, None::<&str>).map(|()| true)
            }
        }
    };
    admin.cluster().retry(attempt).await
}
