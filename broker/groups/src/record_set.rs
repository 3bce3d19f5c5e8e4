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

/// Defines the enum of a kind's records from the types of their keys and values.
macro_rules! record_set {
    ($name:ident { $($(#[$doc:meta])* $variant:ident($key:ty, $value:ty),)* }) => {
        /// A decoded record. Without a value it is a tombstone.
        #[derive(Clone, Debug, PartialEq)]
        pub enum $name {
            $($(#[$doc])* $variant($key, Option<$value>),)*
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
                }
            }

            pub fn group_id(&self) -> &ottla_protocol::wire::KafkaString {
                match self {
                    $(Self::$variant(key, _) => &key.group_id,)*
                }
            }

            pub fn is_tombstone(&self) -> bool {
                match self {
                    $(Self::$variant(_, value) => value.is_none(),)*
                }
            }
        }
    };
}
pub(crate) use record_set;
