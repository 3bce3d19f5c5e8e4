//! Reads the groups that one broker of a source coordinates, with their offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ottla_client::admin::{
    CommittedOffset, FetchedOffsets, GroupCoordinator, ListedGroup, ShareOffset,
};
use ottla_common::kafka_client::ClientError;
use ottla_common::mirror::comparison::{Aspect, Mismatch};
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_protocol::ErrorCode;
use tokio::time::timeout;

use super::Source;
use crate::mirror::error::OffsetsError;

/// How long a broker of the source that makes no progress may hold up the groups of the others.
pub(in crate::mirror) const BROKER_TIMEOUT: Duration = Duration::from_secs(5);

/// Groups in one request, or requests in flight where each has one.
const GROUPS_AT_ONCE: usize = 50;

/// Saves round trips to a distant source: a promotion holds writes while it waits for a round.
const BATCHES_IN_FLIGHT: usize = 8;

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
                    "the source refuses the offsets of group {name:?}: give the mirror's user \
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
    ) -> Result<SourceGroups, OffsetsError> {
        let listing = async {
            let coordinator = self.groups.groups_of(broker).await?;
            let listed = coordinator.list().await?;
            Ok::<_, ClientError>((coordinator, listed))
        };
        let (coordinator, mut listed) =
            timeout(BROKER_TIMEOUT, listing).await.or(Err(OffsetsError::TimedOut(broker)))??;
        listed.retain(|group| is_wanted(&group.id));
        let mut batches = Vec::new();
        for batch in listed.chunks(GROUPS_AT_ONCE) {
            batches.push(read_batch(&coordinator, batch));
        }
        collect_batches(broker, batches).await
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

/// Pipelines the batches. Times out only if none completes, however many there are.
async fn collect_batches(
    broker: BrokerId,
    batches: Vec<impl Future<Output = Result<SourceGroups, ClientError>>>,
) -> Result<SourceGroups, OffsetsError> {
    let mut waiting = batches.into_iter();
    let mut in_flight: FuturesUnordered<_> = waiting.by_ref().take(BATCHES_IN_FLIGHT).collect();
    let mut groups = SourceGroups::new();
    loop {
        match timeout(BROKER_TIMEOUT, in_flight.next()).await {
            Ok(Some(batch)) => groups.extend(batch?),
            Ok(None) => return Ok(groups),
            Err(_) => return Err(OffsetsError::TimedOut(broker)),
        }
        in_flight.extend(waiting.next());
    }
}

async fn read_batch(
    coordinator: &GroupCoordinator,
    batch: &[ListedGroup],
) -> Result<SourceGroups, ClientError> {
    // Old brokers list groups without their states.
    let stateless: Vec<_> = batch.iter().filter(|group| group.state.is_empty()).collect();
    let summaries = coordinator.summaries(&stateless).await?.into_iter();
    let states: BTreeMap<String, String> =
        summaries.filter_map(|(id, summary)| Some((id, summary.ok()?.state))).collect();
    let mut answers = offsets(coordinator, batch).await?;
    let mut groups = SourceGroups::new();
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
    Ok(groups)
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

#[cfg(test)]
mod tests {
    use super::*;

    async fn batch(number: usize, delay: Duration) -> Result<SourceGroups, ClientError> {
        tokio::time::sleep(delay).await;
        Ok(SourceGroups::from([(number.to_string(), SourceGroup::default())]))
    }

    #[tokio::test(start_paused = true)]
    async fn any_number_of_groups_is_read_while_the_source_answers() {
        let slow: Vec<_> = (0..100).map(|number| batch(number, BROKER_TIMEOUT / 2)).collect();
        assert_eq!(collect_batches(BrokerId(1), slow).await.unwrap().len(), 100);

        let stalled = vec![batch(0, Duration::ZERO), batch(1, BROKER_TIMEOUT * 2)];
        let read = collect_batches(BrokerId(1), stalled).await;
        assert!(matches!(read, Err(OffsetsError::TimedOut(_))));
    }
}
