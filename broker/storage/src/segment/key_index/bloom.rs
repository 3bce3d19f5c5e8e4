//! Blocked Bloom filters. All bits of a key lie in one block of 64 bytes, which ends in a checksum,
//! so a probe is one small read.

use ottla_protocol::crc32c;

pub(super) const BLOCK_BYTES: usize = 64;
const BITS_BYTES: usize = 60;
const BITS: u64 = BITS_BYTES as u64 * 8;

/// The bits that a key sets.
const PROBES: usize = 8;

/// About 1 % of the probes for an absent key succeed.
pub(super) const GROUP_KEYS_PER_BLOCK: usize = 46;
/// About 0.1 % do. With the group's filter, a key takes 3.6 bytes.
pub(super) const CHUNK_KEYS_PER_BLOCK: usize = 29;

pub(super) fn blocks_for(keys: usize, keys_per_block: usize) -> u32 {
    u32::try_from(keys.div_ceil(keys_per_block).max(1)).unwrap_or(u32::MAX)
}

pub(super) fn block_of(hash: u64, blocks: u32) -> u32 {
    u32::try_from(((hash >> 32) * u64::from(blocks)) >> 32).unwrap_or(0)
}

/// The byte and the mask of each of a key's bits.
fn bits_of(hash: u64) -> impl Iterator<Item = (usize, u8)> {
    let mut state = hash;
    (0..PROBES).map(move |_| {
        state = state.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(1);
        let bit = ((state >> 32) * BITS) >> 32;
        (usize::try_from(bit / 8).unwrap_or(0), 1 << (bit % 8))
    })
}

/// `seed` and `number` keep a block from passing for another one.
fn checksum(bits: &[u8], seed: u32, number: u32) -> [u8; 4] {
    crc32c::append(seed ^ number, bits).to_be_bytes()
}

/// Appends a filter of `blocks` blocks to `out`.
pub(super) fn write(out: &mut Vec<u8>, hashes: &[u64], blocks: u32, seed: u32) {
    let mut filter = vec![[0; BLOCK_BYTES]; blocks as usize];
    for &hash in hashes {
        let Some(block) = filter.get_mut(block_of(hash, blocks) as usize) else { continue };
        for (index, mask) in bits_of(hash) {
            if let Some(byte) = block.get_mut(index) {
                *byte |= mask;
            }
        }
    }
    for (number, block) in (0..).zip(&mut filter) {
        let (bits, sum) = block.split_at_mut(BITS_BYTES);
        sum.copy_from_slice(&checksum(bits, seed, number));
    }
    out.extend_from_slice(filter.as_flattened());
}

/// Whether the key may be in the filter; `None` if the block is damaged.
pub(super) fn contains(
    block: &[u8; BLOCK_BYTES],
    seed: u32,
    number: u32,
    hash: u64,
) -> Option<bool> {
    let (bits, sum) = block.split_at(BITS_BYTES);
    let is_set = |(index, mask): (usize, u8)| bits.get(index).is_some_and(|byte| byte & mask != 0);
    (sum == checksum(bits, seed, number)).then(|| bits_of(hash).all(is_set))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_is_found_and_few_others() {
        let mut random = fastrand::Rng::with_seed(1);
        let hashes: Vec<u64> = (0..10_000).map(|_| random.u64(..)).collect();
        for (keys_per_block, false_max) in [(GROUP_KEYS_PER_BLOCK, 750), (CHUNK_KEYS_PER_BLOCK, 75)]
        {
            let (blocks, mut filter) = (blocks_for(hashes.len(), keys_per_block), Vec::new());
            write(&mut filter, &hashes, blocks, 7);
            let probe = |hash, seed| {
                let number = block_of(hash, blocks);
                contains(&filter.as_chunks().0[number as usize], seed, number, hash)
            };
            assert!(hashes.iter().all(|hash| probe(*hash, 7) == Some(true)));
            let wrong = (0..50_000).filter(|_| probe(random.u64(..), 7).unwrap()).count();
            assert!(wrong < false_max, "{wrong} false hits with {keys_per_block} keys a block");
            assert_eq!(probe(hashes[0], 8), None);
        }
    }
}
