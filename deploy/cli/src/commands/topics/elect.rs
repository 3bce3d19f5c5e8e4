//! `ottla topics elect`: leader elections on request.

use clap::Args;
use ottla_client::admin::{Admin, ElectionType};
use ottla_common::types::TopicPartition;
use ottla_protocol::error_code::ErrorCode;

use crate::output::{Output, misuse};
use crate::partitions::partition_count;

/// Flags of `ottla topics elect`.
#[derive(Args, Debug)]
pub(crate) struct ElectArguments {
    /// Topics, or partitions as TOPIC:PARTITION; all by default.
    partitions: Vec<String>,
    /// Elect any live replica where a partition has no leader. Records may be lost.
    #[arg(long)]
    unclean: bool,
}

/// Runs `ottla topics elect`.
pub(crate) async fn run(
    output: Output,
    admin: &Admin,
    arguments: &ElectArguments,
) -> anyhow::Result<()> {
    if arguments.unclean && arguments.partitions.is_empty() {
        return Err(misuse("--unclean can lose records: name the topics or partitions"));
    }
    let partitions = chosen(admin, &arguments.partitions).await?;
    let election = if arguments.unclean { ElectionType::Unclean } else { ElectionType::Preferred };
    let some = (!arguments.partitions.is_empty()).then_some(partitions.as_slice());
    let mut failed = 0_usize;
    let mut rows: Vec<[serde_json::Value; 3]> = Vec::new();
    for (partition, result) in admin.elect_leaders(election, some).await? {
        let outcome = match result {
            Ok(()) => "elected".to_owned(),
            Err(error) if error.code() == Some(ErrorCode::ElectionNotNeeded) => {
                // The JSON output keeps its released wording.
                if output.json { "as it was" } else { "unchanged" }.to_owned()
            }
            Err(error) => {
                failed += 1;
                error.to_string()
            }
        };
        rows.push([partition.topic.to_string().into(), partition.partition.into(), outcome.into()]);
    }
    if rows.is_empty() {
        return output.notice("No partition needs an election.");
    }
    output.rows(["topic", "partition", if output.json { "leader" } else { "election" }], rows)?;
    anyhow::ensure!(failed == 0, "could not elect a leader for {failed} of the partitions");
    Ok(())
}

/// Resolves the arguments to partitions. A topic without a number stands for all its partitions.
async fn chosen(admin: &Admin, texts: &[String]) -> anyhow::Result<Vec<TopicPartition>> {
    let mut partitions = Vec::new();
    for text in texts {
        let single = text.rsplit_once(':').and_then(|(topic, number)| {
            Some(TopicPartition::new(topic, number.parse::<i32>().ok()?))
        });
        if let Some(partition) = single {
            partitions.push(partition);
            continue;
        }
        let numbers = 0..i32::try_from(partition_count(admin, text).await?)?;
        partitions.extend(numbers.map(|number| TopicPartition::new(text.as_str(), number)));
    }
    Ok(partitions)
}
