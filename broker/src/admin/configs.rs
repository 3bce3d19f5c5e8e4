//! Writes dynamic configs of topics, brokers, groups and client metrics to the tree, for
//! AlterConfigs and IncrementalAlterConfigs.
//!
//! The tree is the coordinator's znode tree; the image is this broker's snapshot of it, which may
//! lag.

use ottla_common::cluster_tree::{ConfigKind, ConfigOverrides, DEFAULT_ENTITY};
use ottla_common::coordination::protocol::Op;
use ottla_common::types::BrokerId;
use ottla_metadata::config::BrokerLayers;
use ottla_metadata::config::cordon::{CORDON_KEY, Cordon};
use ottla_metadata::config::dynamic::{
    Alteration, BrokerScope, Refusal, alter_broker, alter_client_metrics, alter_group, alter_topic,
    check_reconfiguration, check_relations, check_tiering_change, is_tiered, replace_broker,
    replace_client_metrics, replace_group, replace_topic,
};
use ottla_metadata::features::MetadataKind;
use ottla_metadata::image::Overrides;
use ottla_protocol::error_code::ErrorCode;
use tracing::info;

use super::retention::check_defaults_are_known;
use super::{AdminError, ClusterAdmin, is_refused_first, unknown_topic};
use crate::controller::writes::{create_node, is_lost_race, newest_zxid, topic_check};

#[derive(Clone, Debug)]
pub enum ConfigChange {
    /// Changes single keys (IncrementalAlterConfigs).
    Alter(Vec<Alteration>),
    /// Replaces all overrides (AlterConfigs).
    Replace(Vec<(String, Option<String>)>),
}

impl ClusterAdmin {
    /// Validates the configs of a topic that is about to be created.
    pub(crate) fn checked_topic_overrides(
        &self,
        entries: &[(String, Option<String>)],
    ) -> Result<Overrides, AdminError> {
        let next = self.with_layers(|layers| replace_topic(entries, layers)).map_err(refusal)?;
        self.check_tiering(&Overrides::new(), &next).map(|()| next).map_err(refusal)
    }

    pub async fn alter_topic_config(
        &self,
        topic: &str,
        change: &ConfigChange,
        validate_only: bool,
    ) -> Result<(), AdminError> {
        let next = |current: &Overrides| {
            let next = self.with_layers(|layers| match change {
                ConfigChange::Alter(changes) => alter_topic(current, changes, layers),
                ConfigChange::Replace(entries) => replace_topic(entries, layers),
            })?;
            self.check_tiering(current, &next)?;
            self.check_retention(topic, Some(current), &next)?;
            self.check_fixed_configs(topic, current, &next).map(|()| next)
        };
        self.change_config(ConfigKind::Topics, topic, next, validate_only).await
    }

    /// A broker without a bucket could not serve what the others have evicted.
    fn check_tiering(&self, current: &Overrides, next: &Overrides) -> Result<(), Refusal> {
        check_tiering_change(current, next)?;
        match self.image.load().remote.brokers_without.first() {
            Some(broker) if is_tiered(next) && !is_tiered(current) => {
                Err(Refusal::InvalidConfig(format!(
                    "Tiered storage needs a bucket on all brokers. Broker {broker} has none, or is \
                     of an earlier version: upgrade it, and set bucket.url."
                )))
            }
            _ => Ok(()),
        }
    }

    /// Refuses to take a config that keeps its records away from an internal topic.
    fn check_fixed_configs(
        &self,
        topic: &str,
        current: &Overrides,
        next: &Overrides,
    ) -> Result<(), Refusal> {
        let Some(guards) = self.guards_of(topic) else { return Ok(()) };
        if is_tiered(next) {
            let reason = format!("{topic} is an internal topic, and stays on the brokers' disks.");
            return Err(Refusal::InvalidConfig(reason));
        }
        for (key, value) in guards.fixed_configs {
            let has = |configs: &Overrides| configs.get(*key).is_some_and(|it| it.trim() == *value);
            if has(current) && !has(next) {
                return Err(Refusal::InvalidConfig(format!(
                    "{topic} is an internal topic and must keep {key}={value}. Otherwise {}.",
                    guards.loss
                )));
            }
        }
        Ok(())
    }

    /// Changes the dynamic configs of one broker, or the default of all if `broker` is `None`.
    pub(crate) async fn alter_broker_config(
        &self,
        broker: Option<BrokerId>,
        change: &ConfigChange,
        validate_only: bool,
    ) -> Result<(), AdminError> {
        let (scope, name) = match broker {
            Some(id) => (BrokerScope::One, id.to_string()),
            None => (BrokerScope::All, DEFAULT_ENTITY.to_owned()),
        };
        let next = |current: &Overrides| {
            let effective = self.dynamic.at(&self.image.load());
            let layers = effective.layers();
            let next = match change {
                ConfigChange::Alter(changes) => alter_broker(scope, current, changes, &layers),
                ConfigChange::Replace(entries) => replace_broker(scope, entries),
            }?;
            // Checks against this broker's static config on behalf of the others: all are assumed
            // to have started with the same one.
            let (before, after) = match scope {
                BrokerScope::One => {
                    (BrokerLayers { own: current, ..layers }, BrokerLayers { own: &next, ..layers })
                }
                BrokerScope::All => {
                    (BrokerLayers { all: current, ..layers }, BrokerLayers { all: &next, ..layers })
                }
            };
            check_reconfiguration(before, after)?;
            check_defaults_are_known(&self.image.load(), current, &next)?;
            self.check_retention_defaults(&before, &after)?;
            match scope {
                BrokerScope::One => self.check_cordon(current, &next)?,
                BrokerScope::All => self.check_on_every_broker(before, after)?,
            }
            Ok(next)
        };
        self.change_config(ConfigKind::Brokers, &name, next, validate_only).await
    }

    /// A new default must also fit the dynamic configs of each running broker.
    fn check_on_every_broker(
        &self,
        before: BrokerLayers<'_>,
        after: BrokerLayers<'_>,
    ) -> Result<(), Refusal> {
        let image = self.image.load();
        image.brokers.keys().try_for_each(|id| {
            let own = &*image.broker_overrides(*id);
            let (before, after) = (BrokerLayers { own, ..before }, BrokerLayers { own, ..after });
            let checked = check_relations(before, after);
            checked.and_then(|()| self.check_retention_defaults(&before, &after)).map_err(|found| {
                Refusal::InvalidRequest(format!("On broker {id}: {}", found.message()))
            })
        })
    }

    /// Checks a new value of `cordoned.log.dirs`. Only the broker itself takes such a change.
    fn check_cordon(&self, current: &Overrides, next: &Overrides) -> Result<(), Refusal> {
        let changed = next.get(CORDON_KEY).filter(|text| current.get(CORDON_KEY) != Some(text));
        let Some(text) = changed else { return Ok(()) };
        self.image.load().features.allows(MetadataKind::Cordons).map_err(Refusal::InvalidConfig)?;
        Cordon::parse(text).check(&self.config.log_dirs).map_err(Refusal::InvalidRequest)
    }

    /// Changes the configs of a group, which need not exist.
    pub(crate) async fn alter_group_config(
        &self,
        group: &str,
        change: &ConfigChange,
        validate_only: bool,
    ) -> Result<(), AdminError> {
        let next = |current: &Overrides| {
            self.with_layers(|layers| match change {
                ConfigChange::Alter(changes) => alter_group(current, changes, layers),
                ConfigChange::Replace(entries) => replace_group(entries, layers),
            })
        };
        self.change_config(ConfigKind::Groups, group, next, validate_only).await
    }

    /// Changes a client metrics subscription, which need not exist.
    pub(crate) async fn alter_client_metrics_config(
        &self,
        name: &str,
        change: &ConfigChange,
        validate_only: bool,
    ) -> Result<(), AdminError> {
        let next = |current: &Overrides| match change {
            ConfigChange::Alter(changes) => alter_client_metrics(current, changes),
            ConfigChange::Replace(entries) => replace_client_metrics(entries),
        };
        self.change_config(ConfigKind::ClientMetrics, name, next, validate_only).await
    }

    /// Calls `use_layers` with this broker's current configs, the defaults for topics and groups.
    fn with_layers<T>(&self, use_layers: impl FnOnce(&BrokerLayers<'_>) -> T) -> T {
        use_layers(&self.dynamic.at(&self.image.load()).layers())
    }

    /// Replaces a node under `/config` by the result of `next`, retries after lost races, and waits
    /// until the image shows the change.
    async fn change_config(
        &self,
        kind: ConfigKind,
        name: &str,
        next: impl Fn(&Overrides) -> Result<Overrides, Refusal>,
        validate_only: bool,
    ) -> Result<(), AdminError> {
        let path = ConfigOverrides::path(kind, name);
        let guard = match kind {
            // Without this check, the configs of a topic that is deleted meanwhile would apply to
            // the next topic of that name.
            ConfigKind::Topics => {
                let image = self.image.load();
                Some(topic_check(image.topic(name).ok_or_else(unknown_topic)?))
            }
            _ => None,
        };
        let unreadable = |error| AdminError::unreadable("configs", &error);
        loop {
            let found = self.client.get(&path).await?;
            let current = match &found {
                Some((data, _)) => ConfigOverrides::decode(data).map_err(unreadable)?.config,
                None => Overrides::new(),
            };
            let changed = next(&current).map_err(refusal)?;
            if validate_only {
                return Ok(());
            }
            if changed == current && (found.is_some() || !self.image.load().flaws.concern(&path)) {
                self.shown_as_found(found.as_ref().map(|(_, stat)| stat)).await;
                return Ok(());
            }
            let data = ConfigOverrides::new(changed.clone()).encode();
            let path = path.clone();
            let write = match found {
                Some((_, stat)) => Op::SetData { path, data, version: Some(stat.version) },
                None => {
                    // The parents may have been lost with the node.
                    for parent in ["/config".to_owned(), format!("/config/{}", kind.name())] {
                        self.client.ensure(&parent).await?;
                    }
                    create_node(path, data)
                }
            };
            match self.client.multi(guard.iter().cloned().chain([write]).collect()).await {
                Ok(results) => {
                    info!(kind = kind.name(), name, "changed configs");
                    self.shown_at(newest_zxid(&results)).await;
                    return Ok(());
                }
                // The topic was deleted, and perhaps created again. This arm must come first: the
                // guard's NoNode also counts as a lost race, and every retry would fail alike.
                Err(error) if guard.is_some() && is_refused_first(&error) => {
                    return Err(unknown_topic());
                }
                Err(error) if is_lost_race(&error) => {}
                Err(error) => return Err(AdminError::from_client(&error)),
            }
        }
    }
}

pub fn refusal(refusal: Refusal) -> AdminError {
    let code = match &refusal {
        Refusal::InvalidConfig(_) => ErrorCode::InvalidConfig,
        Refusal::InvalidRequest(_) => ErrorCode::InvalidRequest,
    };
    AdminError::new(code, refusal.message())
}
