//! Has the brokers check all replicas of a topic, and follows their scrubs and repairs.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::cluster::Cluster;
use ottla_common::kafka_client::ClientError;
use ottla_common::types::BrokerId;
use ottla_diagnostics::scrub::{ScrubProgress, ScrubReport, ScrubRequest};
use ottla_protocol::additions::{SCRUB_TAG, json_field, json_of};
use ottla_protocol::messages::describe_cluster::DescribeClusterRequest;
use serde::Serialize;
use tokio::time::{Instant, timeout};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// How long to wait for a broker that is silent, or for a repair that fails. It outlasts the pause
/// between two attempts of a broker.
const PATIENCE: Duration = Duration::from_secs(20);

/// Of all replicas together.
#[derive(Clone, Debug, Default, Serialize)]
pub struct ScrubStatus {
    pub topic: String,
    pub total_bytes: u64,
    pub checked_bytes: u64,
    /// Checked, but not compared with another replica although there is one.
    pub uncompared_bytes: u64,
    /// All that the scrub has found, repaired or not.
    pub damaged_ranges: usize,
    pub rebuilt_indexes: usize,
    /// Damage that remains, and replicas that were not checked.
    pub problems: Vec<String>,
    #[serde(skip)]
    pub is_finished: bool,
}

pub struct Scrub {
    cluster: Cluster,
    topic: String,
    brokers: BTreeMap<BrokerId, BrokerScrub>,
}

#[derive(Default)]
struct BrokerScrub {
    report: ScrubReport,
    failure: Option<Failure>,
    /// Since when it has been silent, or its repairs have failed.
    stuck_since: Option<Instant>,
}

enum Failure {
    Silent(String),
    Refused(String),
}

impl BrokerScrub {
    fn note(&mut self, answer: Result<ScrubReport, Failure>) {
        self.failure = answer.map(|report| self.report = report).err();
        let is_stuck = self.failure.is_some() || self.is_idle() && self.has_hope();
        self.stuck_since = is_stuck.then(|| self.stuck_since.unwrap_or_else(Instant::now));
    }

    fn is_idle(&self) -> bool {
        let has_ended = self.report.progress.as_ref().is_some_and(|progress| progress.is_finished);
        has_ended && !self.report.is_repairing
    }

    fn has_hope(&self) -> bool {
        self.report.damage.iter().any(|damage| !damage.is_beyond_repair)
    }

    fn is_finished(&self) -> bool {
        matches!(self.failure, Some(Failure::Refused(_)))
            || self.stuck_since.map_or(self.is_idle(), |since| since.elapsed() > PATIENCE)
    }
}

impl Scrub {
    /// The first [`Scrub::poll`] starts it.
    pub async fn of(cluster: &Cluster, topic: &str) -> Result<Self, ClientError> {
        cluster.refresh(&[topic]).await?;
        let found = cluster.topic(topic).await?;
        let replicas = found.partitions.iter().flat_map(|partition| &partition.replicas);
        let brokers = replicas.map(|id| (*id, BrokerScrub::default())).collect();
        Ok(Self { cluster: cluster.clone(), topic: topic.to_owned(), brokers })
    }

    /// Asks each broker once. One that has restarted meanwhile starts over.
    pub async fn poll(&mut self) -> ScrubStatus {
        let (cluster, topic) = (&self.cluster, &self.topic);
        join_all(self.brokers.iter_mut().map(async |(id, broker)| {
            let starts = broker.report.progress.is_none();
            broker.note(ask(cluster, *id, &ScrubRequest { topic: topic.clone(), starts }).await);
        }))
        .await;
        let is_finished = self.brokers.values().all(BrokerScrub::is_finished);
        let mut status = ScrubStatus { topic: topic.clone(), is_finished, ..Default::default() };
        for (id, BrokerScrub { report, failure, .. }) in &self.brokers {
            let progress: ScrubProgress = report.progress.clone().unwrap_or_default();
            status.total_bytes += progress.total_bytes;
            status.checked_bytes += progress.checked_bytes;
            status.uncompared_bytes += progress.uncompared_bytes;
            status.damaged_ranges += progress.damaged_ranges;
            status.rebuilt_indexes += progress.rebuilt_indexes;
            status.problems.extend(report.damage.iter().map(|damage| damage.sentence(id.0)));
            let unchecked = progress.failures.iter();
            status.problems.extend(unchecked.map(|why| format!("on broker {id}, {why}")));
            if let Some(Failure::Silent(why) | Failure::Refused(why)) = failure {
                status.problems.push(format!("the replicas on broker {id} are unchecked: {why}"));
            }
        }
        status
    }
}

async fn ask(
    cluster: &Cluster,
    id: BrokerId,
    asked: &ScrubRequest,
) -> Result<ScrubReport, Failure> {
    let unknown_tagged_fields = vec![json_field(SCRUB_TAG, asked)];
    let request = DescribeClusterRequest { unknown_tagged_fields, ..Default::default() };
    let answer = timeout(ANSWER_TIMEOUT, cluster.send_to(id, &request)).await;
    let answer = answer.map_err(|_| Failure::Silent("it does not answer".to_owned()))?;
    let response = answer.map_err(|error| Failure::Silent(error.to_string()))?;
    json_of(&response.unknown_tagged_fields, SCRUB_TAG).ok_or_else(|| {
        Failure::Refused(response.error_message.as_deref().unwrap_or("it offers no scrub").into())
    })
}
