//! ShareAcknowledge (key 79), versions 1 and 2.
//!
//! Behaviour:
//! - Accepts, releases, rejects or renews records that the member has acquired: for each partition
//!   all of them or none. The reply waits until the outcome is durable in `__share_group_state`.
//! - Continues the member's share session, and cannot open one. Epoch -1 closes it, and releases
//!   the member's other records after these acknowledgements.
//! - Needs READ on the group and on each topic.
//!
//! Version notes: 2 renewal (KIP-1222).

use ottla_protocol::messages::share_acknowledge::response::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeTopicResponse,
};
use ottla_protocol::messages::share_acknowledge::{
    ShareAcknowledgeRequest, ShareAcknowledgeResponse,
};
use ottla_share::refusal::Refusal;
use ottla_share::sessions::{FINAL_EPOCH, Member};
use ottla_share::state::PartitionId;

use super::shared::context::Context;
use super::shared::share_requests::{LeaderHints, acknowledged_batches};
use super::shared::topics::node_endpoints;
use crate::network::{Close, Reply};

pub(crate) fn handle(context: Context, request: ShareAcknowledgeRequest) -> Result<Reply, Close> {
    let member = match continue_session(&context, &request) {
        Ok(member) => member,
        refused => {
            let (error_code, error_message) = Refusal::fields(&refused);
            let response = ShareAcknowledgeResponse::default();
            return context.reply(ShareAcknowledgeResponse {
                error_code,
                error_message,
                ..response
            });
        }
    };
    let batches = acknowledged_batches!(request);
    let acknowledged = context.acknowledge(&member, batches, request.is_renew_ack);
    if request.share_session_epoch == FINAL_EPOCH {
        context.parts.share.release(&member);
    }
    Ok(Reply::Later(Box::pin(async move {
        let results = acknowledged.durable().await;
        // Leaders may have changed meanwhile.
        let context = Context { image: context.parts.image.load(), ..context };
        context.answer().encode(respond(&context, &member, results))
    })))
}

fn continue_session(
    context: &Context,
    request: &ShareAcknowledgeRequest,
) -> Result<Member, Refusal> {
    let member = context.share_member(request.group_id.as_ref(), request.member_id.as_ref())?;
    context.parts.share.with_sessions(|sessions| match request.share_session_epoch {
        FINAL_EPOCH => sessions.close(&member),
        epoch => sessions.acknowledge(&member, epoch),
    })?;
    Ok(member)
}

fn respond(
    context: &Context,
    member: &Member,
    results: Vec<(PartitionId, Result<(), Refusal>)>,
) -> ShareAcknowledgeResponse {
    let mut responses: Vec<ShareAcknowledgeTopicResponse> = Vec::new();
    let mut hints = LeaderHints::default();
    for (id, result) in results {
        let (error_code, error_message) = Refusal::fields(&result);
        let (leader_id, leader_epoch) = hints.hint(context, id, &[error_code]).unwrap_or_default();
        let data = PartitionData {
            partition_index: id.partition,
            error_code,
            error_message,
            current_leader: LeaderIdAndEpoch { leader_id, leader_epoch, ..Default::default() },
            ..PartitionData::default()
        };
        match responses.last_mut().filter(|last| last.topic_id == id.topic_id) {
            Some(topic) => topic.partitions.push(data),
            None => responses.push(ShareAcknowledgeTopicResponse {
                topic_id: id.topic_id,
                partitions: vec![data],
                ..ShareAcknowledgeTopicResponse::default()
            }),
        }
    }
    ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: context.lock_timeout_ms(member),
        responses,
        node_endpoints: node_endpoints!(NodeEndpoint, context, hints.leaders()),
        ..ShareAcknowledgeResponse::default()
    }
}
