//! The coordinator's own responses to a Kafka client that no broker takes: enough for it to find
//! the brokers and continue there. The data comes from the `Directory`, which is read from the
//! znode tree.

use std::collections::BTreeSet;

use ottla_common::cluster_tree::Endpoint;
use ottla_common::topic_name::is_valid_name;
use ottla_common::types::{
    BrokerId, CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE, partition_for,
};
use ottla_protocol::messages::api_versions::response::ApiVersion;
use ottla_protocol::messages::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use ottla_protocol::messages::describe_cluster::response::DescribeClusterBroker;
use ottla_protocol::messages::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
use ottla_protocol::messages::find_coordinator::response::Coordinator;
use ottla_protocol::messages::find_coordinator::{FindCoordinatorRequest, FindCoordinatorResponse};
use ottla_protocol::messages::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use ottla_protocol::messages::metadata::request::MetadataRequestTopic;
use ottla_protocol::messages::metadata::response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use ottla_protocol::messages::metadata::{MetadataRequest, MetadataResponse};
use ottla_protocol::{ApiKey, ErrorCode};

use super::APIS;
use super::broker_apis::BROKER_APIS;
use super::directory::{Directory, Partition, Topic};

/// Authorized operations as bit fields, as from a broker without an authorizer. `i32::MIN` in their
/// place means that the client did not ask.
const TOPIC_OPERATIONS: i32 = 3576;
const CLUSTER_OPERATIONS: i32 = 8096;

/// The endpoint types of KIP-919.
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

/// The version of Metadata that kafkajs sends.
const KAFKAJS_METADATA: i16 = 6;

/// The listener that clients get unless another is configured.
const DEFAULT_LISTENER: &str = "PLAINTEXT";

/// The cluster as seen by one request.
#[derive(Clone, Copy)]
pub(crate) struct ClusterView<'a> {
    pub directory: &'a Directory,
    /// `kafka.listener.name`.
    pub listeners: &'a [String],
    pub version: i16,
}

impl ClusterView<'_> {
    /// ApiVersions. A client that expects a certain broker at this address must bootstrap again
    /// (KIP-1242).
    pub(crate) fn api_versions(&self, request: &ApiVersionsRequest) -> ApiVersionsResponse {
        let error = match (&request.cluster_id, request.node_id) {
            (None, -1) => ErrorCode::None,
            (None, _) | (_, ..0) => ErrorCode::InvalidRequest,
            (Some(_), _) => ErrorCode::RebootstrapRequired,
        };
        if error != ErrorCode::None {
            return ApiVersionsResponse {
                error_code: error.code(),
                ..ApiVersionsResponse::default()
            };
        }
        let all = BROKER_APIS.iter().map(|(key, all)| range(*key, *all.start(), *all.end()));
        ApiVersionsResponse { api_keys: all.collect(), ..ApiVersionsResponse::default() }
    }

    /// Metadata, as from a broker, except that it never creates topics.
    pub(crate) fn metadata(&self, request: &MetadataRequest) -> MetadataResponse {
        let mut topics: Vec<MetadataResponseTopic> = match &request.topics {
            // Version 0 asks for all topics with an empty list, later versions with null.
            Some(topics) if !(topics.is_empty() && self.version == 0) => {
                // When a topic is requested by ID, its name is ignored.
                let name =
                    |t: &MetadataRequestTopic| t.name.clone().filter(|_| t.topic_id.is_zero());
                let mut seen = BTreeSet::new();
                let distinct = topics.iter();
                let distinct = distinct.filter(|topic| seen.insert((name(topic), topic.topic_id)));
                distinct.map(|topic| self.asked_topic(topic, request)).collect()
            }
            _ => self.directory.topics.values().map(|topic| self.topic(topic, request)).collect(),
        };
        // kafkajs discards a response with an error, brokers included, and would ask here for ever.
        // If its topic is left out, it asks a broker, which creates it.
        if self.version == KAFKAJS_METADATA && request.allow_auto_topic_creation {
            topics.retain(|topic| topic.error_code != ErrorCode::UnknownTopicOrPartition.code());
        }
        let brokers = self.endpoints().map(|(id, endpoint, rack)| MetadataResponseBroker {
            node_id: id.0,
            host: endpoint.host.as_str().into(),
            port: i32::from(endpoint.port),
            rack: rack.map(Into::into),
            ..MetadataResponseBroker::default()
        });
        let wants_cluster = request.include_cluster_authorized_operations;
        MetadataResponse {
            brokers: brokers.collect(),
            cluster_id: self.directory.cluster_id.as_deref().map(Into::into),
            controller_id: self.controller_id(),
            topics,
            cluster_authorized_operations: if wants_cluster {
                CLUSTER_OPERATIONS
            } else {
                i32::MIN
            },
            ..MetadataResponse::default()
        }
    }

    fn asked_topic(
        &self,
        asked: &MetadataRequestTopic,
        request: &MetadataRequest,
    ) -> MetadataResponseTopic {
        /// The first version in which topics can be requested by ID, and returned without a name.
        const TOPIC_IDS_FROM: i16 = 12;
        let by_id = !asked.topic_id.is_zero();
        let found = match &asked.name {
            _ if self.version < TOPIC_IDS_FROM && (by_id || asked.name.is_none()) => {
                Err(ErrorCode::InvalidRequest)
            }
            _ if by_id => {
                self.directory.topic_by_id(asked.topic_id).ok_or(ErrorCode::UnknownTopicId)
            }
            None => Err(ErrorCode::InvalidRequest),
            Some(name) => match self.directory.topics.get(name.as_str()) {
                None if !is_valid_name(name) => Err(ErrorCode::InvalidTopicException),
                found => found.ok_or(ErrorCode::UnknownTopicOrPartition),
            },
        };
        let error = match found {
            Ok(topic) => return self.topic(topic, request),
            Err(error) => error,
        };
        let is_named = error != ErrorCode::UnknownTopicId;
        MetadataResponseTopic {
            error_code: error.code(),
            name: is_named.then(|| asked.name.clone().unwrap_or_default()),
            topic_id: asked.topic_id,
            topic_authorized_operations: topic_operations(request),
            ..MetadataResponseTopic::default()
        }
    }

    fn topic(&self, topic: &Topic, request: &MetadataRequest) -> MetadataResponseTopic {
        let partitions = (0_i32..).zip(&topic.partitions);
        MetadataResponseTopic {
            name: Some(topic.name.as_str().into()),
            topic_id: topic.id,
            is_internal: topic.is_internal(),
            partitions: partitions.map(|(index, part)| self.partition(index, part)).collect(),
            topic_authorized_operations: topic_operations(request),
            ..MetadataResponseTopic::default()
        }
    }

    fn partition(&self, index: i32, partition: &Partition) -> MetadataResponsePartition {
        let is_here = |id: &BrokerId| self.directory.brokers.contains_key(id);
        let (error, leader_id) = match partition.state.leader.filter(is_here) {
            None => (ErrorCode::LeaderNotAvailable, -1),
            Some(id) if self.endpoint(id).is_some() => (ErrorCode::None, id.0),
            // Clients know this error only from version 6 on.
            Some(_) if self.version < 6 => (ErrorCode::LeaderNotAvailable, -1),
            Some(_) => (ErrorCode::ListenerNotFound, -1),
        };
        let offline = partition.replicas.iter().filter(|id| !is_here(id));
        MetadataResponsePartition {
            error_code: error.code(),
            partition_index: index,
            leader_id,
            leader_epoch: partition.state.leader_epoch,
            replica_nodes: partition.replicas.iter().map(|id| id.0).collect(),
            isr_nodes: partition.state.isr.iter().map(|id| id.0).collect(),
            offline_replicas: offline.map(|id| id.0).collect(),
            ..MetadataResponsePartition::default()
        }
    }

    /// DescribeCluster, as from a broker.
    pub(crate) fn describe_cluster(
        &self,
        request: &DescribeClusterRequest,
    ) -> DescribeClusterResponse {
        let refused = |error: ErrorCode, message: String| DescribeClusterResponse {
            error_code: error.code(),
            error_message: Some(message.into()),
            ..DescribeClusterResponse::default()
        };
        match request.endpoint_type {
            BROKERS => {}
            CONTROLLERS => {
                let text = "Brokers are known here, and no controllers of their own";
                return refused(ErrorCode::MismatchedEndpointType, text.to_owned());
            }
            other => {
                let text = format!("Unsupported endpoint type {other}");
                return refused(ErrorCode::UnsupportedEndpointType, text);
            }
        }
        let brokers = self.endpoints().map(|(id, endpoint, rack)| DescribeClusterBroker {
            broker_id: id.0,
            host: endpoint.host.as_str().into(),
            port: i32::from(endpoint.port),
            rack: rack.map(Into::into),
            ..DescribeClusterBroker::default()
        });
        let wants_operations = request.include_cluster_authorized_operations;
        DescribeClusterResponse {
            cluster_id: self.directory.cluster_id.as_deref().unwrap_or_default().into(),
            controller_id: self.controller_id(),
            brokers: brokers.collect(),
            cluster_authorized_operations: if wants_operations {
                CLUSTER_OPERATIONS
            } else {
                i32::MIN
            },
            ..DescribeClusterResponse::default()
        }
    }

    /// FindCoordinator: the leader of the internal topic's partition to which the key belongs. If
    /// the topic does not exist yet, the client has to retry. By then it knows the brokers, which
    /// create such topics.
    pub(crate) fn find_coordinator(
        &self,
        request: &FindCoordinatorRequest,
    ) -> FindCoordinatorResponse {
        let many = self.version >= 4;
        let keys = if many {
            request.coordinator_keys.as_slice()
        } else {
            std::slice::from_ref(&request.key)
        };
        let found = keys.iter().map(|key| {
            let mut found = Coordinator { key: key.clone(), ..Coordinator::default() };
            match self.coordinator_of(request.key_type, key) {
                Ok((id, endpoint)) => {
                    found.node_id = id.0;
                    found.host = endpoint.host.as_str().into();
                    found.port = i32::from(endpoint.port);
                }
                Err(error) => {
                    (found.node_id, found.port, found.error_code) = (-1, -1, error.code());
                }
            }
            found
        });
        let mut found: Vec<Coordinator> = found.collect();
        if many {
            let coordinators = found;
            return FindCoordinatorResponse { coordinators, ..FindCoordinatorResponse::default() };
        }
        let Coordinator { node_id, host, port, error_code, .. } = found.pop().unwrap_or_default();
        FindCoordinatorResponse {
            node_id,
            host,
            port,
            error_code,
            ..FindCoordinatorResponse::default()
        }
    }

    fn coordinator_of(&self, key_type: i8, key: &str) -> Result<(BrokerId, &Endpoint), ErrorCode> {
        let topic = match key_type {
            0 => CONSUMER_OFFSETS,
            1 => TRANSACTION_STATE,
            2 => SHARE_GROUP_STATE,
            _ => return Err(ErrorCode::InvalidRequest),
        };
        let found = || {
            let partitions = &self.directory.topics.get(topic)?.partitions;
            let partition = partition_for(key, i32::try_from(partitions.len()).ok()?);
            let leader = partitions.get(usize::try_from(partition).ok()?)?.state.leader?;
            Some((leader, self.endpoint(leader)?))
        };
        found().ok_or(ErrorCode::CoordinatorNotAvailable)
    }

    /// InitProducerId: always asks the client to retry. A producer may send this request to its
    /// first bootstrap address before it knows any broker. It knows them by the time of the retry,
    /// and asks one.
    pub(crate) fn init_producer_id(&self, _: &InitProducerIdRequest) -> InitProducerIdResponse {
        InitProducerIdResponse {
            error_code: ErrorCode::CoordinatorLoadInProgress.code(),
            producer_id: -1,
            ..InitProducerIdResponse::default()
        }
    }

    /// Whether clients can reach any broker.
    pub(crate) fn knows_brokers(&self) -> bool {
        self.endpoints().next().is_some()
    }

    /// Names another broker in place of a controller that clients cannot reach. They only send it
    /// their administrative requests, which all brokers serve.
    fn controller_id(&self) -> i32 {
        let listed = |id: BrokerId| match self.endpoint(id) {
            Some(_) => Some(id),
            None => self.endpoints().next().map(|(id, ..)| id),
        };
        self.directory.controller.and_then(listed).map_or(-1, |id| id.0)
    }

    /// The endpoint at which clients reach a broker.
    fn endpoint(&self, id: BrokerId) -> Option<&Endpoint> {
        let endpoints = &self.directory.brokers.get(&id)?.endpoints;
        let named = |name: &str| endpoints.iter().find(|it| it.listener.eq_ignore_ascii_case(name));
        match self.listeners {
            [] => named(DEFAULT_LISTENER).or(endpoints.first()),
            names => names.iter().find_map(|name| named(name)),
        }
    }

    /// The brokers that clients can reach, with their endpoints and racks.
    fn endpoints(&self) -> impl Iterator<Item = (BrokerId, &Endpoint, Option<&str>)> {
        self.directory
            .brokers
            .iter()
            .filter_map(|(id, broker)| Some((*id, self.endpoint(*id)?, broker.rack.as_deref())))
    }
}

/// The response to an ApiVersions request of an unknown version, encoded as version 0 (KIP-511).
pub(crate) fn unknown_api_versions() -> ApiVersionsResponse {
    let own = APIS.iter().filter(|(key, _)| *key == ApiKey::ApiVersions);
    ApiVersionsResponse {
        error_code: ErrorCode::UnsupportedVersion.code(),
        api_keys: own.map(|(key, (min, max))| range(*key, *min, *max)).collect(),
        ..ApiVersionsResponse::default()
    }
}

fn range(key: ApiKey, min_version: i16, max_version: i16) -> ApiVersion {
    ApiVersion { api_key: key.code(), min_version, max_version, ..ApiVersion::default() }
}

fn topic_operations(request: &MetadataRequest) -> i32 {
    if request.include_topic_authorized_operations { TOPIC_OPERATIONS } else { i32::MIN }
}
