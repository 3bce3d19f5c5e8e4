//! Flags that name topics or some of their partitions.

use ottla_client::admin::Admin;
use ottla_common::types::TopicPartition;

use crate::output::misuse;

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
                let count = admin.cluster().topic(text).await?.partitions.len();
                (text.as_str(), (0..i32::try_from(count)?).collect())
            }
        };
        names.extend(partitions.into_iter().map(|number| TopicPartition::new(topic, number)));
    }
    Ok(names)
}
