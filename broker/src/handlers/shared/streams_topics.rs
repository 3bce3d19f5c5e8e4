//! Creates the internal topics of streams groups, with the rights of the member whose heartbeat has
//! found them missing. The heartbeat does not wait: later ones report what has failed.

use std::collections::HashMap;
use std::time::Duration;

use ottla_common::audit::shortened;
use ottla_metadata::limits::STREAMS_TOPIC_CREATIONS_MAX;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::records::streams_group_topology::TopicInfo;
use ottla_protocol::wire::KafkaString;
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;

use super::authorization::{Operation, Resource};
use super::context::Context;
use crate::controller::admin::{CreatedTopic, TopicSpec};

/// How many topics a status names.
const NAMED_MAX: usize = 3;

/// The topics that this broker is creating, or has just failed to create.
#[derive(Default)]
pub(crate) struct StreamsTopics(Mutex<HashMap<String, Creation>>);

enum Creation {
    Running,
    Failed { reason: String, retry_at: Instant },
}

impl StreamsTopics {
    /// Returns the topics that the caller has to create now, and the reasons of recent failures.
    fn begin(&self, topics: &[TopicInfo]) -> (Vec<TopicSpec>, Vec<String>) {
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

    fn end(&self, name: String, failure: Option<Creation>) {
        match failure {
            Some(failure) => self.0.lock().insert(name, failure),
            None => self.0.lock().remove(&name),
        };
    }
}

impl Context {
    /// Begins to create topics. A failure is repeated after `retry_after`. Returns what keeps the
    /// topics from being created, for the member's status.
    pub(crate) fn create_streams_topics(
        &self,
        topics: &[TopicInfo],
        retry_after: Duration,
    ) -> Option<String> {
        let names = topics.iter().map(|topic| topic.name.to_string());
        let denied: Vec<String> = names.filter(|name| !self.may_create_topic(name)).collect();
        if !denied.is_empty() {
            return Some(format!("Unauthorized to CREATE on topics {}.", first_of(&denied)));
        }
        let (begun, failures) = self.parts.streams_topics.begin(topics);
        if !begun.is_empty() {
            self.parts.in_background(self.clone().create_all(begun, retry_after));
        }
        (!failures.is_empty()).then(|| format!("Creation failed: {}.", first_of(&failures)))
    }

    async fn create_all(self, topics: Vec<TopicSpec>, retry_after: Duration) {
        let names: Vec<KafkaString> = topics.iter().map(|spec| spec.name.as_str().into()).collect();
        // An empty changelog would keep the mirror from copying the application's state.
        let mirrored = self.parts.mirrors.to_be_mirrored(&names).await;
        for spec in topics {
            let name = spec.name.clone();
            if mirrored.contains(name.as_str()) {
                self.parts.streams_topics.end(name, None);
                continue;
            }
            let failure = match self.parts.admin.create_topic(spec, false).await {
                Ok(CreatedTopic { id, partitions, replication_factor: factor }) => {
                    let id = id.to_string();
                    self.audit(Operation::Create, Resource::Topic(&name), || {
                        json!({"id": id, "partitions": partitions, "replication_factor": factor})
                    });
                    None
                }
                Err(error) if error.code == ErrorCode::TopicAlreadyExists => None,
                Err(error) => {
                    tracing::warn!(topic = name, %error, "cannot create a streams group's topic");
                    let reason = shortened(&error.message).to_owned();
                    Some(Creation::Failed { reason, retry_at: Instant::now() + retry_after })
                }
            };
            self.parts.streams_topics.end(name, failure);
        }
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

fn first_of(all: &[String]) -> String {
    let first = all.get(..NAMED_MAX).unwrap_or(all).join(", ");
    match all.len().saturating_sub(NAMED_MAX) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}
