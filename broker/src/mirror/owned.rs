//! Stores the steps by which topics and their configs change their owner.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_common::cluster_tree::OwnedTopics;
use ottla_common::coordination::protocol::Op;
use ottla_metadata::config::Overrides;
use ottla_metadata::config::dynamic::AlterOp;
use ottla_protocol::ErrorCode;

use super::Mirrors;
use super::link::LocalBroker;
use super::ownership::Owners;
use super::tree::TopicEdit;
use crate::admin::AdminError;
use crate::admin::configs::ConfigChange;
use crate::controller::writes::create_node;

/// How often the write is decided again after another has come first.
const ATTEMPTS_MAX: usize = 5;

/// The owners of a link's topics, and the write that stores them if they have changed.
async fn read(local: &LocalBroker, link: &str) -> Result<(Owners, Option<Op>), AdminError> {
    let path = OwnedTopics::path(link);
    let found = local.client.get(&path).await.map_err(|error| AdminError::from_client(&error))?;
    // If it is unreadable, the topics that still exist tell most of it again.
    let stored = found.as_ref().and_then(|(data, _)| OwnedTopics::decode(data).ok());
    let (stored, image) = (stored.unwrap_or_default(), local.image.load());
    let mut owners = Owners::new(stored.clone());
    for (name, mirror) in image.mirrors.topics_of(link) {
        owners.observe(name, mirror.source_topic_id, mirror.state);
    }
    let write = (*owners.stored() != stored).then(|| {
        let data = owners.stored().encode();
        match found {
            Some((_, stat)) => Op::SetData { path, data, version: Some(stat.version) },
            None => create_node(path, data),
        }
    });
    Ok((owners, write))
}

impl LocalBroker {
    pub(super) async fn owners(&self, link: &str) -> Result<Owners, AdminError> {
        Ok(read(self, link).await?.0)
    }

    /// Stores the owners as the image shows them, so that they outlive their topics.
    pub(super) async fn store_owners(&self, link: &str) -> Result<(), AdminError> {
        for _ in 0..ATTEMPTS_MAX {
            let Some(write) = read(self, link).await?.1 else { return Ok(()) };
            if self.write(vec![write]).await? {
                return Ok(());
            }
        }
        Err(AdminError::new(ErrorCode::RequestTimedOut, "The mirror keeps changing."))
    }
}

impl Mirrors {
    /// Changes the configs of any topic for a client. In a copy, those that it sets pass to this
    /// cluster, and those that it deletes follow the source again.
    pub(crate) async fn configure_topic(
        &self,
        topic: &str,
        change: &ConfigChange,
    ) -> Result<(), AdminError> {
        let (admin, image) = (&self.local.admin, self.local.image.load());
        if image.mirrors.topic(topic).is_some_and(|mirror| mirror.state.is_copying()) {
            admin.alter_topic_config(topic, change, true).await?;
            let current = image.topic_overrides(topic);
            let edit = |edit: &mut TopicEdit<'_>| {
                if let Some(mirror) = &mut edit.mirror {
                    claim(&mut mirror.own_configs, change, &current);
                }
            };
            self.local.edit_topics(&[Arc::from(topic)], &edit).await?;
        }
        admin.alter_topic_config(topic, change, false).await
    }
}

fn claim(own: &mut BTreeSet<String>, change: &ConfigChange, current: &Overrides) {
    match change {
        ConfigChange::Alter(changes) => {
            for change in changes {
                match change.op {
                    AlterOp::Delete => own.remove(&change.name),
                    _ => own.insert(change.name.clone()),
                };
            }
        }
        // Tools send back all overrides that they have read.
        ConfigChange::Replace(entries) => {
            own.retain(|key| entries.iter().any(|(name, value)| name == key && value.is_some()));
            let changed = entries
                .iter()
                .filter(|(key, value)| value.is_some() && current.get(key) != value.as_ref());
            own.extend(changed.map(|(key, _)| key.clone()));
        }
    }
}
