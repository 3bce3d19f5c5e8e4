//! The request handlers, one file for each API. [`APIS`] lists them; both the dispatch of requests
//! and the ApiVersions response use it. `docs/reference/kafka-protocol.md` lists what is missing.
//!
//! A handler authorizes and validates the request, calls one part of the broker, and fills the
//! response. Errors that the protocol can express are data in the response; an `Err` closes the
//! connection. Handlers that finish without waiting are plain functions. Those that write to the
//! coordinator's tree, or ask another broker first, are futures, and the connection's next request
//! waits for them.
//!
//! Two APIs also carry Ottla's own requests; `additions` picks their handlers.
//!
//! On a SASL listener, `login` takes a connection's requests until its client has logged in.

#![deny(clippy::indexing_slicing, clippy::cast_possible_truncation, clippy::cast_sign_loss)]

pub mod interception;
pub mod shared;

mod add_offsets_to_txn;
mod add_partitions_to_txn;
mod additions;
mod alter_client_quotas;
mod alter_configs;
mod alter_partition_reassignments;
mod alter_replica_log_dirs;
mod alter_share_group_offsets;
mod alter_user_scram_credentials;
mod api_versions;
mod consumer_group_describe;
mod consumer_group_heartbeat;
mod create_acls;
mod create_delegation_token;
mod create_partitions;
mod create_topics;
mod delete_acls;
mod delete_groups;
mod delete_records;
mod delete_share_group_offsets;
mod delete_share_group_state;
mod delete_topics;
mod describe_acls;
mod describe_client_quotas;
mod describe_cluster;
mod describe_configs;
mod describe_delegation_token;
mod describe_groups;
mod describe_log_dirs;
mod describe_producers;
mod describe_quorum;
mod describe_share_group_offsets;
mod describe_topic_partitions;
mod describe_transactions;
mod describe_user_scram_credentials;
mod elect_leaders;
mod end_txn;
mod expire_delegation_token;
mod fetch;
mod find_coordinator;
mod get_telemetry_subscriptions;
mod heartbeat;
mod incremental_alter_configs;
mod init_producer_id;
mod initialize_share_group_state;
mod join_group;
mod leave_group;
mod list_config_resources;
mod list_groups;
mod list_offsets;
mod list_partition_reassignments;
mod list_transactions;
mod login;
mod metadata;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
mod offset_for_leader_epoch;
mod produce;
mod push_telemetry;
mod read_share_group_state;
mod read_share_group_state_summary;
mod renew_delegation_token;
mod sasl_authenticate;
mod sasl_handshake;
mod share_acknowledge;
mod share_fetch;
mod share_group_describe;
mod share_group_heartbeat;
mod streams_group_describe;
mod streams_group_heartbeat;
mod streams_group_topology_description_update;
mod sync_group;
mod txn_offset_commit;
mod unregister_broker;
mod update_features;
mod write_share_group_state;
mod write_txn_markers;

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Instant;

use ottla_diagnostics::incidents::Incident;
use ottla_diagnostics::report::{ClientName, IncidentKind};
use ottla_metadata::image::MetadataImage;
use ottla_protocol::ApiKey;
use ottla_protocol::request::{ApiRequest, RequestHeader};
use ottla_protocol::wire::Reader;

use crate::network::reply::BoxFuture;
use crate::network::request_queue::RequestQueue;
use crate::network::{Close, ConnectionInfo, Dispatch, Reply};
use crate::security::mechanism::LoginFailure;
use crate::security::sessions::{CERTIFICATE, LoginAttempt, SECRET_REPLACED, SharedSession};
use interception::{ClientRequest, Forced, Interceptor};
use shared::charging::{QuotaUsage, working};
use shared::context::{Context, Parts};
use shared::noting::note_request;

pub struct Api {
    pub key: ApiKey,
    /// The lowest version in the ApiVersions response.
    pub advertised_min: i16,
    /// The lowest version that is served.
    pub min: i16,
    pub max: i16,
    serve: fn(Context, Reader) -> Served,
}

/// The result of calling a handler: a finished reply, or a future that has to run first.
enum Served {
    /// The request's effects are ordered, so the next request may start. The reply itself may still
    /// wait, for example for a commit.
    Now(Result<Reply, Close>),
    /// The connection's next request waits for this future.
    Later(BoxFuture<Result<Reply, Close>>),
}

const fn api(
    key: ApiKey,
    versions: RangeInclusive<i16>,
    serve: fn(Context, Reader) -> Served,
) -> Api {
    let (min, max) = (*versions.start(), *versions.end());
    Api { key, advertised_min: min, min, max, serve }
}

/// Versions 0 to 2 are advertised but refused: if the lowest version is higher, old clients of
/// librdkafka assume that the broker supports no compression (KAFKA-18659).
const PRODUCE: Api = Api {
    advertised_min: 0,
    ..api(ApiKey::Produce, 3..=13, |c, b| staged_later(c, b, produce::handle))
};

/// All APIs that are served, sorted by key.
pub const APIS: &[Api] = &[
    PRODUCE,
    api(ApiKey::Fetch, 4..=18, |c, b| staged_later(c, b, fetch::handle)),
    api(ApiKey::ListOffsets, 1..=11, |c, b| staged(c, b, list_offsets::handle)),
    api(ApiKey::Metadata, 0..=13, |c, b| staged_later(c, b, metadata::handle)),
    api(ApiKey::OffsetCommit, 2..=10, |c, b| staged(c, b, offset_commit::handle)),
    api(ApiKey::OffsetFetch, 1..=10, |c, b| staged(c, b, offset_fetch::handle)),
    api(ApiKey::FindCoordinator, 0..=6, |c, b| staged_later(c, b, find_coordinator::handle)),
    api(ApiKey::JoinGroup, 0..=9, |c, b| staged_later(c, b, join_group::handle)),
    api(ApiKey::Heartbeat, 0..=4, |c, b| staged(c, b, heartbeat::handle)),
    api(ApiKey::LeaveGroup, 0..=5, |c, b| staged(c, b, leave_group::handle)),
    api(ApiKey::SyncGroup, 0..=5, |c, b| staged(c, b, sync_group::handle)),
    api(ApiKey::DescribeGroups, 0..=6, |c, b| staged(c, b, describe_groups::handle)),
    api(ApiKey::ListGroups, 0..=5, |c, b| staged(c, b, list_groups::handle)),
    api(ApiKey::SaslHandshake, 0..=1, |c, b| plain(c, b, sasl_handshake::handle)),
    api(ApiKey::ApiVersions, 0..=5, |c, b| plain(c, b, api_versions::handle)),
    api(ApiKey::CreateTopics, 2..=7, |c, b| changing(c, b, create_topics::handle)),
    api(ApiKey::DeleteTopics, 1..=6, |c, b| changing(c, b, additions::delete_topics)),
    api(ApiKey::DeleteRecords, 0..=2, |c, b| later(c, b, delete_records::handle)),
    api(ApiKey::InitProducerId, 0..=5, |c, b| staged_later(c, b, init_producer_id::handle)),
    api(ApiKey::OffsetForLeaderEpoch, 2..=4, |c, b| plain(c, b, offset_for_leader_epoch::handle)),
    api(ApiKey::AddPartitionsToTxn, 0..=5, |c, b| staged(c, b, add_partitions_to_txn::handle)),
    api(ApiKey::AddOffsetsToTxn, 0..=4, |c, b| staged_later(c, b, add_offsets_to_txn::handle)),
    api(ApiKey::EndTxn, 0..=5, |c, b| staged(c, b, end_txn::handle)),
    api(ApiKey::WriteTxnMarkers, 1..=2, |c, b| staged(c, b, write_txn_markers::handle)),
    api(ApiKey::TxnOffsetCommit, 0..=6, |c, b| staged_later(c, b, txn_offset_commit::handle)),
    api(ApiKey::DescribeAcls, 1..=3, |c, b| plain(c, b, describe_acls::handle)),
    api(ApiKey::CreateAcls, 1..=3, |c, b| changing(c, b, create_acls::handle)),
    api(ApiKey::DeleteAcls, 1..=3, |c, b| changing(c, b, delete_acls::handle)),
    api(ApiKey::DescribeConfigs, 1..=4, |c, b| plain(c, b, describe_configs::handle)),
    api(ApiKey::AlterConfigs, 0..=2, |c, b| changing(c, b, alter_configs::handle)),
    api(ApiKey::AlterReplicaLogDirs, 1..=2, |c, b| later(c, b, alter_replica_log_dirs::handle)),
    api(ApiKey::DescribeLogDirs, 1..=5, |c, b| later(c, b, describe_log_dirs::handle)),
    api(ApiKey::SaslAuthenticate, 0..=2, |c, b| plain(c, b, sasl_authenticate::handle)),
    api(ApiKey::CreatePartitions, 0..=3, |c, b| changing(c, b, create_partitions::handle)),
    api(ApiKey::CreateDelegationToken, 1..=3, |c, b| {
        changing(c, b, create_delegation_token::handle)
    }),
    api(ApiKey::RenewDelegationToken, 1..=2, |c, b| changing(c, b, renew_delegation_token::handle)),
    api(ApiKey::ExpireDelegationToken, 1..=2, |c, b| {
        changing(c, b, expire_delegation_token::handle)
    }),
    api(ApiKey::DescribeDelegationToken, 1..=3, |c, b| {
        plain(c, b, describe_delegation_token::handle)
    }),
    api(ApiKey::DeleteGroups, 0..=3, |c, b| staged(c, b, delete_groups::handle)),
    api(ApiKey::ElectLeaders, 0..=2, |c, b| later(c, b, elect_leaders::handle)),
    api(ApiKey::IncrementalAlterConfigs, 0..=1, |c, b| {
        changing(c, b, incremental_alter_configs::handle)
    }),
    api(ApiKey::AlterPartitionReassignments, 0..=1, |c, b| {
        later(c, b, alter_partition_reassignments::handle)
    }),
    api(ApiKey::ListPartitionReassignments, 0..=0, |c, b| {
        plain(c, b, list_partition_reassignments::handle)
    }),
    api(ApiKey::OffsetDelete, 0..=0, |c, b| staged(c, b, offset_delete::handle)),
    api(ApiKey::DescribeClientQuotas, 0..=1, |c, b| plain(c, b, describe_client_quotas::handle)),
    api(ApiKey::AlterClientQuotas, 0..=1, |c, b| changing(c, b, alter_client_quotas::handle)),
    api(ApiKey::DescribeUserScramCredentials, 0..=0, |c, b| {
        plain(c, b, describe_user_scram_credentials::handle)
    }),
    api(ApiKey::AlterUserScramCredentials, 0..=0, |c, b| {
        changing(c, b, alter_user_scram_credentials::handle)
    }),
    api(ApiKey::DescribeQuorum, 0..=2, |c, b| later(c, b, describe_quorum::handle)),
    api(ApiKey::UpdateFeatures, 0..=2, |c, b| later(c, b, update_features::handle)),
    api(ApiKey::DescribeCluster, 0..=2, |c, b| staged_later(c, b, additions::describe_cluster)),
    api(ApiKey::DescribeProducers, 0..=0, |c, b| plain(c, b, describe_producers::handle)),
    api(ApiKey::UnregisterBroker, 0..=0, |c, b| later(c, b, unregister_broker::handle)),
    api(ApiKey::DescribeTransactions, 0..=0, |c, b| staged(c, b, describe_transactions::handle)),
    api(ApiKey::ListTransactions, 0..=2, |c, b| staged(c, b, list_transactions::handle)),
    api(ApiKey::ConsumerGroupHeartbeat, 0..=1, |c, b| {
        staged_later(c, b, consumer_group_heartbeat::handle)
    }),
    api(ApiKey::ConsumerGroupDescribe, 0..=1, |c, b| staged(c, b, consumer_group_describe::handle)),
    api(ApiKey::GetTelemetrySubscriptions, 0..=0, |c, b| {
        plain(c, b, get_telemetry_subscriptions::handle)
    }),
    api(ApiKey::PushTelemetry, 0..=0, |c, b| plain(c, b, push_telemetry::handle)),
    api(ApiKey::ListConfigResources, 0..=1, |c, b| plain(c, b, list_config_resources::handle)),
    api(ApiKey::DescribeTopicPartitions, 0..=0, |c, b| {
        plain(c, b, describe_topic_partitions::handle)
    }),
    api(ApiKey::ShareGroupHeartbeat, 1..=1, |c, b| {
        staged_later(c, b, share_group_heartbeat::handle)
    }),
    api(ApiKey::ShareGroupDescribe, 1..=1, |c, b| staged(c, b, share_group_describe::handle)),
    api(ApiKey::ShareFetch, 1..=2, |c, b| staged(c, b, share_fetch::handle)),
    api(ApiKey::ShareAcknowledge, 1..=2, |c, b| staged(c, b, share_acknowledge::handle)),
    api(ApiKey::InitializeShareGroupState, 0..=0, |c, b| {
        staged(c, b, initialize_share_group_state::handle)
    }),
    api(ApiKey::ReadShareGroupState, 0..=0, |c, b| staged(c, b, read_share_group_state::handle)),
    api(ApiKey::WriteShareGroupState, 0..=1, |c, b| staged(c, b, write_share_group_state::handle)),
    api(ApiKey::DeleteShareGroupState, 0..=0, |c, b| {
        staged(c, b, delete_share_group_state::handle)
    }),
    api(ApiKey::ReadShareGroupStateSummary, 0..=1, |c, b| {
        staged(c, b, read_share_group_state_summary::handle)
    }),
    api(ApiKey::StreamsGroupHeartbeat, 0..=1, |c, b| {
        staged_later(c, b, streams_group_heartbeat::handle)
    }),
    api(ApiKey::StreamsGroupDescribe, 0..=1, |c, b| staged(c, b, streams_group_describe::handle)),
    api(ApiKey::DescribeShareGroupOffsets, 0..=1, |c, b| {
        later(c, b, describe_share_group_offsets::handle)
    }),
    api(ApiKey::AlterShareGroupOffsets, 0..=0, |c, b| {
        later(c, b, alter_share_group_offsets::handle)
    }),
    api(ApiKey::DeleteShareGroupOffsets, 0..=0, |c, b| {
        later(c, b, delete_share_group_offsets::handle)
    }),
    api(ApiKey::StreamsGroupTopologyDescriptionUpdate, 0..=0, |c, b| {
        plain(c, b, streams_group_topology_description_update::handle)
    }),
];

/// Returns `None` if the API or the version is not served.
fn find(key: ApiKey, version: i16) -> Option<&'static Api> {
    let api = APIS.iter().find(|api| api.key == key)?;
    (api.min..=api.max).contains(&version).then_some(api)
}

/// Calls a handler that returns the response.
fn plain<R: ApiRequest>(
    context: Context,
    mut body: Reader,
    handle: fn(&Context, R) -> R::Response,
) -> Served {
    let request = R::decode(&mut body, context.version()).map_err(Close::from);
    Served::Now(request.and_then(|request| context.reply(handle(&context, request))))
}

/// Calls a handler that chooses when to reply.
fn staged<R: ApiRequest>(
    context: Context,
    mut body: Reader,
    handle: fn(Context, R) -> Result<Reply, Close>,
) -> Served {
    let request = R::decode(&mut body, context.version()).map_err(Close::from);
    Served::Now(request.and_then(|request| handle(context, request)))
}

/// Calls a handler that may have to wait before it can finish.
fn staged_later<R: ApiRequest>(
    context: Context,
    mut body: Reader,
    handle: fn(Context, R) -> Served,
) -> Served {
    match R::decode(&mut body, context.version()) {
        Ok(request) => handle(context, request),
        Err(error) => Served::Now(Err(error.into())),
    }
}

/// Calls an async handler.
fn later<R, F>(
    context: Context,
    mut body: Reader,
    handle: impl FnOnce(Context, R) -> F + Send + 'static,
) -> Served
where
    R: ApiRequest,
    F: Future<Output = R::Response> + Send + 'static,
{
    match R::decode(&mut body, context.version()) {
        Ok(request) => Served::Later(Box::pin(async move {
            let answer = context.answer();
            answer.encode(handle(context, request).await).map(Reply::Now)
        })),
        Err(error) => Served::Now(Err(error.into())),
    }
}

/// Calls an async handler that changes the cluster's metadata. Sends the response once all live
/// brokers show the change.
fn changing<R, F>(context: Context, body: Reader, handle: fn(Context, R) -> F) -> Served
where
    R: ApiRequest,
    F: Future<Output = R::Response> + Send + 'static,
{
    later(context, body, move |context, request: R| async move {
        let (parts, before) = (Arc::clone(&context.parts), context.image.zxid);
        let response = handle(context, request).await;
        let image = parts.image.load();
        if image.zxid > before {
            parts.peers.catch_up_with(&image).await;
        }
        response
    })
}

/// Dispatches requests to the handlers in [`APIS`].
pub(crate) struct Handlers {
    parts: Arc<Parts>,
    /// Limits how many `Served::Later` futures of clients run at once.
    queue: RequestQueue,
    interceptor: Option<Arc<dyn Interceptor>>,
}

impl Handlers {
    pub(crate) fn new(parts: Arc<Parts>, interceptor: Option<Arc<dyn Interceptor>>) -> Self {
        let queue = RequestQueue::new(parts.config.network.queued_max_requests);
        Self { parts, queue, interceptor }
    }

    fn context(
        &self,
        connection: &Arc<ConnectionInfo>,
        header: RequestHeader,
        image: Arc<MetadataImage>,
        charge: Option<&Arc<QuotaUsage>>,
    ) -> Context {
        Context {
            parts: Arc::clone(&self.parts),
            connection: Arc::clone(connection),
            header,
            image,
            charge: charge.cloned(),
            forced: None,
        }
    }

    /// Serves a request of a client that has logged in, and accounts for it.
    async fn run(
        &self,
        connection: &Arc<ConnectionInfo>,
        header: RequestHeader,
        image: Arc<MetadataImage>,
        forced: Option<Arc<Forced>>,
        body: Reader,
    ) -> Result<Reply, Close> {
        let (key, began) = (header.api_key, Instant::now());
        note_request(&self.parts, connection, &header, &image);
        let Parts { quotas, metrics, .. } = &*self.parts;
        let charge = QuotaUsage::of(quotas, metrics, connection, header.client_id.as_deref());
        if let Some(charge) = charge.as_ref().filter(|_| key == ApiKey::Produce) {
            charge.produced(body.remaining() as u64);
        }
        let context =
            Context { forced, ..self.context(connection, header, image, charge.as_ref()) };
        let reply = match serve(context, charge.as_deref(), body) {
            Served::Now(result) => result,
            // Brokers wait for each other. Behind clients in the queue, a broker could end up
            // waiting for itself.
            Served::Later(future) if connection.peer_broker.get().is_some() => {
                working(future, charge.as_deref()).await
            }
            Served::Later(future) => self.queue.run(working(future, charge.as_deref())).await,
        }?;
        let metrics = Arc::clone(&self.parts.metrics);
        let observe = move || {
            let micros = u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX);
            if let Some(took) = metrics.requests(key) {
                took.observe_micros(micros);
            }
        };
        let finish = |charge: Option<&QuotaUsage>| charge.into_iter().for_each(QuotaUsage::finish);
        let is_parked = matches!(reply, Reply::Parked(_));
        let (Reply::Later(waiting) | Reply::Parked(waiting)) = reply else {
            finish(charge.as_deref());
            observe();
            return Ok(reply);
        };
        let waiting = Box::pin(async move {
            let frame = working(waiting, charge.as_deref()).await;
            finish(charge.as_deref());
            observe();
            frame
        });
        Ok(if is_parked { Reply::Parked(waiting) } else { Reply::Later(waiting) })
    }
}

/// Calls the request's handler. `charge` tracks the request's usage of client quotas.
fn serve(context: Context, charge: Option<&QuotaUsage>, body: Reader) -> Served {
    // An unknown version of ApiVersions gets a response, so that the client can retry with a lower
    // one (KIP-511). Any other unsupported request closes the connection.
    if context.header.unsupported_api_versions {
        return Served::Now(api_versions::refuse_version(&context.header));
    }
    let (key, version) = (context.header.api_key, context.version());
    let Some(api) = find(key, version) else {
        return Served::Now(Err(Close::UnsupportedVersion { key: key.code(), version }));
    };
    match charge {
        Some(charge) => charge.work(|| (api.serve)(context, body)),
        None => (api.serve)(context, body),
    }
}

impl Dispatch for Handlers {
    /// `None` on listeners without SASL.
    type Session = Option<SharedSession>;

    fn open(&self, connection: &Arc<ConnectionInfo>) -> Self::Session {
        self.parts.logins.open(connection)
    }

    fn refused(&self, connection: &ConnectionInfo, reason: &str) {
        let attempt = LoginAttempt { connection, client_id: None, mechanism: Some(CERTIFICATE) };
        self.parts.logins.report_failure(attempt, &LoginFailure::open(reason));
    }

    fn turned_away(&self, peer: SocketAddr, reason: &str) {
        let host = peer.ip().to_canonical().to_string();
        let client = ClientName { host, ..ClientName::default() };
        self.parts.metrics.history.note(Incident::new(IncidentKind::Disconnected, &client, reason));
    }

    fn closed(&self, connection: &ConnectionInfo, close: &Close) {
        self.parts.share.disconnected(connection);
        // In a healthy cluster, idle connections time out and secrets are rotated.
        let is_rotation = matches!(close, Close::Refused(reason) if reason == SECRET_REPLACED);
        if close.is_ordinary() || is_rotation || matches!(close, Close::TimedOut(_)) {
            return;
        }
        let unnamed = ClientName { principal: String::new(), ..connection.client_name(None) };
        let (client, reason) = (connection.trace.name().unwrap_or(&unnamed), close.to_string());
        self.parts.metrics.history.note(Incident::new(IncidentKind::Disconnected, client, &reason));
    }

    async fn dispatch(
        &self,
        connection: &Arc<ConnectionInfo>,
        session: &Self::Session,
        header: RequestHeader,
        body: Reader,
    ) -> Result<Reply, Close> {
        let (key, image, session) = (header.api_key, self.parts.image.load(), session.as_ref());
        if connection.protocol.has_sasl()
            && !login::admits(&self.parts.logins, connection, session, &image, key)?
        {
            let context = self.context(connection, header, image, None);
            // Boxed, so that the future of every connection does not grow by it.
            return Box::pin(login::serve(context, session, body)).await;
        }
        if let Some(interceptor) = &self.interceptor
            && connection.peer_broker.get().is_none()
        {
            let request = ClientRequest { header, body, handlers: self, connection };
            return interceptor.intercept(request).await;
        }
        self.run(connection, header, image, None, body).await
    }
}

#[cfg(test)]
mod tests;
