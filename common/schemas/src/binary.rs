//! Variable-length integers and runs of bytes, as Avro, Protobuf and the framing have them.

use super::errors::PayloadError;

/// The part of a payload that has not been read yet.
#[derive(Clone, Copy)]
pub(super) struct Input<'a>(pub(super) &'a [u8]);

impl<'a> Input<'a> {
    #[inline]
    pub(super) fn varint(&mut self) -> Result<u64, PayloadError> {
        let mut value = 0;
        for (index, byte) in self.0.iter().take(10).enumerate() {
            value |= u64::from(byte & 0x7f) << (7 * index);
            if *byte < 0x80 {
                if index == 9 && *byte > 1 {
                    break;
                }
                self.0 = &self.0[index + 1..];
                return Ok(value);
            }
        }
        Err(PayloadError::new(if self.0.len() < 10 {
            "the data ends too early"
        } else {
            "an integer has more than 64 bits"
        }))
    }

    #[inline]
    pub(super) fn zigzag(&mut self) -> Result<i64, PayloadError> {
        self.varint().map(from_zigzag)
    }

    #[inline]
    pub(super) fn take(&mut self, length: u64) -> Result<&'a [u8], PayloadError> {
        let split = usize::try_from(length).ok().and_then(|at| self.0.split_at_checked(at));
        let Some((taken, rest)) = split else { return Err(self.too_short(length)) };
        self.0 = rest;
        Ok(taken)
    }

    /// A little-endian integer of up to eight bytes.
    #[inline]
    pub(super) fn fixed(&mut self, length: u64) -> Result<u64, PayloadError> {
        Ok(self.take(length)?.iter().rev().fold(0, |value, byte| value << 8 | u64::from(*byte)))
    }

    #[cold]
    fn too_short(&self, length: u64) -> PayloadError {
        let left = self.0.len();
        PayloadError::new(format!("the data ends too early: {left} of {length} bytes are there"))
    }
}

pub(super) fn from_zigzag(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}

pub(super) fn to_zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

pub(super) fn write_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

pub(super) fn write_zigzag(out: &mut Vec<u8>, value: i64) {
    write_varint(out, to_zigzag(value));
}

#[inline]
pub(super) fn utf8(bytes: &[u8]) -> Result<&str, PayloadError> {
    std::str::from_utf8(bytes).map_err(|_| PayloadError::new("the text is not UTF-8"))
}
