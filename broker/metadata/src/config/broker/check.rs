//! Checks the settings with which a broker is started, and parses those that need more than a type
//! check. Called by `BrokerConfig`. A place is where a key is set, such as a file and line.

use std::collections::BTreeMap;
use std::path::PathBuf;

use ottla_common::cluster_tree::Endpoint;
use ottla_common::config::{ConfigError, Settings};

use super::{BrokerLayers, Problem, Read, keys, listeners};
use crate::config::cordon::absolute;
use crate::config::keys::{Effect, retired};
use crate::config::relations::{Violation, violations};
use crate::config::retention::{LOG_RETENTION_GROUPS, unbounded_default};
use crate::config::typed_values::TypedValues as _;

/// Checks each key and value separately. Returns all errors.
pub(super) fn check_settings(settings: &Settings) -> Vec<ConfigError> {
    let find = |key: &str| keys::broker_key(key).or_else(|| keys::listener_key(key));
    // Retired keys, such as those of older Kafka versions, are accepted so that old files work.
    let is_known = |key: &str| find(key).is_some() || retired::find(key).is_some();
    let names = keys::broker_keys().map(|key| key.name);
    let names = names.chain(retired::NAMES.map(|(name, _)| name));
    let mut errors: Vec<ConfigError> =
        settings.check_keys(is_known, names).err().into_iter().collect();
    for (name, setting) in settings.iter() {
        let Some(key) = find(name) else { continue };
        let value = match key.parse(&setting.value) {
            Ok(value) => value,
            Err(reason) => {
                errors.push(ConfigError::Malformed { place: setting.place.clone(), reason });
                continue;
            }
        };
        let default = key.default.unwrap_or_default();
        if let Effect::Refused(reason) = key.effect
            && value.to_text() != default
        {
            errors.push(Problem::new(key.name, reason).at(settings));
        }
        if key.name == "process.roles" {
            errors.extend(check_roles(&setting.value).err().map(|problem| problem.at(settings)));
        }
    }
    errors
}

/// Accepts the properties file of a KRaft node only if `process.roles` includes `broker`.
fn check_roles(value: &str) -> Result<(), Problem> {
    if value.split(',').any(|role| role.trim() == "broker") {
        return Ok(());
    }
    let reason = "this file is for a KRaft controller alone, whose work the coordinators do; \
                  start a broker with the file of one";
    Err(Problem::new("process.roles", reason))
}

pub(super) fn broker_id(read: &Read<'_>) -> Result<i32, Problem> {
    let id =
        |name| read.optional(name).and_then(|id| id.parse::<i32>().ok()).filter(|id| *id != -1);
    let set = read.layers.file;
    let is_bad = |name| set.get(name).is_some_and(|text| text.trim().parse::<i32>().is_err());
    match (id("node.id"), id("broker.id")) {
        (Some(node), Some(broker)) if node != broker => {
            Err(Problem::new("broker.id", format!("is not the same as node.id, {node}")))
        }
        (Some(id), _) | (None, Some(id)) if id >= 0 => Ok(id),
        // The invalid number has been reported already.
        (None, None) if is_bad("node.id") || is_bad("broker.id") => Ok(0),
        (None, None) => {
            Err(Problem::new("node.id", "must be set to a number that no other broker has"))
        }
        _ => Err(Problem::new("broker.id", "must not be negative")),
    }
}

#[derive(Default)]
pub(super) struct Endpoints {
    pub listeners: Vec<Endpoint>,
    pub advertised: Vec<Endpoint>,
}

/// The listeners, without those of KRaft controllers, and the advertised listeners.
pub(super) fn endpoints(read: &Read<'_>) -> Result<Endpoints, Problem> {
    let mut protocols = listeners::parse_protocols(&read.text("listener.security.protocol.map"))
        .map_err(|reason| Problem::new("listener.security.protocol.map", reason))?;
    let controllers = read.list("controller.listener.names");
    let is_controllers =
        |end: &Endpoint| controllers.iter().any(|name| name.eq_ignore_ascii_case(&end.listener));
    // Controller listeners are dropped below, but must parse even if the map omits them.
    for name in &controllers {
        protocols.entry(name.to_ascii_uppercase()).or_insert_with(|| "PLAINTEXT".to_owned());
    }
    let mut all = listeners::parse_listeners(&read.text("listeners"), &protocols)
        .map_err(|reason| Problem::new("listeners", reason))?;
    all.retain(|end| !is_controllers(end));
    if all.is_empty() {
        return Err(Problem::new(
            "listeners",
            "all of them are named in controller.listener.names",
        ));
    }
    let Some(advertised) = read.optional("advertised.listeners") else {
        return Ok(Endpoints { listeners: all, advertised: Vec::new() });
    };
    let problem = |reason| Problem::new("advertised.listeners", reason);
    let mut advertised = listeners::parse_listeners(&advertised, &protocols).map_err(problem)?;
    advertised.retain(|end| !is_controllers(end));
    for end in &advertised {
        if !all.iter().any(|listener| listener.listener == end.listener) {
            return Err(problem(format!("there is no listener {}", end.listener)));
        }
        if listeners::is_any_host(&end.host) && !end.host.is_empty() {
            return Err(problem(format!("clients cannot connect to {}", end.host)));
        }
    }
    Ok(Endpoints { listeners: all, advertised })
}

pub(super) fn inter_broker_listener(
    read: &Read<'_>,
    listeners: &[Endpoint],
) -> Result<String, Problem> {
    if listeners.is_empty() {
        // The invalid listeners have been reported already.
        return Ok(String::new());
    }
    if let Some(name) = read.optional("inter.broker.listener.name") {
        let name = name.to_ascii_uppercase();
        if listeners.iter().any(|end| end.listener == name) {
            return Ok(name);
        }
        let reason = format!("there is no listener {name}");
        return Err(Problem::new("inter.broker.listener.name", reason));
    }
    let protocol = read.text("security.inter.broker.protocol");
    let by_protocol = listeners.iter().find(|end| end.security_protocol == protocol);
    by_protocol.map(|end| end.listener.clone()).ok_or_else(|| {
        let reason =
            format!("no listener speaks {protocol}, which brokers are to use with each other");
        Problem::new("security.inter.broker.protocol", reason)
    })
}

/// There is no default. Kafka's is a folder under `/tmp`, where a reboot may delete the data.
pub(super) fn log_dirs(read: &Read<'_>) -> Result<Vec<PathBuf>, Problem> {
    let is_set = |name: &str| read.layers.iter().any(|(_, layer)| layer.contains_key(name));
    let mut dirs = read.list("log.dirs");
    if dirs.is_empty() && is_set("log.dir") {
        dirs = read.list("log.dir");
    }
    if dirs.is_empty() {
        return Err(Problem::new("log.dirs", "must be set to the directories for the data"));
    }
    for (index, dir) in dirs.iter().enumerate() {
        if dir.contains('"') {
            let reason =
                format!("{dir:?} would be a directory with quotes in its name; leave them out");
            return Err(Problem::new("log.dirs", reason));
        }
        if dirs.iter().take(index).any(|other| absolute(other) == absolute(dir)) {
            return Err(Problem::new("log.dirs", format!("{dir} is listed twice")));
        }
    }
    Ok(dirs.iter().map(|dir| absolute(dir)).collect())
}

pub(super) fn replication_factor(read: &Read<'_>) -> Result<i16, Problem> {
    let factor = read.i64("default.replication.factor");
    i16::try_from(factor).ok().filter(|factor| *factor > 0).ok_or_else(|| {
        Problem::new("default.replication.factor", format!("must be from 1 to 32767, not {factor}"))
    })
}

pub(super) fn ip_overrides(read: &Read<'_>) -> Result<BTreeMap<String, u32>, Problem> {
    let text = read.text("max.connections.per.ip.overrides");
    parse_ip_overrides(&text)
        .map_err(|reason| Problem::new("max.connections.per.ip.overrides", reason))
}

/// Parses `host:count,…`.
pub(in crate::config) fn parse_ip_overrides(text: &str) -> Result<BTreeMap<String, u32>, String> {
    let entries = text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
    let parse = |entry: &str| {
        let (host, count) = entry.rsplit_once(':')?;
        Some((host.trim().to_owned(), count.trim().parse().ok()?))
    };
    let parse = |entry| parse(entry).ok_or_else(|| format!("{entry:?} is not host:count"));
    entries.map(parse).collect()
}

/// Checks the constraints between settings. Reports each violation at the place of one of its keys,
/// unless a key's own value is already reported in `known`.
pub(super) fn check_relations(
    settings: &Settings,
    layers: &BrokerLayers<'_>,
    known: &[ConfigError],
) -> Vec<ConfigError> {
    let is_wrong = |place: &str| known.iter().any(|error| error.place() == Some(place));
    // Not among the violations: a running broker ignores the dynamic configs that cause one, and
    // would then delete what the groups need.
    let unbounded = unbounded_default(layers)
        .map(|message| Violation { keys: [LOG_RETENTION_GROUPS, "log.retention.bytes"], message });
    let found = violations(layers).into_iter().chain(unbounded);
    let errors = found.filter_map(|Violation { keys, message }| {
        let places = keys.into_iter().filter_map(|key| Some(settings.get(key)?.place.clone()));
        let places: Vec<String> = places.collect();
        if places.iter().any(|place| is_wrong(place)) {
            return None;
        }
        let place = places.into_iter().next().unwrap_or_else(|| keys.join(", "));
        Some(ConfigError::Malformed { place, reason: message })
    });
    errors.collect()
}

pub(super) fn coordinators(read: &Read<'_>) -> Result<Vec<String>, Problem> {
    let addresses = read.list("coordinator.connect");
    for address in &addresses {
        let port = address.rsplit_once(':').map(|(_, port)| port.parse::<u16>());
        if !matches!(port, Some(Ok(1..))) || address.contains('"') {
            let reason = format!("{address:?} is not host:port");
            return Err(Problem::new("coordinator.connect", reason));
        }
    }
    Ok(addresses)
}
