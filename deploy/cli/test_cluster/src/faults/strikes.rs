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
    /// Applies a commit, evicts its member, and loses the response. The client's retry fails.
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

/// Joining and leaving groups is never struck: after a lost response there, a group may wait for a
/// whole session timeout, which no test outlasts.
pub(super) fn choices(facts: &RequestFacts) -> &'static [Strike] {
    use Strike::*;
    match facts.api {
        ApiKey::Produce | ApiKey::Fetch if facts.led.is_empty() => &[],
        ApiKey::Produce if facts.write == Some(WriteKind::Unreplicated) => {
            &[Discard, LoseResponse, Disconnect, MoveLeader, Restart]
        }
        ApiKey::Produce => &[TimeOut, LoseResponse, Disconnect, MoveLeader, Restart],
        ApiKey::Fetch => &[LoseResponse, Disconnect, MoveLeader, Restart],
        ApiKey::OffsetCommit | ApiKey::TxnOffsetCommit if facts.member.is_some() => {
            &[Evict, EvictAfterCommit, TimeOut, LoseResponse, Disconnect]
        }
        ApiKey::OffsetCommit | ApiKey::TxnOffsetCommit => &[TimeOut, LoseResponse, Disconnect],
        ApiKey::InitProducerId
        | ApiKey::AddPartitionsToTxn
        | ApiKey::AddOffsetsToTxn
        | ApiKey::EndTxn => &[LoseResponse, Disconnect],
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
            Self::Disconnect => "closed the connection before applying it".to_owned(),
            Self::LoseResponse => "applied it, and lost the response".to_owned(),
            Self::TimeOut => "applied it, and returned REQUEST_TIMED_OUT".to_owned(),
            Self::Discard => "accepted the records and dropped them, as a failover can".to_owned(),
            Self::Evict => "evicted the member, so that its commit failed".to_owned(),
            Self::EvictAfterCommit => {
                "applied the commit, evicted the member, and lost the response".to_owned()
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
