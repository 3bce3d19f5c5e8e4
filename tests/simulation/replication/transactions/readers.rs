//! What consumers of committed records see, and the invariants of transactions.

use super::*;

impl TransactionWorld {
    /// Consumers read on in all partitions.
    pub(super) fn read(&mut self) -> Result<(), BrokenInvariant> {
        for at in 0..DATA_PARTITIONS {
            let leader = &self.servers.partitions[at];
            let (from, end) = (self.read_until[at], leader.last_stable_offset());
            if end < from {
                let what = format!("partition {at} goes back from {from} to {end}");
                return fail("the last stable offset never goes back", what);
            }
            let values = leader.read_committed(from);
            self.read_until[at] = end;
            for value in values {
                self.saw(at, value)?;
            }
        }
        self.check_offset()
    }

    fn saw(&mut self, at: usize, value: RecordValue) -> Result<(), BrokenInvariant> {
        let RecordValue { transaction: id, number } = value;
        let transaction = &mut self.transactions[id];
        let what = || format!("partition {at} shows record {number} of transaction {id}");
        if !transaction.may_commit {
            return fail("aborted and open transactions are invisible", what());
        }
        if transaction.seen.range((at, number)..=(at, usize::MAX)).next().is_some() {
            return fail("records are in order, and none comes twice", what());
        }
        transaction.seen.insert((at, number));
        Ok(())
    }

    /// The offset that a consumer group would get now.
    fn check_offset(&self) -> Result<(), BrokenInvariant> {
        let leader = &self.servers.partitions[OFFSETS];
        if leader.high_watermark() < leader.end() {
            // The answer waits for the commit of everything that it may depend on.
            return Ok(());
        }
        let Some(offset) = leader.committed_offset() else { return Ok(()) };
        let transaction = usize::try_from(offset).ok().and_then(|id| self.transactions.get(id));
        match transaction.is_some_and(|transaction| transaction.may_commit) {
            true => Ok(()),
            false => {
                let what = format!("the group has the offset of transaction {offset}");
                fail("offsets take effect with their transaction", what)
            }
        }
    }

    /// Every transaction has ended, in the same way everywhere.
    pub(super) fn check_end(&mut self) -> Result<(), BrokenInvariant> {
        for listed in self.servers.coordinator.shard().list() {
            if !matches!(listed.state.name(), "Empty" | "CompleteCommit" | "CompleteAbort") {
                return fail("every transaction ends", format!("{listed:?}"));
            }
        }
        for (at, leader) in self.servers.partitions.iter().enumerate() {
            let (stable, end) = (leader.last_stable_offset(), leader.end());
            if stable < end {
                let what = format!("partition {at} is stable up to {stable} of {end}");
                return fail("every transaction ends", what);
            }
        }
        for (id, transaction) in self.transactions.iter().enumerate() {
            let is_committed = transaction.is_committed || !transaction.seen.is_empty();
            if is_committed && transaction.seen != transaction.records {
                let what = format!("transaction {id}: {transaction:?}");
                return fail("a transaction commits as a whole", what);
            }
        }
        let is_committed =
            |value: &RecordValue| !self.transactions[value.transaction].seen.is_empty();
        let offsets = &self.servers.partitions[OFFSETS];
        // A transaction commits its own number as the offset, so the group must have that of the
        // last committed one in the log.
        let last = offsets.values().filter(is_committed).last();
        let (expected, found) =
            (last.map(|value| value.transaction as i64), offsets.committed_offset());
        if expected != found {
            let what = format!("the group has {found:?}, not {expected:?}");
            return fail("offsets take effect with their transaction", what);
        }
        // Whatever happened, the next producer can begin.
        for id in clients::IDS {
            if let Err(code) = self.servers.init(id, None) {
                return fail("every transactional id can be used again", format!("{id}: {code}"));
            }
        }
        Ok(())
    }
}

fn fail(invariant: &'static str, what: String) -> Result<(), BrokenInvariant> {
    Err(BrokenInvariant { invariant, what })
}
