//! The records of the internal topics as JSON, in the form of Kafka's decoders and formatters.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use ottla_protocol::field_tree::{FieldTree, ToFieldTree};
use ottla_protocol::messages::records::{
    self, consumer_protocol_assignment::ConsumerProtocolAssignment,
    consumer_protocol_subscription::ConsumerProtocolSubscription,
};
use ottla_protocol::wire::{Decode, Reader, WireError};

/// By their codes.
const TRANSACTION_STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "Dead",
    "PrepareEpochFence",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InternalTopic {
    Offsets,
    Transactions,
    ShareState,
}

pub(crate) struct InternalRecord {
    pub kind: i16,
    key: FieldTree,
    /// With its version; `None` in a tombstone.
    value: Option<(i16, FieldTree)>,
}

type Read = fn(&mut Reader, i16) -> Result<FieldTree, WireError>;

fn read<T: Decode + ToFieldTree>(from: &mut Reader, version: i16) -> Result<FieldTree, WireError> {
    T::decode(from, version).map(|decoded| decoded.field_tree(version))
}

/// The readers of the key and the value for a type of record.
macro_rules! readers {
    ($kind:expr; $($module:ident: $key:ident $value:ident),* $(,)?) => {
        match $kind {
            $(records::$module::$key::TYPE => {
                Some([read::<records::$module::$key> as Read, read::<records::$module::$value>])
            })*
            _ => None,
        }
    };
}

impl InternalTopic {
    fn readers(self, kind: i16) -> Option<[Read; 2]> {
        match self {
            Self::Transactions => {
                readers!(kind; transaction_log: TransactionLogKey TransactionLogValue)
            }
            Self::ShareState => readers!(kind;
                share_snapshot: ShareSnapshotKey ShareSnapshotValue,
                share_update: ShareUpdateKey ShareUpdateValue,
            ),
            Self::Offsets => readers!(kind;
                consumer_group_current_member_assignment: ConsumerGroupCurrentMemberAssignmentKey
                    ConsumerGroupCurrentMemberAssignmentValue,
                consumer_group_member_metadata:
                    ConsumerGroupMemberMetadataKey ConsumerGroupMemberMetadataValue,
                consumer_group_metadata: ConsumerGroupMetadataKey ConsumerGroupMetadataValue,
                consumer_group_partition_metadata:
                    ConsumerGroupPartitionMetadataKey ConsumerGroupPartitionMetadataValue,
                consumer_group_regular_expression:
                    ConsumerGroupRegularExpressionKey ConsumerGroupRegularExpressionValue,
                consumer_group_target_assignment_member:
                    ConsumerGroupTargetAssignmentMemberKey ConsumerGroupTargetAssignmentMemberValue,
                consumer_group_target_assignment_metadata: ConsumerGroupTargetAssignmentMetadataKey
                    ConsumerGroupTargetAssignmentMetadataValue,
                group_metadata: GroupMetadataKey GroupMetadataValue,
                legacy_offset_commit: LegacyOffsetCommitKey LegacyOffsetCommitValue,
                offset_commit: OffsetCommitKey OffsetCommitValue,
                share_group_current_member_assignment:
                    ShareGroupCurrentMemberAssignmentKey ShareGroupCurrentMemberAssignmentValue,
                share_group_member_metadata:
                    ShareGroupMemberMetadataKey ShareGroupMemberMetadataValue,
                share_group_metadata: ShareGroupMetadataKey ShareGroupMetadataValue,
                share_group_state_partition_metadata:
                    ShareGroupStatePartitionMetadataKey ShareGroupStatePartitionMetadataValue,
                share_group_target_assignment_member:
                    ShareGroupTargetAssignmentMemberKey ShareGroupTargetAssignmentMemberValue,
                share_group_target_assignment_metadata:
                    ShareGroupTargetAssignmentMetadataKey ShareGroupTargetAssignmentMetadataValue,
                streams_group_current_member_assignment:
                    StreamsGroupCurrentMemberAssignmentKey StreamsGroupCurrentMemberAssignmentValue,
                streams_group_member_metadata:
                    StreamsGroupMemberMetadataKey StreamsGroupMemberMetadataValue,
                streams_group_metadata: StreamsGroupMetadataKey StreamsGroupMetadataValue,
                streams_group_target_assignment_member:
                    StreamsGroupTargetAssignmentMemberKey StreamsGroupTargetAssignmentMemberValue,
                streams_group_target_assignment_metadata: StreamsGroupTargetAssignmentMetadataKey
                    StreamsGroupTargetAssignmentMetadataValue,
                streams_group_topology: StreamsGroupTopologyKey StreamsGroupTopologyValue,
            ),
        }
    }

    /// `None` for a type of record that is unknown.
    pub(crate) fn decode(
        self,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Option<InternalRecord>, WireError> {
        let reader = |bytes: &[u8]| Reader::new(Bytes::copy_from_slice(bytes));
        let mut key = reader(key);
        let kind = key.i16()?;
        let Some([read_key, read_value]) = self.readers(kind) else { return Ok(None) };
        let value = value.map(reader).map(|mut value| {
            let version = value.i16()?;
            Ok::<_, WireError>((version, read_value(&mut value, version)?))
        });
        Ok(Some(InternalRecord { kind, key: read_key(&mut key, 0)?, value: value.transpose()? }))
    }
}

impl InternalRecord {
    /// As the formatters of `kafka-console-consumer` print it.
    pub(crate) fn formatted(&self) -> String {
        let value = self.value.as_ref();
        let value =
            value.map(|(version, it)| format!(r#"{{"version":{version},"data":{}}}"#, json(it)));
        let (kind, key, value) = (self.kind, json(&self.key), value.as_deref().unwrap_or("null"));
        format!(r#"{{"key":{{"type":{kind},"data":{key}}},"value":{value}}}"#)
    }

    /// As `kafka-dump-log` prints it.
    pub(crate) fn dumped(self) -> String {
        let value = self.value.map(|(version, mut value)| {
            open_members(&mut value);
            format!(r#"{{"version":"{version}","data":{}}}"#, json(&value))
        });
        let (kind, key, value) =
            (self.kind, json(&self.key), value.as_deref().unwrap_or("<DELETE>"));
        format!(r#" key: {{"type":"{kind}","data":{key}}} payload: {value}"#)
    }
}

/// Decodes the subscriptions and assignments of a classic group of consumers, where it can.
fn open_members(group: &mut FieldTree) {
    let FieldTree::Struct(fields) = group else { return };
    if !fields.contains(&("protocol_type", FieldTree::Text("consumer".to_owned()))) {
        return;
    }
    let Some((_, FieldTree::List(members))) = fields.iter_mut().find(|it| it.0 == "members") else {
        return;
    };
    for member in members {
        let FieldTree::Struct(fields) = member else { continue };
        for (name, field) in fields {
            let FieldTree::Bytes(bytes) = field else { continue };
            let read: Read = match *name {
                "subscription" => read::<ConsumerProtocolSubscription>,
                _ => read::<ConsumerProtocolAssignment>,
            };
            let mut from = Reader::new(bytes.clone());
            if let Ok(opened) = from.i16().and_then(|version| read(&mut from, version)) {
                *field = opened;
            }
        }
    }
}

fn json(tree: &FieldTree) -> String {
    match tree {
        FieldTree::Null => "null".to_owned(),
        FieldTree::Boolean(truth) => truth.to_string(),
        FieldTree::Number(number) => number.to_string(),
        FieldTree::Text(text) => serde_json::Value::from(text.as_str()).to_string(),
        FieldTree::Bytes(bytes) => format!("\"{}\"", BASE64.encode(bytes)),
        FieldTree::List(items) => format!("[{}]", Vec::from_iter(items.iter().map(json)).join(",")),
        FieldTree::Struct(fields) => {
            let fields = fields
                .iter()
                .map(|(name, it)| format!("\"{}\":{}", camel(name), field_json(name, it)));
            format!("{{{}}}", Vec::from_iter(fields).join(","))
        }
    }
}

fn field_json(name: &str, field: &FieldTree) -> String {
    let state = match (name, field) {
        ("transaction_status", FieldTree::Number(code)) => usize::try_from(*code).ok(),
        _ => None,
    };
    let state = state.and_then(|code| TRANSACTION_STATES.get(code));
    state.map_or_else(|| json(field), |state| format!("\"{state}\""))
}

fn camel(name: &str) -> String {
    let mut words = name.split('_');
    let first = words.next().unwrap_or_default().to_owned();
    words.fold(first, |all, word| all + &word[..1].to_ascii_uppercase() + &word[1..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_is_shown_with_the_fields_of_its_version() {
        let key = b"\0\x01\0\x01g\0\x01t\0\0\0\x02";
        let value = b"\0\x03\0\0\0\0\0\0\0\x07\0\0\0\x05\0\0\0\0\0\0\0\0\0\x09";
        let decode = |value| InternalTopic::Offsets.decode(key, value).unwrap().unwrap();
        let expected = concat!(
            r#"{"key":{"type":1,"data":{"group":"g","topic":"t","partition":2}},"value":{"#,
            r#""version":3,"data":{"offset":7,"leaderEpoch":5,"metadata":"","commitTimestamp":9}}}"#
        );
        assert_eq!(decode(Some(value)).formatted(), expected);
        assert!(decode(None).dumped().ends_with(r#""partition":2}} payload: <DELETE>"#));
        assert!(InternalTopic::ShareState.decode(b"\0\x09", None).unwrap().is_none());
        assert!(InternalTopic::Offsets.decode(key, Some(b"\0\x03")).is_err());
    }
}
