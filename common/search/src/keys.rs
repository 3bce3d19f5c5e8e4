//! Which keys `key:TEXT` finds, and the hashes by which the key index knows them. The hashes are
//! stored on disk: a change needs a new version of the index.

use std::ops::Range;

use ottla_protocol::varint::put_varlong;
use xxhash_rust::xxh3::xxh3_64;

use crate::framing::{LONG_BYTES, payload};
use crate::json;

/// The one or two hashes that the index holds for a record's key. That of a framed key leaves out
/// the schema ID, which a search does not know.
pub fn hashes(key: &[u8]) -> impl Iterator<Item = u64> {
    let payload = payload(key);
    let whole = (payload.is_none() || key.len() == LONG_BYTES).then_some(key);
    whole.into_iter().chain(payload).map(xxh3_64)
}

/// The bytes that the usual serializers make of a key that a person types.
#[derive(Clone, Debug)]
pub(crate) struct KeyForms {
    text: String,
    bare: Vec<Vec<u8>>,
    /// What may follow a schema ID. Only the schema tells whether it means this key.
    framed: Vec<Vec<u8>>,
    /// The same, but too far-fetched to count if nobody decodes the key.
    wrapped: Vec<Vec<u8>>,
}

impl KeyForms {
    pub(crate) fn of(text: &str) -> Self {
        let plain = text.as_bytes().to_vec();
        let json = format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"")).into_bytes();
        let avro = [avro_long(i64::try_from(plain.len()).unwrap_or(0)), plain.clone()].concat();
        let protobuf = [vec![0x0a], unsigned_varint(plain.len() as u64), plain.clone()].concat();
        let (mut avro, mut protobuf) = (vec![avro], vec![protobuf]);
        let mut bare = vec![plain, json];
        let mut framed = bare.clone();
        // 007 is not a way to write the number 7.
        if let Some(number) = text.parse::<i64>().ok().filter(|number| number.to_string() == text) {
            bare.push(number.to_be_bytes().to_vec());
            bare.extend(i32::try_from(number).map(|number| number.to_be_bytes().to_vec()));
            avro.push(avro_long(number));
            protobuf.push([vec![0x08], unsigned_varint(number.cast_unsigned())].concat());
        }
        if matches!(text, "" | "0") {
            // Protobuf leaves out a default.
            protobuf.push(Vec::new());
        }
        bare.extend(text.strip_prefix("0x").and_then(from_hex));
        bare.extend(uuid_bytes(text));
        // Behind 0 or 2 as a branch of an Avro union. Behind 0 as the first Protobuf message.
        let behind = |first: u8, form: &Vec<u8>| [&[first], form.as_slice()].concat();
        let mut wrapped: Vec<Vec<u8>> = avro.iter().map(|form| behind(2, form)).collect();
        wrapped.extend(avro.iter().chain(&protobuf).map(|form| behind(0, form)));
        wrapped.extend(protobuf);
        framed.extend(avro);
        Self { text: text.to_owned(), bare, framed, wrapped }
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// Whether these are the bytes of the key without a schema.
    pub(crate) fn is_bare(&self, key: &[u8]) -> bool {
        self.bare.iter().any(|form| form == key)
    }

    /// The best guess for a key that nobody decodes.
    pub(crate) fn matches(&self, key: &[u8]) -> bool {
        self.is_bare(key)
            || payload(key).is_some_and(|payload| self.framed.iter().any(|form| form == payload))
    }

    /// Whether a payload is worth decoding. The index has to find it, so its bytes are known.
    pub(crate) fn may_be(&self, payload: &[u8]) -> bool {
        self.is_object() || self.framed.iter().chain(&self.wrapped).any(|form| form == payload)
    }

    /// Whether a decoded key is this one, or is a record with this one as its only field.
    pub(crate) fn is_decoded(&self, decoded: &[u8]) -> bool {
        match self.is_object() {
            true => json::is_same(decoded, self.text.as_bytes()),
            false => json::sole_value(decoded).is_some_and(|value| *value == *self.text.as_bytes()),
        }
    }

    /// Its bytes depend on the schema, so the index cannot find it.
    pub(crate) fn is_object(&self) -> bool {
        self.text.starts_with('{') && self.text.ends_with('}')
    }

    /// Every key that matches has one of these among its [`hashes`], unless it is an object.
    pub(crate) fn hashes(&self) -> impl Iterator<Item = u64> {
        let bare = self.bare.iter().filter_map(|form| hashes(form).next());
        bare.chain(self.framed.iter().chain(&self.wrapped).map(|form| xxh3_64(form)))
    }
}

fn unsigned_varint(mut number: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    loop {
        let [low, ..] = number.to_le_bytes();
        number >>= 7;
        if number == 0 {
            bytes.push(low);
            return bytes;
        }
        bytes.push(low | 0x80);
    }
}

/// The 16 bytes of a UUID that is written with its four dashes.
pub fn uuid_bytes(text: &str) -> Option<Vec<u8>> {
    let has_form = text.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
    has_form.then(|| from_hex(&text.replace('-', ""))).flatten()
}

fn avro_long(number: i64) -> Vec<u8> {
    let mut bytes = Vec::new();
    put_varlong(&mut bytes, number);
    bytes
}

pub fn from_hex(digits: &str) -> Option<Vec<u8>> {
    let (pairs, []) = digits.as_bytes().as_chunks::<2>() else { return None };
    let digit = |byte: u8| char::from(byte).to_digit(16);
    pairs.iter().map(|&[high, low]| u8::try_from(digit(high)? * 16 + digit(low)?).ok()).collect()
}

/// What a key index says about the offsets before `end_offset`.
#[derive(Debug)]
pub struct Candidates {
    /// Where the keys may be, in order.
    pub ranges: Vec<Range<i64>>,
    pub end_offset: i64,
    pub used_index: bool,
    /// Whether the index lacks enough of the log to be worth building.
    pub wants_index: bool,
}

impl Candidates {
    pub fn all(offsets: Range<i64>) -> Self {
        let end_offset = offsets.end;
        Self { ranges: Vec::from([offsets]), end_offset, used_index: false, wants_index: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_found_as_its_serializer_wrote_it_and_the_index_agrees() {
        let large = 5_000_000_000_i64.to_be_bytes();
        let cases: [(&str, &[u8]); 11] = [
            ("42", b"42"),
            ("42", b"\"42\""),
            ("42", &[0, 0, 0, 42]),
            ("42", &[0, 0, 0, 0, 0, 0, 0, 42]),
            ("42", &[0, 0, 0, 0, 7, 84]),
            ("42", b"\0\0\0\0\x07\x0442"),
            ("42", b"\0\0\0\0\x0742"),
            ("ab", b"\0\0\0\x01\x07\x04ab"),
            ("5000000000", &large),
            ("0x00ff", &[0, 255]),
            ("0x000000000754", &[0, 0, 0, 0, 7, 84]),
        ];
        for (text, key) in cases {
            let forms = KeyForms::of(text);
            assert!(forms.matches(key), "{text} in {key:?}");
            assert!(forms.hashes().any(|hash| hashes(key).any(|stored| stored == hash)), "{text}");
        }
        assert!(!KeyForms::of("42").matches(b"420") && !KeyForms::of("42").matches(b"T"));
        assert!(!KeyForms::of("042").matches(&[0, 0, 0, 42]));
    }

    #[test]
    fn the_stored_hash_is_xxh3() {
        assert_eq!(hashes(b"").collect::<Vec<_>>(), [0x2d06_8005_38d3_94c2]);
    }
}
