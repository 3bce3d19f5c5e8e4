//! Messages between members: raft's own, and the requests that followers send to the leader.

use bytes::Bytes;
use ottla_common::types::{MemberId, SessionId};
use serde::{Deserialize, Serialize};

use super::raft::{ChangeRefused, MembershipChange, Message, TransferRefused};
use crate::sessions::expiry::SessionConnection;
use crate::sessions::tracker::Unheard;

/// A message between two members. Senders retry lost ones.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum PeerMessage {
    Raft(Message),
    /// Proposals for the leader of a term, in order.
    Forward(Forward),
    /// The leader has accepted all proposals of that process up to `last`. They are applied in this
    /// term; otherwise the sender has to propose them again.
    ForwardAck {
        term: u64,
        /// As in [`Forward`].
        run: u64,
        /// The newest accepted proposal; `None` if there is none.
        last: Option<u64>,
    },
    /// Reports sessions that a follower heard from.
    Touch(Touch),
    /// The leader has counted the sessions as alive, while no other member could be the leader.
    TouchAck {
        /// As in [`Touch`].
        number: u64,
        /// The exceptions: sessions that had already expired.
        refused: Vec<SessionId>,
    },
    /// Asks the leader how far to apply to see everything acknowledged so far.
    Barrier {
        /// Returned in the response.
        number: u64,
    },
    /// The response to [`PeerMessage::Barrier`].
    BarrierDone {
        number: u64,
        /// The index to apply up to.
        index: u64,
    },
    /// A request that only the leader can carry out.
    Order {
        /// Returned in the response.
        number: u64,
        order: Order,
    },
    /// The response to [`PeerMessage::Order`].
    OrderDone {
        number: u64,
        result: Result<u64, OrderRefused>,
    },
}

/// Proposals forwarded to the leader.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Forward {
    /// The term they are meant for. A leader of another term drops them.
    pub term: u64,
    /// Identifies the process of the member that proposes: a random number per start.
    pub run: u64,
    /// The number of the proposal sent before the first of these in this term; `None` if these are
    /// the first. The leader accepts proposals only in sequence.
    pub previous: Option<u64>,
    /// The payloads of the entries; each begins with its origin.
    #[serde(with = "packed")]
    pub payloads: Vec<Bytes>,
}

/// A report of session activity. Only the leader tracks the sessions' deadlines, so the other
/// members tell it which clients they have heard from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Touch {
    /// Returned in the response.
    pub number: u64,
    /// Sessions whose clients were heard from.
    pub sessions: Vec<SessionId>,
    /// Connections that their clients have left.
    pub disconnected: Vec<SessionConnection>,
    /// From the previous leader, in a report of its own. A field, because older members ignore it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unheard: Option<Unheard>,
}

/// A request that only the leader can carry out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Order {
    /// Changes the membership. The response is the index of the entry once it is in the leader's
    /// log.
    Change {
        change: MembershipChange,
        /// The requester's wall clock, in milliseconds since 1970.
        time_ms: i64,
    },
    /// Transfers leadership. The response is 0 once the transfer has started.
    Transfer {
        /// The new leader; `None` selects the most suitable member.
        to: Option<MemberId>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum OrderRefused {
    #[error(transparent)]
    Change(#[from] ChangeRefused),
    #[error(transparent)]
    Transfer(#[from] TransferRefused),
    /// No response arrived. The request may have been carried out.
    #[error("no leader answered")]
    Unavailable,
}

/// Encodes payloads as one blob, so that reading them allocates once. Each is a 4-byte length and
/// its bytes.
mod packed {
    use bytes::{Buf, BufMut, Bytes};
    use serde::de::Error;
    use serde::{Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(
        payloads: &[Bytes],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let size: usize = payloads.iter().map(|payload| 4 + payload.len()).sum();
        let mut blob = Vec::with_capacity(size);
        for payload in payloads {
            let length = u32::try_from(payload.len());
            blob.put_u32_le(length.map_err(serde::ser::Error::custom)?);
            blob.put_slice(payload);
        }
        serializer.serialize_bytes(&blob)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Vec<Bytes>, D::Error> {
        let blob: Vec<u8> = serde_bytes::deserialize(deserializer)?;
        unpack(blob.into()).ok_or_else(|| D::Error::custom("payloads that cannot be read"))
    }

    fn unpack(mut blob: Bytes) -> Option<Vec<Bytes>> {
        let mut payloads = Vec::new();
        while blob.has_remaining() {
            let length = usize::try_from(blob.try_get_u32_le().ok()?).ok()?;
            if length > blob.remaining() {
                return None;
            }
            payloads.push(blob.split_to(length));
        }
        Some(payloads)
    }
}

#[cfg(test)]
mod tests {
    use ottla_common::coordination::codec::{decode_message, encode_message};

    use super::*;

    #[test]
    fn forwarded_payloads_are_read_as_they_were_sent_and_damage_is_refused() {
        let payloads = ["one", "", "three"].map(|text| Bytes::from_static(text.as_bytes()));
        let forward = Forward { term: 3, run: 9, previous: None, payloads: payloads.to_vec() };
        let message = PeerMessage::Forward(forward);
        let bytes = encode_message(&message).unwrap();
        assert_eq!(decode_message::<PeerMessage>(&bytes).unwrap(), message);
        for length in 0..bytes.len() {
            assert!(decode_message::<PeerMessage>(&bytes[..length]).is_err(), "{length} bytes");
        }
    }
}
