//! Translates the keys of older Kafka versions to current ones, where the meaning is clear.

use ottla_common::config::{Setting, Settings, Source};
use ottla_common::net::host_port;

use super::no_effect::{NoEffect, named};
use crate::config::keys::retired::{self, Retired};

/// ZooKeeper's default port, which addresses may omit.
const DEFAULT_COORDINATOR_PORT: u16 = 2181;

/// Kafka's default port, used if only a host is set.
const DEFAULT_PORT: &str = "9092";

/// Sets current keys from older ones, unless a source of the same or higher precedence sets them.
/// Returns messages for the operator.
pub(crate) fn translate(settings: &mut Settings, no_effect: &mut NoEffect) -> Vec<String> {
    let mut translation = Translation { settings, no_effect, taken: Vec::new(), notes: Vec::new() };
    translation.endpoint("listeners", "host.name", "port");
    translation.endpoint("advertised.listeners", "advertised.host.name", "advertised.port");
    for (name, becomes) in retired::NAMES {
        if let (Retired::TakenAs(successors), Some(old)) =
            (becomes, translation.settings.get(name).cloned())
        {
            translation.rename(name, &old, successors);
        }
    }
    let Translation { taken, mut notes, .. } = translation;
    if !taken.is_empty() {
        notes.insert(0, format!("older keys are taken for today's: {}", taken.join("; ")));
    }
    notes
}

struct Translation<'a> {
    settings: &'a mut Settings,
    no_effect: &'a mut NoEffect,
    /// One text for each translated key; together they form one message.
    taken: Vec<String>,
    /// Further messages for the operator.
    notes: Vec<String>,
}

impl Translation<'_> {
    /// Whether a source of at least this precedence sets the key.
    fn is_set(&self, key: &str, source: Source) -> bool {
        self.settings.get(key).is_some_and(|setting| setting.source >= source)
    }

    fn rename(&mut self, name: &str, old: &Setting, successors: &[&str]) {
        let value = match name {
            "zookeeper.connect" => self.coordinators(old),
            _ => old.value.clone(),
        };
        let about = match name {
            "zookeeper.connect" => ", which has to be Ottla's coordinators and not ZooKeeper",
            _ => "",
        };
        let mut taken = Vec::new();
        for successor in successors {
            if self.is_set(successor, old.source) {
                continue;
            }
            taken.push(format!("{successor}={value}"));
            let place = old.place.clone();
            self.settings.set((*successor).to_owned(), value.clone(), old.source, place);
        }
        match taken.is_empty() {
            true => {
                self.no_effect.add(name, &old.place, format!("{} is set", successors.join(" and ")))
            }
            false => {
                let taken = taken.join(" and ");
                self.taken.push(format!("{} as {taken}{about}", named(name, &old.place)));
            }
        }
    }

    /// The addresses in `zookeeper.connect`, without the chroot path.
    fn coordinators(&mut self, old: &Setting) -> String {
        let (addresses, path) = match old.value.find('/') {
            Some(at) => old.value.split_at(at),
            None => (old.value.as_str(), ""),
        };
        if path.len() > 1 {
            self.notes.push(format!(
                "{}: the path {path} is left out: coordinators hold one cluster, whose znodes are \
                 at the root of their tree; clusters that shared a ZooKeeper need coordinators of \
                 their own",
                named("zookeeper.connect", &old.place)
            ));
        }
        let has_port = |address: &str| {
            address
                .rsplit_once(':')
                .is_some_and(|(host, _)| !host.contains(':') || host.ends_with(']'))
        };
        let addresses = addresses.split(',').map(str::trim).filter(|address| !address.is_empty());
        let addresses = addresses.map(|address| match has_port(address) {
            true => address.to_owned(),
            false => format!("{address}:{DEFAULT_COORDINATOR_PORT}"),
        });
        addresses.collect::<Vec<_>>().join(",")
    }

    /// Combines a host and a port to a PLAINTEXT endpoint. The advertised endpoint uses the host
    /// and port of the listener as defaults.
    fn endpoint(&mut self, key: &str, host: &str, port: &str) {
        let set: Vec<(&str, Setting)> = [host, port]
            .into_iter()
            .filter_map(|name| Some((name, self.settings.get(name)?.clone())))
            .collect();
        let Some(nearest) = set.iter().map(|(_, setting)| setting).max_by_key(|s| s.source) else {
            return;
        };
        let (source, place) = (nearest.source, nearest.place.clone());
        if self.is_set(key, source) {
            for (name, setting) in &set {
                self.no_effect.add(name, &setting.place, format!("{key} is set"));
            }
            return;
        }
        let text = |name: &str, other: &str, default: &str| {
            let setting = self.settings.get(name).or_else(|| self.settings.get(other));
            setting.map_or(default, |setting| &setting.value).to_owned()
        };
        let (host, port) = (text(host, "host.name", ""), text(port, "port", DEFAULT_PORT));
        let value = format!("PLAINTEXT://{}", host_port(&host, port));
        let names: Vec<String> = set.iter().map(|(name, old)| named(name, &old.place)).collect();
        self.taken.push(format!("{} as {key}={value}", names.join(" and ")));
        self.settings.set(key.to_owned(), value, source, place);
    }
}
