//! Config keys, and the tables of all of them.
//!
//! Names, types, defaults, valid values and update modes are those of a running Apache Kafka 4.4;
//! `tests/compat/describe_configs` compares them again. The descriptions are our own, as is the
//! column that says what effect a key has here ([`effect`]).
//!
//! The tables are the only definition of a key: parsing, DescribeConfigs and the manual use them,
//! and a key that is in none is unknown. A row is `Type "name" = default, valid values, how it can
//! be updated, effect: "description"`. The effect is `Works`, or a constant of [`effect`]
//! that says why the key is ignored or refused.

mod authorizer;
mod bucket;
pub(crate) mod effect;
mod elsewhere;
mod group;
mod groups;
mod internal;
mod log;
mod offset_reset;
mod own;
mod registry;
pub(crate) mod retired;
mod security;
mod server;
mod topic;
mod value;

pub(crate) use effect::Effect;
pub use offset_reset::OffsetReset;
pub(crate) use value::Value;
pub use value::group_ids;

/// The type of a config, with its code in DescribeConfigs (KIP-569).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigType {
    Boolean = 1,
    String = 2,
    Int = 3,
    Short = 4,
    Long = 5,
    Double = 6,
    List = 7,
    Class = 8,
    Password = 9,
}

impl ConfigType {
    pub fn code(self) -> i8 {
        self as i8
    }

    /// The name in Kafka's error messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Boolean => "BOOLEAN",
            Self::String => "STRING",
            Self::Int => "INT",
            Self::Short => "SHORT",
            Self::Long => "LONG",
            Self::Double => "DOUBLE",
            Self::List => "LIST",
            Self::Class => "CLASS",
            Self::Password => "PASSWORD",
        }
    }
}

/// The valid values of a config, within its type.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Valid {
    Any,
    AtLeast(i64),
    /// Both bounds are included.
    Between(i64, i64),
    /// At least 1; negative values mean no limit.
    PositiveOrUnlimited,
    /// From 0 to this.
    Fraction(f64),
    /// 1 to 9, or -1 for gzip's default.
    GzipLevel,
    OneOf(&'static [&'static str]),
    OneOfIgnoreCase(&'static [&'static str]),
    /// A list of these words.
    ListOf(&'static [&'static str]),
    NonEmpty,
    /// A list of `partition:broker`, or `*`.
    ThrottledReplicas,
    /// A text of at most this many bytes.
    SizeAtMost(usize),
    /// What [`OffsetReset`] parses.
    OffsetReset,
    /// Empty, or a topic name that does not start with `__`.
    DeadLetterTopic,
    /// A short list of group IDs. Empty and repeated items are dropped.
    GroupIds,
}

/// Whether a broker config can change at run time, and for which brokers (KIP-226).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Update {
    /// Only with a restart.
    ReadOnly,
    /// For single brokers.
    PerBroker,
    /// For single brokers, and for all at once.
    ClusterWide,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    Kafka,
    /// For Kafka's tests and internals. DescribeConfigs includes it only if it is set.
    KafkaInternal,
    /// Has no meaning in Ottla.
    KafkaOnly,
    /// A config of Kafka that can only be set at run time. DescribeConfigs includes it only if it
    /// is set.
    RunTime,
    /// Does not exist in Kafka.
    Ottla,
    /// Not among the configs that Kafka describes. DescribeConfigs includes it only if it is set.
    OttlaOptional,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ConfigKey {
    pub name: &'static str,
    pub kind: ConfigType,
    /// As text; `None` if there is no default.
    pub default: Option<&'static str>,
    pub valid: Valid,
    /// For broker configs; topic configs can always change at run time.
    pub update: Update,
    pub origin: Origin,
    /// What setting the key does here.
    pub effect: Effect,
    /// A one-sentence description.
    pub doc: &'static str,
}

impl ConfigKey {
    /// Whether values are secrets, which are never shown.
    pub fn is_sensitive(&self) -> bool {
        self.kind == ConfigType::Password
    }

    /// Whether DescribeConfigs includes the key even if it is not set.
    pub(crate) fn is_always_listed(&self) -> bool {
        !matches!(self.origin, Origin::KafkaInternal | Origin::RunTime | Origin::OttlaOptional)
    }
}

/// Defines a table of keys. Each entry has the form `Type "name" = default or null, valid values,
/// update, effect: "doc";`.
macro_rules! config_keys {
    (
        $(#[$attribute:meta])*
        $visibility:vis const $table:ident: $origin:ident;
        $(
            $kind:ident $name:literal = $default:tt, $valid:expr, $update:ident, $effect:ident:
            $doc:literal;
        )*
    ) => {
        $(#[$attribute])*
        $visibility const $table: &[super::ConfigKey] = &[$(
            super::ConfigKey {
                name: $name,
                kind: super::ConfigType::$kind,
                default: config_keys!(@default $default),
                valid: $valid,
                update: super::Update::$update,
                origin: super::Origin::$origin,
                effect: super::effect::$effect,
                doc: $doc,
            }
        ),*];
    };
    (@default null) => { None };
    (@default $text:literal) => { Some($text) };
}
use config_keys;

/// The tables of broker configs, with their titles in the documentation.
pub(crate) const SECTIONS: [(&str, &[ConfigKey]); 13] = [
    ("Server and network", server::SERVER),
    ("Topics, logs and replication", log::LOG),
    ("Groups, offsets and producers", groups::GROUPS),
    ("Security", security::SECURITY),
    ("From files of KRaft", elsewhere::ELSEWHERE),
    ("Security that only Ottla has", own::OWN_SECURITY),
    ("Authorizer and audit log", authorizer::AUTHORIZER),
    ("Ottla's own", own::OWN),
    ("Schema registry", registry::REGISTRY),
    ("Tiered storage and backup", bucket::BUCKET),
    ("Limits for each user", own::USER_LIMITS),
    ("Throttles, set at run time only", own::RUN_TIME),
    ("Rarely set", internal::INTERNAL),
];

const TOPIC_TABLES: [&[ConfigKey]; 7] = [
    topic::TOPIC,
    topic::TOPIC_OWN,
    topic::TOPIC_RETENTION,
    topic::TOPIC_SEARCH,
    bucket::TOPIC_BUCKET,
    topic::TOPIC_INTERNAL,
    registry::TOPIC_VALIDATION,
];

pub(crate) fn broker_keys() -> impl Iterator<Item = &'static ConfigKey> {
    SECTIONS.into_iter().flat_map(|(_, table)| table)
}

pub(crate) fn topic_keys() -> impl Iterator<Item = &'static ConfigKey> {
    TOPIC_TABLES.into_iter().flatten()
}

/// Finds a broker config by name, without a listener prefix.
pub(crate) fn broker_key(name: &str) -> Option<&'static ConfigKey> {
    broker_keys().find(|key| key.name == name)
}

pub(crate) fn topic_key(name: &str) -> Option<&'static ConfigKey> {
    topic_keys().find(|key| key.name == name)
}

/// Kafka's refusal of a name that is not among `known`, with the one that was probably meant.
pub(crate) fn unknown(
    of: &str,
    name: &str,
    known: impl Iterator<Item = &'static ConfigKey>,
) -> String {
    let hint = misplaced(of, name)
        .or_else(|| ottla_common::text::did_you_mean(name, known.map(|key| key.name)));
    format!("Unknown {of} config name: {name}{}", hint.unwrap_or_default())
}

/// The refusal for a name that is no config of a `topic`, `group` or `broker`.
pub fn unknown_key(of: &str, name: &str) -> Option<String> {
    let is_of_brokers = || broker_key(name).or_else(|| listener_key(name)).is_some();
    match of {
        "topic" if topic_key(name).is_none() => Some(unknown(of, name, topic_keys())),
        "group" if group_key(name).is_none() => Some(unknown(of, name, group_keys())),
        "broker" if !is_of_brokers() => Some(unknown(of, name, broker_keys())),
        _ => None,
    }
}

/// The hint for a key of another kind of resource.
fn misplaced(of: &str, name: &str) -> Option<String> {
    let is_default_of = |key: &&ConfigKey| broker_synonyms_of_topic_key(key.name).contains(&name);
    let counterpart = match of {
        "topic" => topic_keys().find(is_default_of).map(|key| key.name),
        "group" => name.strip_prefix("group.").and_then(group_key).map(|key| key.name),
        _ => {
            let of_groups = || broker_key(&format!("group.{name}")).map(|key| key.name);
            broker_synonyms_of_topic_key(name).first().copied().or_else(of_groups)
        }
    };
    if let Some(counterpart) = counterpart {
        return Some(format!("; did you mean {counterpart:?}?"));
    }
    let owners =
        [("topics", topic_key(name)), ("groups", group_key(name)), ("brokers", broker_key(name))];
    let (owner, _) = owners.into_iter().find(|(_, key)| key.is_some())?;
    Some(format!("; it is a config of {owner}"))
}

pub(crate) fn group_keys() -> impl Iterator<Item = &'static ConfigKey> {
    [group::GROUP, group::GROUP_INTERNAL, group::GROUP_OWN].into_iter().flatten()
}

pub(crate) fn group_key(name: &str) -> Option<&'static ConfigKey> {
    group_keys().find(|key| key.name == name)
}

/// The broker config that limits a group config: `group.share.max.session.timeout.ms` for `max`
/// and `share.session.timeout.ms`.
pub(crate) fn group_bound(name: &str, which: &str) -> Option<&'static ConfigKey> {
    let (kind, rest) = name.split_once('.')?;
    broker_key(&format!("group.{kind}.{which}.{}", rest.trim_start_matches("num.")))
}

/// Finds the key in `listener.name.<listener>.<key>` or
/// `listener.name.<listener>.<mechanism>.<key>`, which set a security config for a single listener
/// (KIP-103, KIP-226).
pub(crate) fn listener_key(name: &str) -> Option<&'static ConfigKey> {
    let rest = name.strip_prefix("listener.name.")?;
    let (_, mut key) = rest.split_once('.')?;
    // Drops leading segments, such as the mechanism, until the rest is a known key.
    loop {
        if let Some(found) = broker_key(key) {
            return Some(found);
        }
        (_, key) = key.split_once('.')?;
    }
}

/// What stands between the listener and `key` in `listener.name.<listener>.<mechanism>.<key>`.
pub(crate) fn mechanism_in<'a>(name: &'a str, key: &str) -> Option<&'a str> {
    let prefix = name.strip_prefix("listener.name.")?.strip_suffix(key)?.strip_suffix('.')?;
    prefix.split_once('.').map(|(_, mechanism)| mechanism)
}

/// The broker configs that are the defaults of a topic config, in order of precedence. Their names
/// end with the unit of their values.
pub(crate) fn broker_synonyms_of_topic_key(name: &str) -> &'static [&'static str] {
    match name {
        "acks.all.durability" => &["acks.all.durability"],
        "cleanup.policy" => &["log.cleanup.policy"],
        "compression.gzip.level" => &["compression.gzip.level"],
        "compression.lz4.level" => &["compression.lz4.level"],
        "compression.type" => &["compression.type"],
        "compression.zstd.level" => &["compression.zstd.level"],
        "delete.retention.ms" => &["log.cleaner.delete.retention.ms"],
        "file.delete.delay.ms" => &["log.segment.delete.delay.ms"],
        "flush.messages" => &["log.flush.interval.messages"],
        "flush.ms" => broker_synonyms("log.flush.interval.ms"),
        "index.interval.bytes" => &["log.index.interval.bytes"],
        "local.retention.bytes" => &["log.local.retention.bytes"],
        "local.retention.ms" => &["log.local.retention.ms"],
        "max.compaction.lag.ms" => &["log.cleaner.max.compaction.lag.ms"],
        "max.decompressed.message.bytes" => &["max.decompressed.message.bytes"],
        "max.message.bytes" => &["message.max.bytes"],
        "message.timestamp.after.max.ms" => &["log.message.timestamp.after.max.ms"],
        "message.timestamp.before.max.ms" => &["log.message.timestamp.before.max.ms"],
        "message.timestamp.type" => &["log.message.timestamp.type"],
        "min.cleanable.dirty.ratio" => &["log.cleaner.min.cleanable.ratio"],
        "min.compaction.lag.ms" => &["log.cleaner.min.compaction.lag.ms"],
        "min.insync.replicas" => &["min.insync.replicas"],
        "preallocate" => &["log.preallocate"],
        "remote.copy.lag.bytes" => &["log.remote.copy.lag.bytes"],
        "remote.copy.lag.ms" => &["log.remote.copy.lag.ms"],
        "retention.bytes" => &["log.retention.bytes"],
        "retention.groups" => &["log.retention.groups"],
        "retention.min.ms" => &["log.retention.min.ms"],
        "retention.ms" => broker_synonyms("log.retention.ms"),
        "segment.bytes" => &["log.segment.bytes"],
        "segment.index.bytes" => &["log.index.size.max.bytes"],
        "segment.jitter.ms" => broker_synonyms("log.roll.jitter.ms"),
        "segment.ms" => broker_synonyms("log.roll.ms"),
        "unclean.leader.election.enable" => &["unclean.leader.election.enable"],
        _ => &[],
    }
}

/// All names of a broker config, in order of precedence; empty if it has only one.
pub(crate) fn broker_synonyms(name: &str) -> &'static [&'static str] {
    match name {
        "log.retention.ms" | "log.retention.minutes" | "log.retention.hours" => {
            &["log.retention.ms", "log.retention.minutes", "log.retention.hours"]
        }
        "log.roll.ms" | "log.roll.hours" => &["log.roll.ms", "log.roll.hours"],
        "log.roll.jitter.ms" | "log.roll.jitter.hours" => {
            &["log.roll.jitter.ms", "log.roll.jitter.hours"]
        }
        "log.flush.interval.ms" => &["log.flush.interval.ms", "log.flush.scheduler.interval.ms"],
        _ => &[],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique_and_defaults_are_good() {
        let brokers: Vec<_> = broker_keys().collect();
        for keys in [brokers, topic_keys().collect(), group_keys().collect()] {
            let mut names: Vec<_> = keys.iter().map(|key| key.name).collect();
            names.sort_unstable();
            names.dedup();
            assert_eq!(names.len(), keys.len());
            for key in keys {
                let default = key.default.map(|text| key.parse(text));
                assert!(!matches!(default, Some(Err(_))), "{}: {default:?}", key.name);
                assert!(key.doc.ends_with('.'), "{}: {}", key.name, key.doc);
            }
        }
    }

    #[test]
    fn synonyms_are_known() {
        for topic in topic_keys() {
            for name in broker_synonyms_of_topic_key(topic.name) {
                assert!(broker_key(name).is_some(), "{}: {name}", topic.name);
            }
        }
        for broker in broker_keys() {
            assert!(broker_synonyms(broker.name).iter().all(|name| broker_key(name).is_some()));
        }
    }

    #[test]
    fn keys_of_one_listener_are_found() {
        let name = |key| listener_key(key).map(|key| key.name);
        assert_eq!(name("listener.name.outside.ssl.key.password"), Some("ssl.key.password"));
        let jaas = "listener.name.outside.scram-sha-256.sasl.jaas.config";
        assert_eq!(name(jaas), Some("sasl.jaas.config"));
        assert_eq!(name("listener.name.outside.ssl.nonsense"), None);
        assert_eq!(name("ssl.key.password"), None);
    }
}
