//! What is in the objects. No I/O.
//!
//! Everything but batches is JSON behind a line of 26 bytes: `ottla`, the format's version, and the
//! JSON's length and CRC-32C in hexadecimal. Readers ignore fields that they do not know.

pub mod manifest;
pub mod piece;
pub mod tail;
pub mod tree;

use bytes::Bytes;
use ottla_common::tasks;
use ottla_protocol::crc32c;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::BucketError;
use crate::limits::BLOCK_BYTES;

const BEGINNING: &str = "ottla 1 ";
const HEAD_BYTES: usize = 26;

fn head(json: &[u8]) -> String {
    format!("{BEGINNING}{:08x} {:08x}\n", json.len(), crc32c::checksum(json))
}

pub fn wrap(value: &impl Serialize) -> Vec<u8> {
    // These values are structs, lists, strings and integers.
    let json = serde_json::to_vec(value).unwrap_or_else(|error| unreachable!("encode: {error}"));
    [head(&json).as_bytes(), &json].concat()
}

/// An index or a directory, followed by what it describes.
fn join(mut head: Vec<u8>, parts: Vec<Bytes>) -> Bytes {
    let bytes = parts.iter().map(Bytes::len).sum();
    let copy = move || {
        head.reserve_exact(bytes);
        parts.into_iter().for_each(|part| head.extend_from_slice(&part));
        head.into()
    };
    // A full object takes milliseconds, for which this thread's clients would wait.
    if bytes > BLOCK_BYTES { tasks::block_in_place(copy) } else { copy() }
}

/// `key` is for the error.
pub fn unwrap<T: DeserializeOwned>(key: &str, bytes: &[u8]) -> Result<T, BucketError> {
    serde_json::from_slice(checked(key, bytes)?).map_err(|error| BucketError::damaged(key, error))
}

/// The value that `bytes` begin with, and its size.
pub(crate) fn unwrap_first<T: DeserializeOwned>(
    key: &str,
    bytes: &[u8],
) -> Result<(T, usize), BucketError> {
    let digits = bytes.get(BEGINNING.len()..BEGINNING.len() + 8);
    let length =
        digits.and_then(|digits| usize::from_str_radix(str::from_utf8(digits).ok()?, 16).ok());
    let size = bytes.len().min(HEAD_BYTES + length.unwrap_or(0));
    Ok((unwrap(key, &bytes[..size])?, size))
}

fn checked<'a>(key: &str, bytes: &'a [u8]) -> Result<&'a [u8], BucketError> {
    match (bytes.split_at_checked(HEAD_BYTES), bytes.strip_prefix(b"ottla ")) {
        (Some((found, json)), _) if found == head(json).as_bytes() => Ok(json),
        // Not damage, which a leader might repair by writing over it.
        (_, Some([b'2'..=b'9', b' ', ..])) => Err(BucketError::Refused(format!(
            "the object {key} was written by a later version of Ottla"
        ))),
        _ => Err(BucketError::damaged(key, "its length or checksum is wrong")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_changed_or_missing_byte_goes_unnoticed() {
        let bytes = wrap(&[12, 34]);
        assert_eq!(unwrap::<Vec<i32>>("k", &bytes).unwrap(), [12, 34]);
        for position in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[position] ^= 1;
            assert!(unwrap::<Vec<i32>>("k", &changed).is_err());
            assert!(unwrap::<Vec<i32>>("k", &bytes[..position]).is_err());
        }
    }
}
