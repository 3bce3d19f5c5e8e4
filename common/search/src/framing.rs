//! Recognizes keys and values that a schema registry's serializer may have written. Only a decoder
//! can tell for sure.

use ottla_protocol::records::RecordView;

/// The length of a key or value that may be a big-endian number although it looks framed.
pub const LONG_BYTES: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Key,
    Value,
}

impl Part {
    /// The header that names the schema, if the bytes have no prefix.
    pub fn schema_header(self) -> &'static [u8] {
        match self {
            Self::Key => b"__key_schema_id",
            Self::Value => b"__value_schema_id",
        }
    }

    pub fn of<'a>(self, record: &RecordView<'a>) -> Option<&'a [u8]> {
        match self {
            Self::Key => record.key,
            Self::Value => record.value,
        }
    }

    /// The value of the last header that names this part's schema.
    pub fn schema_header_of<'a>(self, record: &RecordView<'a>) -> Option<&'a [u8]> {
        record.headers.iter().filter(|(name, _)| *name == self.schema_header()).last()?.1
    }

    pub fn is_framed(self, record: &RecordView<'_>) -> bool {
        self.of(record).is_some_and(|bytes| {
            payload(bytes).is_some() || self.schema_header_of(record).is_some()
        })
    }
}

/// What follows the prefix: a zero and a schema ID. IDs count from 1, which tells most big-endian
/// numbers from a prefix.
pub fn payload(bytes: &[u8]) -> Option<&[u8]> {
    let ([0, id @ ..], payload) = bytes.split_first_chunk::<5>()? else { return None };
    (i32::from_be_bytes(*id) > 0).then_some(payload)
}
