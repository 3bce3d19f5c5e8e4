//! Lays dynamic configs over those with which the broker was started.
//!
//! The controller refuses a change that contradicts other configs, but it knows neither the files
//! of other brokers nor later edits to them. So a broker may find stored configs that it cannot
//! use. It ignores these alone: the others may be what keeps its data.

use super::BrokerConfig;
use crate::config::{Overrides, keys, relations};

/// The dynamic configs that a broker can use together with its own.
#[derive(Clone, Debug, Default)]
pub(crate) struct UsableOverrides {
    pub own: Overrides,
    pub all: Overrides,
    /// The names of the others.
    pub ignored: Vec<String>,
}

impl BrokerConfig {
    /// The effective configs with the dynamic ones for this broker (`own`) and for all (`all`).
    pub fn with_overrides(&self, own: &Overrides, all: &Overrides) -> Self {
        self.with_usable(&self.usable(own, all))
    }

    pub(crate) fn with_usable(&self, usable: &UsableOverrides) -> Self {
        let (own, all) = (changeable(&usable.own), changeable(&usable.all));
        let (config, _) = Self::read(&self.layers(&own, &all));
        // A running broker cannot change these.
        let (listeners, warnings) = (self.listeners.clone(), self.warnings.clone());
        Self { listeners, warnings, ..config }
    }

    /// Where two dynamic configs contradict each other, the broker's own one wins.
    pub(crate) fn usable(&self, own: &Overrides, all: &Overrides) -> UsableOverrides {
        if self.agrees_with(own, all) {
            return UsableOverrides { own: own.clone(), all: all.clone(), ignored: Vec::new() };
        }
        let mut usable = UsableOverrides::default();
        let of_own = own.iter().map(|entry| (true, entry));
        let mut left: Vec<_> = of_own.chain(all.iter().map(|entry| (false, entry))).collect();
        // Starts over after each success, since one config may be valid only with a later one.
        let mut next = 0;
        while let Some(&(is_own, (name, value))) = left.get(next) {
            let mut tried = usable.clone();
            let layer = if is_own { &mut tried.own } else { &mut tried.all };
            layer.insert(name.clone(), value.clone());
            if self.agrees_with(&tried.own, &tried.all) {
                left.remove(next);
                usable = tried;
                next = 0;
            } else {
                next += 1;
            }
        }
        usable.ignored = left.into_iter().map(|(_, (name, _))| name.clone()).collect();
        usable
    }

    fn agrees_with(&self, own: &Overrides, all: &Overrides) -> bool {
        let (own, all) = (changeable(own), changeable(all));
        let layers = self.layers(&own, &all);
        Self::read(&layers).1.is_empty() && relations::violations(&layers).is_empty()
    }
}

fn changeable(layer: &Overrides) -> Overrides {
    let is_changeable = |name: &str| {
        let key = keys::broker_key(name).or_else(|| keys::listener_key(name));
        key.is_some_and(|key| key.update != keys::Update::ReadOnly)
    };
    let kept = layer.iter().filter(|(name, _)| is_changeable(name));
    kept.map(|(name, value)| (name.clone(), value.clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn overrides(entries: &[(&str, &str)]) -> Overrides {
        entries.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn a_contradiction_costs_one_config_and_no_other() {
        let config = BrokerConfig::from_properties([("node.id", "1"), ("log.dirs", "/a")]).unwrap();
        let own = overrides(&[
            ("log.cleaner.threads", "2"),
            // Valid only together with the next one.
            ("max.connections.per.ip", "0"),
            ("max.connections.per.ip.overrides", "127.0.0.1:5"),
        ]);
        let all = overrides(&[
            ("log.cleaner.dedupe.buffer.size", "2000000"),
            ("log.trash.retention.ms", "2592000000"),
        ]);
        let usable = config.usable(&own, &all);
        assert_eq!(usable.ignored, ["log.cleaner.dedupe.buffer.size"]);
        assert_eq!(usable.own, own);
        let effective = config.with_overrides(&own, &all);
        assert_eq!(effective.logs.log_trash_retention_ms, 2_592_000_000);
        assert_eq!(effective.logs.log_cleaner_threads, 2);
        assert_eq!(effective.network.max_connections_per_ip, 0);
    }
}
