//! Reads the groups that one broker of a source coordinates, with their offsets.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::admin::{
    CommittedOffset, FetchedOffsets, GroupCoordinator, ListedGroup, ShareOffset,
};
use ottla_common::kafka_client::ClientError;
use ottla_common::mirror::comparison::{Aspect, Mismatch};
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_protocol::ErrorCode;

use super::Source;

/// Groups in one request, or requests in flight where each has one.
const GROUPS_AT_ONCE: usize = 50;

pub(in crate::mirror) type GroupOffsets = BTreeMap<TopicPartition, CommittedOffset>;

#[derive(Default)]
pub(in crate::mirror) struct SourceGroup {
    pub has_members: bool,
    pub is_share_group: bool,
    /// Of a share group: its start offsets, with -1 where it has not fetched yet.
    pub offsets: GroupOffsets,
    /// The partitions that `offsets` lacks, since an open transaction may change them.
    pub unstable: BTreeSet<TopicPartition>,
    /// Why its offsets are not known.
    pub unread: Option<Mismatch>,
}

pub(in crate::mirror) type SourceGroups = BTreeMap<String, SourceGroup>;

impl SourceGroup {
    /// Takes the source's answer for the group. An error of the group itself is no failure.
    pub(in crate::mirror) fn take(
        &mut self,
        name: &str,
        answer: Result<FetchedOffsets, ClientError>,
    ) -> Result<(), ClientError> {
        match answer.as_ref().err().and_then(ClientError::code) {
            Some(ErrorCode::GroupIdNotFound) => {}
            Some(ErrorCode::GroupAuthorizationFailed) => {
                let text = format!(
                    "the source refuses the offsets of group {name:?}: give the mirror's login \
                     Describe on the group, or exclude it from the mirror"
                );
                self.unread = Some(Aspect::Groups.unknown(text).of(name));
            }
            // Share groups may be switched off at the source, which must not hold up the others.
            _ if self.is_share_group => match answer {
                Ok(offsets) => self.offsets = offsets.committed,
                Err(error) => {
                    let text = format!("cannot read the offsets of share group {name:?}: {error}");
                    self.unread = Some(Aspect::Groups.pending(text).of(name));
                }
            },
            _ => FetchedOffsets { committed: self.offsets, unstable: self.unstable } = answer?,
        }
        Ok(())
    }
}

impl Source {
    /// Reads the states before the offsets, so a group that shows no members has its final offsets.
    pub(in crate::mirror) async fn groups_of(
        &self,
        broker: BrokerId,
        is_wanted: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<SourceGroups, ClientError> {
        let coordinator = self.groups.groups_of(broker).await?;
        let mut listed = coordinator.list().await?;
        listed.retain(|group| is_wanted(&group.id));
        let mut groups = SourceGroups::new();
        for batch in listed.chunks(GROUPS_AT_ONCE) {
            // Old brokers list groups without their states.
            let stateless: Vec<_> = batch.iter().filter(|group| group.state.is_empty()).collect();
            let summaries = coordinator.summaries(&stateless).await?.into_iter();
            let states: BTreeMap<String, String> =
                summaries.filter_map(|(id, summary)| Some((id, summary.ok()?.state))).collect();
            let mut answers = offsets(&coordinator, batch).await?;
            for ListedGroup { id, kind, state, .. } in batch {
                let state = states.get(id).unwrap_or(state);
                let mut group = SourceGroup {
                    // An unknown state counts as members: a group must not run in both clusters.
                    has_members: !matches!(state.to_lowercase().as_str(), "empty" | "dead"),
                    is_share_group: kind == "share",
                    ..SourceGroup::default()
                };
                if let Some(answer) = answers.remove(id) {
                    group.take(id, answer)?;
                }
                groups.insert(id.clone(), group);
            }
        }
        Ok(groups)
    }

    /// Asks a group's coordinator for its offsets, whether or not it lists the group, and whether
    /// or not a transaction may change them.
    pub(in crate::mirror) async fn last_offsets(
        &self,
        group: &str,
    ) -> Result<FetchedOffsets, ClientError> {
        let committed = self.groups.group_offsets(group).await?;
        Ok(FetchedOffsets { committed, ..FetchedOffsets::default() })
    }
}

async fn offsets(
    coordinator: &GroupCoordinator,
    groups: &[ListedGroup],
) -> Result<BTreeMap<String, Result<FetchedOffsets, ClientError>>, ClientError> {
    let (mut shares, mut others, mut answers) = (Vec::new(), Vec::new(), BTreeMap::new());
    for group in groups {
        let ids = if group.kind == "share" { &mut shares } else { &mut others };
        ids.push(group.id.as_str());
    }
    if !others.is_empty() {
        answers.extend(coordinator.offsets(&others, true).await?);
    }
    if !shares.is_empty() {
        match coordinator.share_offsets(&shares).await {
            Ok(found) => {
                answers.extend(found.into_iter().map(|(id, it)| (id, it.and_then(start_offsets))))
            }
            Err(error) => {
                answers.extend(shares.iter().map(|id| ((*id).to_owned(), Err(error.clone()))))
            }
        }
    }
    Ok(answers)
}

fn start_offsets(
    partitions: Vec<(TopicPartition, Result<ShareOffset, ClientError>)>,
) -> Result<FetchedOffsets, ClientError> {
    let mut committed = GroupOffsets::new();
    for (name, answer) in partitions {
        let offset = match answer {
            // The topic was deleted in the meantime.
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => continue,
            answer => answer?.start.unwrap_or(-1),
        };
        committed
            .insert(name, CommittedOffset { offset, leader_epoch: None, metadata: String::new() });
    }
    Ok(FetchedOffsets { committed, ..FetchedOffsets::default() })
}
