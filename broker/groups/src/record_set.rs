//! Encodes and decodes the records of the groups with member epochs. All their keys have a group
//! id, and all their values are written in version 0.

use bytes::Bytes;
use ottla_protocol::wire::{Decode, Encode, Reader, WireError};

use ottla_machine::Record;

pub(crate) fn read<V: Decode>(value: Option<&Bytes>) -> Result<Option<V>, WireError> {
    let Some(value) = value else { return Ok(None) };
    let mut reader = Reader::new(value.clone());
    let version = reader.i16()?;
    V::decode(&mut reader, version).map(Some)
}

pub(crate) fn write(
    kind: i16,
    key: &impl Encode,
    value: Option<&impl Encode>,
) -> Result<Record, WireError> {
    match value {
        Some(value) => Record::new(kind, key, 0, value),
        None => Record::tombstone(kind, key),
    }
}

/// Defines the enum of a kind's records from the types of their keys and values. The values of
/// `ignored` records are never read or written.
macro_rules! record_set {
    (
        $(#[$attribute:meta])*
        $name:ident { $($(#[$doc:meta])* $variant:ident($key:ty, $value:ty),)* }
        $(ignored { $(#[$ignored_doc:meta])* $ignored:ident($ignored_key:ty), })?
    ) => {
        /// A decoded record. Without a value it is a tombstone.
        #[derive(Clone, Debug, PartialEq)]
        $(#[$attribute])*
        pub enum $name {
            $($(#[$doc])* $variant($key, Option<$value>),)*
            $($(#[$ignored_doc])* $ignored($ignored_key),)?
        }

        impl $name {
            /// Decodes a record. `None` if it is of another type.
            ///
            /// # Errors
            /// Damaged bytes, or a later version.
            pub fn decode(
                record: &ottla_machine::Record,
            ) -> Result<Option<Self>, ottla_protocol::wire::WireError> {
                let mut key = ottla_protocol::wire::Reader::new(record.key.clone());
                let kind = key.i16()?;
                $(if kind == <$key>::TYPE {
                    let key = <$key as ottla_protocol::wire::Decode>::decode(&mut key, 0)?;
                    let value = $crate::record_set::read(record.value.as_ref())?;
                    return Ok(Some(Self::$variant(key, value)));
                })*
                $(if kind == <$ignored_key>::TYPE {
                    let key = <$ignored_key as ottla_protocol::wire::Decode>::decode(&mut key, 0)?;
                    return Ok(Some(Self::$ignored(key)));
                })?
                Ok(None)
            }

            /// # Errors
            /// A text that is too long; requests cannot carry one.
            pub fn encode(
                &self,
            ) -> Result<ottla_machine::Record, ottla_protocol::wire::WireError> {
                match self {
                    $(Self::$variant(key, value) => {
                        $crate::record_set::write(<$key>::TYPE, key, value.as_ref())
                    })*
                    $(Self::$ignored(key) => {
                        ottla_machine::Record::tombstone(<$ignored_key>::TYPE, key)
                    })?
                }
            }

            pub fn group_id(&self) -> &ottla_protocol::wire::KafkaString {
                match self {
                    $(Self::$variant(key, _) => &key.group_id,)*
                    $(Self::$ignored(key) => &key.group_id,)?
                }
            }

            pub fn is_tombstone(&self) -> bool {
                match self {
                    $(Self::$variant(_, value) => value.is_none(),)*
                    $(Self::$ignored(_) => true,)?
                }
            }
        }
    };
}
pub(crate) use record_set;

/// Defines the builder of a kind's records, with the methods that all kinds share. The caller
/// imports the kind's keys and values under the names that are used here.
macro_rules! record_builder {
    ($visibility:vis $name:ident, $record:ident) => {
        /// Builds the records of a decision.
        #[derive(Debug)]
        $visibility struct $name {
            group_id: KafkaString,
            pub records: Vec<$record>,
        }

        impl $name {
            $visibility fn new(group_id: &KafkaString) -> Self {
                Self { group_id: group_id.clone(), records: Vec::new() }
            }

            $visibility fn remove_member(&mut self, member_id: &KafkaString) {
                let (group_id, member_id) = (self.group_id.clone(), member_id.clone());
                let key = ProgressKey { group_id: group_id.clone(), member_id: member_id.clone() };
                self.records.push($record::Progress(key, None));
                let key = TargetKey { group_id: group_id.clone(), member_id: member_id.clone() };
                self.records.push($record::Target(key, None));
                self.records.push($record::Member(MemberKey { group_id, member_id }, None));
            }

            /// The epoch of the target assignment.
            $visibility fn assignment_epoch(&mut self, assignment_epoch: i32, timestamp_ms: i64) {
                let rest = AssignmentValue { assignment_epoch, ..Default::default() };
                let value = AssignmentValue { assignment_timestamp: timestamp_ms, ..rest };
                let key = AssignmentKey { group_id: self.group_id.clone() };
                self.records.push($record::Assignment(key, Some(value)));
            }
        }
    };
}
pub(crate) use record_builder;
