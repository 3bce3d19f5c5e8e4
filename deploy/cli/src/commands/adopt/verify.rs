//! `ottla adopt verify`: fetches each partition's last adopted batch from its leader, as a consumer
//! would, and compares it and the partition's bounds with what Kafka left.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{bail, ensure};
use ottla_adopt::comparison::{AdoptedLog, AdoptedLogs, ServedLog, adopted_logs};
use ottla_client::cluster::Cluster;
use ottla_client::consumer::{FetchPosition, LAST_VERSION_BY_NAME, fetch_topics};
use ottla_common::coordination::client::Client;
use ottla_common::quantities::count_of;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::fetch::FetchRequest;
use ottla_protocol::messages::fetch::response::PartitionData;
use ottla_protocol::record_batch::batches;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::context::Context;

/// Brokers that have just started need a moment for elections and high watermarks.
const PATIENCE: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_millis(300);

const PARTITIONS_PER_FETCH: usize = 500;
const FETCH_BYTES: usize = 8 << 20;

/// What is wrong with a partition.
struct Difference<'a> {
    log: &'a AdoptedLog,
    what: String,
    /// Whether waiting may help.
    is_transient: bool,
}

/// Returns the result for --json, if no partition differs.
pub(super) async fn run(context: &Context, client: &Client) -> anyhow::Result<Value> {
    let (mut adopted, cluster) = (adopted_logs(client).await?, context.cluster().await?);
    let served_id = cluster.refresh_all().await?.cluster_id.clone().unwrap_or_default();
    let cluster_id = &adopted.cluster_id;
    ensure!(*served_id == **cluster_id, "these brokers are not those of the cluster {cluster_id}");
    loop {
        let mut found = differences(&cluster, &adopted.logs).await?;
        if found.is_empty() {
            return print_equal(context, &adopted);
        }
        // A client may have deleted records during the comparison.
        let latest = adopted_logs(client).await?;
        let unchanged: BTreeSet<_> = latest.logs.iter().map(expectation).collect();
        found.retain(|it| unchanged.contains(&expectation(it.log)));
        if !found.is_empty() {
            let rows = found
                .iter()
                .map(|it| [json!(it.log.topic), json!(it.log.partition), json!(it.what)]);
            context.output.rows(["TOPIC", "PARTITION", "DIFFERENCE"], rows)?;
            let all = count_of(adopted.logs.len(), "partition");
            bail!("found differences in {} of {all}", found.len());
        }
        adopted = latest;
    }
}

fn expectation(log: &AdoptedLog) -> (String, i32, i64) {
    (log.topic.clone(), log.partition, log.requested_start)
}

fn print_equal(context: &Context, adopted: &AdoptedLogs) -> anyhow::Result<Value> {
    let all = count_of(adopted.logs.len(), "partition");
    context.output.remark(format!("Compared {all} with what Kafka left: all are equal."))?;
    let is_trimmed = |log: &&AdoptedLog| log.starts.iter().any(|it| *it < log.requested_start);
    let trimmed = adopted.deleted + adopted.logs.iter().filter(is_trimmed).count();
    if trimmed > 0 {
        context.output.remark(format!(
            "Clients have deleted records of {} since; those were not compared.",
            count_of(trimmed, "partition")
        ))?;
    }
    Ok(json!({ "equal_partitions": adopted.logs.len(), "trimmed_partitions": trimmed }))
}

async fn differences<'a>(
    cluster: &Cluster,
    logs: &'a [AdoptedLog],
) -> anyhow::Result<Vec<Difference<'a>>> {
    let deadline = Instant::now() + PATIENCE;
    let (mut waiting, mut differences): (Vec<_>, Vec<_>) = (logs.iter().collect(), Vec::new());
    while !waiting.is_empty() {
        for found in compare(cluster, std::mem::take(&mut waiting)).await? {
            match found.is_transient && Instant::now() < deadline {
                true => waiting.push(found.log),
                false => differences.push(found),
            }
        }
        if !waiting.is_empty() {
            tokio::time::sleep(PAUSE).await;
        }
    }
    Ok(differences)
}

async fn compare<'a>(
    cluster: &Cluster,
    logs: Vec<&'a AdoptedLog>,
) -> anyhow::Result<Vec<Difference<'a>>> {
    let (metadata, mut differences) = (cluster.refresh_all().await?, Vec::new());
    let mut differ = |log, what: &str, is_transient| {
        differences.push(Difference { log, what: what.to_owned(), is_transient });
    };
    let mut by_leader: BTreeMap<BrokerId, Vec<&AdoptedLog>> = BTreeMap::new();
    for log in logs {
        match metadata.topic(&log.topic).map(|topic| topic.leader(log.partition)) {
            Some(Ok(leader)) => by_leader.entry(leader).or_default().push(log),
            Some(Err(_)) => differ(log, "has no leader", true),
            None => differ(log, "does not exist, or this user may not see it", false),
        }
    }
    for (leader, logs) in by_leader {
        let mut rest = &logs[..];
        while !rest.is_empty() {
            let (asked, later) = rest.split_at(fitting(rest));
            rest = later;
            let connection = cluster.connection(leader).await?;
            let response =
                connection.dispatch(LAST_VERSION_BY_NAME, &request(asked)).await?.await?;
            let answers = response.responses.iter().flat_map(|topic| {
                topic.partitions.iter().map(|it| ((topic.topic.as_str(), it.partition_index), it))
            });
            let answers: BTreeMap<_, _> = answers.collect();
            for log in asked {
                let answer = answers.get(&(log.topic.as_str(), log.partition));
                let found =
                    answer.map_or(Some(("got no answer".to_owned(), true)), |it| judge(log, it));
                found.into_iter().for_each(|(what, is_transient)| differ(log, &what, is_transient));
            }
        }
    }
    Ok(differences)
}

/// How many of the logs one fetch takes; at least one.
fn fitting(logs: &[&AdoptedLog]) -> usize {
    let totals = logs.iter().take(PARTITIONS_PER_FETCH).scan(0, |total, log| {
        *total += log.last.map_or(0, |last| last.size);
        Some(*total)
    });
    totals.take_while(|total| *total <= FETCH_BYTES).count().max(1)
}

fn request(logs: &[&AdoptedLog]) -> FetchRequest {
    let name = |log: &&AdoptedLog| TopicPartition::new(log.topic.as_str(), log.partition);
    let names: Vec<_> = logs.iter().map(name).collect();
    let positions = logs.iter().map(|log| match log.last {
        Some(last) => {
            FetchPosition::by_name(last.last_offset, last.size.try_into().unwrap_or(i32::MAX))
        }
        None => FetchPosition::by_name(log.end, 1),
    });
    FetchRequest { topics: fetch_topics(names.iter().zip(positions)), ..FetchRequest::default() }
}

/// The difference, and whether waiting may help.
fn judge(log: &AdoptedLog, answer: &PartitionData) -> Option<(String, bool)> {
    match ErrorCode::from_code(answer.error_code) {
        _ if answer.error_code == 0 => {}
        ErrorCode::OffsetOutOfRange => return Some(("lacks its last records".to_owned(), false)),
        ErrorCode::TopicAuthorizationFailed => return Some(("may not be read".to_owned(), false)),
        code => return Some((format!("cannot be read: {code:?}"), true)),
    }
    let bytes = answer.records.as_ref().and_then(|records| records.as_bytes()).cloned();
    let first = batches(bytes.unwrap_or_default()).next().and_then(Result::ok);
    let crc = first.as_ref().filter(|batch| batch.validate().is_ok()).map(|batch| batch.header.crc);
    let served = ServedLog { start: answer.log_start_offset, end: answer.high_watermark, crc };
    log.difference(served).map(|what| (what, log.last.is_some() && first.is_none()))
}
