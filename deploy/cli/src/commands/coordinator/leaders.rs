//! `ottla coordinator leaders`: the leaders and in-sync replicas in the coordinator's tree, which
//! brokers may not have received yet.

use anyhow::{Context as _, bail};
use ottla_common::cluster_tree::{PartitionState, TopicAssignment, TreePath};
use ottla_common::coordination::client::Client;
use ottla_common::coordination::subscription::{Subscription, SubscriptionEvent};
use ottla_common::types::BrokerId;
use serde_json::Value;

use super::REQUEST_TIMEOUT;
use crate::output::{Output, misuse};

/// Prints the partitions of `topics`, or of all topics if it is empty.
pub(crate) async fn run(output: Output, client: &Client, topics: &[String]) -> anyhow::Result<()> {
    // A subscription begins with a snapshot of the whole subtree, at one zxid.
    let mut subscription = Subscription::open(client, TopicAssignment::PARENT);
    let first = subscription.next_unless_stalled(REQUEST_TIMEOUT).await;
    let Some(SubscriptionEvent::Snapshot { nodes, .. }) = first.context("read the topics")? else {
        bail!("lost the connection to the coordinator");
    };
    let mut rows = Vec::new();
    let mut existing = Vec::new();
    for node in &nodes {
        match TreePath::parse(&node.path) {
            Some(TreePath::Topic(topic)) => existing.push(topic),
            Some(TreePath::PartitionState { topic, partition })
                if topics.is_empty() || topics.contains(&topic) =>
            {
                let state = PartitionState::decode(&node.data)
                    .with_context(|| format!("read {}", node.path))?;
                rows.push((topic, partition, state));
            }
            _ => {}
        }
    }
    if let Some(missing) = topics.iter().find(|topic| !existing.contains(topic)) {
        return Err(misuse(format!(
            "topic {missing} does not exist (\"ottla topics list\" shows those that do)"
        )));
    }
    rows.sort_by(|a, b| (&a.0, a.1).cmp(&(&b.0, b.1)));
    let numbers = |brokers: &[BrokerId]| -> Value {
        brokers.iter().map(|id| id.0).collect::<Vec<_>>().into()
    };
    output.rows(
        ["topic", "partition", "leader", "leader epoch", "isr", "controller epoch"],
        rows.iter().map(|(topic, partition, state)| {
            [
                topic.as_str().into(),
                (*partition).into(),
                state.leader.map(|id| id.0).into(),
                state.leader_epoch.into(),
                numbers(&state.isr),
                state.controller_epoch.into(),
            ]
        }),
    )
}
