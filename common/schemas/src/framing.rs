//! How a record names its schema: by a prefix of its key or value, or by a header. Both hold a
//! magic byte, an id, and for Protobuf the path to a message.

use std::fmt;

use super::Format;
use super::binary::{Input, write_zigzag};
use super::errors::PayloadError;
use super::limits::PAYLOAD_NESTING_MAX;

pub const KEY_SCHEMA_HEADER: &str = "__key_schema_id";
pub const VALUE_SCHEMA_HEADER: &str = "__value_schema_id";

const ID_MAGIC: u8 = 0;
const GUID_MAGIC: u8 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SchemaId {
    Id(i32),
    Guid([u8; 16]),
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SchemaId::Id(id) => write!(f, "{id}"),
            SchemaId::Guid(bytes) => bytes.iter().enumerate().try_for_each(|(index, byte)| {
                let dash = if matches!(index, 4 | 6 | 8 | 10) { "-" } else { "" };
                write!(f, "{dash}{byte:02x}")
            }),
        }
    }
}

/// A key or a value whose id has been read. What follows the id depends on the schema's format.
#[derive(Clone, Copy, Debug)]
pub struct Framed<'a> {
    pub id: SchemaId,
    after_id: &'a [u8],
    /// The payload, if the id came in a header.
    bare: Option<&'a [u8]>,
}

#[derive(Clone, Debug)]
pub struct Frame<'a> {
    /// The index of a Protobuf message in its file, then those of nested messages. Empty for the
    /// first message, and for the other formats.
    pub path: Vec<u32>,
    pub payload: &'a [u8],
}

impl<'a> Framed<'a> {
    /// `header` is the value of the record's last schema header for this key or value.
    #[inline]
    pub fn read(header: Option<&'a [u8]>, data: &'a [u8]) -> Result<Framed<'a>, PayloadError> {
        let bytes = header.unwrap_or(data);
        let read = match bytes.split_first() {
            Some((&ID_MAGIC, rest)) => rest
                .split_first_chunk()
                .map(|(id, rest)| (SchemaId::Id(i32::from_be_bytes(*id)), rest)),
            Some((&GUID_MAGIC, rest)) => {
                rest.split_first_chunk().map(|(guid, rest)| (SchemaId::Guid(*guid), rest))
            }
            _ => None,
        };
        match read {
            Some((id, after_id)) => Ok(Framed { id, after_id, bare: header.map(|_| data) }),
            None => Err(no_id(bytes, header.is_some())),
        }
    }

    pub fn split(&self, format: Format) -> Result<Frame<'a>, PayloadError> {
        let mut input = Input(self.after_id);
        let has_path = format == Format::Protobuf && !(self.bare.is_some() && input.0.is_empty());
        let path = if has_path { read_path(&mut input) } else { Some(Vec::new()) };
        let Some(path) = path else {
            return Err(PayloadError::new("no valid Protobuf message index follows the schema ID"));
        };
        Ok(Frame { path, payload: self.bare.unwrap_or(input.0) })
    }
}

#[cold]
fn no_id(bytes: &[u8], is_header: bool) -> PayloadError {
    let place = if is_header { "the schema header" } else { "the data" };
    PayloadError::new(match bytes.first() {
        None => format!("no schema ID: {place} is empty"),
        Some(&(ID_MAGIC | GUID_MAGIC)) => format!("no schema ID: {place} is too short"),
        Some(byte) => format!("no schema ID: {place} begins with the byte {byte:#04x}, not 0 or 1"),
    })
}

fn read_path(input: &mut Input<'_>) -> Option<Vec<u32>> {
    let count = usize::try_from(input.zigzag().ok()?).ok()?;
    if count > PAYLOAD_NESTING_MAX {
        return None;
    }
    (0..count).map(|_| u32::try_from(input.zigzag().ok()?).ok()).collect()
}

/// The prefix of a payload, or the value of a schema header.
pub fn write_frame(id: SchemaId, format: Format, path: &[u32]) -> Vec<u8> {
    let mut out = match id {
        SchemaId::Id(id) => [&[ID_MAGIC], &id.to_be_bytes()[..]].concat(),
        SchemaId::Guid(guid) => [&[GUID_MAGIC], &guid[..]].concat(),
    };
    if format == Format::Protobuf {
        let path = if path == [0] { &[] } else { path };
        write_zigzag(&mut out, path.len() as i64);
        for index in path {
            write_zigzag(&mut out, i64::from(*index));
        }
    }
    out
}
