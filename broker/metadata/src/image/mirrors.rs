//! The part of the image that describes mirroring: links, and the topics that they copy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use ottla_common::cluster_tree::{InvalidValue, MirrorLink, MirroredTopic, ProducerIdRange};
use ottla_common::coordination::protocol::Stat;
use ottla_common::types::BrokerId;

use super::Guarded;

#[derive(Clone, Debug, Default)]
pub struct MirrorImage {
    pub links: BTreeMap<Arc<str>, Guarded<Arc<MirrorLink>>>,
    /// By topic name. Open topics stay here until their link is deleted.
    pub topics: OrdMap<Arc<str>, Guarded<Arc<MirroredTopic>>>,
    pub producer_id_range: Option<ProducerIdRange>,
    /// The registered brokers of a version that knows no mirrors.
    pub unaware_brokers: BTreeSet<BrokerId>,
}

impl MirrorImage {
    pub fn link(&self, name: &str) -> Option<&Arc<MirrorLink>> {
        self.links.get(name).map(|link| &link.value)
    }

    pub fn topic(&self, name: &str) -> Option<&Arc<MirroredTopic>> {
        self.topics.get(name).map(|topic| &topic.value)
    }

    /// The topics of a link, sorted by name.
    pub fn topics_of<'a>(
        &'a self,
        link: &'a str,
    ) -> impl Iterator<Item = (&'a Arc<str>, &'a Arc<MirroredTopic>)> + Send {
        let all = self.topics.iter().map(|(name, topic)| (name, &topic.value));
        all.filter(move |(_, topic)| topic.link == link)
    }

    pub(super) fn set_link(
        &mut self,
        name: String,
        data: &[u8],
        stat: &Stat,
    ) -> Result<(), InvalidValue> {
        let value = Arc::new(MirrorLink::decode(data)?);
        self.links.insert(name.into(), Guarded { value, node_version: stat.version });
        Ok(())
    }

    /// An unreadable value leaves the last one in force. Without one, the topic is a mirror of no
    /// link: it takes no writes, since they could part it from its source.
    pub(super) fn set_topic(
        &mut self,
        name: String,
        data: &[u8],
        stat: &Stat,
    ) -> Result<(), InvalidValue> {
        let (value, result) = match MirroredTopic::decode(data) {
            Ok(topic) => (Arc::new(topic), Ok(())),
            Err(error) => (self.topic(&name).cloned().unwrap_or_default(), Err(error)),
        };
        self.topics.insert(name.into(), Guarded { value, node_version: stat.version });
        result
    }
}
