//! Shared parts of the group handlers: finding a group's shard, and replying when the group's
//! records are committed or other members have answered.
//!
//! Closures run on the shard synchronously, under its lock; a `GroupTurn` collects the records that
//! they write. A `Ticket` identifies a request that the group may answer later.

use ottla_groups::decision::{GroupClient, GroupError, GroupResponse};
use ottla_groups::shard::{GroupShard, GroupTurn};
use ottla_machine::Ticket;
use ottla_metadata::features::{GROUP_VERSION, STREAMS_VERSION};
use ottla_protocol::ErrorCode;
use ottla_protocol::response::ApiResponse;
use ottla_protocol::wire::KafkaString;

use super::authorization::{Operation, Resource};
use super::context::Context;
use crate::groups::partition_of;
use crate::handlers::Served;
use crate::internal_topics::{DelayedReply, UncommittedReply};
use crate::network::{Close, Reply};

/// A reply that waits for the commit of its records, or an immediate error.
pub(crate) type Pending<T> = Result<UncommittedReply<T>, ErrorCode>;

impl Context {
    /// Whether both the cluster's features and this broker's config allow the consumer protocol.
    pub(crate) fn offers_consumer_groups(&self) -> bool {
        self.image.features.level(GROUP_VERSION) > 0 && self.parts.config.groups.offers_consumer
    }

    pub(crate) fn offers_streams_groups(&self) -> bool {
        self.image.features.level(STREAMS_VERSION) > 0 && self.parts.config.groups.offers_streams
    }

    /// Runs `decide` on a group's shard, which may write records.
    pub(crate) fn write_group<T>(
        &self,
        group_id: &str,
        decide: impl FnOnce(&mut GroupShard, &mut GroupTurn) -> T,
    ) -> Pending<T> {
        let groups = &self.parts.groups;
        groups.write(partition_of(groups, group_id)?, decide)
    }

    /// Reads from a group's shard.
    pub(crate) fn read_group<T>(
        &self,
        group_id: &str,
        look: impl FnOnce(&GroupShard) -> T,
    ) -> Pending<T> {
        let groups = &self.parts.groups;
        groups.read(partition_of(groups, group_id)?, look)
    }

    /// Runs `decide` on a group's shard for a request that may wait for other members.
    pub(crate) fn ask_group(
        &self,
        group_id: &str,
        decide: impl FnOnce(&mut GroupShard, Ticket, &mut GroupTurn),
    ) -> Result<DelayedReply<GroupResponse>, ErrorCode> {
        let groups = &self.parts.groups;
        groups.park(partition_of(groups, group_id)?, decide)
    }

    pub(crate) fn group_client(&self) -> GroupClient {
        let id = self.header.client_id.as_deref().unwrap_or_default().to_owned();
        GroupClient::new(id, java_address(self.connection.peer.ip()))
    }
}

/// Waits for the commit of a decision that may be a refusal.
pub(crate) async fn committed<T>(pending: Pending<Result<T, GroupError>>) -> Result<T, GroupError> {
    pending?.wait().await?
}

/// The error for a client that may not describe all topics of a group.
pub(crate) fn hidden_topics() -> GroupError {
    let text = "The group has described topic(s) that the client is not authorized to describe.";
    GroupError::new(ErrorCode::TopicAuthorizationFailed, text)
}

/// Calls `join` with whether a member may join the group. The first member of a mirrored group
/// waits for the source's latest offsets, and is refused while the group has members there.
pub(in crate::handlers) fn when_admitted(
    context: Context,
    group_id: KafkaString,
    join: impl FnOnce(Context, Result<(), ErrorCode>) -> Result<Reply, Close> + Send + 'static,
) -> Served {
    let is_plain = context.image.mirrors.links.is_empty()
        || !context.is_authorized_unaudited(Operation::Read, Resource::Group(&group_id));
    if is_plain {
        return Served::Now(join(context, Ok(())));
    }
    Served::Later(Box::pin(async move {
        let admitted = context.parts.mirrors.admit_member(&group_id).await;
        join(context, admitted)
    }))
}

/// Replies once all records on which the response depends are committed.
pub(crate) fn reply_when<T, R>(
    context: &Context,
    pending: Pending<T>,
    respond: impl FnOnce(Result<T, ErrorCode>) -> R + Send + 'static,
) -> Result<Reply, Close>
where
    T: Send + 'static,
    R: ApiResponse,
{
    let committing = match pending.map(UncommittedReply::ready) {
        Err(error) => return context.reply(respond(Err(error))),
        Ok(Ok(reply)) => return context.reply(respond(Ok(reply))),
        Ok(Err(committing)) => committing,
    };
    let answer = context.answer();
    Ok(Reply::Later(Box::pin(async move { answer.encode(respond(committing.wait().await)) })))
}

/// Replies once every result is committed or has failed. `respond` receives the results in the
/// order of `pending`, each with its key, such as a group ID.
pub(crate) fn reply_when_all<K, T, R>(
    context: &Context,
    pending: Vec<(K, Pending<T>)>,
    respond: impl FnOnce(Vec<(K, Result<T, ErrorCode>)>) -> R + Send + 'static,
) -> Result<Reply, Close>
where
    K: Send + 'static,
    T: Send + 'static,
    R: ApiResponse,
{
    let answer = context.answer();
    Ok(Reply::Later(Box::pin(async move { answer.encode(respond(wait_for_all(pending).await)) })))
}

pub(crate) async fn wait_for_all<K, T>(
    pending: Vec<(K, Pending<T>)>,
) -> Vec<(K, Result<T, ErrorCode>)> {
    let mut done = Vec::with_capacity(pending.len());
    for (key, pending) in pending {
        let result = match pending {
            Ok(committing) => committing.wait().await,
            Err(error) => Err(error),
        };
        done.push((key, result));
    }
    done
}

/// Replies once the group has answered. This may take as long as a rebalance, so the request's
/// memory is released: the group has taken what it needs.
pub(crate) fn reply_when_answered<R: ApiResponse>(
    context: &Context,
    waiting: Result<DelayedReply<GroupResponse>, ErrorCode>,
    respond: impl FnOnce(Result<GroupResponse, ErrorCode>) -> R + Send + 'static,
) -> Result<Reply, Close> {
    let waiting = match waiting.map(DelayedReply::ready) {
        Err(error) => return context.reply(respond(Err(error))),
        Ok(Ok(answer)) => return context.reply(respond(answer)),
        Ok(Err(waiting)) => waiting,
    };
    let answer = context.answer();
    Ok(Reply::Parked(Box::pin(async move { answer.encode(respond(waiting.wait().await)) })))
}

/// The code of each offset in a request: the error of its check, or else the result of its commit.
/// `committed` has the results of those that passed the check.
pub(crate) fn offset_results(
    checks: &[Option<ErrorCode>],
    committed: Result<Vec<ErrorCode>, ErrorCode>,
) -> Vec<ErrorCode> {
    let mut committed = committed.map(Vec::into_iter);
    let codes = checks.iter().map(|refused| match (refused, &mut committed) {
        (Some(error), _) => *error,
        (None, Ok(codes)) => codes.next().unwrap_or(ErrorCode::UnknownServerError),
        (None, Err(error)) => *error,
    });
    codes.collect()
}

/// Formats an address like `java.net.InetAddress`, as tools display it.
fn java_address(address: std::net::IpAddr) -> String {
    match address.to_canonical() {
        std::net::IpAddr::V4(address) => format!("/{address}"),
        std::net::IpAddr::V6(address) => {
            let parts = address.segments().map(|segment| format!("{segment:x}"));
            format!("/{}", parts.join(":"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::java_address;

    #[test]
    fn addresses_look_as_java_prints_them() {
        assert_eq!(java_address("127.0.0.1".parse().unwrap()), "/127.0.0.1");
        assert_eq!(java_address("::1".parse().unwrap()), "/0:0:0:0:0:0:0:1");
        assert_eq!(java_address("::ffff:10.0.0.1".parse().unwrap()), "/10.0.0.1");
    }
}
