//! Reads the variables of Kafka's container images: `KAFKA_*` of Apache's and Confluent's, and
//! `KAFKA_CFG_*` of Bitnami's. Used by `ottla broker`, `ottla dev` and the image's entry point.
//!
//! Java's options and the settings of clients have the same prefix. So a variable that is not a key
//! causes a warning, not an error.

use std::collections::BTreeMap;
use std::path::Path;

use ottla_common::config::{ConfigError, Settings, Source, is_service_link, key_of_variable};
use ottla_common::text::read_text;

use super::logins::LoginVariables;
use super::no_effect::NoEffect;
use super::{BrokerConfig, keys, nearest};
use crate::config::keys::retired::{self, Retired};

/// The variables of a process, by name.
pub type Environment = BTreeMap<String, String>;

/// The folder of the files in [`SECRET_FILES`].
const SECRETS: &str = "/etc/kafka/secrets";

/// Variables that name a file, and their keys. That of a password is set to the file's text.
const SECRET_FILES: [(&str, &str); 5] = [
    ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "ssl.keystore.password"),
    ("KAFKA_SSL_KEYSTORE_FILENAME", "ssl.keystore.location"),
    ("KAFKA_SSL_KEY_CREDENTIALS", "ssl.key.password"),
    ("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", "ssl.truststore.password"),
    ("KAFKA_SSL_TRUSTSTORE_FILENAME", "ssl.truststore.location"),
];

/// Keys that fit only the `listeners` of their own source, and are overridden with them.
const OF_LISTENERS: [&str; 4] = [
    "advertised.listeners",
    "controller.listener.names",
    "inter.broker.listener.name",
    "listener.security.protocol.map",
];

/// Suffixes of the keys that restrict access. If a variable sets one, a mistake in any variable is
/// fatal: ignoring them all would leave the broker open.
const GUARDS: [&str; 2] = ["authorizer.class.name", "ssl.client.auth"];

/// The variables of this process. Bytes that are not UTF-8 become U+FFFD.
pub fn environment() -> Environment {
    let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
    std::env::vars_os().map(|(name, value)| (text(name), text(value))).collect()
}

/// The settings that Kafka's variables make, and those that override them.
#[derive(Clone, Default)]
pub struct Variables {
    pub settings: Settings,
    logins: LoginVariables,
    no_effect: NoEffect,
    /// The names of the variables that set no key, by reason.
    unused: BTreeMap<String, Vec<String>>,
}

impl Variables {
    pub fn read(environment: &Environment) -> Self {
        let mut read = Self { logins: LoginVariables::read(environment), ..Self::default() };
        let mut all: Vec<_> = environment.iter().collect();
        // Bitnami's come last, and win.
        all.sort_by_key(|(name, _)| name.starts_with("KAFKA_CFG_"));
        for (name, value) in all {
            let is_kafkas = name.starts_with("KAFKA_") || name == "CLUSTER_ID";
            if is_kafkas
                && !is_service_link(name, value)
                && !read.logins.names().contains(&name.as_str())
                && let Err(reason) = read.add(name, value.trim())
            {
                read.unused.entry(reason).or_default().push(format!("${name}"));
            }
        }
        read.derive_listeners();
        read
    }

    /// The error is the reason why the variable has no effect.
    fn add(&mut self, name: &str, value: &str) -> Result<(), String> {
        if value.contains(char::REPLACEMENT_CHARACTER) {
            return Err("not UTF-8".to_owned());
        }
        let (key, value) = match SECRET_FILES.iter().find(|(variable, _)| *variable == name) {
            Some((_, key)) => ((*key).to_owned(), secret_file(key, value)?),
            None => (key_of(name, value)?, value.to_owned()),
        };
        let place = format!("${name}");
        if let Some(earlier) = self.settings.get(&key).filter(|earlier| earlier.value != value) {
            self.no_effect.add(&key, &earlier.place, format!("overridden by {place}"));
        }
        self.settings.set(key, value, Source::Environment, place);
        Ok(())
    }

    /// Without `listeners`, the images open the advertised ports on all addresses.
    fn derive_listeners(&mut self) {
        let key = "advertised.listeners";
        let (None, Some(advertised)) = (self.settings.get("listeners"), self.settings.get(key))
        else {
            return;
        };
        let on_all = |entry: &String| {
            let (name, address) = entry.split_once("://")?;
            Some(format!("{name}://:{}", address.rsplit_once(':')?.1))
        };
        let listeners: Option<Vec<_>> = self.settings.list(key, "").iter().map(on_all).collect();
        if let Some(listeners) = listeners.filter(|listeners| !listeners.is_empty()) {
            let place = advertised.place.clone();
            self.settings.set("listeners".into(), listeners.join(","), Source::Environment, place);
        }
    }

    /// Adds settings that win over those so far, whatever their source and under whatever name.
    pub fn override_by(&mut self, nearer: &Settings) {
        let mut places = BTreeMap::new();
        for (key, setting) in nearer.iter() {
            let mut subjects = subjects(key);
            if subjects == ["listeners"] {
                subjects.extend(OF_LISTENERS.map(str::to_owned));
            }
            places.extend(subjects.into_iter().map(|subject| (subject, &setting.place)));
        }
        // Listeners that were derived from the advertised ones go with them.
        let place = |key: &str| self.settings.get(key).map(|setting| setting.place.as_str());
        if place("listeners").is_some_and(|own| Some(own) == place("advertised.listeners"))
            && let Some(winner) = places.get("advertised.listeners").copied()
        {
            places.entry("listeners".to_owned()).or_insert(winner);
        }
        let no_effect = &mut self.no_effect;
        self.settings.retain(|key, setting| {
            let winner = subjects(key).iter().find_map(|subject| places.get(subject));
            if let Some(winner) = winner {
                no_effect.add(key, &setting.place, format!("overridden by {winner}"));
            }
            winner.is_none()
        });
        for (key, setting) in nearer.iter() {
            let (value, place) = (setting.value.clone(), setting.place.clone());
            self.settings.set(key.to_owned(), value, setting.source, place);
        }
    }

    /// The config of all settings. Its warnings say what became of each of Kafka's variables.
    pub fn config(&self) -> Result<BrokerConfig, ConfigError> {
        let (mut settings, mut unused) = (self.settings.clone(), self.unused.clone());
        if !self.logins.add_users(&mut settings)? {
            for name in self.logins.names() {
                let reason = "no SASL listener needs users from there".to_owned();
                unused.entry(reason).or_default().push(format!("${name}"));
            }
        }
        let places = settings.iter().map(|(_, setting)| setting.place.as_str());
        let mut taken: Vec<&str> = places.filter(|place| place.starts_with("$KAFKA_")).collect();
        taken.sort_unstable();
        taken.dedup();
        let taken = (!taken.is_empty()).then(|| format!("settings come from {}", taken.join(", ")));
        let mut config = BrokerConfig::from_settings(&settings).map_err(|error| match &taken {
            Some(taken) => with_advice(error, taken),
            None => error,
        })?;
        let unused = unused.iter().map(|(reason, names)| {
            let verb = if names.len() == 1 { "has" } else { "have" };
            format!("{} {verb} no effect: {reason}", names.join(", "))
        });
        let overridden = self.no_effect.clone().into_warnings();
        config.warnings.splice(..0, taken.into_iter().chain(unused).chain(overridden));
        Ok(config)
    }

    /// The config of a broker's own settings, with the variables where those set nothing. Variables
    /// that were meant for another program must not stop a broker that can start without them.
    pub fn below(mut self, own: &Settings) -> Result<BrokerConfig, ConfigError> {
        self.override_by(own);
        self.config().or_else(|error| {
            let Ok(mut config) = BrokerConfig::from_settings(own) else { return Err(error) };
            let theirs: Vec<_> =
                self.settings.iter().filter(|(key, _)| own.get(key).is_none()).collect();
            if theirs.iter().any(|(key, _)| GUARDS.iter().any(|guard| key.ends_with(*guard))) {
                return Err(error);
            }
            let error = error.to_string().replace("\n ", "");
            let names: Vec<&str> = theirs.iter().map(|(_, it)| it.place.as_str()).collect();
            config.warnings.push(format!("ignoring {}, because of {error}", names.join(", ")));
            Ok(config)
        })
    }
}

/// The key that a variable sets, or the reason why it sets none.
fn key_of(name: &str, value: &str) -> Result<String, String> {
    let rest = name.strip_prefix("KAFKA_CFG_").or_else(|| name.strip_prefix("KAFKA_"));
    let key = key_of_variable(rest.unwrap_or(name));
    let reason = match keys::broker_key(&key).or_else(|| keys::listener_key(&key)) {
        // Compose passes a variable on as empty if the host does not have it.
        Some(known) if value.is_empty() && known.parse(value).is_err() => "empty",
        Some(_) => return Ok(key),
        None if retired::find(&key).is_some() => return Ok(key),
        None if name.ends_with("CLUSTER_ID") => "a new cluster chooses its ID itself",
        None if name.contains("LOG4J") => "$OTTLA_LOG sets the level of the log",
        None if name.ends_with("_OPTS") || name.contains("JMX") => "Ottla runs no Java",
        None => "a broker has no such key",
    };
    Err(reason.to_owned())
}

fn secret_file(key: &str, name: &str) -> Result<String, String> {
    let path = Path::new(SECRETS).join(name);
    if key.ends_with(".location") {
        return Ok(path.display().to_string());
    }
    // The name is left out: it may be the password itself, by mistake.
    let text = read_text(&path);
    let text = text.map_err(|error| format!("cannot read that file in {SECRETS}: {error}"))?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

/// What a key sets: the same texts for all names of a setting, older ones included.
fn subjects(key: &str) -> Vec<String> {
    match retired::find(key) {
        Some(Retired::TakenAs(successors)) => successors.iter().map(|&key| key.into()).collect(),
        Some(Retired::PartOf(whole)) => vec![whole.to_owned()],
        Some(Retired::Ignored(_)) | None => vec![nearest::meaning(key)],
    }
}

/// Adds to the error about a missing key that a variable can set it, and which ones were read.
fn with_advice(error: ConfigError, taken: &str) -> ConfigError {
    match error {
        ConfigError::Several(all) => {
            ConfigError::Several(all.into_iter().map(|one| with_advice(one, taken)).collect())
        }
        ConfigError::Malformed { place, reason } if ["log.dirs", "node.id"].contains(&&*place) => {
            let variable = place.replace('.', "_").to_ascii_uppercase();
            let reason = format!("{reason}, for example by $KAFKA_{variable} (other {taken})");
            ConfigError::Malformed { place, reason }
        }
        error => error,
    }
}

#[cfg(test)]
mod tests;
