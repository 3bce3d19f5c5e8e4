//! CRC-32C (Castagnoli), the checksum of record batches and of everything else that Ottla stores.

use crc_fast::{CrcAlgorithm, Digest};

/// The generator polynomial without x^32. As in a CRC itself, bit 31 is the coefficient of x^0.
const POLYNOMIAL: u32 = 0x82f6_3b78;
const X_TO_THE_0: u32 = 1 << 31;
const X_TO_THE_8: u32 = X_TO_THE_0 >> 8;

pub fn checksum(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

/// The checksum of the bytes whose checksum is `before`, followed by `bytes`.
pub fn append(before: u32, bytes: &[u8]) -> u32 {
    // A checksum is the inverted state of its computation.
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, u64::from(!before));
    digest.update(bytes);
    u32::try_from(digest.finalize()).unwrap_or_default()
}

/// The checksum of two pieces together, from their checksums and the length of the second.
///
/// It is `first * x^(8 * length) + second`, modulo the generator. `crc_fast` has this too, but
/// builds matrices on each call, and topics with `LogAppendTime` need it for every batch.
pub fn combine(first: u32, second: u32, second_length: usize) -> u32 {
    let (mut shifted, mut power, mut length) = (first, X_TO_THE_8, second_length);
    while length > 0 {
        if length & 1 == 1 {
            shifted = multiply(shifted, power);
        }
        power = multiply(power, power);
        length >>= 1;
    }
    shifted ^ second
}

/// The product of two polynomials, modulo the generator.
fn multiply(left: u32, mut right: u32) -> u32 {
    let mut product = 0;
    for degree in 0..u32::BITS {
        if left & (X_TO_THE_0 >> degree) != 0 {
            product ^= right;
        }
        // Multiplies by x.
        right = (right >> 1) ^ if right & 1 == 1 { POLYNOMIAL } else { 0 };
    }
    product
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checksum_is_castagnolis() {
        assert_eq!(checksum(b""), 0);
        assert_eq!(checksum(b"123456789"), 0xe306_9283);
    }

    #[test]
    fn pieces_give_the_checksum_of_the_whole() {
        let bytes: Vec<u8> = (0..70_000_u32).map(|at| (at % 251) as u8).collect();
        for length in [0, 1, 7, 255, 256, 257, 1_000, 70_000] {
            let whole = &bytes[..length];
            for cut in [0, length / 3, length] {
                let (first, second) = whole.split_at(cut);
                assert_eq!(append(checksum(first), second), checksum(whole), "{cut} of {length}");
                let combined = combine(checksum(first), checksum(second), second.len());
                assert_eq!(combined, checksum(whole), "{cut} of {length}");
            }
        }
    }
}
