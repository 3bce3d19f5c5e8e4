//! Makes the metadata of one product fit the other, and says what does not.

use ottla_common::acl::Permission;
use ottla_common::cluster_tree::{ConfigKind, DEFAULT_ENTITY, TreePath};
use ottla_common::scram::{ScramCredential, ScramMechanism};
use ottla_common::types::SHARE_GROUP_STATE;
use ottla_metadata::config::Overrides;
use ottla_metadata::config::dynamic::{BrokerScope, replace_broker};
use ottla_metadata::config::portability::{
    TopicConfigFit, is_unknown_to_kafka, is_usable_group_config, topic_config_fit,
};
use ottla_metadata::config::retention::{
    LOG_RETENTION_GROUPS, RETENTION_GROUPS, group_ids, is_switched_on,
};
use ottla_metadata::features::{
    FEATURES, GROUP_VERSION, SHARE_VERSION, STREAMS_VERSION, TRANSACTION_VERSION,
};

use super::{Cluster, Znodes};
use crate::findings::Findings;

/// The features whose levels mean the same in both products.
pub(crate) const SHARED_FEATURES: [&str; 4] =
    [GROUP_VERSION, SHARE_VERSION, STREAMS_VERSION, TRANSACTION_VERSION];

/// Kafka 3.6 split this key, and 4.0 removed it.
const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
const TIMESTAMP_BOUNDS: [&str; 2] =
    ["message.timestamp.before.max.ms", "message.timestamp.after.max.ms"];

/// With one of these, records lie in an object store: in Kafka, and in Confluent's and Aiven's.
const TIERING_KEYS: [&str; 3] =
    ["remote.storage.enable", "confluent.tier.enable", "diskless.enable"];

/// Without its last ACL or its denial, a resource may be open to others.
pub(super) const RENAME_FIRST: &str = "Move their clients to resources without % and / in the \
    name, and remove these ACLs only once nothing is left for them to protect";

const DELAY_HEADER: &str = "share.delay.header";

/// The levels of `metadata.version` that brought these records: those of Kafka 3.5 and 3.6.
const SCRAM_LEVEL: i16 = 11;
const TOKEN_LEVEL: i16 = 14;

/// Kafka 4.0 and 4.1 could also switch them on with a config of the brokers.
const SHARE_GROUPS_OFF: &str = "the cluster has state of share groups, but share.version is 0. \
    Ottla serves them only after you have raised that feature";

impl Cluster {
    pub(crate) fn fit_to_ottla(&mut self, findings: &mut Findings) {
        self.refuse_reassignments(findings);
        findings.warning_of(
            "these ACLs name groups or roles",
            &self.acls_of_memberships(),
            "Those of a group apply once sasl.oauthbearer.groups.claim.names is set, and those of \
             a role once you create it. Until then, such a Deny forbids nothing",
        );
        let is_sharing = self.features.get(SHARE_VERSION).is_some_and(|level| *level > 0);
        if self.topics.contains_key(SHARE_GROUP_STATE) && !is_sharing {
            findings.warning(SHARE_GROUPS_OFF);
        }
        let (mut dropped, mut tiered) = (Vec::new(), Vec::new());
        for (path, configs) in &mut self.configs {
            let is_tiered = configs.iter().any(|(key, value)| is_tiering(key, value));
            match TreePath::parse(path) {
                Some(TreePath::Config { kind: ConfigKind::Topics, name }) if is_tiered => {
                    tiered.push(name);
                }
                Some(TreePath::Config { kind: ConfigKind::Topics, name }) => {
                    dropped.extend(fit_topic(&name, configs, findings));
                }
                Some(TreePath::Config { kind: ConfigKind::Brokers, name }) => {
                    let encrypted = configs.iter().filter(|it| it.1.contains("encryptedPassword:"));
                    findings.problem_of(
                        &format!("dynamic configs of broker {name} are encrypted"),
                        &encrypted.map(|(key, _)| key.clone()).collect::<Vec<_>>(),
                        "Copy them to server.properties, restart Kafka's brokers one by one, and \
                         only then delete the dynamic ones",
                    );
                    tiered.extend(is_tiered.then(|| format!("all topics of broker {name}")));
                    note_unusable(&name, configs, findings);
                }
                // Every later change of the group's configs would be refused because of them.
                Some(TreePath::Config { kind: ConfigKind::Groups, name }) => {
                    configs.retain(|key, value| {
                        let is_usable = is_usable_group_config(key, value);
                        dropped.extend((!is_usable).then(|| format!("{key}={value} of {name}")));
                        is_usable
                    });
                }
                _ => {}
            }
        }
        refuse_tiered(&tiered, findings);
        findings.warning_of("Ottla does not know these configs", &dropped, "They are left out");
        // An absent level is 0 in Kafka, and the default here.
        let kafkas = std::mem::take(&mut self.features);
        for feature in FEATURES.iter().filter(|it| SHARED_FEATURES.contains(&it.name)) {
            let (name, highest) = (feature.name, feature.levels.1);
            let level = kafkas.get(name).copied().unwrap_or(0);
            if level > highest {
                findings
                    .problem(format!("{name} is {level}, and Ottla supports {highest} at most"));
            }
            self.features.insert(name.to_owned(), level);
        }
    }

    pub(crate) fn fit_to_kafka(&mut self, findings: &mut Findings) {
        self.refuse_reassignments(findings);
        findings.warning_of(
            "Kafka's authorizer ignores these ACLs of groups and roles",
            &self.acls_of_memberships(),
            "There, such an Allow grants nothing, and such a Deny forbids nothing. Give their \
             users ACLs of their own before clients reach Kafka",
        );
        self.replace_holds(findings);
        let (mut dropped, mut delaying) = (Vec::new(), Vec::new());
        for (path, configs) in &mut self.configs {
            let Some(TreePath::Config { kind, name }) = TreePath::parse(path) else { continue };
            let has_delays = configs.get(DELAY_HEADER).is_some_and(|header| !header.is_empty());
            delaying.extend(has_delays.then(|| name.clone()));
            configs.retain(|key, _| {
                let is_unknown = is_unknown_to_kafka(kind, key);
                dropped.extend(is_unknown.then(|| format!("{key} of {name}")));
                !is_unknown
            });
            // Kafka refuses a credential with a further field.
            for (_, text) in
                configs.iter_mut().filter(|it| ScramMechanism::from_name(it.0).is_some())
            {
                if let Some(credential) = ScramCredential::decode(text) {
                    *text = credential.encode();
                }
            }
        }
        findings.warning_of("Kafka does not know these configs", &dropped, "They are left out");
        findings.warning_of(
            "these share groups delay records",
            &delaying,
            "Kafka delivers waiting records at once, and may repeat finished ones behind them",
        );
        let leaderless =
            self.partitions().filter(|(.., it)| it.isr.is_empty() && it.elr.is_empty());
        findings.problem_of(
            "no replica of these partitions is known to have all records",
            &leaderless.map(|(topic, number, _)| format!("{topic}-{number}")).collect::<Vec<_>>(),
            "Start all brokers, and wait until these have leaders. An unclean election may lose \
             records",
        );
        // Not every Kafka knows eligible replicas, but all of them elect from the ISR.
        for partition in self.partitions_mut() {
            let eligible = std::mem::take(&mut partition.elr);
            if partition.isr.is_empty() {
                partition.isr = eligible;
            }
            partition.leader_epoch = partition.leader_epoch.saturating_add(1);
        }
    }

    /// Kafka waits for no group, and would at once delete what only `retention.groups` has kept.
    fn replace_holds(&mut self, findings: &mut Findings) {
        let mut held = Vec::new();
        for (path, configs) in &mut self.configs {
            let Some(TreePath::Config { kind, name }) = TreePath::parse(path) else { continue };
            if kind == ConfigKind::Topics && is_switched_on(configs, RETENTION_GROUPS) {
                configs.insert("retention.ms".to_owned(), "-1".to_owned());
                held.push(name);
            } else if let Some(groups) = configs.get(LOG_RETENTION_GROUPS) {
                refuse_default_hold(
                    &format!("the dynamic configs of broker {name}"),
                    groups,
                    findings,
                );
            }
        }
        findings.warning_of(
            "Kafka does not wait for the retention.groups of these topics",
            &held,
            "They get retention.ms=-1, so only retention.bytes limits them. Set a time again once \
             their groups have caught up",
        );
    }

    /// KRaft does not start with a record that is newer than its `metadata.version`.
    pub(crate) fn refuse_newer_than(&self, level: i16, findings: &mut Findings) {
        let user = |(path, configs): (&String, &Overrides)| match TreePath::parse(path) {
            Some(TreePath::Config { kind: ConfigKind::Users, name }) => {
                configs.keys().any(|key| ScramMechanism::from_name(key).is_some()).then_some(name)
            }
            _ => None,
        };
        let users: Vec<String> = self.configs.iter().filter_map(user).collect();
        let tokens: Vec<String> = self.tokens.keys().cloned().collect();
        for (since, what, names) in
            [(SCRAM_LEVEL, "SCRAM users", users), (TOKEN_LEVEL, "delegation tokens", tokens)]
        {
            if level < since {
                let what = format!("Kafka's metadata.version {level} cannot hold these {what}");
                let advice = "Give their clients other credentials, then delete them";
                findings.problem_of(&what, &names, advice);
            }
        }
    }

    /// The ACLs for groups and roles. Denials come first, since a finding names only a few.
    fn acls_of_memberships(&self) -> Vec<String> {
        let mut acls = Vec::from_iter(self.acls.iter().filter(|acl| {
            ["Group:", "Role:"].iter().any(|kind| acl.entry.principal.starts_with(kind))
        }));
        acls.sort_by_key(|acl| acl.entry.permission != Permission::Deny);
        acls.iter().map(ToString::to_string).collect()
    }

    fn refuse_reassignments(&self, findings: &mut Findings) {
        let moving = self.partitions().filter(|(.., it)| it.adding.len() + it.removing.len() > 0);
        findings.problem_of(
            "partitions are being reassigned",
            &moving.map(|(topic, number, _)| format!("{topic}-{number}")).collect::<Vec<_>>(),
            "Let that finish, or cancel it",
        );
    }
}

/// Kafka takes the name of an ACL's znode as it is, while Ottla reads `%2F` as a slash.
pub(crate) fn refuse_escaped_acls(znodes: &Znodes, findings: &mut Findings) {
    let is_escaped = |path: &&String| match TreePath::parse(path) {
        Some(TreePath::Acls(pattern)) => path.rsplit('/').next() != Some(pattern.name.as_str()),
        _ => false,
    };
    findings.problem_of(
        "Kafka and Ottla read the names of these ACLs differently",
        &znodes.keys().filter(is_escaped).cloned().collect::<Vec<_>>(),
        RENAME_FIRST,
    );
}

/// `groups` is the value of `log.retention.groups` in `place`.
pub(crate) fn refuse_default_hold(place: &str, groups: &str, findings: &mut Findings) {
    findings.problem_of(
        &format!("Kafka ignores {LOG_RETENTION_GROUPS} in {place}, and would not wait for"),
        &group_ids(groups).map(str::to_owned).collect::<Vec<_>>(),
        "Start the brokers, set retention.groups on the topics that these groups read, and only \
         then remove the default",
    );
}

pub(crate) fn is_tiering(key: &str, value: &str) -> bool {
    TIERING_KEYS.contains(&key) && value.trim().eq_ignore_ascii_case("true")
}

/// Kafka deletes the remote records of a topic whose tiering is switched off (KIP-950).
pub(crate) fn refuse_tiered(topics: &[String], findings: &mut Findings) {
    findings.problem_of(
        "these topics have records in tiered storage, which Ottla cannot read",
        topics,
        "Mirror the cluster instead (\"ottla mirror create\"). Leave tiering on: without it, those \
         records are lost",
    );
}

/// Names the dynamic configs of a broker that Ottla does not accept or apply; values may be secret.
fn note_unusable(broker: &str, configs: &Overrides, findings: &mut Findings) {
    let scope = if broker == DEFAULT_ENTITY { BrokerScope::All } else { BrokerScope::One };
    let unusable = configs.iter().filter(|(key, value)| {
        let is_tls = key.starts_with("ssl.") || key.contains(".ssl.");
        is_tls || replace_broker(scope, &[((*key).clone(), Some((*value).clone()))]).is_err()
    });
    findings.warning_of(
        &format!("Ottla does not take these as dynamic configs of broker {broker}"),
        &unusable.map(|(key, _)| key.clone()).collect::<Vec<_>>(),
        "Copy those that you need to server.properties. Leave the dynamic ones while Kafka runs",
    );
}

/// Returns what was left out. Brokers delete nothing in a topic with an unknown or invalid config.
fn fit_topic(topic: &str, configs: &mut Overrides, findings: &mut Findings) -> Vec<String> {
    if let Some(bound) = configs.remove(TIMESTAMP_DIFFERENCE) {
        for key in TIMESTAMP_BOUNDS {
            configs.entry(key.to_owned()).or_insert_with(|| bound.clone());
        }
    }
    let mut dropped = Vec::new();
    configs.retain(|key, value| match topic_config_fit(key, value) {
        TopicConfigFit::Fits => true,
        TopicConfigFit::Unknown => {
            dropped.push(format!("{key} of {topic}"));
            false
        }
        TopicConfigFit::Refused(reason) => {
            findings.problem(format!(
                "topic {topic} has {key}={value}: {reason}. Set the nearest valid value; if you \
                 delete the config, its default may keep fewer records"
            ));
            true
        }
    });
    dropped
}
