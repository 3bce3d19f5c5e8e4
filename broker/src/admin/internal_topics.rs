//! Creates the internal topics when they are first needed.

use ottla_common::internal_topics::GuardedTopic;
use ottla_metadata::limits::REPLICATION_FACTOR_MAX;
use ottla_protocol::error_code::ErrorCode;

use super::{AdminError, ClusterAdmin, TopicSpec, refuse_if_missing};
use crate::controller::internal_topics::InternalTopic;

impl ClusterAdmin {
    /// The guards of an internal topic, which the schema registry's topic is too.
    pub(crate) fn guards_of(&self, topic: &str) -> Option<GuardedTopic> {
        GuardedTopic::named(topic, &self.config.registry.topic)
    }

    /// Creates an internal topic unless it exists. Its replication factor is the configured one,
    /// but at most the number of available brokers; the controller adds the missing replicas when
    /// more brokers register.
    pub async fn ensure_internal_topic(&self, topic: InternalTopic) -> Result<(), AdminError> {
        let image = self.image.load();
        if image.topic(topic.name()).is_some() {
            return Ok(());
        }
        refuse_if_missing(topic.name(), &image)?;
        let live = image.brokers.keys().filter(|broker| image.takes_replicas(**broker)).count();
        let live = live.min(REPLICATION_FACTOR_MAX);
        let possible = i16::try_from(live).unwrap_or(i16::MAX);
        let spec = TopicSpec {
            name: topic.name().to_owned(),
            partitions: topic.partitions(&self.config),
            replication_factor: topic.replication_factor(&self.config).min(possible),
            configs: topic.configs(&self.config),
            ..TopicSpec::default()
        };
        match self.create_topic(spec, false).await {
            Ok(_) => Ok(()),
            Err(error) if error.code == ErrorCode::TopicAlreadyExists => Ok(()),
            Err(error) => Err(error),
        }
    }
}
