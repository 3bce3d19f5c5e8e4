//! This broker's configs as of a metadata image: its own, with the dynamic configs (KIP-226) on
//! top. Parts of the broker read typed values from here, and never look up a key by its name.

use std::sync::Arc;

use arc_swap::ArcSwap;
use ottla_common::cluster_tree::{ConfigKind, RestoredSettings};
use ottla_common::internal_topics::GuardedTopic;
use ottla_common::types::BrokerId;

use crate::config::broker::UsableOverrides;
use crate::config::group_bounds::capped;
use crate::config::restored::{keep_records, keep_trash_and_offsets};
use crate::config::retention::{LOG_RETENTION_GROUPS, RETENTION_GROUPS, group_ids};
use crate::config::{BrokerConfig, BrokerLayers, Overrides, TopicConfig};
use crate::image::MetadataImage;

/// Computes the [`EffectiveConfig`] of an image, and reuses it until the dynamic configs change.
/// Clones share it.
#[derive(Clone)]
pub struct DynamicConfig {
    started_with: Arc<BrokerConfig>,
    last: Arc<ArcSwap<EffectiveConfig>>,
}

pub struct EffectiveConfig {
    pub config: BrokerConfig,
    usable: UsableOverrides,
    /// As they are stored.
    own: Arc<Overrides>,
    all: Arc<Overrides>,
    restored: Option<Arc<RestoredSettings>>,
}

impl EffectiveConfig {
    /// With the dynamic configs that are ignored, so that operators can see and delete them.
    pub fn stored_layers(&self) -> BrokerLayers<'_> {
        self.config.layers(&self.own, &self.all)
    }

    /// The settings as text, for requests that describe or validate configs.
    pub fn layers(&self) -> BrokerLayers<'_> {
        self.config.layers(&self.usable.own, &self.usable.all)
    }

    /// Names the dynamic configs that contradict others, and so are not in effect.
    pub fn problem(&self) -> Option<String> {
        let names = self.usable.ignored.join(", ");
        (!names.is_empty()).then(|| {
            format!(
                "ignoring dynamic configs that do not fit this broker's other configs: {names}; \
                 change or delete them"
            )
        })
    }

    /// A group's own configs, held to this broker's bounds.
    pub fn group_overrides(&self, image: &MetadataImage, group: &str) -> Arc<Overrides> {
        capped(image.group_overrides(group), &self.layers())
    }

    /// The groups whose configs lie beyond this broker's bounds.
    pub fn capped_groups(&self, image: &MetadataImage) -> Vec<String> {
        let configs = image.other_configs.iter();
        let changed = configs.filter(|((kind, group), stored)| {
            *kind == ConfigKind::Groups && self.group_overrides(image, group) != stored.value
        });
        changed.map(|((_, group), _)| group.clone()).collect()
    }
}

impl DynamicConfig {
    pub fn new(started_with: Arc<BrokerConfig>) -> Self {
        let config = BrokerConfig::clone(&started_with);
        let usable = UsableOverrides::default();
        let first = EffectiveConfig {
            config,
            usable,
            own: Arc::default(),
            all: Arc::default(),
            restored: None,
        };
        Self { started_with, last: Arc::new(ArcSwap::from_pointee(first)) }
    }

    /// The configs from the broker's file and flags.
    pub fn started_with(&self) -> &Arc<BrokerConfig> {
        &self.started_with
    }

    pub fn at(&self, image: &MetadataImage) -> Arc<EffectiveConfig> {
        let own = image.broker_overrides(self.started_with.broker_id);
        let all = image.default_broker_overrides();
        let last = self.last.load_full();
        // Images share unchanged overrides, so this usually compares pointers.
        if last.own == own && last.all == all && last.restored == image.remote.restored_settings {
            return last;
        }
        let usable = self.started_with.usable(&own, &all);
        let mut config = self.started_with.with_usable(&usable);
        let restored = image.remote.restored_settings.clone();
        let layers = self.started_with.layers(&usable.own, &usable.all);
        for lost in restored.iter().flat_map(|all| all.files_for(self.started_with.broker_id.0)) {
            keep_trash_and_offsets(&mut config, &layers, lost);
        }
        let next = Arc::new(EffectiveConfig { config, usable, own, all, restored });
        self.last.store(next.clone());
        next
    }

    /// The effective configs of a topic on this broker.
    pub fn topic(&self, image: &MetadataImage, topic: &str) -> TopicConfig {
        let mut config =
            topic_config(image, topic, self.started_with.broker_id, &self.at(image).layers());
        let is_internal = GuardedTopic::named(topic, &self.started_with.registry.topic).is_some();
        if is_internal {
            config.retention_groups.clear();
        }
        if is_internal || image.flaws.affect(topic) {
            config.retention_min_ms = -1;
        }
        config
    }

    /// Whether a topic's effective `retention.groups` names a group. Needs no replica, and only a
    /// few lookups for a group that no config names.
    pub fn is_retained_for(&self, image: &MetadataImage, topic: &str, group: &str) -> bool {
        let names_it = |layer: &Overrides, key: &str| {
            layer.get(key).is_some_and(|text| group_ids(text).any(|id| id == group))
        };
        let effective = self.at(image);
        let may_be_named = names_it(&image.topic_overrides(topic), RETENTION_GROUPS)
            || effective.layers().iter().any(|(_, layer)| names_it(layer, LOG_RETENTION_GROUPS))
            || effective.restored.is_some();
        may_be_named && self.topic(image, topic).retention_groups.iter().any(|id| id == group)
    }
}

/// The effective configs of a topic on a broker with these layers.
pub fn topic_config(
    image: &MetadataImage,
    topic: &str,
    broker_id: BrokerId,
    layers: &BrokerLayers<'_>,
) -> TopicConfig {
    let overrides = image.topic_overrides(topic);
    let mut config = TopicConfig::effective(&overrides, layers);
    for lost in image.remote.restored_settings.iter().flat_map(|all| all.files_for(broker_id.0)) {
        keep_records(&mut config, &overrides, layers, lost);
    }
    config
}

#[cfg(test)]
mod tests {
    use ottla_common::cluster_tree::DEFAULT_ENTITY;

    use super::*;
    use crate::config::ConfigSource;
    use crate::config::describe::{describe_broker, with_ignored};
    use crate::image::Guarded;

    fn set(image: &mut MetadataImage, entity: &str, settings: &[(&str, &str)]) {
        let settings = settings.iter().map(|(key, text)| ((*key).to_owned(), (*text).to_owned()));
        let value = Arc::new(settings.collect());
        image.broker_configs.insert(entity.to_owned(), Guarded { value, node_version: 0 });
    }

    fn dynamic() -> DynamicConfig {
        let config = BrokerConfig::from_properties([("node.id", "1"), ("log.dirs", "unused")]);
        DynamicConfig::new(Arc::new(config.unwrap()))
    }

    #[test]
    fn the_configs_are_computed_again_only_when_they_change() {
        let (dynamic, mut image) = (dynamic(), MetadataImage::default());
        set(&mut image, DEFAULT_ENTITY, &[("leader.replication.throttled.rate", "7")]);
        let first = dynamic.at(&image);
        assert_eq!(first.config.throttles.leader_rate, 7);
        set(&mut image, "2", &[("leader.replication.throttled.rate", "8")]);
        assert!(Arc::ptr_eq(&first, &dynamic.clone().at(&image)));
        set(&mut image, "1", &[("leader.replication.throttled.rate", "9")]);
        assert_eq!(dynamic.at(&image).config.throttles.leader_rate, 9);
    }

    #[test]
    fn a_config_that_is_ignored_is_named_and_stays_visible() {
        let (dynamic, mut image) = (dynamic(), MetadataImage::default());
        set(&mut image, DEFAULT_ENTITY, &[("max.connections.per.ip", "0")]);
        let effective = dynamic.at(&image);
        assert!(effective.problem().unwrap().contains("max.connections.per.ip"));
        assert_eq!((effective.layers().all.len(), effective.stored_layers().all.len()), (0, 1));

        let entries =
            with_ignored(describe_broker(&effective.layers()), &effective.stored_layers());
        let entry = entries.iter().find(|entry| entry.name == "max.connections.per.ip").unwrap();
        let sources: Vec<_> = entry.synonyms.iter().map(|synonym| synonym.source).collect();
        assert_eq!((entry.value.as_deref(), entry.source), (Some("4096"), ConfigSource::Default));
        assert_eq!(sources, [ConfigSource::Default, ConfigSource::DynamicDefaultBroker]);
    }

    #[test]
    fn values_are_parsed_as_in_a_file() {
        let (dynamic, mut image) = (dynamic(), MetadataImage::default());
        let settings = [
            ("transaction.partition.verification.enable", " FALSE "),
            ("group.consumer.assignment.interval.ms", " 5"),
            ("log.retention.ms", "6 "),
        ];
        set(&mut image, "1", &settings);
        let effective = dynamic.at(&image);
        assert!(!effective.config.transactions.partition_verification);
        assert_eq!(effective.config.groups.consumer.assignment_interval_ms, 5);
        assert_eq!(dynamic.topic(&image, "t").retention_ms, 6);
    }

    #[test]
    fn a_hold_and_a_floor_are_inherited_except_by_internal_topics() {
        let (dynamic, mut image) = (dynamic(), MetadataImage::default());
        let defaults = [("log.retention.groups", "a, b"), ("log.retention.min.ms", "5")];
        set(&mut image, DEFAULT_ENTITY, &defaults);
        let value = Arc::new(Overrides::from([("retention.groups".to_owned(), "c".to_owned())]));
        image.topic_configs.insert("own".into(), Guarded { value, node_version: 0 });
        for (topic, held, floor_ms) in [
            ("t", [true, false], 5),
            ("own", [false, true], 5),
            ("__share_group_state", [false, false], -1),
            ("_schemas", [false, false], -1),
        ] {
            assert_eq!(["b", "c"].map(|group| dynamic.is_retained_for(&image, topic, group)), held);
            assert_eq!(dynamic.topic(&image, topic).retention_min_ms, floor_ms, "{topic}");
        }
    }
}
