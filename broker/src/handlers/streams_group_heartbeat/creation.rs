//! Creates the internal topics of streams groups, with the rights of the member whose heartbeat has
//! found them missing. The heartbeat does not wait: later ones report what has failed.

use std::time::Duration;

use ottla_common::audit::shortened;
use ottla_common::quantities::some_of;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::records::streams_group_topology::TopicInfo;
use ottla_protocol::wire::KafkaString;
use serde_json::json;
use tokio::time::Instant;

use crate::admin::{CreatedTopic, TopicSpec};
use crate::handlers::shared::authorization::{Operation, Resource};
use crate::handlers::shared::context::Context;
use crate::handlers::shared::streams_topics::Creation;

/// How many topics a status names.
const NAMED_MAX: usize = 3;

impl Context {
    /// Begins to create topics. A failure is repeated after `retry_after`. Returns what keeps the
    /// topics from being created, for the member's status.
    pub(super) fn create_streams_topics(
        &self,
        topics: &[TopicInfo],
        retry_after: Duration,
    ) -> Option<String> {
        let names = topics.iter().map(|topic| topic.name.to_string());
        let denied: Vec<String> = names.filter(|name| !self.may_create_topic(name)).collect();
        if !denied.is_empty() {
            return Some(format!(
                "Unauthorized to CREATE on topics {}.",
                some_of(&denied, NAMED_MAX)
            ));
        }
        let (begun, failures) = self.parts.streams_topics.begin(topics);
        if !begun.is_empty() {
            self.parts.in_background(self.clone().create_all(begun, retry_after));
        }
        (!failures.is_empty())
            .then(|| format!("Creation failed: {}.", some_of(&failures, NAMED_MAX)))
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
