//! `kafka-delete-records`: moves the start offsets of partitions forward, with the flags and the
//! output of Kafka's tool.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Parser;
use ottla_client::admin::Admin;
use ottla_common::types::TopicPartition;
use serde::Deserialize;

use super::client_options::CommonArguments;
use super::{exception_of, print};
use crate::files;
use crate::output::misuse;

/// This tool helps to delete records of the given partitions down to the specified offset.
#[derive(Debug, Parser)]
#[command(name = "kafka-delete-records", version)]
pub(crate) struct DeleteRecords {
    #[command(flatten)]
    common: CommonArguments,
    /// The JSON file with offset per partition:
    /// {"partitions": [{"topic": "foo", "partition": 1, "offset": 1}], "version":1}
    #[arg(long)]
    offset_json_file: PathBuf,
}

#[derive(Deserialize)]
struct OffsetsJson {
    partitions: Vec<OffsetJson>,
}

#[derive(Deserialize)]
struct OffsetJson {
    topic: String,
    partition: i32,
    offset: i64,
}

/// Like Kafka's tool, succeeds even if partitions fail.
pub(crate) async fn run(arguments: &DeleteRecords) -> anyhow::Result<()> {
    let starts = new_starts(files::json(&arguments.offset_json_file)?)?;
    let admin = Admin::new(arguments.common.cluster().await?);
    print("Executing records delete operation")?;
    let mut results = admin.delete_records(&starts).await;
    results.sort_by(|(a, _), (b, _)| a.cmp(b));
    print("Records delete operation completed:")?;
    for (TopicPartition { topic, partition }, result) in results {
        match result {
            Ok(low) => print(format_args!("partition: {topic}-{partition}\tlow_watermark: {low}"))?,
            Err(error) => {
                let error = exception_of(&error);
                print(format_args!("partition: {topic}-{partition}\terror: {error}"))?;
            }
        }
    }
    Ok(())
}

/// Refuses a partition that is named twice, since the wrong offset may delete too much.
fn new_starts(json: OffsetsJson) -> anyhow::Result<Vec<(TopicPartition, i64)>> {
    let mut starts = BTreeMap::new();
    for OffsetJson { topic, partition, offset } in json.partitions {
        let name = TopicPartition::new(topic, partition);
        if starts.insert(name.clone(), offset).is_some() {
            let problem = "Offset json file contains duplicate topic partitions";
            return Err(misuse(format!("{problem}: {name}")));
        }
    }
    Ok(starts.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_that_is_named_twice_is_refused() {
        let starts = |partitions: [i32; 2]| {
            let entry = |partition| OffsetJson { topic: "t".to_owned(), partition, offset: 5 };
            new_starts(OffsetsJson { partitions: partitions.map(entry).into() })
        };
        assert_eq!(starts([0, 1]).unwrap().len(), 2);
        assert!(starts([1, 1]).unwrap_err().to_string().ends_with("partitions: t-1"));
    }
}
