//! The messages between members, and their encoding.

use std::fmt;

use bytes::{Buf, BufMut, Bytes};
use ottla_common::types::{MemberId, Uuid};
use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::storage::hard_state::Standing;
use crate::storage::leader_history::EntryId;
use crate::storage::membership::SnapshotMeta;
use crate::storage::wal_record::{Entry, EntryKind};

/// A message from one member to another. The caller has authenticated the sender.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Message {
    pub from: MemberId,
    pub to: MemberId,
    /// The sender's term.
    pub term: u64,
    /// The ID of the sender's ensemble, once that is committed.
    pub cluster_id: Option<Uuid>,
    pub kind: MessageKind,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum MessageKind {
    /// Asks whether the receiver would vote for the sender. It is not binding and changes no term.
    PreVote {
        /// The term in which the sender would campaign.
        campaign_term: u64,
        /// The index of the sender's last entry.
        last_index: u64,
        /// The term of that entry.
        last_term: u64,
    },
    /// The response to [`MessageKind::PreVote`].
    PreVoteResponse {
        /// As in the request.
        campaign_term: u64,
        granted: bool,
        /// The newest entry that the sender knows to be committed.
        #[serde(default)]
        committed: Option<EntryId>,
    },
    /// Asks for a vote in the message's term.
    Vote {
        /// The index of the sender's last entry.
        last_index: u64,
        /// The term of that entry.
        last_term: u64,
        /// During a leadership transfer: the leader's newest round of heartbeats. Members that have
        /// heard no newer round vote even though the leader is alive.
        transfer_round: Option<u64>,
    },
    /// The response to [`MessageKind::Vote`].
    VoteResponse {
        /// Whether the sender votes for the receiver.
        granted: bool,
    },
    /// From the leader: entries to append.
    Append {
        /// The index of the entry before the first one.
        prev_index: u64,
        /// The term of that entry.
        prev_term: u64,
        /// A random number that the leader of that term chose; 0 if unknown. After disks are
        /// restored from backups, a term can occur twice, and this tells the two apart.
        #[serde(default)]
        prev_leadership: u64,
        /// The leader's commit index.
        commit_index: u64,
        /// Consecutive entries.
        #[serde(with = "packed_entries")]
        entries: Vec<Entry>,
    },
    /// The response to [`MessageKind::Append`], sent once the entries are durable.
    Appended {
        /// The sender's log matches the leader's up to this index.
        match_index: u64,
    },
    /// The sender's log does not match the leader's, or the leader's term is over.
    AppendRefused {
        /// The `prev_index` that did not match.
        prev_index: u64,
        /// The logs may match up to this index, or only up to an earlier one.
        hint_index: u64,
        /// The term of the entry at `hint_index`.
        hint_term: u64,
        /// Set if the leader's history conflicts with committed entries of the sender, which
        /// therefore refuses to follow: the newest of those.
        #[serde(default)]
        committed: Option<EntryId>,
    },
    /// From the leader: proves that it is alive.
    Heartbeat {
        /// The leader's commit index.
        commit_index: u64,
        /// The number of this round of heartbeats.
        round: u64,
        /// The time of sending, on the leader's clock.
        sent_ms: u64,
        /// The index of the leader's last entry.
        last_index: u64,
    },
    /// From the leader: more of the entries that were already sent are committed. Has no response.
    Committed {
        /// The leader's commit index.
        commit_index: u64,
    },
    /// The response to a heartbeat. It is sent immediately, without waiting for the disk.
    HeartbeatResponse {
        /// As in the heartbeat.
        round: u64,
        /// As in the heartbeat.
        sent_ms: u64,
        /// As in [`MessageKind::Appended`], in case that message was lost.
        match_index: u64,
        /// Like `match_index`, but not necessarily durable. Later entries have not arrived.
        verified_index: u64,
        /// Whether the sender may vote.
        standing: Standing,
    },
    /// From the leader: a chunk of a snapshot.
    SnapshotChunk {
        meta: SnapshotMeta,
        /// The size of the complete file, in bytes.
        size: u64,
        /// The offset of the chunk in the file.
        offset: u64,
        #[serde(with = "plain_bytes")]
        bytes: Bytes,
    },
    /// The response to [`MessageKind::SnapshotChunk`].
    SnapshotAck {
        /// The snapshot's index.
        index: u64,
        /// The offset of the next chunk to send.
        offset: u64,
        /// Whether the received snapshot turned out to be unusable.
        failed: bool,
    },
    /// From the leader: start an election immediately, because you have all entries.
    TimeoutNow {
        /// The leader's newest round of heartbeats.
        round: u64,
    },
    /// From a member that knows no leader: asks the others about their state and the membership.
    Greeting {
        /// Whether the sender may vote.
        standing: Standing,
        /// Whether the sender has no term and no log: it has never taken part in an ensemble, or
        /// has lost its disk.
        blank: bool,
    },
    /// The response to [`MessageKind::Greeting`].
    GreetingResponse {
        /// Whether the sender may vote.
        standing: Standing,
        /// As in the greeting.
        blank: bool,
        /// The members that the sender knows.
        members: Vec<MemberId>,
    },
}

/// Reads a blob from borrowed input, with a single copy.
struct BytesVisitor;

impl Visitor<'_> for BytesVisitor {
    type Value = Bytes;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a blob")
    }

    fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Bytes, E> {
        Ok(Bytes::copy_from_slice(bytes))
    }

    fn visit_byte_buf<E: Error>(self, bytes: Vec<u8>) -> Result<Bytes, E> {
        Ok(Bytes::from(bytes))
    }
}

mod plain_bytes {
    use super::*;

    pub(crate) fn serialize<S: Serializer>(
        bytes: &Bytes,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(bytes)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Bytes, D::Error> {
        deserializer.deserialize_bytes(BytesVisitor)
    }
}

/// Encodes entries as one blob, so that decoding allocates once and not per entry: the first index
/// (8 bytes), then for each entry its term (8), time (8), kind (1), length (4) and payload.
/// Numbers are little-endian.
mod packed_entries {
    use super::*;

    const ENTRY_HEADER_SIZE: usize = 21;

    pub(crate) fn serialize<S: Serializer>(
        entries: &[Entry],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let payloads: usize = entries.iter().map(|entry| entry.payload.len()).sum();
        let mut blob = Vec::with_capacity(8 + payloads + entries.len() * ENTRY_HEADER_SIZE);
        blob.put_u64_le(entries.first().map_or(0, |entry| entry.index));
        for entry in entries {
            blob.put_u64_le(entry.term);
            blob.put_i64_le(entry.time_ms);
            blob.put_u8(entry.kind as u8);
            let length = u32::try_from(entry.payload.len());
            blob.put_u32_le(length.map_err(serde::ser::Error::custom)?);
            blob.put_slice(&entry.payload);
        }
        serializer.serialize_bytes(&blob)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Vec<Entry>, D::Error> {
        let blob = deserializer.deserialize_bytes(BytesVisitor)?;
        unpack(blob).ok_or_else(|| D::Error::custom("entries that cannot be read"))
    }

    fn unpack(mut blob: Bytes) -> Option<Vec<Entry>> {
        let mut index = blob.try_get_u64_le().ok()?;
        let mut entries = Vec::new();
        while blob.has_remaining() {
            let term = blob.try_get_u64_le().ok()?;
            let time_ms = blob.try_get_i64_le().ok()?;
            let kind = EntryKind::from_byte(blob.try_get_u8().ok()?)?;
            let length = usize::try_from(blob.try_get_u32_le().ok()?).ok()?;
            if length > blob.remaining() {
                return None;
            }
            let payload = blob.split_to(length);
            entries.push(Entry { index, term, time_ms, kind, payload });
            index = index.checked_add(1)?;
        }
        Some(entries)
    }
}

#[cfg(test)]
mod tests {
    use ottla_common::coordination::codec::{decode_message, encode_message};

    use super::*;

    fn append(entries: Vec<Entry>) -> Message {
        let (prev_index, prev_term, prev_leadership, commit_index) = (6, 2, 9, 5);
        let kind =
            MessageKind::Append { prev_index, prev_term, prev_leadership, commit_index, entries };
        Message { from: MemberId(1), to: MemberId(2), term: 3, cluster_id: None, kind }
    }

    fn entries() -> Vec<Entry> {
        let payloads =
            [(EntryKind::Blank, ""), (EntryKind::Command, "one"), (EntryKind::Command, "")];
        let entries = (7..).zip(payloads).map(|(index, (kind, payload))| Entry {
            index,
            term: 3,
            time_ms: -8,
            kind,
            payload: Bytes::from_static(payload.as_bytes()),
        });
        entries.collect()
    }

    #[test]
    fn entries_are_read_as_they_were_sent() {
        for message in [append(entries()), append(Vec::new())] {
            let bytes = encode_message(&message).unwrap();
            assert_eq!(decode_message::<Message>(&bytes).unwrap(), message);
        }
    }

    #[test]
    fn bytes_that_are_no_message_are_refused() {
        let bytes = encode_message(&append(entries())).unwrap();
        for length in 0..bytes.len() {
            assert!(decode_message::<Message>(&bytes[..length]).is_err(), "{length} bytes");
        }
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let _ = decode_message::<Message>(&flipped);
        }
    }
    /// The messages as builds without [`EntryId`] know them.
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum OldKind {
        PreVoteResponse { campaign_term: u64, granted: bool },
        AppendRefused { prev_index: u64, hint_index: u64, hint_term: u64 },
    }

    #[test]
    fn members_of_the_released_version_understand_each_other() {
        let id = EntryId { index: 7, term: 2, leadership: 9 };
        let new = |committed| {
            let (hint_index, hint_term) = (2, 3);
            [
                MessageKind::PreVoteResponse { campaign_term: 4, granted: true, committed },
                MessageKind::AppendRefused { prev_index: 1, hint_index, hint_term, committed },
            ]
        };
        let old = [
            OldKind::PreVoteResponse { campaign_term: 4, granted: true },
            OldKind::AppendRefused { prev_index: 1, hint_index: 2, hint_term: 3 },
        ];
        for ((sent, understood), old) in new(Some(id)).into_iter().zip(new(None)).zip(old) {
            let received: OldKind = decode_message(&encode_message(&sent).unwrap()).unwrap();
            assert_eq!(received, old);
            let received: MessageKind = decode_message(&encode_message(&old).unwrap()).unwrap();
            assert_eq!(received, understood);
        }
    }
}
