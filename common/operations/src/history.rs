//! Asks all brokers for their history, which Ottla adds to DescribeCluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use ottla_common::kafka_client::ClientError;
use ottla_common::types::BrokerId;
use ottla_diagnostics::report::{CoordinatorReport, HistoryQuery, HistoryReport};
use ottla_diagnostics::wire;
use ottla_protocol::messages::describe_cluster::DescribeClusterRequest;
use ottla_protocol::metadata_age;

use ottla_client::cluster::Cluster;

#[derive(Debug, Default)]
pub(super) struct BrokerAnswer {
    /// `None` from Kafka, and from older versions of Ottla.
    pub history: Option<HistoryReport>,
    /// For how long the broker has been without the coordinators.
    pub metadata_age: Option<Duration>,
}

/// Asks each broker of the cached metadata once.
pub(super) async fn ask_all(
    cluster: &Cluster,
    query: &HistoryQuery,
    time_limit: Duration,
) -> BTreeMap<i32, Result<BrokerAnswer, ClientError>> {
    let brokers = cluster.metadata().brokers.keys().copied().collect();
    ask_each(cluster, &brokers, query, time_limit).await
}

pub(super) async fn ask_each(
    cluster: &Cluster,
    brokers: &BTreeSet<BrokerId>,
    query: &HistoryQuery,
    time_limit: Duration,
) -> BTreeMap<i32, Result<BrokerAnswer, ClientError>> {
    let (request, mut asked) = (wire::request(query), Vec::new());
    for broker in brokers {
        let asking = cluster.while_running(*broker, ask(cluster, *broker, &request));
        asked.push(within(time_limit, "DescribeCluster", asking));
    }
    brokers.iter().map(|broker| broker.0).zip(join_all(asked).await).collect()
}

/// The coordinators that are in trouble; `None` if no broker says, or not to this client.
/// Believes the broker that reaches the most members: another may be cut off itself.
pub(super) async fn troubled_coordinators(cluster: &Cluster) -> Option<Vec<CoordinatorReport>> {
    // A broker first waits for slow lookups of the coordinators' names, and then for their answers.
    let time_limit = Duration::from_secs(10);
    let query = HistoryQuery { coordinators: true, replicas_only: true, ..Default::default() };
    let answers = ask_all(cluster, &query, time_limit).await.into_values();
    answers.filter_map(|answer| answer.ok()?.history?.coordinators).min_by_key(Vec::len)
}

async fn ask(
    cluster: &Cluster,
    broker: BrokerId,
    request: &DescribeClusterRequest,
) -> Result<BrokerAnswer, ClientError> {
    let connection = cluster.connection(broker).await?;
    // Kafka has had this API since 2.8.
    if connection.version_of::<DescribeClusterRequest>(i16::MAX).is_err() {
        return Ok(BrokerAnswer::default());
    }
    let response = connection.send(request).await?;
    Ok(BrokerAnswer {
        history: wire::report(&response),
        metadata_age: metadata_age::get(&response),
    })
}

/// Limits a call with its retries.
pub(super) async fn within<T>(
    time_limit: Duration,
    api: &'static str,
    call: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ClientError> {
    let timeout_ms = u64::try_from(time_limit.as_millis()).unwrap_or(u64::MAX);
    let timed_out =
        |_| ClientError::TimedOut { address: "the cluster".to_owned(), api, timeout_ms };
    tokio::time::timeout(time_limit, call).await.map_err(timed_out)?
}
