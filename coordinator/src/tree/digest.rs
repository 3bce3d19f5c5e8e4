//! The digest of a state: the sum of the hashes of all nodes and sessions. It does not depend on
//! their order, and a change only subtracts old hashes and adds new ones. Members compare digests
//! to detect diverging states. It protects against bugs, not against attacks.

use ottla_protocol::crc32c;

/// Hashes one node or session.
#[derive(Debug)]
pub struct Hasher(u64);

impl Hasher {
    pub fn new(name: &str) -> Self {
        let mut hasher = Self(0);
        hasher.add_text(name);
        hasher
    }

    pub fn add(&mut self, value: u64) {
        self.0 = mix(self.0.rotate_left(5) ^ value);
    }

    /// Adds a string and its length.
    pub(crate) fn add_text(&mut self, text: &str) {
        let crc = u64::from(crc32c::checksum(text.as_bytes()));
        self.add(crc | (text.len() as u64) << 32);
    }

    pub fn finish(self) -> u64 {
        self.0
    }
}

/// The finalizer of SplitMix64 (Steele, Lea, Flood 2014): every input bit affects every output bit.
fn mix(value: u64) -> u64 {
    let value = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}
