//! Flags that name topics or some of their partitions, and warnings of partitions in trouble.

use ottla_client::admin::Admin;
use ottla_common::kafka_client::ClientError;
use ottla_common::quantities::count_of;
use ottla_common::types::TopicPartition;

use crate::output::{misuse, printable};

/// Says that `result` is incomplete, if some partitions could not be asked.
pub(crate) fn warn_of_failures(result: &str, failures: &[(TopicPartition, ClientError)]) {
    if let Some((name, error)) = failures.first() {
        let partitions = count_of(failures.len(), "partition");
        let text = format!("{result} leaves out {partitions} ({name}: {error})");
        eprintln!("Warning: {}", printable(&text));
    }
}

/// Other commands print a partition as `orders-3`. A topic may have that name, so this only hints.
pub(crate) async fn partition_count(admin: &Admin, topic: &str) -> anyhow::Result<usize> {
    let error = match admin.cluster().topic(topic).await {
        Ok(found) => return Ok(found.partitions.len()),
        Err(error) => error,
    };
    if let ClientError::UnknownTopic { .. } = error
        && let Some((name, number)) = topic.rsplit_once('-')
        && number.parse::<u32>().is_ok()
        && admin.cluster().topic(name).await.is_ok()
    {
        anyhow::bail!("{error}; for a partition of {name}, write {name}:{number}");
    }
    Err(error.into())
}

/// The partitions of `topic` and `topic:partition,…`.
pub(crate) async fn selected_partitions(
    admin: &Admin,
    topics: &[String],
) -> anyhow::Result<Vec<TopicPartition>> {
    let mut names = Vec::new();
    for text in topics {
        let (topic, partitions) = match text.split_once(':') {
            Some((topic, list)) => {
                let numbers = list.split(',').map(|number| number.trim().parse::<i32>());
                let numbers: Result<Vec<i32>, _> = numbers.collect();
                let problem =
                    || misuse(format!("{text:?}: expected TOPIC or TOPIC:PARTITION,PARTITION…"));
                (topic, numbers.map_err(|_| problem())?)
            }
            None => {
                let count = partition_count(admin, text).await?;
                (text.as_str(), (0..i32::try_from(count)?).collect())
            }
        };
        names.extend(partitions.into_iter().map(|number| TopicPartition::new(topic, number)));
    }
    Ok(names)
}
