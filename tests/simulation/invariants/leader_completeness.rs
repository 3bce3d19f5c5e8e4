//! A new leader has every entry that was committed before (Raft paper, figure 3: leader
//! completeness).

use super::state_machine_safety::Committed;
use super::{Check, EntryDigest, Id, violation};

/// Checks that the new leader of `term` has every entry that was reported as committed in an
/// earlier term. `log` returns its entries after index `start`; those up to `start` are in its
/// snapshot and are not checked. Commits of later terms do not count: delayed votes can make a
/// member the leader of `term` when a later term has already begun.
pub fn check(
    member: Id,
    term: u64,
    committed: &Committed,
    start: u64,
    log: impl Fn(u64) -> Option<EntryDigest>,
) -> Check {
    let start = usize::try_from(start).unwrap_or(usize::MAX);
    // The committed entries begin at index 1 and have no gaps, so this begins at `start + 1`.
    for (index, digest) in committed.before(term).skip(start) {
        match log(index) {
            Some(found) if found == digest => {}
            found => {
                let what = format!(
                    "member {member} leads, but instead of the committed entry {index} {digest:?} \
                     it has {found:?}"
                );
                return Err(violation("leader_completeness", what));
            }
        }
    }
    Ok(())
}
