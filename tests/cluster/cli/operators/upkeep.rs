//! `ottla cluster balance` and `ottla cluster health`, while brokers come and go.

use std::process::Stdio;

use ottla_common::types::BrokerId;
use serde_json::{Value, json};

use super::{Operator, TIMEOUT, cluster, ids, partition_of, until};

/// Each of three brokers has four replicas, and leads two partitions.
const EVEN: [(&str, &[i32]); 6] = [
    ("a", &[1, 2]),
    ("b", &[2, 3]),
    ("c", &[3, 1]),
    ("d", &[1, 3]),
    ("e", &[2, 1]),
    ("f", &[3, 2]),
];

fn shares(plan: &Value, when: &str, what: &str) -> Vec<i64> {
    let brokers = plan["brokers"].as_array().unwrap().iter();
    let mut shares: Vec<i64> = brokers.map(|it| it[when][what].as_i64().unwrap()).collect();
    shares.sort_unstable();
    shares
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_balanced_cluster_stays_and_a_fourth_broker_gets_a_quarter() {
    let operator = Operator::new().await;
    let mut brokers = cluster(3, &EVEN).await;
    let even = operator.run(&brokers, &["cluster", "balance", "--execute"]).await;
    assert!(even.code == 0 && even.stdout.contains("nothing to move"), "{even:?}");
    let generate = ["topics", "reassign", "--brokers", "1,2,3", "--generate", "a", "b", "c"];
    let proposed = operator.json(&brokers, &generate).await;
    for (at, (_, replicas)) in EVEN[..3].iter().enumerate() {
        assert_eq!(proposed["partitions"][at]["replicas"], json!(replicas));
    }

    brokers.start_broker(4).await.unwrap();
    until(&brokers, |image| image.brokers.len() == 4).await;
    let plan = operator.json(&brokers, &["cluster", "balance"]).await;
    assert_eq!(plan["moves"], 3, "{plan}");
    assert_eq!(shares(&plan, "after", "replicas"), [3; 4]);
    let again = operator.json(&brokers, &["cluster", "balance"]).await;
    assert_eq!(again, plan, "only --execute changes something");

    let execute = ["cluster", "balance", "--execute", "--throttle", "10MB"];
    let moved = operator.run(&brokers, &execute).await;
    assert!(moved.code == 0 && moved.stdout.contains("Moved 0 B of 0 B"), "{moved:?}");
    // The next plan may come from the metadata of any broker.
    for placed in plan["plan"]["partitions"].as_array().unwrap() {
        let replicas: Vec<i32> = serde_json::from_value(placed["replicas"].clone()).unwrap();
        let (topic, replicas) = (placed["topic"].as_str().unwrap(), ids(&replicas));
        let is_there =
            partition_of(topic, |it| it.replicas == replicas && it.leader == Some(replicas[0]));
        until(&brokers, is_there).await;
    }
    let after = operator.json(&brokers, &["cluster", "balance"]).await;
    assert_eq!((&after["plan"]["partitions"], &after["leader_changes"]), (&json!([]), &json!(0)));
    assert_eq!(shares(&after, "before", "replicas"), [3; 4]);
    assert_eq!(shares(&after, "before", "leaders"), [1, 1, 2, 2]);
    until(&brokers, |image| !format!("{:?}", image.broker_configs).contains("throttled")).await;

    brokers.stop_broker(4).await.unwrap();
    until(&brokers, |image| !image.brokers.contains_key(&BrokerId(4))).await;
    let refused = operator.run(&brokers, &["cluster", "balance"]).await;
    assert!(refused.code == 1 && refused.stderr.contains("broker 4 has replicas"), "{refused:?}");
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cluster_is_healthy_again_only_when_a_restarted_broker_is_in_sync() {
    let operator = Operator::new().await;
    let mut brokers = cluster(2, &[("__consumer_offsets", &[1, 2]), ("orders", &[1, 2])]).await;
    let healthy = operator.json(&brokers, &["cluster", "health", "--wait"]).await;
    let expected =
        json!({ "healthy": true, "brokers": 2, "partitions": 2, "problems": [], "warnings": [] });
    assert_eq!(healthy, expected);
    let few = operator.run(&brokers, &["cluster", "health", "--brokers", "3"]).await;
    assert!(few.code == 1 && few.stdout.contains("2 of 3 brokers are running"), "{few:?}");

    brokers.stop_broker(2).await.unwrap();
    assert_eq!(operator.run(&brokers, &["cluster", "health"]).await.code, 1, "at once");
    until(&brokers, |image| !image.brokers.contains_key(&BrokerId(2))).await;
    for topic in ["orders", "__consumer_offsets"] {
        until(&brokers, partition_of(topic, |partition| partition.isr == ids(&[1]))).await;
    }
    let sick = operator.run(&brokers, &["cluster", "health", "--wait", "--timeout", "1s"]).await;
    let problems = "broker 2 is down\norders-0 is not in sync on broker 2\n\
        __consumer_offsets-0 is not in sync on broker 2\n";
    assert_eq!((sick.code, sick.stdout.as_str()), (1, problems), "{sick:?}");

    let mut wait = tokio::process::Command::new(&operator.ottla);
    wait.args(["cluster", "health", "--wait", "-b", &brokers.bootstrap()]).kill_on_drop(true);
    let waiting = wait.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    brokers.start_broker(2).await.unwrap();
    let ended = tokio::time::timeout(TIMEOUT, waiting.wait_with_output()).await.unwrap().unwrap();
    assert!(ended.status.success(), "{ended:?}");
    let in_sync = partition_of("orders", |partition| partition.isr.len() == 2);
    assert!(in_sync(&brokers.broker(1).parts().image.load()));
    brokers.stop().await;
}

#[test]
fn coordinators_that_could_not_be_asked_are_unknown_in_the_report_of_health() {
    let mut health = std::process::Command::new(ottla_tests::process::ottla_binary().unwrap());
    health.args(["cluster", "health", "--json", "-b", &ottla_testing::free_address()]);
    let report: serde_json::Value =
        serde_json::from_slice(&health.output().unwrap().stdout).unwrap();
    assert_eq!(report["warnings"][0]["kind"], "coordinators_unknown", "{report}");
}
