//! The ways to show and to type a key or a value that has no schema.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use ottla_schemas::SchemaId;
use ottla_search::keys::{from_hex, uuid_bytes};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Encoding {
    /// The bytes as they are.
    #[default]
    Text,
    Hex,
    Base64,
    /// Four bytes, as Kafka's `IntegerSerializer` writes them.
    Int,
    /// Eight bytes, as Kafka's `LongSerializer` writes them.
    Long,
    /// Sixteen bytes. Kafka's `UUIDSerializer` writes text instead.
    Uuid,
}

impl Encoding {
    pub const ALL: [Self; 6] =
        [Self::Text, Self::Hex, Self::Base64, Self::Int, Self::Long, Self::Uuid];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Text => "text",
            Self::Hex => "hex",
            Self::Base64 => "base64",
            Self::Int => "int",
            Self::Long => "long",
            Self::Uuid => "uuid",
        }
    }

    /// Ignores case.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|encoding| encoding.name().eq_ignore_ascii_case(name))
    }

    /// Bytes of another length than a number or a UUID has become `0x` and their digits.
    pub fn show(self, bytes: &[u8]) -> Cow<'_, [u8]> {
        let text = match self {
            Self::Text => return Cow::Borrowed(bytes),
            Self::Hex => Ok(hex(bytes)),
            Self::Base64 => Ok(STANDARD.encode(bytes)),
            Self::Int => bytes.try_into().map(|it| i32::from_be_bytes(it).to_string()),
            Self::Long => bytes.try_into().map(|it| i64::from_be_bytes(it).to_string()),
            Self::Uuid => bytes.try_into().map(|it| SchemaId::Guid(it).to_string()),
        };
        Cow::Owned(text.unwrap_or_else(|_| format!("0x{}", hex(bytes))).into_bytes())
    }

    /// Skips white space around a number or a UUID, and anywhere among digits. Base64 needs no
    /// padding. An empty text is no bytes.
    pub fn read(self, text: &[u8]) -> Result<Cow<'_, [u8]>, String> {
        if self == Self::Text {
            return Ok(Cow::Borrowed(text));
        }
        let text = String::from_utf8_lossy(text.trim_ascii());
        let digits = || text.replace(|c: char| c.is_ascii_whitespace(), "");
        let (bytes, expected) = match self {
            Self::Base64 => (STANDARD_NO_PAD.decode(digits().trim_end_matches('=')).ok(), "base64"),
            Self::Int if !is_hex(&text) => {
                (text.parse::<i32>().ok().map(|it| it.to_be_bytes().to_vec()), "an int (32 bits)")
            }
            Self::Long if !is_hex(&text) => {
                (text.parse::<i64>().ok().map(|it| it.to_be_bytes().to_vec()), "a long (64 bits)")
            }
            Self::Uuid if !is_hex(&text) => (uuid_bytes(&text), "a UUID with its four dashes"),
            _ => {
                let digits = digits();
                let bytes = from_hex(digits.strip_prefix("0x").unwrap_or(&digits));
                (bytes, "pairs of hexadecimal digits")
            }
        };
        bytes.map(Cow::Owned).ok_or_else(|| format!("expected {expected}"))
    }
}

fn is_hex(text: &str) -> bool {
    text.is_empty() || text.starts_with("0x")
}

fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}
