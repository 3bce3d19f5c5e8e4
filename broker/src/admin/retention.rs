//! Checks changes of `retention.groups`, `retention.min.ms` and their defaults against the cluster:
//! its internal topics, the versions of its brokers, and the topics that inherit a default.

use std::collections::BTreeSet;

use ottla_common::types::BrokerId;
use ottla_metadata::config::dynamic::Refusal;
use ottla_metadata::config::retention::{
    LOG_RETENTION_GROUPS, LOG_RETENTION_MIN_MS, RETENTION_GROUPS, RETENTION_MIN_MS, adds_groups,
    check_default_change, check_topic_change, is_switched_on,
};
use ottla_metadata::config::{BrokerLayers, Overrides};
use ottla_metadata::image::MetadataImage;

use super::ClusterAdmin;

impl ClusterAdmin {
    /// `current` is `None` for a topic that is about to be created.
    pub(crate) fn check_retention(
        &self,
        topic: &str,
        current: Option<&Overrides>,
        next: &Overrides,
    ) -> Result<(), Refusal> {
        let image = self.image.load();
        let is_internal = self.guards_of(topic).is_some();
        for key in [RETENTION_GROUPS, RETENTION_MIN_MS] {
            if !is_written(key, current, next) {
                continue;
            }
            if is_internal && is_switched_on(next, key) {
                return Err(Refusal::InvalidConfig(format!(
                    "{topic} is an internal topic, and the brokers decide which of its records \
                     are needed. Set {key} on your own topics only."
                )));
            }
            check_versions(&image, key)?;
        }
        if is_internal {
            return Ok(());
        }
        let effective = self.dynamic.at(&image);
        let layers = effective.layers();
        check_topic_change(current, next, &layers)?;
        // Any broker may lead the topic, and each may have defaults of its own.
        let owns: BTreeSet<_> =
            image.brokers.keys().map(|id| image.broker_overrides(*id)).collect();
        for own in owns.iter().map(|own| &**own).filter(|own| *own != layers.own) {
            check_topic_change(current, next, &BrokerLayers { own, ..layers })?;
        }
        Ok(())
    }

    /// Checks that a change of one broker's layers leaves no hold without a limit.
    pub(super) fn check_retention_defaults(
        &self,
        before: &BrokerLayers<'_>,
        after: &BrokerLayers<'_>,
    ) -> Result<(), Refusal> {
        let image = self.image.load();
        let all = image.topic_configs.iter().map(|(name, stored)| (&**name, &*stored.value));
        let ordinary =
            all.filter(|(name, _)| image.topic(name).is_some() && self.guards_of(name).is_none());
        check_default_change(before, after, ordinary)
    }
}

/// Checks that all brokers would obey the defaults that a change of broker configs sets.
pub(super) fn check_defaults_are_known(
    image: &MetadataImage,
    current: &Overrides,
    next: &Overrides,
) -> Result<(), Refusal> {
    for key in [LOG_RETENTION_GROUPS, LOG_RETENTION_MIN_MS] {
        if is_written(key, Some(current), next) {
            check_versions(image, key)?;
        }
    }
    let before = current.get(LOG_RETENTION_GROUPS).map_or("", String::as_str);
    if !next.get(LOG_RETENTION_GROUPS).is_some_and(|groups| adds_groups(groups, before)) {
        return Ok(());
    }
    // An older broker that returns deletes nothing in a topic with an unknown key, but it skips an
    // unknown default. So only this key has to wait for brokers that are down.
    let partitions = image.topics.values().flat_map(|topic| &topic.partitions);
    let replicas = partitions.flat_map(|partition| &partition.replicas);
    let down: BTreeSet<_> = replicas.filter(|id| !image.brokers.contains_key(*id)).collect();
    if down.is_empty() {
        return Ok(());
    }
    Err(Refusal::InvalidConfig(format!(
        "{LOG_RETENTION_GROUPS} needs all brokers upgraded. These have replicas and are down, so \
         their version is unknown: {}. Start them, or set {RETENTION_GROUPS} on the topics.",
        listed(down.into_iter())
    )))
}

/// Removing a key does not count, since that is the way back to an earlier version.
fn is_written(key: &str, current: Option<&Overrides>, next: &Overrides) -> bool {
    next.contains_key(key) && next.get(key) != current.and_then(|current| current.get(key))
}

fn check_versions(image: &MetadataImage, key: &str) -> Result<(), Refusal> {
    if image.brokers_ignoring_holds.is_empty() {
        return Ok(());
    }
    Err(Refusal::InvalidConfig(format!(
        "{key} needs all brokers upgraded. These are of an earlier version, which would not obey \
         it: {}. Finish the upgrade first.",
        listed(image.brokers_ignoring_holds.iter())
    )))
}

fn listed<'a>(brokers: impl Iterator<Item = &'a BrokerId>) -> String {
    brokers.map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ottla_common::types::{TopicId, Zxid};
    use ottla_metadata::image::{BrokerImage, PartitionImage, TopicImage};

    use super::*;

    fn set(key: &str) -> Overrides {
        Overrides::from([(key.to_owned(), "7".to_owned())])
    }

    #[test]
    fn beside_an_older_broker_a_default_can_only_stay_or_go() {
        let (mut image, none) = (MetadataImage::default(), Overrides::new());
        image.brokers_ignoring_holds.insert(BrokerId(2));
        image.brokers_ignoring_holds.insert(BrokerId(3));
        for with in ["log.retention.groups", "log.retention.min.ms"].map(set) {
            let refusal = check_defaults_are_known(&image, &none, &with).unwrap_err();
            assert!(refusal.message().contains(": 2, 3."), "{refusal:?}");
            assert_eq!(check_defaults_are_known(&image, &with, &with), Ok(()));
            assert_eq!(check_defaults_are_known(&image, &with, &none), Ok(()));
        }
    }

    #[test]
    fn a_default_hold_waits_for_a_broker_that_is_down() {
        let (mut image, none) = (MetadataImage::default(), Overrides::new());
        let id = BrokerId(2);
        let topic = TopicImage {
            name: "t".into(),
            id: TopicId::default(),
            partitions: vec![PartitionImage { replicas: vec![id], ..PartitionImage::default() }],
            node_version: 0,
            czxid: Zxid(1),
        };
        image.topics.insert("t".into(), Arc::new(topic));
        assert!(check_defaults_are_known(&image, &none, &set(LOG_RETENTION_MIN_MS)).is_ok());
        assert!(check_defaults_are_known(&image, &none, &set(LOG_RETENTION_GROUPS)).is_err());
        image.brokers.insert(id, BrokerImage::registered(id));
        assert!(check_defaults_are_known(&image, &none, &set(LOG_RETENTION_GROUPS)).is_ok());
    }
}
