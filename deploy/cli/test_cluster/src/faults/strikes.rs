//! The faults that chaos chooses from, and how a failed test's report words them. A real cluster
//! does each of them, and a correct application survives each.

use ottla_protocol::ApiKey;
use serde::Serialize;

use super::facts::{RequestFacts, WriteKind};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Strike {
    Disconnect,
    LoseResponse,
    /// Applies the request, and returns REQUEST_TIMED_OUT.
    TimeOut,
    /// Acknowledges a write that asked for no replication, and drops it.
    Discard,
    Evict,
    /// Applies a commit, evicts its member, and answers as to the retry after a lost response. We
    /// do that retry ourselves: aiokafka never finishes closing if its last commit is cut off.
    EvictAfterCommit,
    MoveLeader,
    Restart,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct StrikeReport {
    kind: Strike,
    api: &'static str,
    client_id: String,
    pub text: String,
    /// What usually helps an application that fails after it.
    pub remedy: &'static str,
}

/// Other requests are never struck. A fault there duplicates and loses nothing, and costs time: a
/// lost JoinGroup response can stall a group for a whole session timeout.
pub(super) fn choices(facts: &RequestFacts) -> &'static [Strike] {
    use Strike::*;
    match facts.api {
        ApiKey::Produce | ApiKey::Fetch if facts.led.is_empty() => &[],
        ApiKey::Produce if facts.write == Some(WriteKind::Unacknowledged) => {
            &[Discard, MoveLeader, Restart]
        }
        ApiKey::Produce if facts.write == Some(WriteKind::Unreplicated) => {
            &[Discard, LoseResponse, Disconnect, MoveLeader, Restart]
        }
        ApiKey::Produce => &[TimeOut, LoseResponse, Disconnect, MoveLeader, Restart],
        // The number of an idle consumer's fetches depends on time alone.
        ApiKey::Fetch if facts.finds_records => &[LoseResponse, Disconnect, MoveLeader, Restart],
        ApiKey::OffsetCommit | ApiKey::TxnOffsetCommit if facts.member.is_some() => {
            &[Evict, EvictAfterCommit]
        }
        ApiKey::InitProducerId | ApiKey::EndTxn => &[LoseResponse, Disconnect],
        _ => &[],
    }
}

impl Strike {
    pub(super) fn report(self, facts: &RequestFacts) -> StrikeReport {
        let (api, broker) = (facts.api.name(), facts.broker);
        let mut request = format!("{api} from {:?}", facts.client_id);
        if let Some(group) = facts.groups.first() {
            request += &format!(" for group {group:?}");
        } else if !facts.topics.is_empty() {
            request += &format!(" for {}", facts.topics.join(", ").escape_debug());
        }
        let happened = match self {
            Self::Disconnect => "closed the connection before handling it".to_owned(),
            Self::LoseResponse => "handled it, and lost the response".to_owned(),
            Self::TimeOut => "handled it, and returned REQUEST_TIMED_OUT".to_owned(),
            Self::Discard => {
                "accepted the records and dropped them, as a leader's crash can".to_owned()
            }
            Self::Evict => "evicted the member, so that its commit failed".to_owned(),
            Self::EvictAfterCommit => {
                "handled the commit, evicted the member, and failed it as after a lost response"
                    .to_owned()
            }
            Self::MoveLeader => format!("moved a leader away from broker {broker}"),
            Self::Restart => format!("restarted broker {broker}"),
        };
        StrikeReport {
            kind: self,
            api,
            client_id: facts.client_id.clone(),
            text: format!("{request}: {happened}"),
            remedy: self.remedy(facts),
        }
    }

    fn remedy(self, facts: &RequestFacts) -> &'static str {
        match (self, facts.write) {
            (Self::Discard, _) => "The client wrote with acks=0 or acks=1. Use acks=all.",
            (Self::LoseResponse | Self::TimeOut, Some(WriteKind::Idempotent)) => {
                "The producer is idempotent, so leave the retry to it. A record that the \
                 application sends again is a duplicate."
            }
            (Self::LoseResponse | Self::TimeOut, Some(_)) => {
                "The client wrote without idempotence, so its retry may be a duplicate. Turn on \
                 idempotence, or make readers drop duplicates."
            }
            (Self::Evict | Self::EvictAfterCommit, _) if facts.api == ApiKey::TxnOffsetCommit => {
                "Abort the transaction, and continue at the committed offsets. With librdkafka, \
                 flush before sending offsets: its abort hangs while it retries a write."
            }
            (Self::Evict, _) => {
                "The group receives the uncommitted records again. Make the work idempotent or \
                 transactional, and keep polling after a failed commit."
            }
            (Self::EvictAfterCommit, _) => {
                "A commit can take effect although the client sees it fail. Commit after the \
                 work, not before it."
            }
            _ => "Leave the client's retries on, and retry the errors that it marks as retriable.",
        }
    }
}
