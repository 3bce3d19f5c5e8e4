//! `ottla transactions abort`.
//!
//! The transaction coordinator aborts the open transaction of a transactional ID. A hanging
//! transaction is open in a partition although no coordinator will end it, which blocks
//! `read_committed` consumers. For it, the partition's leader is asked to write the abort marker.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use ottla_client::admin::Admin;
use ottla_common::quantities::count_of;
use ottla_common::types::TopicPartition;
use serde_json::json;

use super::{age_ms, described};
use crate::output::{Output, confirm, misuse};

/// Flags of `ottla transactions abort`.
#[derive(Args, Debug)]
pub(crate) struct AbortArguments {
    /// Abort the open transaction of this ID. Its producer is fenced and must start again.
    #[arg(required_unless_present = "partition", conflicts_with = "partition")]
    transactional_id: Option<String>,
    /// Abort a hanging transaction in this partition.
    #[arg(
        short,
        long,
        value_name = "TOPIC:PARTITION",
        requires = "start_offset",
        value_parser = partition_of
    )]
    partition: Option<TopicPartition>,
    /// The offset at which the hanging transaction starts, as find-hanging prints it.
    #[arg(long, value_name = "OFFSET", requires = "partition")]
    start_offset: Option<i64>,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
}

pub(super) fn partition_of(text: &str) -> Result<TopicPartition, String> {
    let parts = text.rsplit_once(':').filter(|(topic, _)| !topic.is_empty());
    let partition = parts.and_then(|(topic, number)| {
        let number = number.parse::<i32>().ok().filter(|number| *number >= 0)?;
        Some(TopicPartition::new(topic, number))
    });
    partition.ok_or_else(|| "expected TOPIC:PARTITION".to_owned())
}

/// Aborts a transaction, after it has said which one.
pub(crate) async fn run(
    output: Output,
    admin: &Admin,
    arguments: &AbortArguments,
) -> anyhow::Result<()> {
    let AbortArguments { transactional_id, partition, start_offset, yes } = arguments;
    match (transactional_id, partition, start_offset) {
        (Some(id), _, _) => abort_open(output, admin, id, *yes).await,
        (None, Some(partition), Some(start_offset)) => {
            abort_hanging(output, admin, partition, *start_offset, *yes).await
        }
        _ => Err(misuse("expected a transactional ID, or --partition and --start-offset")),
    }
}

async fn abort_open(output: Output, admin: &Admin, id: &str, yes: bool) -> anyhow::Result<()> {
    let transaction = described(admin, id).await?;
    ensure!(
        transaction.state == "Ongoing",
        "transactional ID {id} has no open transaction: its state is {}",
        transaction.state
    );
    let open_for = Duration::from_millis(
        transaction.started_at_ms.map(age_ms).unwrap_or_default().try_into().unwrap_or_default(),
    );
    eprintln!(
        "The transaction of {id} is open for {open_for:.1?} in {}. Aborting it discards its \
         records and offsets, and stops its producer.",
        count_of(transaction.partitions.len(), "partition")
    );
    if !yes {
        confirm("Abort it?")?;
        // The producer may have gone on while the operator was reading.
        let now = described(admin, id).await?;
        ensure!(
            now.state == transaction.state && now.started_at_ms == transaction.started_at_ms,
            "that transaction of {id} has ended meanwhile; nothing was aborted"
        );
    }
    // Fencing makes the coordinator abort the transaction; the call waits for that.
    admin.fence_producer(id).await?;
    let result = json!({ "transactional_id": id, "producer_id": transaction.producer_id });
    output.done(result, format_args!("Aborted the transaction of {id} and fenced its producer"))
}

async fn abort_hanging(
    output: Output,
    admin: &Admin,
    partition: &TopicPartition,
    start_offset: i64,
    yes: bool,
) -> anyhow::Result<()> {
    let wanted = std::slice::from_ref(partition);
    let hanging = admin.find_hanging_transactions(wanted, None, Duration::ZERO).await?;
    // Asked last: a transaction that ended during the search may have been taken for a hanging one,
    // but it is not open afterwards.
    let open = admin.open_transactions(partition, None).await?;
    let open = open.into_iter().find(|open| open.start_offset == start_offset);
    let open = open.with_context(|| {
        format!("no transaction that starts at offset {start_offset} is open in {partition}")
    })?;
    let is_hanging = hanging.iter().any(|found| {
        let found = &found.open;
        (found.producer_id, found.start_offset) == (open.producer_id, open.start_offset)
    });
    if !is_hanging {
        bail!(
            "this transaction is not hanging: its coordinator will end it. To abort it, give its \
             transactional ID (\"ottla transactions list --producer {}\" shows it)",
            open.producer_id
        );
    }
    eprintln!(
        "Producer {} has a transaction in {partition} from offset {start_offset} on that no \
         coordinator will end. Aborting it discards its records there.",
        open.producer_id
    );
    if !yes {
        confirm("Abort it?")?;
    }
    admin.abort_hanging_transaction(&open).await?;
    let result = json!({
        "topic": partition.topic, "partition": partition.partition, "start_offset": start_offset,
        "producer_id": open.producer_id,
    });
    output.done(
        result,
        format_args!("Aborted the transaction at offset {start_offset} of {partition}"),
    )
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Flags {
        #[command(flatten)]
        abort: AbortArguments,
    }

    fn parse(flags: &[&str]) -> Result<AbortArguments, clap::Error> {
        Flags::try_parse_from([&["abort"], flags].concat()).map(|flags| flags.abort)
    }

    #[test]
    fn a_partition_is_a_topic_and_a_number() {
        assert_eq!(partition_of("a:b:7"), Ok(TopicPartition::new("a:b", 7)));
        for wrong in ["t", "t:", ":1", "t:-1", "t:x"] {
            assert!(partition_of(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_transaction_has_an_id_or_a_place() {
        assert_eq!(parse(&["t"]).unwrap().transactional_id.as_deref(), Some("t"));
        let hanging = parse(&["--partition", "t:0", "--start-offset", "5"]).unwrap();
        assert_eq!(hanging.start_offset, Some(5));
        for wrong in [
            &[][..],
            &["--partition", "t:0"],
            &["--start-offset", "5"],
            &["t", "--partition", "t:0", "--start-offset", "5"],
        ] {
            assert!(parse(wrong).is_err(), "{wrong:?}");
        }
    }
}
