//! Names the settings that KRaft takes from the files of its controllers. Ottla's brokers do that
//! work by their own files, so the cluster would behave differently without a word.

use crate::findings::Findings;
use crate::node::KafkaNode;

const UNCLEAN: &str = "unclean.leader.election.enable";
const AUTHORIZER: &str = "authorizer.class.name";

/// Defaults of logs, such as `log.retention.ms`, are not among them: in a controller's file they
/// have no effect, and in a broker's they would delete records.
const KEYS: [&str; 12] = [
    "auto.leader.rebalance.enable",
    "controller.quota.window.num",
    "controller.quota.window.size.seconds",
    "default.replication.factor",
    "delegation.token.expiry.check.interval.ms",
    "delegation.token.expiry.time.ms",
    "delegation.token.max.lifetime.ms",
    "delegation.token.secret.key",
    "delete.topic.enable",
    "leader.imbalance.check.interval.seconds",
    "num.partitions",
    UNCLEAN,
];

const POLICIES: [&str; 2] = ["alter.config.policy.class.name", "create.topic.policy.class.name"];

pub(crate) fn compare(nodes: &[KafkaNode], findings: &mut Findings) {
    let brokers: Vec<&KafkaNode> = nodes.iter().filter(|node| node.is_broker()).collect();
    for controller in nodes.iter().filter(|node| node.is_controller) {
        let id = controller.id;
        // Without a broker's file on this machine, any of them may be missing there.
        let differs = |key: &&str| {
            let own = value(controller, key);
            brokers.is_empty() || brokers.iter().any(|broker| value(broker, key) != own)
        };
        // All are named, and by their places: a value may be a secret.
        let own = places(controller, KEYS.into_iter().filter(differs));
        if !own.is_empty() {
            findings.warning(format!(
                "Ottla reads these settings of controller {id} only from the brokers' files: {}. \
                 Give them the same values there",
                own.join(", ")
            ));
        }
        let is_open = brokers.iter().any(|broker| value(broker, AUTHORIZER).is_none());
        let guards = POLICIES.into_iter().chain(is_open.then_some(AUTHORIZER));
        findings.warning_of(
            &format!("these settings of controller {id} end with it"),
            &places(controller, guards.filter(differs)),
            "Clients can then make the changes that they forbid, unless ACLs deny them",
        );
    }
    let is_unclean = |node: &KafkaNode| value(node, UNCLEAN).is_some_and(|it| it == "true");
    if nodes.iter().any(|node| node.is_controller && is_unclean(node)) {
        return;
    }
    for broker in brokers.iter().filter(|node| node.metadata_dir.is_some() && is_unclean(node)) {
        findings.warning_of(
            &format!("KRaft ignores this setting of broker {}, and Ottla applies it", broker.id),
            &places(broker, [UNCLEAN].into_iter()),
            "It can lose records: remove it, unless the controllers have it too",
        );
    }
}

/// `None` if it is not set, or empty.
fn value(node: &KafkaNode, key: &str) -> Option<String> {
    let text = node.settings.text(key, "");
    let text = text.trim();
    let is_boolean = ["true", "false"].iter().any(|word| text.eq_ignore_ascii_case(word));
    let text = if is_boolean { text.to_ascii_lowercase() } else { text.to_owned() };
    (!text.is_empty()).then_some(text)
}

fn places<'a>(node: &KafkaNode, keys: impl Iterator<Item = &'a str>) -> Vec<String> {
    let set = keys.filter(|key| value(node, key).is_some());
    set.filter_map(|key| Some(format!("{key} ({})", node.settings.get(key)?.place))).collect()
}

#[cfg(test)]
mod tests {
    use ottla_common::config::Settings;

    use super::*;

    fn node(id: i32, roles: &str, text: &str) -> KafkaNode {
        let mut settings = Settings::new();
        settings.add_properties("file", text).unwrap();
        KafkaNode {
            settings,
            id,
            cluster_id: String::new(),
            log_dirs: Vec::from_iter(roles.contains("broker").then(|| "logs".into())),
            metadata_dir: Some("logs".into()),
            is_controller: roles.contains("controller"),
        }
    }

    fn warnings(nodes: &[KafkaNode]) -> String {
        let mut findings = Findings::default();
        compare(nodes, &mut findings);
        findings.warnings.join("\n")
    }

    #[test]
    fn what_only_a_controller_has_is_named_but_never_a_retention_or_a_secret() {
        let text = "delete.topic.enable=false\nlog.retention.ms=1\nnum.partitions=3\n\
                    delegation.token.secret.key=hush\ncreate.topic.policy.class.name=a.B";
        let alone = warnings(&[node(9, "controller", text)]);
        for key in ["delete.topic.enable (file line 1)", "num.partitions", "create.topic.policy"] {
            assert!(alone.contains(key), "{key}: {alone}");
        }
        assert!(!alone.contains("retention") && !alone.contains("hush"), "{alone}");
        let broker = node(1, "broker", "delete.topic.enable=FALSE\nnum.partitions=1");
        let both = warnings(&[node(9, "controller", text), broker]);
        assert!(both.contains("num.partitions") && !both.contains("delete.topic"), "{both}");
        assert_eq!(warnings(&[node(1, "broker,controller", "num.partitions=3")]), "");
    }

    #[test]
    fn an_authorizer_that_the_brokers_lack_is_named() {
        let text = format!("{AUTHORIZER}=a.B");
        let with = |own| warnings(&[node(9, "controller", &text), node(1, "broker", own)]);
        assert!(with("").contains(AUTHORIZER));
        assert_eq!(with(&text), "");
    }

    #[test]
    fn unclean_elections_that_only_a_broker_allows_are_named() {
        let text = format!("{UNCLEAN}=true");
        assert!(warnings(&[node(1, "broker", &text)]).contains("can lose records"));
        assert_eq!(warnings(&[node(1, "broker", &text), node(9, "controller", &text)]), "");
    }
}
