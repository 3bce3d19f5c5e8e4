//! Tracks the creation of streams groups' internal topics, so that heartbeats neither repeat one
//! that is running nor retry a failed one too early.

use std::collections::HashMap;

use ottla_metadata::limits::STREAMS_TOPIC_CREATIONS_MAX;
use ottla_protocol::messages::records::streams_group_topology::TopicInfo;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::admin::TopicSpec;

/// The topics that this broker is creating, or has just failed to create.
#[derive(Default)]
pub(crate) struct StreamsTopics(Mutex<HashMap<String, Creation>>);

pub(crate) enum Creation {
    Running,
    Failed { reason: String, retry_at: Instant },
}

impl StreamsTopics {
    /// Returns the topics that the caller has to create now, and the reasons of recent failures.
    pub(crate) fn begin(&self, topics: &[TopicInfo]) -> (Vec<TopicSpec>, Vec<String>) {
        let (mut creations, now) = (self.0.lock(), Instant::now());
        let (mut begun, mut failures) = (Vec::new(), Vec::new());
        for topic in topics {
            let name = topic.name.as_str();
            let is_due = match creations.get(name) {
                Some(Creation::Failed { reason, retry_at }) => {
                    failures.push(format!("{name} ({reason})"));
                    *retry_at <= now
                }
                Some(Creation::Running) => false,
                None => creations.len() < STREAMS_TOPIC_CREATIONS_MAX,
            };
            if is_due {
                creations.insert(name.to_owned(), Creation::Running);
                begun.push(spec(topic));
            }
        }
        creations
            .retain(|_, it| !matches!(it, Creation::Failed { retry_at, .. } if *retry_at <= now));
        (begun, failures)
    }

    pub(crate) fn end(&self, name: String, failure: Option<Creation>) {
        match failure {
            Some(failure) => self.0.lock().insert(name, failure),
            None => self.0.lock().remove(&name),
        };
    }
}

fn spec(topic: &TopicInfo) -> TopicSpec {
    let configs = topic.topic_configs.iter();
    TopicSpec {
        name: topic.name.to_string(),
        partitions: topic.partitions,
        // In a topology, 0 stands for the broker's default.
        replication_factor: Some(topic.replication_factor).filter(|it| *it != 0).unwrap_or(-1),
        configs: configs.map(|it| (it.key.to_string(), Some(it.value.to_string()))).collect(),
        ..TopicSpec::default()
    }
}
