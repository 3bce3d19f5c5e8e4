//! Creates the source's new topics and partitions here, and stops topics that must not be copied
//! any further. Deletions at the source are only reported.

use std::sync::Arc;

use futures_util::future::join_all;
use ottla_client::cluster::TopicMetadata;
use ottla_common::clock::wall_time_ms;
use ottla_common::cluster_tree::{MirrorLink, MirroredTopic};
use ottla_common::coordination::protocol::Op;
use ottla_common::mirror::comparison::{Aspect, Mismatch};
use ottla_common::mirror::{MirrorState, StopReason, is_brokers_own};
use ottla_common::topic_name::is_valid_name;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::ErrorCode;

use super::configs::{self, NewConfigs};
use crate::admin::{AdminError, TopicSpec};
use crate::controller::writes::create_node;
use crate::mirror::link::Link;
use crate::mirror::ownership::{Owner, Owners};
use crate::mirror::rules::OUTDATED_AFTER_MIN_MS;
use crate::mirror::source::{Source, SourceTopics};
use crate::mirror::tree::TopicEdit;

/// Topics whose configs are read in one request, and which are created concurrently.
const CREATED_AT_ONCE: usize = 50;

const DELETED_HERE: &str = "it was opened and then deleted here; exclude it from the mirror, or \
                            copy it again with another one";

pub(super) async fn follow(
    link: &Link,
    value: &Arc<MirrorLink>,
    source: &Source,
    at_source: &SourceTopics,
    owners: &Owners,
) -> Vec<Mismatch> {
    let image = link.local.image.load();
    let (mut problems, mut copied, mut new) = (Vec::new(), Vec::new(), Vec::new());
    for (name, mirror) in image.mirrors.topics_of(&link.name) {
        if mirror.state != MirrorState::Mirroring {
            continue;
        }
        if at_source.contains_key(name) {
            copied.push(Arc::clone(name));
        } else {
            let text = format!(
                "topic {name} is deleted at the source, or hidden from the mirror's user; its copy \
                 is kept"
            );
            problems.push(Aspect::Topics.unknown(text).of(name));
        }
    }
    let [selection, _] = link.selections(value);
    for (name, topic) in at_source.iter().filter(|(it, _)| selection.has(it) && !is_brokers_own(it))
    {
        let why_not = match owners.of_topic(name, topic.id) {
            _ if image.mirrors.topic(name).is_some_and(|it| *it.link == *link.name) => continue,
            Owner::Here if image.topic(name).is_some() => continue,
            Owner::Here => Some(DELETED_HERE.to_owned()),
            Owner::Source => obstacle(&image, name, topic),
        };
        match why_not.map(|why| format!("topic {name} is not mirrored: {why}")) {
            Some(text) => problems.push(Aspect::Topics.different(text).of(name)),
            None => new.push(Arc::clone(name)),
        }
    }
    // A plain name among the patterns that matches nothing is probably mistyped.
    for name in value.settings.topics.include.iter().filter(|name| is_valid_name(name)) {
        if !at_source.contains_key(name.as_str())
            && image.mirrors.topic(name).is_none()
            && !owners.stored().topics.contains_key(name)
            && selection.has(name)
        {
            let text = format!("no topic {name} was found at the source so far");
            problems.push(Aspect::Topics.unknown(text).of(name));
        }
    }
    let edit = |edit: &mut TopicEdit<'_>| review(link, at_source, edit);
    let failure = link.local.edit_topics(&copied, &edit).await.err();
    problems.extend(failure.map(|error| Aspect::Topics.pending(error.message)));
    for name in &copied {
        if let Err(error) = grow(link, name, at_source).await {
            let text = format!("cannot add partitions to topic {name}: {error}");
            problems.push(Aspect::Topics.different(text).of(name).passing());
        }
    }
    for names in new.chunks(CREATED_AT_ONCE) {
        let mut creations = Vec::new();
        for (name, configs) in configs::for_new_topics(link, source, names, &mut problems).await {
            if let Some(topic) = at_source.get(&name) {
                creations.push(async move {
                    let error = create(link, topic, configs).await.err()?;
                    let text = format!("cannot create topic {name}: {error}");
                    Some(Aspect::Topics.different(text).of(&name).passing())
                });
            }
        }
        problems.extend(join_all(creations).await.into_iter().flatten());
    }
    problems
}

/// Why a topic of the source cannot be created here.
fn obstacle(image: &MetadataImage, name: &str, topic: &TopicMetadata) -> Option<String> {
    Some(if let Some(mirror) = image.mirrors.topic(name).filter(|mirror| !mirror.state.is_open()) {
        format!("mirror {:?} copies a topic of this name", mirror.link)
    } else if image.topic(name).is_some() || image.is_topic_missing(name) {
        "this cluster has a topic of this name, which is no copy; exclude it from the mirror"
            .to_owned()
    } else if let Some(other) = image.topic_by_id(topic.id) {
        format!("topic {} has the same ID", other.name)
    } else if image.trash.contains_key(&topic.id) {
        "an earlier copy is in the trash; \"ottla topics restore\" brings it back".to_owned()
    } else if image.deleted_topics.contains_key(&topic.id) {
        "some brokers have yet to delete an earlier copy".to_owned()
    } else {
        return None;
    })
}

/// Stops a topic that the source has replaced, and puts off the time at which one is outdated.
fn review(link: &Link, at_source: &SourceTopics, edit: &mut TopicEdit<'_>) {
    let (name, now_ms) = (Arc::clone(&edit.topic.name), wall_time_ms());
    let count = edit.topic.partitions.len();
    let (Some(topic), Some(mirror)) = (at_source.get(&name), edit.of(&link.name)) else { return };
    if !mirror.state.is_copying() {
        return;
    }
    // Without IDs, fewer partitions are one sign of it. The leaders find others.
    if topic.replaces(mirror.source_topic_id)
        || topic.id.is_zero() && topic.partitions.len() < count
    {
        mirror.stop = Some(StopReason::Recreated);
    }
    let is_outdated = mirror.outdated_at_ms.is_some_and(|at_ms| at_ms <= now_ms);
    if is_outdated || mirror.stop.is_some() || !mirror.stopped.is_empty() {
        return;
    }
    // After `delete.retention.ms` the source may drop tombstones that the copy has not seen, and
    // the copy would keep deleted keys for ever. Each contact moves that deadline.
    let config = link.local.dynamic.topic(&link.local.image.load(), &name);
    let span_ms = config.delete_retention_ms.max(OUTDATED_AFTER_MIN_MS);
    let latest_ms = now_ms.saturating_add(span_ms);
    let is_recent = |at_ms: i64| (latest_ms - span_ms / 8..=latest_ms).contains(&at_ms);
    if !config.cleanup_compact || !mirror.outdated_at_ms.is_some_and(is_recent) {
        mirror.outdated_at_ms = config.cleanup_compact.then_some(latest_ms);
    }
}

/// Needs no source: it is the time without one that counts.
pub(super) async fn stop_outdated(link: &Link) {
    let (image, now_ms) = (link.local.image.load(), wall_time_ms());
    let is_due = |mirror: &MirroredTopic| {
        mirror.state.is_copying()
            && mirror.stop.is_none()
            && mirror.outdated_at_ms.is_some_and(|at_ms| at_ms <= now_ms)
    };
    let due = image.mirrors.topics_of(&link.name).filter(|(_, mirror)| is_due(mirror));
    let names: Vec<Arc<str>> = due.map(|(name, _)| Arc::clone(name)).collect();
    let edit = |edit: &mut TopicEdit<'_>| {
        if let Some(mirror) = edit.of(&link.name).filter(|mirror| is_due(mirror)) {
            mirror.stop = Some(StopReason::Outdated);
        }
    };
    // The leaders copy nothing meanwhile, and the next poll tries again.
    let _ = link.local.edit_topics(&names, &edit).await;
}

async fn grow(link: &Link, name: &str, at_source: &SourceTopics) -> Result<(), AdminError> {
    let image = link.local.image.load();
    let is_copied = image.mirrors.topic(name).is_some_and(|mirror| mirror.stop.is_none());
    let (Some(topic), Some(there)) = (image.topic(name), at_source.get(name)) else {
        return Ok(());
    };
    if !is_copied || there.partitions.len() <= topic.partitions.len() {
        return Ok(());
    }
    let total = i32::try_from(there.partitions.len()).unwrap_or(i32::MAX);
    // They had no records when the copy of the topic began, so none may be skipped.
    let added = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX)..total;
    let note = |edit: &mut TopicEdit<'_>| {
        if let Some(mirror) = edit.of(&link.name) {
            mirror.began_empty.extend(added.clone());
        }
    };
    link.local.edit_topics(&[name.into()], &note).await?;
    link.local.admin.create_partitions(topic, total, None, false).await.map(drop)
}

async fn create(link: &Link, topic: &TopicMetadata, configs: NewConfigs) -> Result<(), AdminError> {
    let image = link.local.image.load();
    let Some(value) = image.mirrors.links.get(&link.name).filter(|held| !held.value.is_paused)
    else {
        return Ok(());
    };
    let mirror = MirroredTopic {
        link: link.name.to_string(),
        source_topic_id: topic.id,
        since_ms: wall_time_ms(),
        ..MirroredTopic::default()
    };
    let more = vec![
        Op::Check {
            path: MirrorLink::path(&link.name),
            version: Some(value.node_version),
            czxid: None,
        },
        create_node(MirroredTopic::path(&topic.name), mirror.encode()),
    ];
    let chosen = value.value.settings.replication_factor;
    // A reassignment adds replicas for a while, so the smallest count is the intended one.
    let factor = topic.partitions.iter().map(|partition| partition.replicas.len()).min();
    let mut spec = TopicSpec {
        name: topic.name.to_string(),
        partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
        replication_factor: chosen
            .unwrap_or(i16::try_from(factor.unwrap_or(1).max(1)).unwrap_or(i16::MAX)),
        configs,
        ..TopicSpec::default()
    };
    let id = Some(topic.id).filter(|id| !id.is_zero());
    loop {
        match link.local.admin.create_topic_as(spec.clone(), id, more.clone(), false).await {
            Ok(_) => return Ok(()),
            // Placement also counts the brokers that are down at the moment.
            Err(error)
                if error.code == ErrorCode::InvalidReplicationFactor
                    && chosen.is_none()
                    && spec.replication_factor > 1 =>
            {
                spec.replication_factor -= 1;
            }
            Err(error) => return Err(error),
        }
    }
}
