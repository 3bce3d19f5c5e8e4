//! The primitives of Kafka's encoding: integers, strings, arrays, varints, compact forms and tagged
//! fields (KIP-482), with a bounded [`Reader`] and a [`Writer`] that does not copy large values.
//! The generated messages use both.
//!
//! Lengths and counts from a peer are not trusted. A count is compared with the remaining bytes
//! before anything is allocated; memory for elements grows as they are decoded, and its total is
//! bounded in proportion to the frame ([`Reader::new`]). Decoding recurses only as deep as the
//! schema nests, which the build checks to be finite.

mod reader;
mod string;
mod writer;

use std::fs::File;
use std::sync::Arc;

use bytes::Bytes;

pub use reader::{Reader, TaggedSection};
pub use string::KafkaString;
pub use writer::Writer;

/// The maximum length of an array, as in Kafka 4.4.
pub const ARRAY_ELEMENTS_MAX: usize = 1_000_000;

/// The maximum number of tagged fields in a struct, as in Kafka 4.4.
pub const TAGGED_FIELDS_MAX: usize = 10_000;

/// In bytes: the most that a string's `i16` length can express. Also limits the compact form.
pub const STRING_SIZE_MAX: usize = 0x7fff;

/// The memory that decoded elements may always take, even if the frame is tiny, in bytes.
pub const DECODED_SIZE_MIN: usize = 64 * 1024;

/// For small frames, the decoded elements may take this many times the size of the frame. An empty
/// string has one byte on the wire and four words in memory.
pub const DECODED_SIZE_FACTOR: usize = 64;

/// For large frames, the decoded elements may take twice the size of the frame plus this many
/// bytes.
pub const DECODED_SIZE_SLACK: usize = 256 * 1024 * 1024;

/// Longer `Bytes` are not copied into the frame but sent from where they are.
pub const COPIED_SIZE_MAX: usize = 4096;

/// An error of decoding or encoding.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    #[error("truncated message: {needed} bytes needed, {left} left")]
    Truncated {
        /// The minimum size of the value.
        needed: usize,
        left: usize,
    },
    /// A negative length or count that does not mean null.
    #[error("invalid length {0}")]
    NegativeLength(i32),
    /// A length, count or size, and the limit that it exceeds.
    #[error("length {0} exceeds the limit of {1}")]
    TooLong(usize, usize),
    /// More than five bytes or more than 32 bits.
    #[error("invalid varint")]
    InvalidVarint,
    #[error("invalid UTF-8 in a string")]
    InvalidUtf8,
    /// Null in a version that does not allow it. The name is that of the field when encoding, else
    /// that of the type.
    #[error("unexpected null: {0}")]
    UnexpectedNull(&'static str),
    #[error("the decoded message needs too much memory for the size of its frame")]
    TooLarge,
    /// The value of a tagged field is longer or shorter than its declared size.
    #[error("the size of tagged field {0} is wrong")]
    TaggedSize(u32),
    /// A tagged field is repeated, out of order, or uses the number of a known field.
    #[error("tagged field {0} is duplicate or out of order")]
    TaggedOrder(u32),
    #[error("unknown API key {0}")]
    UnknownApiKey(i16),
    #[error("{0} does not support version {1}")]
    UnsupportedVersion(&'static str, i16),
    /// A field that does not exist in this version has a value other than its default.
    #[error("{0} is set but does not exist in version {1}")]
    NotInVersion(&'static str, i16),
    #[error("a file region cannot be encoded in memory")]
    FileInMemory,
}

/// Decodes from any supported version of the wire format.
pub trait Decode: Sized {
    /// Reads one value and leaves the reader after it.
    fn decode(reader: &mut Reader, version: i16) -> Result<Self, WireError>;
}

/// Encodes to any supported version of the wire format.
pub trait Encode {
    /// Writes the value in the format of `version`.
    ///
    /// Fails if a field that does not exist in `version` has a value other than its default, unless
    /// the schema marks the field as ignorable.
    fn encode(&self, writer: &mut Writer, version: i16) -> Result<(), WireError>;

    /// The exact number of bytes that [`Encode::encode`] writes, including file regions.
    fn encoded_size(&self, version: i16) -> Result<usize, WireError> {
        let mut writer = Writer::counting();
        self.encode(&mut writer, version)?;
        Ok(writer.size())
    }

    /// Encodes into one piece of memory. Fails if the value contains a file region.
    fn to_bytes(&self, version: i16) -> Result<Bytes, WireError> {
        let mut writer = Writer::in_memory(self.encoded_size(version)?);
        self.encode(&mut writer, version)?;
        writer.into_bytes()
    }

    /// Like [`Encode::to_bytes`], after two bytes of `prefix`: the version of a stored value or the
    /// type of a stored key.
    fn to_prefixed_bytes(&self, prefix: i16, version: i16) -> Result<Bytes, WireError> {
        let mut writer = Writer::in_memory(2 + self.encoded_size(version)?);
        writer.i16(prefix);
        self.encode(&mut writer, version)?;
        writer.into_bytes()
    }
}

/// A tagged field that the schema does not know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownTaggedField {
    pub tag: u32,
    pub data: Bytes,
}

/// A part of a file, sent without copying it through memory.
#[derive(Clone, Debug)]
pub struct FileRegion {
    /// Read by position, so it can be shared.
    pub file: Arc<File>,
    /// The start of the region in the file.
    pub position: u64,
    /// In bytes.
    pub length: usize,
}

/// Equal if they are the same part of the same open file.
impl PartialEq for FileRegion {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.file, &other.file)
            && (self.position, self.length) == (other.position, other.length)
    }
}

/// Record batches, which the codec does not interpret. Decoding always returns `Bytes`.
#[derive(Clone, Debug, PartialEq)]
pub enum Records {
    Bytes(Bytes),
    File(FileRegion),
}

impl Records {
    pub fn len(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::File(region) => region.length,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn as_bytes(&self) -> Option<&Bytes> {
        match self {
            Self::Bytes(bytes) => Some(bytes),
            Self::File(_) => None,
        }
    }
}

impl Default for Records {
    fn default() -> Self {
        Self::Bytes(Bytes::new())
    }
}

impl From<Bytes> for Records {
    fn from(bytes: Bytes) -> Self {
        Self::Bytes(bytes)
    }
}

/// A piece of an encoded message.
#[derive(Clone, Debug, PartialEq)]
pub enum Segment {
    Bytes(Bytes),
    File(FileRegion),
}

impl Segment {
    pub fn len(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::File(region) => region.length,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// The value of a field that must not be null in this version.
pub(crate) fn required<'a, T>(
    value: &'a Option<T>,
    name: &'static str,
) -> Result<&'a T, WireError> {
    value.as_ref().ok_or(WireError::UnexpectedNull(name))
}

/// Sorts unknown tagged fields by tag. Fails on duplicates.
pub(crate) fn sort_unknown(fields: &mut [UnknownTaggedField]) -> Result<(), WireError> {
    fields.sort_by_key(|field| field.tag);
    match fields.iter().zip(fields.iter().skip(1)).find(|(one, next)| one.tag == next.tag) {
        Some((twice, _)) => Err(WireError::TaggedOrder(twice.tag)),
        None => Ok(()),
    }
}

/// Array elements other than structs: the primitive types, which are encoded the same way in all
/// versions.
pub trait Value: Sized {
    /// The smallest encoding in the compact form, in bytes.
    const SIZE_MIN_COMPACT: usize;
    /// The smallest encoding in the plain form, in bytes.
    const SIZE_MIN: usize;
    fn read(reader: &mut Reader, flexible: bool) -> Result<Self, WireError>;
    fn write(&self, writer: &mut Writer, flexible: bool) -> Result<(), WireError>;
}

macro_rules! fixed_size_values {
    ($($ty:ty, $method:ident, $size:literal;)*) => {$(
        impl Value for $ty {
            const SIZE_MIN_COMPACT: usize = $size;
            const SIZE_MIN: usize = $size;

            fn read(reader: &mut Reader, _flexible: bool) -> Result<Self, WireError> {
                reader.$method()
            }

            fn write(&self, writer: &mut Writer, _flexible: bool) -> Result<(), WireError> {
                writer.$method(*self);
                Ok(())
            }
        }
    )*};
}

fixed_size_values! {
    i8, i8, 1;
    i16, i16, 2;
    i32, i32, 4;
    i64, i64, 8;
    crate::uuid::Uuid, uuid, 16;
}

impl Value for KafkaString {
    const SIZE_MIN_COMPACT: usize = 1;
    const SIZE_MIN: usize = 2;

    fn read(reader: &mut Reader, flexible: bool) -> Result<Self, WireError> {
        reader.string(flexible)
    }

    fn write(&self, writer: &mut Writer, flexible: bool) -> Result<(), WireError> {
        writer.string(self, flexible)
    }
}

#[cfg(test)]
mod tests;
