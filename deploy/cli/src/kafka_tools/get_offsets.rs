//! `kafka-get-offsets`: prints an offset of each chosen partition, with the flags and the output of
//! Kafka's tool.

use std::ops::Range;
use std::sync::Arc;

use clap::Parser;
use ottla_cli_records::flag_values::time;
use ottla_client::admin::Admin;
use ottla_common::types::TopicPartition;
use ottla_operations::lag::offsets_now;

use super::client_options::CommonArguments;
use super::{AlreadyPrinted, TopicPattern, print};
use crate::output::misuse;

/// An interactive shell for getting topic-partition offsets.
#[derive(Debug, Parser)]
#[command(name = "kafka-get-offsets", version)]
pub(crate) struct GetOffsets {
    #[command(flatten)]
    common: CommonArguments,
    /// Regular expression of the topics.
    #[arg(long)]
    topic: Option<String>,
    /// Comma separated list of partition ids.
    #[arg(long, value_delimiter = ',')]
    partitions: Vec<i32>,
    /// Comma separated list of topic:partition, where topic is a regular expression and partition
    /// a number or a range without its end, such as 0-3. Either may be left out.
    #[arg(long, conflicts_with_all = ["topic", "partitions"], value_delimiter = ',')]
    topic_partitions: Vec<String>,
    /// A timestamp in milliseconds, -1 or latest, -2 or earliest, -3 or max-timestamp, -4 or
    /// earliest-local, -5 or latest-tiered.
    #[arg(long, default_value = "latest", allow_hyphen_values = true)]
    time: String,
    /// By default, internal topics are included.
    #[arg(long)]
    exclude_internal_topics: bool,
}

pub(crate) async fn run(arguments: &GetOffsets) -> anyhow::Result<()> {
    // The special timestamps of ListOffsets.
    let timestamp = match arguments.time.as_str() {
        "latest" => -1,
        "earliest" => -2,
        "max-timestamp" => -3,
        "earliest-local" => -4,
        "latest-tiered" => -5,
        text => (text.parse().or_else(|_| time(text)))
            .map_err(|_| misuse(format!("Malformed time argument {text}")))?,
    };
    let admin = Admin::new(arguments.common.cluster().await?);
    let chosen = chosen_partitions(arguments, &admin).await?;
    if chosen.is_empty() {
        eprintln!(
            "Error occurred: Could not match any topic-partitions with the specified filters"
        );
        return Err(AlreadyPrinted.into());
    }
    // Like Kafka's tool, omits partitions without a record of such a late timestamp.
    let (offsets, failures) = offsets_now(&admin, &chosen, timestamp).await;
    let mut lines = Vec::new();
    for (partition, offset) in offsets {
        lines.push((partition.topic, partition.partition.to_string(), offset));
    }
    // Kafka's tool sorts the numbers as text: 10 comes before 2.
    lines.sort();
    for (topic, number, offset) in lines {
        print(format_args!("{topic}:{number}:{offset}"))?;
    }
    for (partition, error) in &failures {
        eprintln!("Skip getting offsets for topic-partition {partition} due to error: {error}");
    }
    if failures.is_empty() { Ok(()) } else { Err(AlreadyPrinted.into()) }
}

async fn chosen_partitions(
    arguments: &GetOffsets,
    admin: &Admin,
) -> anyhow::Result<Vec<TopicPartition>> {
    let pattern = arguments.topic.as_deref().map(TopicPattern::new).transpose()?;
    let rules = arguments.topic_partitions.iter().filter(|text| !text.is_empty());
    let rules: Vec<_> = rules.map(|text| PartitionRule::parse(text)).collect::<Result<_, _>>()?;
    let mut chosen = Vec::new();
    for topic in admin.list_topics().await? {
        let matches = pattern.as_ref().is_none_or(|pattern| pattern.matches(&topic.name));
        if !matches || (topic.is_internal && arguments.exclude_internal_topics) {
            continue;
        }
        for partition in topic.partitions.iter().map(|partition| partition.partition) {
            let is_listed =
                rules.is_empty() || rules.iter().any(|rule| rule.matches(&topic.name, partition));
            let asked = &arguments.partitions;
            if is_listed && (asked.is_empty() || asked.contains(&partition)) {
                chosen.push(TopicPartition::new(Arc::clone(&topic.name), partition));
            }
        }
    }
    Ok(chosen)
}

/// One item of `--topic-partitions`.
struct PartitionRule {
    topics: TopicPattern,
    partitions: Range<i64>,
}

impl PartitionRule {
    /// Parses `PATTERN`, `PATTERN:N` or `PATTERN:FROM-TO`, where `TO` is excluded. A part that is
    /// left out sets no limit.
    fn parse(text: &str) -> anyhow::Result<Self> {
        let (topics, partitions) = text.split_once(':').unwrap_or((text, ""));
        let number = |digits: &str, default: i64| match digits {
            "" => Ok(default),
            _ => digits.parse::<u32>().map(i64::from).map_err(|_| {
                misuse(format!("Invalid rule {text:?}: expected TOPIC:PARTITION or TOPIC:FROM-TO"))
            }),
        };
        let partitions = match partitions.split_once('-') {
            Some((from, to)) => number(from, 0)?..number(to, i64::MAX)?,
            None => number(partitions, 0)?..number(partitions, i64::MAX - 1)? + 1,
        };
        let topics = TopicPattern::new(if topics.is_empty() { ".*" } else { topics })?;
        Ok(Self { topics, partitions })
    }

    fn matches(&self, topic: &str, partition: i32) -> bool {
        self.partitions.contains(&i64::from(partition)) && self.topics.matches(topic)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_has_a_pattern_and_a_range() {
        let chosen = |text: &str, topic: &str| -> Vec<i32> {
            let rule = PartitionRule::parse(text).unwrap();
            (0..6).filter(|partition| rule.matches(topic, *partition)).collect()
        };
        assert_eq!(chosen("t[12]:1-3", "t2"), [1, 2]);
        assert!(chosen("t[12]:1-3", "t3").is_empty());
        assert_eq!(chosen(":5", "any"), [5]);
        assert_eq!(chosen("t:-2", "t"), [0, 1]);
        assert_eq!(chosen("t:4-", "t"), [4, 5]);
        assert_eq!((chosen("t", "t").len(), chosen("t:", "t").len()), (6, 6));
        assert!(PartitionRule::parse("t:x").is_err());
    }
}
