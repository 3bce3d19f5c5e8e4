//! The records of `__consumer_offsets`. The formats are Kafka's, byte for byte: a key begins with
//! its type, a value with its version. Each kind of group decodes its own records; those of
//! committed offsets are here.

use ottla_protocol::messages::records::offset_commit::{OffsetCommitKey, OffsetCommitValue};
use ottla_protocol::wire::{Decode, Reader, WireError};

use super::classic::ClassicGroupRecord;
use super::consumer::records::ConsumerGroupRecord;
use crate::record_set::read;
use crate::share::records::ShareGroupRecord;
use crate::streams::records::StreamsGroupRecord;
use ottla_machine::Record;

/// The version that offsets are written in: the first with a topic id, which tells a topic from a
/// later one of the same name. Kafka 4.4 reads it.
const OFFSET_VERSION: i16 = 4;

/// The version for offsets without a topic id.
const OFFSET_WITHOUT_TOPIC_ID_VERSION: i16 = 3;

/// The version for offsets with an expiry time of their own, which later versions lack.
const EXPIRING_OFFSET_VERSION: i16 = 1;

/// A decoded record. Without a value it is a tombstone.
#[derive(Clone, Debug, PartialEq)]
pub enum GroupRecord {
    Offset(OffsetCommitKey, Option<OffsetCommitValue>),
    Classic(ClassicGroupRecord),
    Consumer(ConsumerGroupRecord),
    Share(ShareGroupRecord),
    Streams(StreamsGroupRecord),
    /// A record of an unknown type, for example of a newer Kafka.
    Other {
        kind: i16,
    },
}

macro_rules! from_kind {
    ($($variant:ident($record:ty)),*) => {$(
        impl From<$record> for GroupRecord {
            fn from(record: $record) -> Self {
                Self::$variant(record)
            }
        }
    )*};
}
from_kind!(Classic(ClassicGroupRecord), Consumer(ConsumerGroupRecord));
from_kind!(Share(ShareGroupRecord), Streams(StreamsGroupRecord));

impl GroupRecord {
    /// # Errors
    /// Damaged bytes, or a later version.
    pub fn decode(record: &Record) -> Result<Self, WireError> {
        let mut key = Reader::new(record.key.clone());
        let kind = key.i16()?;
        // Both versions of the key have the same fields.
        if matches!(kind, 0 | OffsetCommitKey::TYPE) {
            let key = OffsetCommitKey::decode(&mut key, 0)?;
            return Ok(Self::Offset(key, read(record.value.as_ref())?));
        }
        if let Some(record) = ClassicGroupRecord::decode(record)? {
            return Ok(Self::Classic(record));
        }
        if let Some(record) = ShareGroupRecord::decode(record)? {
            return Ok(Self::Share(record));
        }
        if let Some(record) = StreamsGroupRecord::decode(record)? {
            return Ok(Self::Streams(record));
        }
        let decoded = ConsumerGroupRecord::decode(record)?;
        Ok(decoded.map_or(Self::Other { kind }, Self::Consumer))
    }

    /// # Errors
    /// A text that is too long, which requests cannot carry, or [`GroupRecord::Other`].
    pub fn encode(&self) -> Result<Record, WireError> {
        match self {
            Self::Offset(key, None) => Record::tombstone(OffsetCommitKey::TYPE, key),
            Self::Offset(key, Some(value)) => {
                let version = match value {
                    value if value.expire_timestamp != -1 => EXPIRING_OFFSET_VERSION,
                    value if value.topic_id.is_zero() => OFFSET_WITHOUT_TOPIC_ID_VERSION,
                    _ => OFFSET_VERSION,
                };
                Record::new(OffsetCommitKey::TYPE, key, version, value)
            }
            Self::Classic(record) => record.encode(),
            Self::Consumer(record) => record.encode(),
            Self::Share(record) => record.encode(),
            Self::Streams(record) => record.encode(),
            Self::Other { .. } => Err(WireError::UnsupportedVersion("record of a group", -1)),
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ottla_common::types::Uuid;
    use ottla_protocol::messages::records::group_metadata::{GroupMetadataValue, MemberMetadata};

    use super::*;

    #[test]
    fn an_offset_has_the_same_bytes_as_in_kafka() {
        let key = OffsetCommitKey { group: "g".into(), topic: "t".into(), partition: 2 };
        let value = OffsetCommitValue {
            offset: 7,
            leader_epoch: 3,
            metadata: "m".into(),
            commit_timestamp: 258,
            ..OffsetCommitValue::default()
        };
        let record = GroupRecord::Offset(key.clone(), Some(value)).encode().unwrap();
        assert_eq!(&*record.key, b"\0\x01\0\x01g\0\x01t\0\0\0\x02");
        let expected = b"\0\x03\0\0\0\0\0\0\0\x07\0\0\0\x03\0\x01m\0\0\0\0\0\0\x01\x02";
        assert_eq!(record.value.as_deref(), Some(&expected[..]));
        let gone = GroupRecord::Offset(key, None);
        assert_eq!(GroupRecord::decode(&gone.encode().unwrap()).unwrap(), gone);
    }

    #[test]
    fn an_offset_keeps_the_id_of_its_topic() {
        let value = OffsetCommitValue {
            offset: 7,
            topic_id: Uuid([9; 16]),
            commit_timestamp: 258,
            ..OffsetCommitValue::default()
        };
        let offset = GroupRecord::Offset(OffsetCommitKey::default(), Some(value));
        let record = offset.encode().unwrap();
        let mut expected = b"\0\x04\0\0\0\0\0\0\0\x07\xff\xff\xff\xff".to_vec();
        // Metadata and timestamp, then one tagged field: number 0, of 16 bytes.
        expected.extend(b"\x01\0\0\0\0\0\0\x01\x02\x01\0\x10");
        expected.extend([9; 16]);
        assert_eq!(record.value.as_deref(), Some(&*expected));
        assert_eq!(GroupRecord::decode(&record).unwrap(), offset);
    }

    #[test]
    fn an_offset_with_an_expiry_time_uses_the_version_that_has_one() {
        let value = OffsetCommitValue { expire_timestamp: 9, ..OffsetCommitValue::default() };
        let record = GroupRecord::Offset(OffsetCommitKey::default(), Some(value)).encode().unwrap();
        assert_eq!(record.value.unwrap()[..2], [0, 1]);
    }

    #[test]
    fn a_classic_group_decodes_to_what_was_encoded() {
        let member = MemberMetadata {
            member_id: "c-1".into(),
            group_instance_id: Some("i".into()),
            rebalance_timeout: 5,
            session_timeout: 6,
            subscription: Bytes::from_static(b"s"),
            assignment: Bytes::from_static(b"a"),
            ..MemberMetadata::default()
        };
        let value = GroupMetadataValue {
            protocol_type: "consumer".into(),
            generation: 4,
            current_state_timestamp: 11,
            members: vec![member],
            ..GroupMetadataValue::default()
        };
        let group = GroupRecord::Classic(ClassicGroupRecord::new("g", Some(value)));
        let record = group.encode().unwrap();
        assert_eq!(record.value.as_deref().unwrap()[..2], [0, 3]);
        assert_eq!(GroupRecord::decode(&record).unwrap(), group);
    }

    #[test]
    fn unknown_types_are_decoded_and_damaged_records_refused() {
        let other = Record { key: Bytes::from_static(b"\0\x63abc"), value: None };
        assert_eq!(GroupRecord::decode(&other).unwrap(), GroupRecord::Other { kind: 0x63 });
        let cut = Record { key: Bytes::from_static(b"\0\x01\0\x05g"), value: None };
        assert!(GroupRecord::decode(&cut).is_err());
    }
}
