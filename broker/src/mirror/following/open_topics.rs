//! Watches the source's side of topics that are open here. Their leaders see late writes to the
//! partitions that were copied; the controller looks for all others.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_client::admin::{ConfigDetails, ConfigResource};
use ottla_common::mirror::comparison::{Aspect, Mismatch};
use ottla_common::types::{TopicId, TopicPartition};
use ottla_protocol::ErrorCode;

use crate::mirror::link::Link;
use crate::mirror::ownership::Owners;
use crate::mirror::source::{Source, SourceTopics};
use crate::mirror::tree::TopicEdit;

/// Removes the topics that the source copies from this cluster, and marks the link's among them.
pub(super) async fn leave_out_own(
    link: &Link,
    source: &Source,
    owners: &Owners,
    at_source: &mut SourceTopics,
) {
    let image = link.local.image.load();
    let is_shared = |id: TopicId| {
        image.topic_by_id(id).is_some_and(|here| image.mirrors.topic(&here.name).is_none())
    };
    if owners.stored().topics.is_empty() && !at_source.values().any(|topic| is_shared(topic.id)) {
        return;
    }
    let Some(theirs) = source.mirrors().await else { return };
    let back = theirs.links.iter();
    let back = back.filter(|it| image.cluster_id.as_deref() == Some(it.source_cluster_id.as_str()));
    let copies = back.flat_map(|it| &it.topics).filter(|topic| !topic.state.is_open());
    let ids: BTreeSet<TopicId> = copies.map(|topic| topic.id).collect();
    at_source.retain(|_, topic| !ids.contains(&topic.id));
    let names = ids.iter().filter_map(|id| Some(Arc::clone(&image.topic_by_id(*id)?.name)));
    let names: Vec<Arc<str>> = names.collect();
    let edit = |edit: &mut TopicEdit<'_>| {
        if let Some(mirror) = edit.of(&link.name).filter(|mirror| mirror.state.is_open()) {
            mirror.is_copied_back = true;
        }
    };
    // The next poll tries again.
    let _ = link.local.edit_topics(&names, &edit).await;
}

/// Finds records in partitions and topics that the source has created since.
pub(super) async fn late_writes(
    link: &Link,
    source: &Source,
    at_source: &SourceTopics,
) -> Vec<Mismatch> {
    let (image, mut new, mut absent) = (link.local.image.load(), Vec::new(), Vec::new());
    for (name, mirror) in image.mirrors.topics_of(&link.name) {
        if !mirror.state.is_open() || mirror.is_copied_back {
            continue;
        }
        let Some(there) = at_source.get(name) else {
            absent.push(ConfigResource::topic(&**name));
            continue;
        };
        let here = image.topic(name).filter(|_| !there.replaces(mirror.source_topic_id));
        let numbers = (0..there.partitions_count()).skip(here.map_or(0, |it| it.partitions.len()));
        new.extend(numbers.map(|number| TopicPartition::new(Arc::clone(name), number)));
    }
    let (ends, mut found) = (source.ends(&new).await, Vec::new());
    for name in &new {
        let mismatch = match ends.get(name) {
            Some(0) => continue,
            Some(end) => Aspect::Records.different(format!(
                "the source has created {name} after the topic was opened here, and has records \
                 in it up to offset {end}"
            )),
            None => {
                Aspect::Records.pending(format!("the source's leader of {name} does not answer"))
            }
        };
        found.push(mismatch.of(&name.topic));
    }
    // A listing omits deleted and forbidden topics alike.
    match source
        .admin
        .describe_configs_with(&absent, Some(&["cleanup.policy"]), ConfigDetails::None)
        .await
    {
        Ok(answers) => {
            for (ConfigResource { name, .. }, answer) in answers {
                if answer.is_err_and(|it| it.code() == Some(ErrorCode::TopicAuthorizationFailed)) {
                    let text = format!(
                        "the source hides topic {name} from the mirror's user, so writes to it \
                         there go unnoticed"
                    );
                    found.push(Aspect::Records.unknown(text).of(&name));
                }
            }
        }
        Err(error) => {
            found.push(Aspect::Records.pending(format!("cannot ask the source: {error}")))
        }
    }
    found
}
