//! If two logs have an entry with the same index and term, they are equal up to that entry (Raft
//! paper, figure 3: log matching). By induction it is enough to compare each entry and the term of
//! its predecessor.

use std::collections::HashMap;

use ottla_coordinator::storage::wal_record::Entry;

use super::{Check, EntryDigest, Id, violation};

/// Every entry that any member ever logged, with its predecessor's term.
#[derive(Debug, Default)]
pub struct LogMatching {
    /// By index and term: the entry, its predecessor's term if known, and a member that logged it.
    seen: HashMap<(u64, u64), (EntryDigest, Option<u64>, Id)>,
}

impl LogMatching {
    /// Checks an appended entry. `previous` is the term of the entry before it, if the member has
    /// that one.
    pub fn appended(&mut self, member: Id, entry: &Entry, previous: Option<u64>) -> Check {
        let digest = EntryDigest::of(entry);
        let key = (entry.index, entry.term);
        let (known, known_previous, other) =
            *self.seen.entry(key).or_insert((digest, previous, member));
        if known != digest {
            let (index, term) = key;
            let what =
                format!("entry {index} of term {term} differs on the members {other} and {member}");
            return Err(violation("log_matching", what));
        }
        if let (Some(known), Some(previous)) = (known_previous, previous)
            && known != previous
        {
            let what = format!(
                "entry {} of term {} follows an entry of term {known} on member {other}, and one \
                 of term {previous} on member {member}",
                entry.index, entry.term
            );
            return Err(violation("log_matching", what));
        }
        if known_previous.is_none() {
            self.seen.insert(key, (digest, previous, member));
        }
        Ok(())
    }
}
