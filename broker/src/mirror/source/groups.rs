//! Reads the groups that one broker of a source coordinates, with their committed offsets.

use std::collections::BTreeMap;

use ottla_client::admin::CommittedOffset;
use ottla_common::kafka_client::ClientError;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_protocol::ErrorCode;

use super::Source;

/// Groups in one request, or requests in flight where each has one.
const GROUPS_AT_ONCE: usize = 50;

pub(in crate::mirror) struct SourceGroup {
    pub has_members: bool,
    /// A share group has no committed offsets.
    pub is_share_group: bool,
    /// Without those that an open transaction may change.
    pub offsets: BTreeMap<TopicPartition, CommittedOffset>,
}

pub(in crate::mirror) type SourceGroups = BTreeMap<String, SourceGroup>;

impl Source {
    /// Reads the states before the offsets, so a group that shows no members has its final offsets.
    pub(in crate::mirror) async fn groups_of(
        &self,
        broker: BrokerId,
        is_wanted: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<SourceGroups, ClientError> {
        let coordinator = self.groups.groups_of(broker).await?;
        let mut listed = if_visible(coordinator.list().await)?.unwrap_or_default();
        listed.retain(|group| is_wanted(&group.id));
        let mut groups = SourceGroups::new();
        for batch in listed.chunks(GROUPS_AT_ONCE) {
            // Old brokers list groups without their states.
            let stateless: Vec<_> = batch.iter().filter(|group| group.state.is_empty()).collect();
            let mut states = BTreeMap::new();
            for (id, summary) in coordinator.summaries(&stateless).await? {
                states.extend(if_visible(summary)?.map(|summary| (id, summary.state)));
            }
            let ids: Vec<&str> = batch.iter().map(|group| group.id.as_str()).collect();
            let mut offsets = BTreeMap::from_iter(coordinator.offsets(&ids, true).await?);
            for group in batch {
                let state = states.get(&group.id).unwrap_or(&group.state);
                let offsets = offsets.remove(&group.id).map_or(Ok(None), if_visible)?;
                let found = SourceGroup {
                    // An unknown state counts as members: a group must not run in both clusters.
                    has_members: !matches!(state.to_lowercase().as_str(), "empty" | "dead"),
                    is_share_group: group.kind == "share",
                    offsets: offsets.unwrap_or_default(),
                };
                groups.insert(group.id.clone(), found);
            }
        }
        Ok(groups)
    }
}

/// A group that is gone, of another kind, or hidden from the link's login has no offsets to copy.
fn if_visible<T>(result: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match result.as_ref().err().and_then(ClientError::code) {
        Some(ErrorCode::GroupIdNotFound | ErrorCode::GroupAuthorizationFailed) => Ok(None),
        _ => result.map(Some),
    }
}
