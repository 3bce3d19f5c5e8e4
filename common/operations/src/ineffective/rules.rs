//! Which configs cannot take effect, given the others. Pure.

use std::collections::BTreeMap;

use ottla_client::admin::{
    ConfigChange, ConfigEntry, ConfigOperation, ConfigSource, GroupDescription,
};
use ottla_common::quantities::count_of;
use ottla_common::types::BrokerId;

pub(super) const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
const DEAD_LETTER_PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
const DEAD_LETTER_CREATION: &str = "errors.deadletterqueue.auto.create.topics.enable";
pub(super) const TAKES_DEAD_LETTERS: &str = "errors.deadletterqueue.group.enable";
/// The level of `share.version` from which there are dead-letter topics.
const DEAD_LETTERS_FROM: i16 = 2;

const POLICY: &str = "cleanup.policy";
const CLEANER: &str = "log.cleaner.enable";
const KEY_VALIDATION: &str = "confluent.key.schema.validation";
const VALUE_VALIDATION: &str = "confluent.value.schema.validation";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ineffective {
    /// The config, and those that keep it from taking effect.
    pub keys: Vec<String>,
    /// In lower case and without a full stop.
    pub sentence: String,
    /// Whether a share group drops the records that it should write to its dead-letter topic.
    pub drops_dead_letters: bool,
}

impl Ineffective {
    fn new(keys: &[&str], sentence: String) -> Self {
        let keys = keys.iter().map(|key| (*key).to_owned()).collect();
        Self { keys, sentence, drops_dead_letters: false }
    }
}

#[derive(Debug, Default)]
struct Value {
    text: String,
    /// Whether it was set at run time on the resource. A broker's includes the defaults of all.
    is_own: bool,
    no_effect: Option<String>,
}

/// The effective configs of one resource.
#[derive(Debug, Default)]
pub(super) struct Values(BTreeMap<String, Value>);

impl Values {
    /// `changes` are laid over `entries`, which may come from a broker that has not seen them yet.
    pub(super) fn new(
        entries: Vec<ConfigEntry>,
        own_source: ConfigSource,
        changes: &[ConfigChange],
    ) -> Self {
        let of_brokers = [ConfigSource::DynamicBroker, ConfigSource::DynamicDefaultBroker];
        let is_own = |source| {
            source == own_source || of_brokers.contains(&own_source) && of_brokers.contains(&source)
        };
        let mut values = BTreeMap::new();
        for entry in entries {
            let is_reset = |change: &ConfigChange| {
                change.name == entry.name && change.operation == ConfigOperation::Delete
            };
            let shown = match entry.source == own_source && changes.iter().any(is_reset) {
                true => entry.synonyms.get(1).map(|(source, _, value)| (*source, value)),
                false => Some((entry.source, &entry.value)),
            };
            let Some((source, text)) = shown else { continue };
            let (text, no_effect) = (text.clone().unwrap_or_default(), entry.no_effect());
            let no_effect = no_effect.map(str::to_owned);
            values.insert(entry.name, Value { text, is_own: is_own(source), no_effect });
        }
        for change in changes.iter().filter(|change| change.operation == ConfigOperation::Set) {
            let value: &mut Value = values.entry(change.name.clone()).or_default();
            (value.text, value.is_own) = (change.value.clone().unwrap_or_default(), true);
        }
        Self(values)
    }

    /// Whether nothing is set on the resource.
    pub(super) fn is_empty(&self) -> bool {
        self.own_keys().next().is_none()
    }

    pub(super) fn own(&self, key: &str) -> Option<&str> {
        self.0.get(key).filter(|value| value.is_own).map(|value| value.text.trim())
    }

    fn own_keys(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter(|(_, value)| value.is_own).map(|(key, _)| key.as_str())
    }

    /// Empty for an optional key that is not set.
    fn text(&self, key: &str) -> &str {
        self.0.get(key).map_or("", |value| value.text.trim())
    }

    fn is(&self, key: &str, text: &str) -> bool {
        self.text(key).eq_ignore_ascii_case(text)
    }

    fn number(&self, key: &str) -> Option<i64> {
        self.text(key).parse().ok()
    }

    fn has_policy(&self, policy: &str) -> bool {
        self.text(POLICY).split(',').any(|each| each.trim() == policy)
    }
}

/// Collects what the rules find.
struct Rules<'a> {
    values: &'a Values,
    found: Vec<Ineffective>,
}

impl<'a> Rules<'a> {
    /// Begins with the keys that the brokers say they ignore.
    fn new(values: &'a Values) -> Self {
        let ignored =
            values.0.iter().filter(|(_, value)| value.is_own).filter_map(|(key, value)| {
                let reason = value.no_effect.as_ref()?;
                Some(Ineffective::new(&[key], format!("{key} has no effect in Ottla: {reason}")))
            });
        Self { values, found: ignored.collect() }
    }

    /// Reports those of `keys` that are set, unless their value asks for nothing.
    fn no_effect(&mut self, keys: &[&str], because_of: &[&str], condition: &str) {
        for key in keys {
            let asks = |text: &str| !["", "-1", "-2", "false"].contains(&&*text.to_lowercase());
            if self.values.own(key).is_some_and(asks) {
                let sentence = format!("{key} has no effect {condition}");
                self.found.push(Ineffective::new(&[&[*key], because_of].concat(), sentence));
            }
        }
    }

    /// The same for keys that need `switch` to be true.
    fn needs(&mut self, keys: &[&str], switch: &str) {
        if !self.values.is(switch, "true") {
            self.no_effect(keys, &[switch], &format!("without {switch}=true"));
        }
    }
}

pub(super) fn of_topic(values: &Values) -> Vec<Ineffective> {
    let mut rules = Rules::new(values);
    if !values.has_policy("compact") {
        let keys = [
            "delete.retention.ms",
            "max.compaction.lag.ms",
            "min.cleanable.dirty.ratio",
            "min.compaction.lag.ms",
        ];
        rules.no_effect(&keys, &[POLICY], "without compact in cleanup.policy");
    }
    if !values.has_policy("delete") {
        let keys = ["retention.bytes", "retention.groups", "retention.min.ms", "retention.ms"];
        rules.no_effect(&keys, &[POLICY], "without delete in cleanup.policy");
    } else if let Some(age_max_ms) = values.number("retention.ms").filter(|ms| *ms >= 0)
        && values.number("retention.min.ms") >= Some(age_max_ms)
    {
        let condition = "unless it is below retention.ms, which it does not hold back";
        rules.no_effect(&["retention.min.ms"], &["retention.ms"], condition);
    }
    let of_tiering = ["local.retention.bytes", "local.retention.ms", "remote.log.copy.disable"];
    rules.needs(&of_tiering, "remote.storage.enable");
    for codec in ["gzip", "zstd"] {
        let (level, chosen) = (format!("compression.{codec}.level"), "compression.type");
        // The cleaner compresses again with the producer's codec.
        let is_kept = values.is(chosen, "producer");
        if !values.is(chosen, codec) && !(is_kept && values.has_policy("compact")) {
            let subject = if is_kept { "on producers' batches " } else { "" };
            rules.no_effect(&[&level], &[chosen], &format!("{subject}without {chosen}={codec}"));
        }
    }
    if values.is("message.timestamp.type", "LogAppendTime") {
        let keys = ["message.timestamp.after.max.ms", "message.timestamp.before.max.ms"];
        let condition = "with message.timestamp.type=LogAppendTime";
        rules.no_effect(&keys, &["message.timestamp.type"], condition);
    }
    rules.needs(&["confluent.key.subject.name.strategy"], KEY_VALIDATION);
    rules.needs(&["confluent.value.subject.name.strategy"], VALUE_VALIDATION);
    if !values.is(KEY_VALIDATION, "true") && !values.is(VALUE_VALIDATION, "true") {
        rules.no_effect(
            &["schema.validation.level", "schema.validation.warn.only"],
            &[KEY_VALIDATION, VALUE_VALIDATION],
            &format!("without {VALUE_VALIDATION}=true, or the same for keys"),
        );
    }
    rules.found
}

/// Brokers ask for no more replicas in sync than a partition has.
pub fn min_in_sync(topic: &str, minimum: usize, factor: usize) -> Option<Ineffective> {
    let sentence = format!(
        "min.insync.replicas={minimum} exceeds the replication factor, so {topic} accepts writes \
         with {} in sync",
        count_of(factor, "replica")
    );
    (1..minimum).contains(&factor).then(|| Ineffective::new(&["min.insync.replicas"], sentence))
}

/// Whether [`of_topic_on_broker`] could find anything.
pub(super) fn depends_on_brokers(topic: &Values) -> bool {
    topic.has_policy("compact") || topic.is(TAKES_DEAD_LETTERS, "true")
}

pub(super) fn of_topic_on_broker(name: &str, topic: &Values, broker: &Values) -> Vec<Ineffective> {
    let mut found = Vec::new();
    if topic.has_policy("compact") && broker.is(CLEANER, "false") {
        let sentence = format!("{name} is not compacted, because the brokers have {CLEANER}=false");
        found.push(Ineffective::new(&[POLICY], sentence));
    }
    if let Some(flaw) =
        name_flaw(name, Some(broker)).filter(|_| topic.is(TAKES_DEAD_LETTERS, "true"))
    {
        let sentence = format!("{TAKES_DEAD_LETTERS} has no effect on {name}, because {flaw}");
        found.push(Ineffective::new(&[TAKES_DEAD_LETTERS], sentence));
    }
    found
}

/// `group` is `None` if it does not exist yet.
pub(super) fn of_group(values: &Values, group: Option<&GroupDescription>) -> Vec<Ineffective> {
    let mut rules = Rules::new(values);
    if let Some(group) = group {
        let is_foreign = |key: &&str| match key.split('.').next().unwrap_or_default() {
            "share" | "errors" => group.kind != "share",
            _ if group.kind == "share" => true,
            // Members of another protocol can take over an empty group.
            _ if group.members.is_empty() => false,
            kind => kind != group.kind,
        };
        let foreign: Vec<&str> = values.own_keys().filter(is_foreign).collect();
        let condition = format!("on {}, which is a {} group", group.id, group.kind);
        rules.no_effect(&foreign, &[], &condition);
        if !group.is_share_group() {
            return rules.found;
        }
    }
    if values.text(DEAD_LETTER_TOPIC).is_empty() {
        let (key, condition) =
            ("errors.deadletterqueue.copy.record.enable", format!("without {DEAD_LETTER_TOPIC}"));
        rules.no_effect(&[key], &[DEAD_LETTER_TOPIC], &condition);
    }
    let (backoff, longest) = ("share.redelivery.backoff.ms", "share.redelivery.backoff.max.ms");
    if values.number(backoff).unwrap_or(0) == 0 {
        rules.no_effect(&[longest], &[backoff], &format!("without {backoff}"));
    } else if values.number(longest) < values.number(backoff) {
        let condition = format!("on the first delay: every delay is {backoff}, which is longer");
        rules.no_effect(&[longest], &[backoff], &condition);
    }
    rules.found
}

/// What decides whether a topic takes dead letters. `None` is unknown.
#[derive(Debug, Default)]
pub(super) struct DeadLetterFacts {
    pub share_version: Option<i16>,
    /// `Some(None)` if the topic does not exist.
    pub topic: Option<Option<Values>>,
    pub broker: Option<Values>,
}

/// Why no topic of this name can take dead letters.
fn name_flaw(name: &str, broker: Option<&Values>) -> Option<String> {
    if name.starts_with("__") {
        return Some("its name begins with two underscores".to_owned());
    }
    let prefix = broker?.text(DEAD_LETTER_PREFIX);
    (!name.starts_with(prefix)).then(|| {
        format!(
            "its name does not begin with {prefix:?}. Use {prefix}{name}, or change the brokers' \
             {DEAD_LETTER_PREFIX}"
        )
    })
}

pub(super) fn of_dead_letters(name: &str, facts: &DeadLetterFacts) -> Option<Ineffective> {
    let creates = facts.broker.as_ref().map(|broker| broker.is(DEAD_LETTER_CREATION, "true"));
    let flaw = match (name_flaw(name, facts.broker.as_ref()), &facts.topic) {
        _ if facts.share_version.is_some_and(|level| level < DEAD_LETTERS_FROM) => {
            format!("the cluster's feature share.version is below {DEAD_LETTERS_FROM}")
        }
        (Some(flaw), _) => flaw,
        (None, Some(None)) if creates == Some(false) => {
            format!("it does not exist. Create it with {TAKES_DEAD_LETTERS}=true")
        }
        (None, Some(None)) if creates.is_none() => format!(
            "it does not exist, unless the brokers have {DEAD_LETTER_CREATION}=true. Create it \
             with {TAKES_DEAD_LETTERS}=true"
        ),
        (None, Some(Some(topic))) if !topic.is(TAKES_DEAD_LETTERS, "true") => {
            format!("it lacks {TAKES_DEAD_LETTERS}=true")
        }
        (None, _) => return None,
    };
    let sentence = format!("the dead-letter topic {name} will receive no records, because {flaw}");
    Some(Ineffective {
        drops_dead_letters: true,
        ..Ineffective::new(&[DEAD_LETTER_TOPIC], sentence)
    })
}

/// For a topic that has stopped taking dead letters.
pub(super) fn closed_to_group(topic: &str, group: &str) -> Ineffective {
    let sentence = format!(
        "{topic} is the dead-letter topic of group {group}, and receives no records without \
         {TAKES_DEAD_LETTERS}=true"
    );
    Ineffective::new(&[TAKES_DEAD_LETTERS], sentence)
}

/// Healing's configs that one broker has, or gets by `changes`, for itself.
pub(super) fn of_controller(
    broker: BrokerId,
    entries: &[ConfigEntry],
    changes: &[ConfigChange],
) -> Vec<Ineffective> {
    let is_own = |entry: &&ConfigEntry| match changes.iter().find(|it| it.name == entry.name) {
        Some(change) => change.operation == ConfigOperation::Set,
        None => entry.source == ConfigSource::DynamicBroker,
    };
    let of_healing = entries.iter().filter(|entry| entry.name.starts_with("cluster.healing"));
    let found = of_healing.filter(is_own).map(|ConfigEntry { name, .. }| {
        let sentence = format!(
            "{name} of broker {broker} has no effect while another broker is the controller; \
             set it for all brokers, then unset it for this one"
        );
        Ineffective::new(&[name], sentence)
    });
    found.collect()
}

pub(super) fn of_broker(values: &Values) -> Vec<Ineffective> {
    let mut rules = Rules::new(values);
    if values.is(CLEANER, "false") {
        let keys = Vec::from_iter(values.own_keys().filter(|key| key.starts_with("log.cleaner.")));
        rules.no_effect(&keys, &[], &format!("with {CLEANER}=false"));
    }
    // Only Ottla describes this key.
    let is_ottla = values.0.contains_key("acks.all.durability");
    if is_ottla && !values.0.contains_key("bucket.url") {
        let keys = ["log.local.retention.bytes", "log.local.retention.ms"];
        rules.no_effect(&keys, &[], "without bucket.url");
    }
    let healing = "cluster.healing";
    let delays = ["cluster.healing.fill.delay.ms", "cluster.healing.replace.delay.ms"];
    if values.is(healing, "off") {
        rules.no_effect(&delays, &[healing], "with cluster.healing=off");
    } else if !values.is(healing, "on") {
        rules.no_effect(&delays, &[healing], "on replicas without cluster.healing=on");
    }
    rules.found
}

/// For a default of all brokers that has changed while this broker has its own value.
pub(super) fn overridden(broker: BrokerId, entry: &ConfigEntry) -> Ineffective {
    let key = &entry.name;
    let sentence = format!(
        "broker {broker} keeps its own {key}, which takes precedence over that of all brokers"
    );
    Ineffective::new(&[key], sentence)
}

pub(super) fn contradicted(broker: BrokerId, entry: &ConfigEntry) -> Option<Ineffective> {
    entry.ignored().next()?;
    let key = &entry.name;
    let sentence = format!(
        "broker {broker} ignores the {key} that is set, which contradicts its other configs"
    );
    Some(Ineffective::new(&[key], sentence))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lines of `key=value`. Those that begin with `~` are defaults.
    fn values(lines: &str) -> Values {
        let pairs = lines.split_whitespace().filter_map(|line| line.split_once('='));
        let value = |(key, text): (&str, &str)| {
            let is_own = !key.starts_with('~');
            let value = Value { text: text.to_owned(), is_own, no_effect: None };
            (key.trim_start_matches('~').to_owned(), value)
        };
        Values(pairs.map(value).collect())
    }

    fn first_keys(found: Vec<Ineffective>) -> String {
        Vec::from_iter(found.iter().filter_map(|each| each.keys.first().cloned())).join(" ")
    }

    #[test]
    fn a_topic_config_depends_on_others() {
        let defaults = "~cleanup.policy=delete ~retention.ms=1000 ~compression.type=producer";
        for (own, ineffective) in [
            ("", ""),
            ("retention.ms=5 segment.ms=1", ""),
            ("cleanup.policy=compact", ""),
            ("cleanup.policy=compact retention.ms=5", "retention.ms"),
            ("cleanup.policy=compact retention.ms=-1", ""),
            ("cleanup.policy=compact,delete retention.ms=5 delete.retention.ms=5", ""),
            ("delete.retention.ms=5", "delete.retention.ms"),
            ("retention.min.ms=999", ""),
            ("retention.min.ms=1000", "retention.min.ms"),
            ("retention.min.ms=1000 retention.ms=-1", ""),
            ("local.retention.ms=5", "local.retention.ms"),
            ("local.retention.ms=5 remote.storage.enable=TRUE", ""),
            ("compression.zstd.level=9", "compression.zstd.level"),
            ("compression.zstd.level=9 compression.type=zstd", ""),
            ("schema.validation.level=payload", "schema.validation.level"),
            ("schema.validation.level=payload confluent.key.schema.validation=true", ""),
        ] {
            assert_eq!(first_keys(of_topic(&values(&format!("{defaults} {own}")))), ineffective);
        }
    }

    #[test]
    fn a_group_config_needs_its_kind_of_group() {
        let set = values("share.delay.header=due consumer.session.timeout.ms=50000");
        let group = |kind, members| GroupDescription {
            kind,
            members: vec![Default::default(); members],
            ..GroupDescription::default()
        };
        let found = |kind, members| first_keys(of_group(&set, Some(&group(kind, members))));
        assert_eq!(first_keys(of_group(&set, None)), "");
        assert_eq!(found("share", 0), "consumer.session.timeout.ms");
        assert_eq!(found("consumer", 1), "share.delay.header");
        assert_eq!(found("classic", 0), "share.delay.header");
        assert_eq!(found("classic", 1), "consumer.session.timeout.ms share.delay.header");
    }

    #[test]
    fn a_dead_letter_topic_needs_its_name_and_its_config() {
        let flaw = |name: &str, topic: Option<&str>, creates: bool| {
            let broker = format!("{DEAD_LETTER_PREFIX}=dlq. {DEAD_LETTER_CREATION}={creates}");
            let facts = DeadLetterFacts {
                share_version: Some(2),
                topic: Some(topic.map(values)),
                broker: Some(values(&broker)),
            };
            of_dead_letters(name, &facts).map(|found| found.sentence).unwrap_or_default()
        };
        let enabled = format!("{TAKES_DEAD_LETTERS}=true");
        assert_eq!(flaw("dlq.a", Some(&enabled), false), "");
        assert_eq!(flaw("dlq.a", None, true), "");
        assert!(flaw("dlq.a", None, false).contains("does not exist"));
        assert!(flaw("dlq.a", Some(""), true).contains("it lacks"));
        assert!(flaw("a", Some(&enabled), false).contains("Use dlq.a"));
        assert_eq!(of_dead_letters("a", &DeadLetterFacts::default()), None);
    }

    #[test]
    fn healing_is_not_for_one_broker_to_set() {
        let entry = |source| ConfigEntry {
            name: "cluster.healing".to_owned(),
            value: Some("on".to_owned()),
            source,
            read_only: false,
            is_sensitive: false,
            synonyms: Vec::new(),
            documentation: None,
        };
        let count = |source, made: &[_]| of_controller(BrokerId(1), &[entry(source)], made).len();
        assert_eq!(count(ConfigSource::DynamicDefaultBroker, &[]), 0);
        assert_eq!(count(ConfigSource::DynamicBroker, &[]), 1);
        assert_eq!(count(ConfigSource::Default, &[ConfigChange::set("cluster.healing", "on")]), 1);
        assert_eq!(
            count(ConfigSource::DynamicBroker, &[ConfigChange::delete("cluster.healing")]),
            0
        );
    }

    #[test]
    fn changes_count_although_the_broker_does_not_show_them_yet() {
        let synonym = |source, value: &str| (source, POLICY.to_owned(), Some(value.to_owned()));
        let entry = ConfigEntry {
            name: POLICY.to_owned(),
            value: Some("compact".to_owned()),
            source: ConfigSource::DynamicTopic,
            read_only: false,
            is_sensitive: false,
            synonyms: vec![
                synonym(ConfigSource::DynamicTopic, "compact"),
                synonym(ConfigSource::Default, "delete"),
            ],
            documentation: None,
        };
        let changes = [ConfigChange::delete(POLICY), ConfigChange::set("delete.retention.ms", "1")];
        let values = Values::new(vec![entry], ConfigSource::DynamicTopic, &changes);
        assert_eq!(first_keys(of_topic(&values)), "delete.retention.ms");
    }
}
