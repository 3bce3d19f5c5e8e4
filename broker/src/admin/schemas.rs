//! What the schema registry needs from the cluster's metadata: its topic, and a copy of its last
//! ids. With that copy no id is issued again when the topic is lost or restored from a backup.

use ottla_common::coordination::protocol::CreateMode;
use ottla_metadata::config::dynamic::{AlterOp, Alteration};
use ottla_protocol::error_code::ErrorCode;
use ottla_registry::LastIds;

use super::configs::ConfigChange;
use super::{AdminError, ClusterAdmin, TopicSpec, refuse_if_missing};
use crate::controller::writes::is_lost_race;

/// Holds a JSON object with the last id of each context.
const LAST_IDS_PATH: &str = "/cluster/schema_ids";

/// Room for the largest schema with JSON's escapes.
const BATCH_SIZE_MAX: usize = 8 << 20;

type TreeError = Box<dyn std::error::Error + Send + Sync>;

impl ClusterAdmin {
    /// Creates the registry's topic unless it exists. The controller adds replicas as the cluster
    /// grows.
    pub(crate) async fn create_schema_topic(&self) -> Result<(), AdminError> {
        let (image, config) = (self.image.load(), &self.config.registry);
        refuse_if_missing(&config.topic, &image)?;
        let live = image.brokers.keys().filter(|broker| image.takes_replicas(**broker)).count();
        let configs = [
            ("cleanup.policy", "compact".to_owned()),
            ("max.message.bytes", BATCH_SIZE_MAX.to_string()),
            ("unclean.leader.election.enable", "false".to_owned()),
        ];
        let spec = TopicSpec {
            name: config.topic.clone(),
            partitions: 1,
            replication_factor: config.replication_factor.min(live.try_into().unwrap_or(i16::MAX)),
            configs: configs.map(|(key, value)| (key.to_owned(), Some(value))).into(),
            ..TopicSpec::default()
        };
        match self.create_topic(spec, false).await {
            Err(error) if error.code != ErrorCode::TopicAlreadyExists => Err(error),
            _ => Ok(()),
        }
    }

    /// Keeps retention from deleting schemas, as it would in a topic that a copying tool has
    /// created with the defaults.
    pub(crate) async fn compact_schema_topic(&self) -> Result<(), AdminError> {
        let topic = &self.config.registry.topic;
        if !self.dynamic.topic(&self.image.load(), topic).cleanup_delete {
            return Ok(());
        }
        let (name, value) = ("cleanup.policy".to_owned(), Some("compact".to_owned()));
        let change = ConfigChange::Alter(vec![Alteration { name, op: AlterOp::Set, value }]);
        self.alter_topic_config(topic, &change, false).await
    }

    pub(crate) async fn last_schema_ids(&self) -> Result<LastIds, TreeError> {
        self.client.sync().await?;
        let found = self.client.get(LAST_IDS_PATH).await?;
        Ok(found.map(|(data, _)| decode(&data)).unwrap_or_default())
    }

    pub(crate) async fn raise_last_schema_ids(&self, issued: &LastIds) -> Result<(), TreeError> {
        loop {
            let found = self.client.get(LAST_IDS_PATH).await?;
            let held = found.as_ref().map(|(data, _)| decode(data)).unwrap_or_default();
            let mut raised = held.clone();
            for (context, id) in issued {
                let last = raised.entry(context.clone()).or_insert(*id);
                *last = (*last).max(*id);
            }
            if raised == held {
                return Ok(());
            }
            let (path, data) = (LAST_IDS_PATH, serde_json::to_vec(&raised)?);
            let written = match found {
                Some((_, stat)) => self.client.set(path, data, Some(stat.version)).await.map(drop),
                None => self.client.create(path, data, CreateMode::Persistent).await.map(drop),
            };
            match written {
                Err(error) if is_lost_race(&error) => {}
                written => return Ok(written?),
            }
        }
    }
}

/// An unreadable value counts as empty and is replaced: the topic has the last ids too.
fn decode(data: &[u8]) -> LastIds {
    serde_json::from_slice(data).unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot read {LAST_IDS_PATH}; using only the IDs in the topic");
        LastIds::default()
    })
}
