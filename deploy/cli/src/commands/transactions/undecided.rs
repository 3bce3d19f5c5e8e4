//! `ottla transactions undecided` and `decide`: transactions that were open where a partition has
//! lost records, and whose outcome its other files do not show.

use anyhow::Context as _;
use clap::{Args, ValueEnum};
use ottla_client::admin::{Admin, TransactionFilter};
use ottla_common::cluster_tree::{InterruptedTransaction, TransactionOutcome};
use ottla_common::types::TopicPartition;
use ottla_operations::lost_records;
use ottla_operations::lost_records::Decision;
use serde_json::json;

use super::abort::partition_of;
use crate::output::{Output, confirm};

#[derive(Args, Debug)]
pub(crate) struct DecideArguments {
    /// The partition that has lost records.
    #[arg(short, long, value_name = "TOPIC:PARTITION", value_parser = partition_of)]
    partition: TopicPartition,
    /// The offset at which the transaction starts, as "ottla transactions undecided" prints it.
    #[arg(long, value_name = "OFFSET")]
    start_offset: i64,
    /// What the transaction did among the lost records.
    #[arg(long, ignore_case = true)]
    outcome: Outcome,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Outcome {
    /// It committed. Consumers get its records.
    Commit,
    /// It aborted. Consumers skip its records.
    Abort,
    /// It did not end there, and shares its producer's next commit or abort.
    Continue,
}

/// In the order of their partitions and gaps.
async fn undecided(admin: &Admin) -> anyhow::Result<Vec<(TopicPartition, InterruptedTransaction)>> {
    let mut found = Vec::new();
    for listed in lost_records::list(admin.cluster()).await? {
        let name = TopicPartition::new(listed.topic, listed.partition);
        let all = listed.losses.transactions;
        let waiting = all.iter().filter(|it| it.outcome.is_none());
        found.extend(waiting.map(|transaction| (name.clone(), own_part(transaction, &all))));
    }
    found.sort_by_key(|(name, it)| (name.clone(), it.gap.start, it.offsets.start));
    Ok(found)
}

/// Without the records of its producer whose marker may be in an earlier gap.
fn own_part(
    one: &InterruptedTransaction,
    all: &[InterruptedTransaction],
) -> InterruptedTransaction {
    let earlier = all.iter().filter(|other| {
        other.producer_id == one.producer_id
            && other.gap.end < one.offsets.end
            && other.outcome != Some(TransactionOutcome::Continued)
    });
    let start = earlier.map(|other| other.gap.end).fold(one.offsets.start, i64::max);
    InterruptedTransaction { offsets: start..one.offsets.end, ..one.clone() }
}

pub(super) async fn list(output: Output, admin: &Admin) -> anyhow::Result<()> {
    let found = undecided(admin).await?;
    let producer_ids = found.iter().map(|(_, transaction)| transaction.producer_id).collect();
    let filter = TransactionFilter { producer_ids, ..TransactionFilter::default() };
    let mut known = Vec::new();
    if !found.is_empty() {
        match admin.list_transactions(&filter).await {
            Ok(listed) => known = listed,
            Err(error) => eprintln!("Warning: cannot find the transactional IDs: {error}"),
        }
    }
    let rows = found.iter().map(|(name, transaction)| {
        let latest = known.iter().find(|known| known.producer_id == transaction.producer_id);
        [
            name.topic.as_ref().into(),
            name.partition.into(),
            transaction.offsets.start.into(),
            transaction.gap.start.into(),
            (transaction.gap.end - 1).into(),
            transaction.producer_id.into(),
            latest.map(|latest| latest.transactional_id.as_str()).into(),
            latest.map(|latest| latest.state.as_str()).into(),
        ]
    });
    let head = [
        "topic",
        "partition",
        "start offset",
        "first lost",
        "last lost",
        "producer id",
        "transactional id",
        "latest state",
    ];
    output.rows(head, rows)?;
    if found.is_empty() {
        return Ok(());
    }
    output.remark(
        "The latest state may be that of a later transaction. \"ottla transactions decide \
         --partition TOPIC:PARTITION --start-offset OFFSET --outcome OUTCOME\" decides one",
    )
}

pub(super) async fn decide(
    output: Output,
    admin: &Admin,
    arguments: &DecideArguments,
) -> anyhow::Result<()> {
    let DecideArguments { partition, start_offset, outcome, yes } = arguments;
    let mut waiting = undecided(admin).await?.into_iter();
    let meant = waiting.find(|(name, it)| name == partition && it.offsets.start == *start_offset);
    let (_, InterruptedTransaction { producer_id, offsets, gap, .. }) =
        meant.with_context(|| {
            format!(
                "no transaction that starts at offset {start_offset} of {partition} is undecided \
             (\"ottla transactions undecided\" lists those that are)"
            )
        })?;
    let (outcome, effect) = match outcome {
        Outcome::Commit => (TransactionOutcome::Committed, "count as committed"),
        Outcome::Abort => (TransactionOutcome::Aborted, "count as aborted"),
        Outcome::Continue => (TransactionOutcome::Continued, "share its next commit or abort"),
    };
    let records = format!(
        "records of producer {producer_id} at offsets {start_offset} to {} of {partition}",
        offsets.end - 1
    );
    let filter = TransactionFilter { producer_ids: vec![producer_id], ..Default::default() };
    let latest = admin.list_transactions(&filter).await.unwrap_or_default();
    if outcome != TransactionOutcome::Continued && latest.iter().any(|it| it.state == "Ongoing") {
        eprintln!(
            "Warning: producer {producer_id} has an open transaction. If these records belong to \
             it, the right outcome is \"continue\"."
        );
    }
    if !yes {
        eprintln!("The {records} will {effect}. This cannot be undone.");
        confirm("Decide it so?")?;
    }
    let TopicPartition { topic, partition } = partition.clone();
    let result = json!({
        "topic": topic, "partition": partition, "start_offset": start_offset,
        "producer_id": producer_id, "outcome": outcome,
    });
    let decision = Decision {
        topic: topic.to_string(),
        partition,
        producer_id,
        gap_offset: gap.start,
        outcome,
    };
    lost_records::decide(admin.cluster(), decision).await?;
    output.done(result, format_args!("The {records} {effect}"))
}
