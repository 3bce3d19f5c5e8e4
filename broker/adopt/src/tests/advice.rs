//! Follows advice that `ottla adopt` prints, and checks the result.

use ottla_common::acl::{ResourcePattern, ResourceType};

use super::{brokers, cluster, full_cluster, planned};
use crate::cluster::checks::refuse_escaped_acls;
use crate::cluster::{Cluster, Znodes};
use crate::findings::Findings;

const TOPIC: &str = "/config/topics/t";

fn configured(path: &str, configs: &[(&str, &str)]) -> Cluster {
    let mut cluster = cluster(&[1], &[]);
    for (key, value) in configs {
        cluster.configure(path.to_owned(), (*key).to_owned(), Some((*value).to_owned()));
    }
    cluster
}

fn problems(cluster: &mut Cluster) -> Vec<String> {
    let mut findings = Findings::default();
    cluster.fit_to_ottla(&mut findings);
    findings.problems
}

#[test]
fn a_tiered_topic_is_to_be_mirrored_and_not_changed() {
    for (path, key, value) in [
        (TOPIC, "remote.storage.enable", "true"),
        (TOPIC, "remote.storage.enable", " TRUE"),
        (TOPIC, "confluent.tier.enable", "true"),
        (TOPIC, "diskless.enable", "true"),
        ("/config/brokers/<default>", "confluent.tier.enable", "true"),
    ] {
        let found = problems(&mut configured(path, &[(key, value)]));
        let [problem] = &found[..] else { panic!("{key}: {found:?}") };
        assert!(problem.contains("Mirror") && problem.contains("Leave tiering on"), "{problem}");
    }
    let local = [("remote.storage.enable", "false"), ("local.retention.ms", "1")];
    assert_eq!(problems(&mut configured(TOPIC, &local)), [""; 0]);
}

#[test]
fn the_nearest_valid_value_keeps_a_topics_records() {
    // Older Kafkas keep records for ever with any negative time.
    let found = problems(&mut configured(TOPIC, &[("retention.ms", "-2")]));
    assert!(found[0].contains("at least -1") && found[0].contains("nearest valid"), "{found:?}");
    let mut corrected = configured(TOPIC, &[("retention.ms", "-1")]);
    assert_eq!(problems(&mut corrected), [""; 0]);
    assert_eq!(corrected.configs[TOPIC]["retention.ms"], "-1");
}

#[test]
fn a_default_hold_moves_to_the_topics_whose_records_kafka_then_keeps() {
    let back = |cluster: &mut Cluster| {
        let mut findings = Findings::default();
        cluster.fit_to_kafka(&mut findings);
        findings
    };
    let mut by_default = configured("/config/brokers/<default>", &[("log.retention.groups", "a")]);
    assert!(back(&mut by_default).problems.concat().contains("set retention.groups on the topics"));
    let limit = ("retention.bytes", "9");
    let mut held =
        configured(TOPIC, &[("retention.groups", "a"), ("retention.min.ms", "5"), limit]);
    let findings = back(&mut held);
    assert!(findings.problems.is_empty() && findings.warnings.concat().contains("retention.ms=-1"));
    assert_eq!(held.configs, configured(TOPIC, &[("retention.ms", "-1"), limit]).configs);
}

#[test]
fn a_damaged_config_is_to_be_corrected() {
    let read = |text: &str| {
        let (znodes, mut findings) =
            (Znodes::from([(TOPIC.to_owned(), text.into())]), Findings::default());
        (Cluster::from_znodes(&znodes, &mut findings), findings.problems.concat())
    };
    let text = r#"{"version":1,"config":{"retention.ms":"-1"}}"#;
    let (_, problem) = read(text.trim_end_matches('}'));
    assert!(problem.contains("Correct it") && problem.contains("may delete records"), "{problem}");
    let (corrected, problem) = read(text);
    assert_eq!((corrected.configs[TOPIC]["retention.ms"].as_str(), problem.as_str()), ("-1", ""));
}

#[test]
fn an_acl_goes_only_after_what_it_protects() {
    let problems = |cluster: &Cluster| {
        let mut findings = Findings::default();
        refuse_escaped_acls(&cluster.to_znodes(), &mut findings);
        findings.problems.concat()
    };
    let mut cluster = full_cluster();
    assert!(problems(&cluster).contains("only once nothing is left for them to protect"));
    let mut denial = cluster.acls.pop_first().unwrap();
    denial.pattern = ResourcePattern::prefixed(ResourceType::Group, "a-b");
    cluster.acls.insert(denial);
    assert_eq!(problems(&cluster), "");
}

#[test]
fn dynamic_passwords_stay_until_the_files_have_them() {
    let secret = [("ssl.key.password", "encryptedPassword:x")];
    let found = problems(&mut configured("/config/brokers/1", &secret)).concat();
    let at = |step: &str| found.find(step).unwrap();
    assert!(at("Copy") < at("restart") && at("restart") < at("delete"), "{found}");
}

#[test]
fn moving_a_diverging_replica_away_keeps_the_committed_log() {
    let in_sync = (2, -1, 10);
    assert_eq!(planned(cluster(&[2], &[]), &[(1, -1, 12), in_sync], false), None);
    let partition = planned(cluster(&[2], &[]), &[in_sync], false).unwrap();
    assert_eq!((partition.isr, partition.unclean_epoch), (brokers(&[2]), None));
}

#[test]
fn users_that_an_old_kraft_cannot_hold_get_another_login_first() {
    let problems = |cluster: &Cluster, level| {
        let mut findings = Findings::default();
        cluster.refuse_newer_than(level, &mut findings);
        findings.problems.concat()
    };
    let user = "/config/users/alice";
    let quota = ("producer_byte_rate", "1");
    let with_password = configured(user, &[("SCRAM-SHA-256", super::CREDENTIAL), quota]);
    assert!(problems(&with_password, 7).contains("other credentials, then delete them"));
    assert_eq!(problems(&with_password, 11), "");
    assert_eq!(problems(&configured(user, &[quota]), 7), "");
}

#[test]
fn acls_of_groups_and_roles_are_named_in_both_directions() {
    let mut cluster = full_cluster();
    let denial = cluster.acls.first().unwrap().clone();
    for principal in ["Group:temps", "Role:guests"] {
        let mut acl = denial.clone();
        acl.entry.principal = principal.to_owned();
        cluster.acls.insert(acl);
    }
    for fit in [Cluster::fit_to_ottla, Cluster::fit_to_kafka] {
        let mut findings = Findings::default();
        fit(&mut cluster.clone(), &mut findings);
        let warnings = findings.warnings.concat();
        for part in ["Deny Group:temps", "Deny Role:guests", "Deny forbids nothing"] {
            assert!(warnings.contains(part), "{warnings}");
        }
        assert!(!warnings.contains("User:bob"), "{warnings}");
    }
}
