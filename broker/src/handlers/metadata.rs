//! Metadata (key 3), versions 0 to 13.
//!
//! Behaviour:
//! - Returns the live brokers, with their endpoints for the client's listener, and the requested
//!   topics by name or ID, in the order of the request and without duplicates; or all topics,
//!   sorted by name.
//! - Creates missing topics if both the client and the broker allow it. The reply waits briefly for
//!   them, and says LEADER_NOT_AVAILABLE if they take longer.
//! - A topic that the client may not describe is left out of all topics, and is
//!   TOPIC_AUTHORIZATION_FAILED if requested, whether or not it exists. So is a missing one that
//!   the client wants created but may not create.
//! - A partition without a leader is LEADER_NOT_AVAILABLE with leader -1; its leader epoch stays.
//!
//! Version notes: 0 an empty list means all topics, and replicas that are down are left out, with
//! REPLICA_NOT_AVAILABLE; 1 null means all, empty none; 4 the client may forbid creation;
//! 5 offline replicas; 7 leader epochs; 8 authorized operations; 9 flexible; 10
//! topic IDs in the response; 11 no cluster operations any more; 12 topics by ID (KIP-516); 13 an
//! error for the whole response (KIP-1102), never needed here.
//!
//! Missing: nothing.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_common::cluster_tree::Endpoint;
use ottla_common::topic_name::is_valid_name;
use ottla_common::types::{BrokerId, TopicId, is_internal_name};
use ottla_metadata::image::{PartitionImage, TopicImage};
use ottla_metadata::limits;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::metadata::request::MetadataRequestTopic;
use ottla_protocol::messages::metadata::response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use ottla_protocol::messages::metadata::{MetadataRequest, MetadataResponse};
use ottla_protocol::wire::KafkaString;
use serde_json::Value;

use super::Served;
use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::dedup::keep_first;
use super::shared::topics::PartitionView;

/// The first version that can request topics by ID.
const TOPIC_IDS_FROM: i16 = 12;

/// How long a reply waits for topics that it creates.
const CREATION_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) fn handle(context: Context, mut request: MetadataRequest) -> Served {
    let context = context.for_routing();
    if let Some(topics) = &mut request.topics {
        keep_first(topics, identity);
    }
    let missing = topics_to_create(&context, &request);
    // The common case must not wait in the queue that `Served::Later` futures of clients share.
    if missing.is_empty() {
        return Served::Now(context.reply(respond(&context, &request, &Created::default())));
    }
    Served::Later(Box::pin(async move {
        let created = create(&context, missing).await;
        // The request's metadata snapshot predates the new topics.
        let context = context.for_routing();
        context.reply(respond(&context, &request, &created))
    }))
}

/// The key of a requested topic: its ID if it has one, whatever its name, else the name.
fn identity(asked: &MetadataRequestTopic) -> (TopicId, Option<KafkaString>) {
    let name = if asked.topic_id.is_zero() { asked.name.clone() } else { None };
    (asked.topic_id, name)
}

/// The progress of the topics that a request creates.
#[derive(Default)]
struct Created {
    /// Topics that are being created.
    coming: BTreeSet<KafkaString>,
    /// Topics whose creation was refused, with the errors.
    refused: Vec<(KafkaString, ErrorCode)>,
}

fn creates_topics(context: &Context, request: &MetadataRequest) -> bool {
    let is_wanted = request.allow_auto_topic_creation || context.version() < 4;
    is_wanted && context.parts.config.topics.auto_create_topics_enable
}

fn topics_to_create(context: &Context, request: &MetadataRequest) -> Vec<KafkaString> {
    if !creates_topics(context, request) {
        return Vec::new();
    }
    let names = request.topics.iter().flatten().filter(|topic| topic.topic_id.is_zero());
    let names: BTreeSet<_> = names.filter_map(|topic| topic.name.as_ref()).collect();
    let is_missing = |name: &&&KafkaString| context.image.topic(name).is_none();
    let missing = names.iter().filter(is_missing).filter(|name| {
        // `asked_topic` logs and audits a denial later.
        let may = |operation, resource| context.is_authorized_unaudited(operation, resource);
        let topic = Resource::Topic(name);
        let may_create = may(Operation::Describe, topic)
            && (may(Operation::Create, Resource::Cluster) || may(Operation::Create, topic));
        // The broker creates internal topics itself, when it needs them.
        is_valid_name(name) && !is_internal_name(name) && may_create
    });
    missing.take(limits::AUTO_CREATED_TOPICS_MAX).map(|name| name.detached()).collect()
}

/// Creates topics. Returns after [`CREATION_TIMEOUT`] at the latest.
async fn create(context: &Context, names: Vec<KafkaString>) -> Created {
    let mut created = Created { coming: names.iter().cloned().collect(), refused: Vec::new() };
    let creating = async {
        let mirrored = context.parts.mirrors.to_be_mirrored(&names).await;
        for name in names.into_iter().filter(|name| !mirrored.contains(name.as_str())) {
            match context.parts.admin.auto_create_topic(&name).await {
                Ok(_) => context.audit(Operation::Create, Resource::Topic(&name), || Value::Null),
                Err(error) if error.code == ErrorCode::TopicAlreadyExists => {}
                Err(error) if error.code == ErrorCode::RequestTimedOut => {}
                Err(error) => {
                    tracing::info!(topic = %name, %error, "topic not created on demand");
                    created.coming.remove(&name);
                    created.refused.push((name, error.code));
                }
            }
        }
    };
    // The client asks again, whether or not the creation has succeeded by then.
    let _ = tokio::time::timeout(CREATION_TIMEOUT, creating).await;
    created
}

fn respond(context: &Context, request: &MetadataRequest, created: &Created) -> MetadataResponse {
    let image = &context.image;
    let version = context.version();
    let view = View { context, request, created };
    let topics = match &request.topics {
        Some(topics) if !(topics.is_empty() && version == 0) => {
            topics.iter().map(|topic| view.asked_topic(topic)).collect()
        }
        _ => {
            let shown = image.topics.values().filter(|topic| {
                context.is_authorized_unaudited(Operation::Describe, Resource::Topic(&topic.name))
            });
            shown.map(|topic| view.topic(topic)).collect()
        }
    };
    let wants_cluster = request.include_cluster_authorized_operations;
    MetadataResponse {
        brokers: brokers(context),
        cluster_id: image.cluster_id.as_deref().map(Into::into),
        controller_id: context.controller_id(),
        topics,
        cluster_authorized_operations: if wants_cluster {
            context.cluster_operations()
        } else {
            i32::MIN
        },
        ..MetadataResponse::default()
    }
}

/// The live brokers. While none is registered, as after all sessions have expired, this one: a
/// response without brokers makes librdkafka forget its bootstrap servers too, for good.
fn brokers(context: &Context) -> Vec<MetadataResponseBroker> {
    let entry = |id: BrokerId, endpoint: &Endpoint, rack: Option<&str>| MetadataResponseBroker {
        node_id: id.0,
        host: endpoint.host.as_str().into(),
        port: i32::from(endpoint.port),
        rack: rack.map(Into::into),
        ..MetadataResponseBroker::default()
    };
    let live = context.image.brokers.values().filter_map(|broker| {
        Some(entry(broker.id, context.endpoint(broker)?, broker.rack.as_deref()))
    });
    let mut brokers: Vec<_> = live.collect();
    if brokers.is_empty() {
        let (parts, listener) = (&context.parts, &*context.connection.listener);
        let own = parts.endpoints.iter().find(|endpoint| endpoint.listener == listener);
        brokers.extend(own.map(|own| entry(parts.broker_id, own, parts.config.rack.as_deref())));
    }
    brokers
}

struct View<'a> {
    context: &'a Context,
    request: &'a MetadataRequest,
    created: &'a Created,
}

impl View<'_> {
    fn asked_topic(&self, asked: &MetadataRequestTopic) -> MetadataResponseTopic {
        let has_id = !asked.topic_id.is_zero();
        if self.context.version() < TOPIC_IDS_FROM && (has_id || asked.name.is_none()) {
            // The name cannot be null before version 12.
            let name = asked.name.clone().unwrap_or_default();
            return self.missing(ErrorCode::InvalidRequest, Some(name), asked.topic_id);
        }
        if has_id {
            return match self.context.image.topic_by_id(asked.topic_id) {
                Some(topic) if self.may_describe(&topic.name) => self.topic(topic),
                Some(_) => denied(None, asked.topic_id),
                None => self.missing(ErrorCode::UnknownTopicId, None, asked.topic_id),
            };
        }
        let Some(name) = &asked.name else {
            let (error, name) = (ErrorCode::InvalidRequest, KafkaString::default());
            return self.missing(error, Some(name), TopicId::ZERO);
        };
        match self.context.image.topic(name) {
            _ if !self.may_describe(name) => denied(Some(name.clone()), TopicId::ZERO),
            Some(topic) => self.topic(topic),
            None if creates_topics(self.context, self.request)
                && !self.context.may_create_topic(name) =>
            {
                denied(Some(name.clone()), TopicId::ZERO)
            }
            None => self.missing(self.why_missing(name), Some(name.clone()), TopicId::ZERO),
        }
    }

    fn may_describe(&self, name: &str) -> bool {
        self.context.is_authorized(Operation::Describe, Resource::Topic(name))
    }

    fn why_missing(&self, name: &KafkaString) -> ErrorCode {
        if !is_valid_name(name) {
            return ErrorCode::InvalidTopicException;
        }
        let refused = self.created.refused.iter().find(|(refused, _)| refused == name);
        match refused {
            Some((_, error)) => *error,
            None if self.created.coming.contains(name) => ErrorCode::LeaderNotAvailable,
            None => ErrorCode::UnknownTopicOrPartition,
        }
    }

    fn missing(
        &self,
        error: ErrorCode,
        name: Option<KafkaString>,
        topic_id: TopicId,
    ) -> MetadataResponseTopic {
        MetadataResponseTopic {
            error_code: error.code(),
            topic_authorized_operations: self.topic_operations(name.as_deref().unwrap_or_default()),
            name,
            topic_id,
            ..MetadataResponseTopic::default()
        }
    }

    fn topic(&self, topic: &Arc<TopicImage>) -> MetadataResponseTopic {
        let numbered = (0_i32..).zip(&topic.partitions);
        MetadataResponseTopic {
            name: Some(topic.name.clone().into()),
            topic_id: topic.id,
            is_internal: topic.is_internal(),
            partitions: numbered
                .map(|(index, image)| self.partition(topic, index, image))
                .collect(),
            topic_authorized_operations: self.topic_operations(&topic.name),
            ..MetadataResponseTopic::default()
        }
    }

    fn partition(
        &self,
        topic: &TopicImage,
        index: i32,
        image: &PartitionImage,
    ) -> MetadataResponsePartition {
        let mut view = PartitionView::new(self.context, &topic.name, index, image);
        if self.context.version() == 0 {
            // These clients fail on a replica that is not among the response's brokers.
            let is_listed = |id: &i32| self.context.reachable_broker(BrokerId(*id)).is_some();
            view.replicas.retain(is_listed);
            view.isr.retain(is_listed);
            if view.error == ErrorCode::None && view.replicas.len() < image.replicas.len() {
                view.error = ErrorCode::ReplicaNotAvailable;
            }
        }
        let error = match view.error {
            // Clients below version 6 do not know this error.
            ErrorCode::ListenerNotFound if self.context.version() < 6 => {
                ErrorCode::LeaderNotAvailable
            }
            error => error,
        };
        MetadataResponsePartition {
            error_code: error.code(),
            partition_index: index,
            leader_id: view.leader_id,
            leader_epoch: view.leader_epoch,
            replica_nodes: view.replicas,
            isr_nodes: view.isr,
            offline_replicas: view.offline,
            ..MetadataResponsePartition::default()
        }
    }

    fn topic_operations(&self, name: &str) -> i32 {
        match self.request.include_topic_authorized_operations {
            true => self.context.authorized_operations(Resource::Topic(name)),
            false => i32::MIN,
        }
    }
}

/// Echoes only the name or ID from the request, so that a denial does not reveal the other.
fn denied(name: Option<KafkaString>, topic_id: TopicId) -> MetadataResponseTopic {
    let error_code = ErrorCode::TopicAuthorizationFailed.code();
    MetadataResponseTopic { error_code, name, topic_id, ..MetadataResponseTopic::default() }
}

#[cfg(test)]
mod tests {
    use ottla_common::types::Uuid;

    use super::*;

    #[test]
    fn a_topic_is_told_once_whatever_names_stand_beside_its_id() {
        let asked = |id: u8, name: &str| MetadataRequestTopic {
            topic_id: Uuid([id; 16]),
            name: Some(name.into()),
            ..MetadataRequestTopic::default()
        };
        let names = [(7, "a"), (7, "b"), (0, "a"), (0, "b"), (0, "a"), (8, "a")];
        let mut topics: Vec<_> = names.into_iter().map(|(id, name)| asked(id, name)).collect();
        keep_first(&mut topics, identity);
        assert_eq!(topics, [asked(7, "a"), asked(0, "a"), asked(0, "b"), asked(8, "a")]);
    }
}
