//! Translates ZooKeeper's configuration, a `zoo.cfg` and the Java system properties of its command
//! line, into our options ([`crate::config`]).
//!
//! Settings with an equivalent are translated. Settings that have no effect here are accepted, with
//! one warning that gives the reasons. Unknown names are errors. Our own options can be set too, as
//! `ottla.NAME`. All errors are reported together, each with file and line.
//!
//! Three differences from ZooKeeper are deliberate:
//! - Without a configured address, clients are served on localhost only, not on all addresses.
//! - Snapshots and log both go to the folder `ottla` in `dataLogDir`, or in `dataDir` if that is
//!   not set. The first start imports ZooKeeper's own files from there (`zookeeper_data`); they are
//!   never changed.
//! - `minSessionTimeout` and `maxSessionTimeout` default to 2 and 20 times `tickTime`, but session
//!   expiry is not rounded to ticks.

mod ensemble;
mod keys;
mod limits;
mod ports;
mod server_line;
mod translation;

use std::path::{Path, PathBuf};

use ottla_common::config::{ConfigError, Setting, Settings, Source};

pub(crate) use self::server_line::ServerLine;
use self::translation::Translation;
use crate::config::mistakes::Mistakes;

/// The result of translating a `zoo.cfg`.
#[derive(Debug)]
pub(crate) struct ZooCfg {
    /// Our options with the same effect.
    pub settings: Settings,
    /// For the operator, such as which settings have no effect here.
    pub warnings: Vec<String>,
    /// Where a ZooKeeper with this configuration has its data.
    pub folders: ZooKeeperFolders,
}

/// The folders of ZooKeeper's files. They may not exist.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ZooKeeperFolders {
    /// `version-2` in `dataDir`.
    pub snapshots: PathBuf,
    /// `version-2` in `dataLogDir`, or in `dataDir` if that is not set.
    pub logs: PathBuf,
}

/// Reads a `zoo.cfg` and the system properties of the command line (`-Dname=value`).
pub(crate) fn read(file: &Path, properties: &[String]) -> Result<ZooCfg, ConfigError> {
    let mut mistakes = Mistakes::default();
    let mut given = Settings::new();
    add_file(&mut given, file)?;
    for property in properties {
        mistakes.or_default(add_property(&mut given, property));
    }
    // ZooKeeper keeps the members that `reconfig` can change in this file.
    if let Some(dynamic) = given.get("dynamicConfigFile").cloned() {
        mistakes.or_default(add_file(&mut given, Path::new(&dynamic.value)));
    }
    // ZooKeeper allows `srvr` whatever the list says, since `zkServer.sh status` sends it.
    let key = "4lw.commands.whitelist";
    if let Some(Setting { value, source, place }) = given.get(key).cloned()
        && !value.contains('*')
    {
        given.set(key.to_owned(), format!("srvr,{value}"), source, place);
    }
    Translation::new(file, given, mistakes).finish()
}

/// Whether a `zoo.cfg` may have this key, with or without an effect.
pub fn is_known(key: &str) -> bool {
    keys::meaning(key) != keys::Meaning::Unknown
}

/// Adds the settings of a file. As in ZooKeeper, their names may have the prefix `zookeeper.`.
fn add_file(given: &mut Settings, file: &Path) -> Result<(), ConfigError> {
    let mut read = Settings::new();
    read.add_file(file)?;
    for (key, Setting { value, place, .. }) in read.iter() {
        let key = key.strip_prefix("zookeeper.").unwrap_or(key);
        given.set(key.to_owned(), value.clone(), Source::File, place.clone());
    }
    Ok(())
}

/// Adds a system property, which overrides the same setting in a file. Ignores properties that are
/// neither ZooKeeper's nor ours, such as Java's.
fn add_property(given: &mut Settings, property: &str) -> Result<(), ConfigError> {
    let malformed = |reason: &str| ConfigError::Malformed {
        place: property.split('=').next().unwrap_or_default().to_owned(),
        reason: reason.to_owned(),
    };
    let text = property.strip_prefix("-D").ok_or_else(|| malformed("expected -Dname=value"))?;
    let (name, value) = text.split_once('=').unwrap_or((text, ""));
    let key = match name.strip_prefix("zookeeper.") {
        Some(key) => key,
        None if is_property_without_prefix(name) => name,
        None => return Ok(()),
    };
    given.set(key.to_owned(), value.trim().to_owned(), Source::Flag, format!("-D{name}"));
    Ok(())
}

/// Whether a property is ZooKeeper's, or ours, although its name lacks the prefix `zookeeper.`.
fn is_property_without_prefix(name: &str) -> bool {
    const NAMES: [&str; 5] = [
        "java.security.auth.login.config",
        "java.security.krb5.conf",
        "jute.maxbuffer",
        "readonlymode.enabled",
        "request_throttle_drop_stale",
    ];
    const PREFIXES: [&str; 5] = ["follower.", "leader.", "learner.", "ottla.", "znode.container."];
    NAMES.contains(&name) || PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

#[cfg(test)]
mod tests;
