//! Finds the copied offsets that the source has deleted.
//!
//! That an offset is missing from a round proves nothing: its group may have no coordinator at the
//! moment, or be hidden from the login, and a transaction may be about to change it. So its
//! coordinator is asked. An offset that has gone with its topic is kept, as the copy is.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_common::mirror::comparison::Aspect;
use ottla_common::types::TopicPartition;
use tokio::time::{sleep, timeout};

use super::GroupFilter;
use super::consumers::stored;
use crate::mirror::error::OffsetsError;
use crate::mirror::link::Link;
use crate::mirror::source::Source;
use crate::mirror::source::groups::{BROKER_TIMEOUT, SourceGroup, SourceGroups};

/// The groups that one round asks about.
const GROUPS_MAX: usize = 50;

/// How much later than a group's coordinator another broker may learn that a topic is deleted.
const METADATA_DELAY: Duration = Duration::from_millis(250);

/// Partitions by group.
pub(super) type Gone = BTreeMap<String, Vec<TopicPartition>>;

/// Adds the groups that it has asked about to `at_source`.
pub(super) async fn find(
    link: &Link,
    source: &Source,
    is_wanted: GroupFilter<'_>,
    at_source: &mut SourceGroups,
) -> Result<Gone, OffsetsError> {
    let mut gone = missing(link, is_wanted, at_source);
    keep_present(link, source, &mut gone).await?;
    // At random, so that groups which are refused do not keep the others waiting.
    let mut names: Vec<String> = gone.keys().cloned().collect();
    fastrand::shuffle(&mut names);
    for name in names.split_off(names.len().min(GROUPS_MAX)) {
        let text = format!("the source has yet to confirm that group {name:?} has lost offsets");
        gone.remove(&name);
        let unread = Some(Aspect::Groups.pending(text).of(&name));
        at_source.entry(name).or_default().unread = unread;
    }
    let asked: Vec<_> = names.iter().map(|name| source.last_offsets(name)).collect();
    let answers =
        timeout(BROKER_TIMEOUT, join_all(asked)).await.or(Err(OffsetsError::Unconfirmed))?;
    for (name, answer) in names.into_iter().zip(answers) {
        let mut confirmed = SourceGroup::default();
        confirmed.take(&name, answer)?;
        let partitions = gone.remove(&name).unwrap_or_default();
        let is_changing = partitions.iter().any(|it| confirmed.offsets.contains_key(it));
        if confirmed.unread.is_none() && !is_changing {
            gone.insert(name.clone(), partitions);
        }
        let group = at_source.entry(name).or_default();
        // A group with an open transaction has not left the source.
        (group.has_members, group.unread) = (is_changing, confirmed.unread);
    }
    if !gone.is_empty() {
        sleep(METADATA_DELAY).await;
        keep_present(link, source, &mut gone).await?;
    }
    Ok(gone)
}

/// The copied offsets that a round has not seen, of groups without members.
fn missing(link: &Link, is_wanted: GroupFilter<'_>, at_source: &SourceGroups) -> Gone {
    let (groups, image, mut missing) = (&link.local.groups, link.local.image.load(), Gone::new());
    for number in groups.partitions() {
        // A shard that still loads has its turn in a later round.
        let _ = groups.read(number, |shard| {
            for (group, name, _) in shard.committed_offsets(&image) {
                let is_seen = at_source.get(&*group).is_some_and(|it| {
                    it.has_members || it.unread.is_some() || it.offsets.contains_key(&name)
                });
                let is_copied = |topic: &str| {
                    image.mirrors.topic(topic).is_some_and(|it| {
                        *it.link == *link.name && it.state.is_copying() && it.stop.is_none()
                    })
                };
                if !is_seen
                    && is_copied(&name.topic)
                    && stored(shard, &image, &group, &name)
                        .is_some_and(|it| it.is_copied == Some(true))
                    && is_wanted(&group)
                {
                    missing.entry(group.to_string()).or_default().push(name);
                }
            }
        });
    }
    missing
}

/// Drops the partitions of topics that the source has deleted, replaced or hidden.
async fn keep_present(link: &Link, source: &Source, gone: &mut Gone) -> Result<(), OffsetsError> {
    let names: BTreeSet<Arc<str>> =
        gone.values().flatten().map(|it| Arc::clone(&it.topic)).collect();
    if names.is_empty() {
        return Ok(());
    }
    let (at_source, image) =
        (source.refresh(&Vec::from_iter(names)).await?, link.local.image.load());
    gone.retain(|_, partitions| {
        partitions.retain(|name| {
            let both = at_source.get(&name.topic).zip(image.mirrors.topic(&name.topic));
            both.is_some_and(|(there, here)| !there.replaces(here.source_topic_id))
        });
        !partitions.is_empty()
    });
    Ok(())
}
