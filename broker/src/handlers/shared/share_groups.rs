//! Carries out the changes that share groups decide for their state: asks the share coordinators,
//! then gives the group the outcome.

use std::sync::Arc;

use ottla_groups::decision::GroupError;
use ottla_groups::share::state::{StateChange, StateWork};
use ottla_metadata::features::SHARE_VERSION;
use ottla_protocol::ErrorCode;
use ottla_protocol::wire::KafkaString;
use tokio::task::JoinHandle;

use super::authorization::{Operation, Resource};
use super::context::{Context, Parts};
use super::groups::committed;
use crate::groups::partition_of;

/// A result for each partition of a change, or the error of all.
pub(crate) type ChangeResults = Result<Vec<Result<(), ErrorCode>>, GroupError>;

/// A change that is under way. It finishes whether or not anyone waits for it.
pub(crate) struct RunningChange(JoinHandle<Option<ChangeResults>>);

impl RunningChange {
    pub(crate) async fn results(self) -> ChangeResults {
        // The broker is stopping.
        self.0.await.ok().flatten().unwrap_or_else(|| Err(ErrorCode::NotCoordinator.into()))
    }
}

impl Context {
    /// The first checks of a request to a share group.
    pub(crate) fn admit_to_share_group(
        &self,
        operation: Operation,
        group_id: &str,
    ) -> Result<(), ErrorCode> {
        if self.image.features.level(SHARE_VERSION) < 1 {
            return Err(ErrorCode::UnsupportedVersion);
        }
        match self.is_authorized(operation, Resource::Group(group_id)) {
            true => Ok(()),
            false => Err(ErrorCode::GroupAuthorizationFailed),
        }
    }

    /// Begins a change whose records are committed.
    pub(crate) fn change_share_state(&self, group_id: &str, change: StateChange) -> RunningChange {
        let changing = carry_out(self.parts.clone(), group_id.into(), change);
        RunningChange(self.parts.in_background(changing))
    }
}

async fn carry_out(parts: Arc<Parts>, id: KafkaString, change: StateChange) -> ChangeResults {
    let state = &parts.share.state;
    let results = match &change.work {
        StateWork::Initialize(offsets) => state.initialize(&id, change.epoch, offsets).await,
        StateWork::Delete(partitions) => state.delete(&id, partitions).await,
    };
    if let Some(error) = results.iter().find_map(|result| result.err()) {
        tracing::warn!(group = %id, %error, "cannot change the state of a share group");
    }
    let recording = partition_of(&parts.groups, &id).and_then(|partition| {
        parts
            .groups
            .write(partition, |it, turn| it.share_state_changed(&id, &change, &results, turn))
    });
    committed(recording).await?;
    Ok(results)
}

/// The code and the message of a result.
pub(crate) fn code_and_message(error: Option<&GroupError>) -> (i16, Option<KafkaString>) {
    let Some(GroupError { code, message }) = error else { return (0, None) };
    let standard = match code {
        ErrorCode::NonEmptyGroup => Some("The group is not empty."),
        ErrorCode::UnknownTopicOrPartition => {
            Some("This server does not host this topic-partition.")
        }
        ErrorCode::TopicAuthorizationFailed => Some(Resource::Topic("").denial().1),
        ErrorCode::GroupAuthorizationFailed => Some(Resource::Group("").denial().1),
        _ => None,
    };
    (code.code(), message.as_deref().or(standard).map(Into::into))
}
