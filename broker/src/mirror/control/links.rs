//! Creates, changes and deletes links, and has stopped topics continue.

use std::sync::Arc;

use ottla_common::clock::wall_time_ms;
use ottla_common::cluster_tree::{CopiedAccess, MirrorLink, MirroredTopic, ProducerIdRange};
use ottla_common::coordination::protocol::Op;
use ottla_common::mirror::requests::{LinkChange, MirrorReply};
use ottla_common::mirror::{LinkSettings, MirrorState, StopReason};
use ottla_common::tasks;
use ottla_metadata::limits::MIRROR_LINKS_MAX;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::metadata::MetadataRequest;
use tracing::info;

use super::{check_brokers, invalid, link_in, no_link, not_now, select, timed_out};
use crate::admin::AdminError;
use crate::controller::writes::create_node;
use crate::mirror::Mirrors;
use crate::mirror::link::Selection;
use crate::mirror::ownership::{SourceIds, acls};
use crate::mirror::source::{Source, login};
use crate::mirror::tree::TopicEdit;

const NAME_LENGTH_MAX: usize = 100;

/// The version of Metadata that has leader epochs: Kafka 2.1.
const METADATA_VERSION_MIN: i16 = 7;

/// How often a write is decided again after another has come first.
const ATTEMPTS_MAX: usize = 25;

fn busy() -> AdminError {
    timed_out("The mirror keeps changing. Try again.")
}

fn unusable(problem: impl std::fmt::Display) -> AdminError {
    let text =
        format!("The mirror would not work: {problem}. Check the address and the credentials.");
    AdminError::new(ErrorCode::InvalidConfig, text)
}

fn check_settings(settings: &LinkSettings) -> Result<(), AdminError> {
    if settings.bootstrap.is_empty() {
        return Err(invalid("A mirror needs the address of a broker of its source."));
    }
    if settings.throttle == Some(0) || settings.replication_factor.unwrap_or(1) < 1 {
        return Err(invalid("The throttle and the replication factor must be at least 1."));
    }
    for filter in [&settings.topics, &settings.groups] {
        Selection::new(filter).map_err(|error| invalid(format!("The pattern {error}.")))?;
    }
    Ok(())
}

/// Connects to a source, which must be the cluster `id` if that is given.
async fn connect(
    name: &str,
    settings: &LinkSettings,
    id: Option<String>,
    keytabs: &[String],
) -> Result<Source, AdminError> {
    let options = tasks::block_in_place(|| login::options(name, &settings.properties, keytabs));
    let options = options.map_err(|error| invalid(format!("Invalid properties: {error}.")))?;
    let source = Source::new(settings.bootstrap.clone(), options, id);
    let connection = source.cluster.any_connection().await.map_err(unusable)?;
    if connection.version_of::<MetadataRequest>(i16::MAX).unwrap_or(0) < METADATA_VERSION_MIN {
        let text = "The source is older than Kafka 2.1. Upgrade it, or use MirrorMaker.";
        return Err(AdminError::new(ErrorCode::UnsupportedVersion, text));
    }
    source.refresh(&[]).await.map_err(unusable)?;
    Ok(source)
}

impl Mirrors {
    /// Returns the topics that a reversal has made mirrors.
    pub(super) async fn create(
        &self,
        name: &str,
        settings: LinkSettings,
        reverse: bool,
    ) -> Result<Vec<Arc<str>>, AdminError> {
        let is_legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
        if name.len() > NAME_LENGTH_MAX
            || name.trim_matches('.').is_empty()
            || !name.chars().all(is_legal)
        {
            return Err(invalid(format!(
                "A mirror's name has up to {NAME_LENGTH_MAX} letters, digits, '.', '_' and '-'."
            )));
        }
        check_settings(&settings)?;
        self.check_room(name)?;
        let source = connect(name, &settings, None, self.local.mirror_keytabs()).await?;
        let source_cluster_id = source.cluster.metadata().cluster_id.clone().unwrap_or_default();
        if self.local.image.load().cluster_id.as_deref() == Some(&source_cluster_id) {
            return Err(invalid("The source is this cluster itself. Name a broker of the other."));
        }
        let theirs = source.mirrors().await;
        let returning = if reverse {
            self.returning_topics(&source, &settings, theirs.as_ref()).await?
        } else {
            Vec::new()
        };
        let their_range = theirs.and_then(|reply| reply.producer_id_range);
        let link = MirrorLink { settings, source_cluster_id, is_paused: false };
        self.store(name, &link, their_range, &self.returned_access(&returning)).await?;
        info!(mirror = name, reverse, "created a mirror");
        let since_ms = wall_time_ms();
        let edit = |edit: &mut TopicEdit<'_>| {
            if edit.mirror.as_ref().is_none_or(|mirror| mirror.state.is_open()) {
                let reversed_in = Some(edit.raise_all(|epoch| epoch.saturating_add(1)));
                edit.mirror = Some(MirroredTopic {
                    link: name.to_owned(),
                    source_topic_id: edit.topic.id,
                    since_ms,
                    reversed_in,
                    may_cut: (0_i32..).take(edit.topic.partitions.len()).collect(),
                    ..MirroredTopic::default()
                });
            }
        };
        self.local.edit_topics(&returning, &edit).await?;
        Ok(returning)
    }

    /// The ACLs that pass to the source with these topics.
    fn returned_access(&self, returning: &[Arc<str>]) -> CopiedAccess {
        let (image, mut handed, mut staying) =
            (self.local.image.load(), SourceIds::new(), SourceIds::new());
        for topic in image.topics.values().filter(|topic| !topic.is_internal()) {
            let is_returning = returning.binary_search(&topic.name).is_ok();
            let side = if is_returning { &mut handed } else { &mut staying };
            side.insert(topic.name.to_string(), topic.id);
        }
        let acls = acls::returned(&self.local.acls(), &handed, &staying);
        CopiedAccess { acls, ..CopiedAccess::default() }
    }

    fn check_room(&self, name: &str) -> Result<(), AdminError> {
        let image = self.local.image.load();
        if image.mirrors.link(name).is_some() {
            let text = format!("Mirror {name:?} already exists.");
            return Err(AdminError::new(ErrorCode::DuplicateResource, text));
        }
        if image.mirrors.links.len() >= MIRROR_LINKS_MAX {
            return Err(not_now(format!("A cluster can have at most {MIRROR_LINKS_MAX} mirrors.")));
        }
        check_brokers(&image)
    }

    /// Writes a new link, and with the first one the cluster's range of producer IDs.
    async fn store(
        &self,
        name: &str,
        link: &MirrorLink,
        taken: Option<i64>,
        copied: &CopiedAccess,
    ) -> Result<(), AdminError> {
        for _ in 0..ATTEMPTS_MAX {
            self.check_room(name)?;
            let mut ops = vec![create_node(MirrorLink::path(name), link.encode())];
            if !copied.acls.is_empty() {
                ops.push(create_node(CopiedAccess::path(name), copied.encode()));
            }
            let image = self.local.image.load();
            match image.mirrors.producer_id_range {
                Some(own) if Some(own.first) == taken => {
                    return Err(not_now(format!(
                        "Both clusters issue producer IDs from {}, so their producers would be \
                         taken for each other. Mirror into another cluster.",
                        own.first
                    )));
                }
                Some(_) => {}
                None => {
                    let number = fastrand::i64(0..ProducerIdRange::COUNT);
                    let is_taken = Some(ProducerIdRange::numbered(number).first) == taken;
                    let range = ProducerIdRange::numbered(number + i64::from(is_taken));
                    ops.push(create_node(ProducerIdRange::PATH.to_owned(), range.encode()));
                }
            }
            if self.local.write(ops).await? {
                return Ok(());
            }
        }
        Err(busy())
    }

    /// The topics that the source has taken over from this cluster, sorted by name.
    async fn returning_topics(
        &self,
        source: &Source,
        settings: &LinkSettings,
        theirs: Option<&MirrorReply>,
    ) -> Result<Vec<Arc<str>>, AdminError> {
        let Some(theirs) = theirs else {
            return Err(not_now(
                "Only a link between two Ottla clusters can be reversed, with credentials that may \
                 describe the other cluster.",
            ));
        };
        let at_source = source.refresh_all().await.map_err(unusable)?;
        let (image, selection) =
            (self.local.image.load(), Selection::new(&settings.topics).map_err(invalid)?);
        let mut names = Vec::new();
        for (name, there) in at_source.into_iter().filter(|(name, _)| selection.has(name)) {
            let is_own = image.mirrors.topic(&name).is_none_or(|mirror| mirror.state.is_open());
            let Some(here) = image.topic(&name).filter(|here| is_own && here.id == there.id) else {
                continue;
            };
            let mut mirrored = theirs.links.iter().flat_map(|link| &link.topics);
            let mirrored = mirrored.find(|topic| topic.id == here.id);
            if mirrored.is_some_and(|topic| !topic.state.is_open()) {
                return Err(not_now(format!(
                    "Topic {name} is still a mirror in the other cluster. Promote it or fail over \
                     there, or exclude it."
                )));
            }
            // Only then do epochs tell the records of the two clusters apart.
            let shared = there.partitions.iter().take(here.partitions.len());
            let lowest = shared.map(|partition| partition.leader_epoch).min();
            let first = mirrored.and_then(|topic| topic.own_epoch).or(lowest).unwrap_or(0);
            let is_ahead = here.partitions.iter().any(|partition| partition.leader_epoch >= first);
            if is_ahead || here.partitions.len() > there.partitions.len() {
                return Err(not_now(format!(
                    "Topic {name} has later leader epochs or more partitions here than in the \
                     other cluster, so it may have records that only this one has. Exclude it."
                )));
            }
            names.push(name);
        }
        Ok(names)
    }

    async fn edit_link(
        &self,
        name: &str,
        edit: &(dyn Fn(&mut MirrorLink) + Sync),
    ) -> Result<(), AdminError> {
        for _ in 0..ATTEMPTS_MAX {
            let image = self.local.image.load();
            let held = image.mirrors.links.get(name).ok_or_else(|| no_link(name))?;
            let mut link = MirrorLink::clone(&held.value);
            edit(&mut link);
            let (path, version) = (MirrorLink::path(name), Some(held.node_version));
            if self.local.write(vec![Op::SetData { path, data: link.encode(), version }]).await? {
                return Ok(());
            }
        }
        Err(busy())
    }

    pub(super) async fn alter(&self, name: &str, change: LinkChange) -> Result<(), AdminError> {
        let mut link = MirrorLink::clone(&*link_in(&self.local.image.load(), name)?);
        let LinkSettings { bootstrap, properties, .. } = &link.settings;
        let is_elsewhere =
            change.bootstrap.iter().flatten().any(|address| !bootstrap.contains(address));
        // The login is sent before the other side shows which cluster it is.
        if is_elsewhere
            && change.properties.is_none()
            && properties.0.keys().any(|key| key.starts_with("sasl."))
        {
            return Err(invalid(
                "The stored credentials are not sent to a new address. Specify them again with the \
                 address.",
            ));
        }
        change.apply(&mut link.settings);
        check_settings(&link.settings)?;
        if change.bootstrap.is_some() || change.properties.is_some() {
            connect(
                name,
                &link.settings,
                Some(link.source_cluster_id),
                self.local.mirror_keytabs(),
            )
            .await?;
        }
        self.edit_link(name, &|link| change.apply(&mut link.settings)).await
    }

    pub(super) async fn set_paused(&self, name: &str, is_paused: bool) -> Result<(), AdminError> {
        self.edit_link(name, &|link| link.is_paused = is_paused).await
    }

    /// A topic that became outdated during a pause needs a second request: the operator must have
    /// had the chance to see it.
    pub(super) async fn resume(&self, name: &str) -> Result<(), AdminError> {
        let image = self.local.image.load();
        let was_paused = link_in(&image, name)?.is_paused;
        let edit = |edit: &mut TopicEdit<'_>| {
            let Some(mirror) = edit.of(name) else { return };
            mirror.stopped.clear();
            match mirror.stop {
                Some(StopReason::Outdated) if was_paused => {}
                Some(StopReason::Outdated) => {
                    (mirror.stop, mirror.outdated_at_ms) = (None, None);
                    mirror.risked_at_ms = Some(wall_time_ms());
                }
                _ => mirror.stop = None,
            }
        };
        self.local.edit_topics(&select(&image, name, &[], |_| true)?, &edit).await?;
        self.set_paused(name, false).await
    }

    pub(super) async fn delete(&self, name: &str) -> Result<(), AdminError> {
        let check = || {
            let image = self.local.image.load();
            link_in(&image, name)?;
            match select(&image, name, &[], |mirror| !mirror.state.is_open())?.first() {
                None => select(&image, name, &[], |_| true),
                Some(topic) => Err(not_now(format!(
                    "Mirror {name:?} still has read-only topics, such as {topic}. Promote them, or \
                     fail over if the source is lost. Both keep their records."
                ))),
            }
        };
        check()?;
        // From here on the link gets no new topics.
        self.set_paused(name, true).await?;
        let forget = |edit: &mut TopicEdit<'_>| {
            if edit.of(name).is_some_and(|mirror| mirror.state.is_open()) {
                edit.mirror = None;
            }
        };
        self.local.edit_topics(&check()?, &forget).await?;
        let version = self.local.image.load().mirrors.links.get(name).map(|held| held.node_version);
        let delete = Op::DeleteRecursive { path: MirrorLink::path(name), version };
        if !self.local.write(vec![delete]).await? {
            return Err(busy());
        }
        info!(mirror = name, "deleted a mirror");
        Ok(())
    }

    /// Returns the topics that will be copied again, in part or whole.
    pub(super) async fn recopy(
        self: &Arc<Self>,
        name: &str,
        topics: &[String],
        from_start: bool,
    ) -> Result<Vec<Arc<str>>, AdminError> {
        let image = self.local.image.load();
        let value = link_in(&image, name)?;
        if value.is_paused {
            return Err(not_now(format!("Mirror {name:?} is paused. Resume it first.")));
        }
        if from_start && topics.is_empty() {
            return Err(invalid("Name the topics that are to be copied from their start."));
        }
        let is_gone =
            |mirror: &MirroredTopic| from_start || mirror.stop == Some(StopReason::Recreated);
        let is_copied = |mirror: &MirroredTopic| mirror.state == MirrorState::Mirroring;
        let mut replaced =
            select(&image, name, topics, |mirror| is_copied(mirror) && is_gone(mirror))?;
        let cut = select(&image, name, topics, |mirror| {
            is_copied(mirror) && !is_gone(mirror) && !mirror.stopped.is_empty()
        })?;
        if !replaced.is_empty() {
            let link = self.link(name).ok_or_else(|| no_link(name))?;
            let source = link.source().map_err(unusable)?;
            let at_source = source.refresh(&replaced).await.map_err(unusable)?;
            let [selection, _] = link.selections(&value);
            let is_lost = |name: &&Arc<str>| !at_source.contains_key(*name) || !selection.has(name);
            if let Some(topic) = replaced.iter().find(is_lost) {
                return Err(not_now(format!(
                    "Topic {topic} would not be copied again: the source lacks it, or the mirror's \
                     patterns exclude it. Its copy is kept."
                )));
            }
            for topic in replaced.iter().filter_map(|name| image.topic(name)).collect::<Vec<_>>() {
                // A copy in the trash would be restored in place of a new one with the same ID.
                let purge = at_source.get(&topic.name).is_some_and(|there| there.id == topic.id);
                self.local.admin.remove_topic(topic, purge).await?;
            }
        }
        let allow = |edit: &mut TopicEdit<'_>| {
            if let Some(mirror) = edit.of(name).filter(|mirror| mirror.state.is_copying()) {
                mirror.may_cut.extend(std::mem::take(&mut mirror.stopped).into_keys());
            }
        };
        self.local.edit_topics(&cut, &allow).await?;
        replaced.extend(cut);
        Ok(replaced)
    }
}
