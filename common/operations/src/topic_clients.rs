//! Who has written and read a topic in the last minutes, from the brokers' history.

use std::collections::HashMap;
use std::time::Duration;

use ottla_common::clock::wall_time_ms;
use ottla_common::kafka_client::ClientError;
use ottla_diagnostics::report::{ClientName, FlowReport, HistoryQuery, ReplicaReport};
use serde::Serialize;

use super::history;
use ottla_client::admin::Admin;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// The busiest first.
#[derive(Clone, Debug, Default, Serialize)]
pub struct TopicClients {
    pub writers: Vec<TopicClient>,
    pub readers: Vec<TopicClient>,
    /// Brokers that did not report, so that some clients may be missing.
    pub silent_brokers: Vec<i32>,
}

/// All connections with the same client ID, principal and host.
#[derive(Clone, Debug, Default, Serialize)]
pub struct TopicClient {
    pub client_id: String,
    pub principal: String,
    pub host: String,
    pub partitions: Vec<i32>,
    pub bytes_per_second: u64,
    /// Milliseconds since 1970.
    pub last_seen_ms: i64,
}

/// `None` if no broker reports it: that takes Ottla's brokers, and Describe on the cluster.
pub async fn topic_clients(
    admin: &Admin,
    topic: &str,
) -> Result<Option<TopicClients>, ClientError> {
    let cluster = admin.cluster();
    history::within(ANSWER_TIMEOUT, "Metadata", cluster.refresh(&[topic])).await?;
    history::within(ANSWER_TIMEOUT, "Metadata", cluster.topic(topic)).await?;
    let topics = vec![topic.to_owned()];
    let query = HistoryQuery { topics, replicas_only: true, ..HistoryQuery::default() };
    let answers = history::ask_all(cluster, &query, ANSWER_TIMEOUT).await;
    let (asked, mut replicas, mut silent_brokers) = (answers.len(), Vec::new(), Vec::new());
    for (broker, answer) in answers {
        match answer.ok().and_then(|answer| answer.history).filter(|it| it.is_privileged) {
            Some(report) => replicas.extend(report.replicas),
            None => silent_brokers.push(broker),
        }
    }
    let now_ms = wall_time_ms();
    Ok((silent_brokers.len() < asked).then(|| TopicClients {
        writers: merged(&replicas, |replica| &replica.writers, now_ms),
        readers: merged(&replicas, |replica| &replica.readers, now_ms),
        silent_brokers,
    }))
}

fn merged(
    replicas: &[ReplicaReport],
    flows: fn(&ReplicaReport) -> &Vec<FlowReport>,
    now_ms: i64,
) -> Vec<TopicClient> {
    let mut by_name: HashMap<&ClientName, TopicClient> = HashMap::new();
    for replica in replicas {
        for flow in flows(replica) {
            let client = by_name.entry(&flow.client).or_insert_with(|| {
                let ClientName { id: client_id, principal, host } = flow.client.clone();
                TopicClient { client_id, principal, host, ..TopicClient::default() }
            });
            if let Err(place) = client.partitions.binary_search(&replica.partition) {
                client.partitions.insert(place, replica.partition);
            }
            client.bytes_per_second = client.bytes_per_second.saturating_add(flow.bytes_per_second);
            let seen_ms = now_ms.saturating_sub_unsigned(flow.last_ago_ms);
            client.last_seen_ms = client.last_seen_ms.max(seen_ms);
        }
    }
    let mut clients: Vec<TopicClient> = by_name.into_values().collect();
    clients.sort_unstable_by(|one, other| {
        let by_name = (&one.client_id, &one.host).cmp(&(&other.client_id, &other.host));
        other.bytes_per_second.cmp(&one.bytes_per_second).then(by_name)
    });
    clients
}
