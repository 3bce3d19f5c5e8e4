//! Recent digests of the state. Members are compared at zxids that they have in common, while they
//! continue to apply commands.

use std::collections::VecDeque;

use ottla_common::coordination::protocol::admin::StateDigest;
use ottla_common::types::Zxid;

/// Digests at multiples of this zxid are kept longer.
const STRIDE: i64 = 1_024;

/// How many digests of each kind are kept. Members less than a quarter of a million commands apart
/// have some in common.
const DIGESTS_MAX: usize = 256;

/// The digests of the newest states, and of every 1,024th state before them.
#[derive(Debug, Default)]
pub(crate) struct DigestHistory {
    last: VecDeque<StateDigest>,
    strides: VecDeque<StateDigest>,
}

impl DigestHistory {
    /// Adds the digest of the state at a zxid.
    pub(crate) fn push(&mut self, zxid: Zxid, digest: u64) {
        let state = StateDigest { zxid, digest };
        if zxid.0 % STRIDE == 0 {
            keep(&mut self.strides, state);
        }
        keep(&mut self.last, state);
    }

    /// All kept digests, oldest first.
    pub(crate) fn get(&self) -> Vec<StateDigest> {
        let mut states: Vec<_> = self.strides.iter().chain(&self.last).copied().collect();
        states.sort_by_key(|state| state.zxid);
        states.dedup();
        states
    }
}

fn keep(states: &mut VecDeque<StateDigest>, state: StateDigest) {
    if states.len() >= DIGESTS_MAX {
        states.pop_front();
    }
    states.push_back(state);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_that_are_far_apart_have_states_in_common() {
        let mut ahead = DigestHistory::default();
        let mut behind = DigestHistory::default();
        for zxid in 1..=300_000 {
            ahead.push(Zxid(zxid), zxid.unsigned_abs());
            if zxid <= 100_000 {
                behind.push(Zxid(zxid), zxid.unsigned_abs());
            }
        }
        let (ahead, behind) = (ahead.get(), behind.get());
        assert!(ahead.len() <= 2 * DIGESTS_MAX && ahead.is_sorted_by_key(|state| state.zxid));
        assert_eq!(ahead.last().map(|state| state.zxid), Some(Zxid(300_000)));
        let common = behind.iter().filter(|state| ahead.contains(state)).count();
        assert!(common > 50, "{common}");
    }
}
