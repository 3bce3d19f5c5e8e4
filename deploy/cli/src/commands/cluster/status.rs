//! `ottla cluster status`: prints the load of each broker and the health of the partitions.

use std::collections::BTreeMap;

use ottla_client::admin::Admin;
use ottla_common::quantities::size_text;
use ottla_operations::status::{BrokerStatus, ClusterStatus};
use serde_json::{Value, json};

use super::{healing, moves};
use crate::output::Output;

/// How many under-replicated and offline partitions are named one by one.
const NAMED_MAX: usize = 20;

pub(crate) async fn print(output: Output, admin: &Admin) -> anyhow::Result<()> {
    admin.cluster().await_lookups().await;
    let ClusterStatus {
        cluster_id,
        metadata_age,
        brokers,
        topics,
        health,
        moving,
        moves,
        warnings,
    } = ClusterStatus::read(admin).await?;
    for warning in warnings {
        eprintln!("Warning: {warning}");
    }
    let rows = brokers.iter().map(|broker| row(output, broker));
    let open = brokers.iter().map(|broker| (broker.id, &broker.open_listeners));
    let open: BTreeMap<i32, &Vec<String>> = open.filter(|(_, names)| !names.is_empty()).collect();
    let head = ["broker", "address", "rack", "role", "state", "leaders", "replicas", "disk"];
    if output.json {
        let names = |row: [Value; 8]| {
            let pairs = head.iter().map(|name| (*name).to_owned()).zip(row);
            Value::Object(pairs.collect())
        };
        let plans = moves.as_ref().map(|reply| {
            let running = reply.plans.iter().filter(|report| report.plan.is_running());
            running.map(|report| moves::plan_json(reply, report)).collect::<Vec<_>>()
        });
        return output.value(&json!({
            "cluster_id": cluster_id,
            "metadata_age_seconds": metadata_age.map(|age| age.as_secs()),
            "brokers": rows.map(names).collect::<Vec<_>>(),
            "open_listeners": open,
            "topics": topics,
            "partitions": health.partitions,
            "under_replicated": health.under_replicated,
            "offline": health.offline,
            "not_preferred": health.not_preferred,
            "moving": moving.iter().map(ToString::to_string).collect::<Vec<_>>(),
            "plans": plans,
            "healing": moves.as_ref().map(|reply| healing::to_json(&reply.healing)),
        }));
    }
    output.line(format_args!("cluster {cluster_id}"))?;
    if let Some(age) = metadata_age {
        output.line(format_args!(
            "This state is {} s old: the broker cannot reach the coordinators. Check that a \
             majority of them is running (\"ottla coordinator status\"). If they were restored, \
             read the broker's log.",
            age.as_secs()
        ))?;
    }
    output.rows(head, rows)?;
    output.line(format_args!(
        "{} topics, {} partitions: {} under-replicated, {} offline, {} moving, {} without their \
         preferred leader",
        topics,
        health.partitions,
        health.under_replicated.len(),
        health.offline.len(),
        moving.len(),
        health.not_preferred
    ))?;
    if let Some(reply) = &moves {
        healing::print(output, reply)?;
        moves::print(output, reply, &|report| report.plan.is_running())?;
    }
    for (what, names) in
        [("offline", &health.offline), ("under-replicated", &health.under_replicated)]
    {
        for name in names.iter().take(NAMED_MAX) {
            output.line(format_args!("{what}: {name}"))?;
        }
    }
    for (id, names) in open {
        let names = names.join(", ");
        let names = names.escape_debug();
        output.line(format_args!(
            "open to anyone, without authentication: broker {id}, listener {names}"
        ))?;
    }
    Ok(())
}

fn row(output: Output, broker: &BrokerStatus) -> [Value; 8] {
    let size = |bytes: i64| -> Value {
        if output.json { bytes.into() } else { size_text(bytes as f64).into() }
    };
    [
        broker.id.into(),
        broker.address.clone().into(),
        broker.rack.clone().into(),
        if broker.is_controller { "controller" } else { "-" }.into(),
        broker.state.name().into(),
        broker.load.leaders.into(),
        broker.load.replicas.into(),
        broker.disk_bytes.map_or(Value::Null, size),
    ]
}
