//! What is left to do about a log's lost records: a lost end that the broker has to report, and
//! the transactions whose markers may have been in a gap. Without its marker, a transaction would
//! get the outcome of its producer's next one, so `read_committed` consumers wait meanwhile.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use ottla_common::cluster_tree::InterruptedTransaction;
use parking_lot::Mutex;

use crate::error::StorageError;
use crate::formats::checkpoints::OffsetRange;
use crate::formats::unresolved_losses::UnresolvedLosses;
use crate::log::Log;
use crate::log::placeholders::find_placeholder;
use crate::log::writer::LogWriter;
use crate::offsets::LogOffsets;

#[derive(Debug)]
pub(crate) struct Unresolved {
    /// Changed under the writer's lock, after its file.
    losses: Mutex<UnresolvedLosses>,
    /// These two spare fetches the lock. The log has transactions, and gaps that are not examined.
    may_lack_markers: AtomicBool,
    /// Where the first pending transaction begins; `i64::MAX` if there is none.
    first_pending_offset: AtomicI64,
}

impl Unresolved {
    pub(crate) fn new(losses: UnresolvedLosses, has_transactions: bool) -> Self {
        let unresolved = Self {
            losses: Mutex::default(),
            may_lack_markers: AtomicBool::new(false),
            first_pending_offset: AtomicI64::new(i64::MAX),
        };
        unresolved.set(losses, has_transactions);
        unresolved
    }

    fn set(&self, losses: UnresolvedLosses, has_transactions: bool) {
        // In this order, so that a gap is never examined before its transactions hold readers back.
        let first = losses.pending.iter().map(|pending| pending.offsets.start).min();
        self.first_pending_offset.store(first.unwrap_or(i64::MAX), Ordering::SeqCst);
        let may_lack_markers = has_transactions && !losses.unexamined.is_empty();
        self.may_lack_markers.store(may_lack_markers, Ordering::SeqCst);
        *self.losses.lock() = losses;
    }
}

#[derive(Clone, Copy)]
pub struct LogLosses<'a> {
    log: &'a Log,
}

impl<'a> LogLosses<'a> {
    pub(super) fn of(log: &'a Log) -> Self {
        Self { log }
    }

    fn state(&self) -> &Unresolved {
        &self.log.damage.unresolved
    }

    pub(crate) fn get(&self) -> UnresolvedLosses {
        self.state().losses.lock().clone()
    }

    pub(crate) fn change(
        &self,
        writer: &mut LogWriter,
        change: impl FnOnce(&mut UnresolvedLosses),
    ) -> Result<(), StorageError> {
        let mut changed = self.get();
        change(&mut changed);
        if changed != *self.state().losses.lock() {
            changed.write(self.log.folder.file_system(), self.log.folder())?;
            self.state().set(changed, writer.producers().has_transactions());
        }
        Ok(())
    }

    pub(in crate::log) fn note_truncation(
        &self,
        writer: &mut LogWriter,
    ) -> Result<(), StorageError> {
        self.change(writer, |losses| losses.reopen_behind(self.log.log_end_offset()))
    }

    /// For a log that begins to lead: new records will take the offsets behind its end, and the
    /// bucket may have replaced its start.
    pub fn forget_outside(&self) -> Result<(), StorageError> {
        let LogOffsets { start, end, .. } = self.log.offsets();
        if !self.has_open_questions() {
            return Ok(());
        }
        self.change(&mut *self.log.writer()?, |losses| {
            losses.pending.retain(|known| start < known.gap.start && known.gap.end <= end);
            losses.unexamined.retain(|known| start < known.offsets.end);
            losses.rewritten_gap.take_if(|first| !(start + 1..end).contains(first));
            self.settle_supplied(losses);
        })
    }

    /// Where a replica or the bucket has supplied the batches, they say how transactions ended.
    fn settle_supplied(&self, losses: &mut UnresolvedLosses) {
        let (end, rewritten) = (self.log.log_end_offset(), losses.rewritten_gap);
        let is_supplied = |pending: &mut InterruptedTransaction| {
            let gap = OffsetRange { first: pending.gap.start, next: pending.gap.end };
            gap.next <= end
                && rewritten != Some(gap.first)
                && matches!(find_placeholder(self.log, gap), Ok(None))
        };
        losses.settled.extend(losses.pending.extract_if(.., is_supplied));
    }

    /// Whether the transaction needs no decision, because the log has the batches of its gap.
    pub fn is_supplied(&self, transaction: &InterruptedTransaction) -> bool {
        let losses = self.state().losses.lock();
        losses.settled.iter().any(|known| known.is_same(transaction) && known.outcome.is_none())
    }

    /// The missing offsets, with those that markers have taken since. The lost markers may have
    /// been anywhere in a gap, unless they fill it.
    pub fn lost_offsets(&self) -> Vec<OffsetRange> {
        let (mut missing, losses) = (self.log.damage().missing_offsets(), self.get());
        for range in missing.iter_mut().filter(|range| range.first < range.next) {
            let mut gaps = losses.pending.iter().chain(&losses.settled).map(|it| &it.gap);
            let whole = gaps.find(|gap| gap.start == range.first);
            range.next = whole.map_or(range.next, |gap| gap.end.max(range.next));
        }
        missing
    }

    pub(in crate::log) fn may_lack_markers(&self) -> bool {
        self.state().may_lack_markers.load(Ordering::SeqCst)
    }

    pub(in crate::log) fn first_pending_offset(&self) -> i64 {
        self.state().first_pending_offset.load(Ordering::SeqCst)
    }

    /// Whether a replay of the log might give a transaction the wrong outcome.
    pub fn has_uncertain_transactions(&self) -> bool {
        self.may_lack_markers() || self.first_pending_offset() < i64::MAX
    }

    pub(super) fn is_empty(&self) -> bool {
        *self.state().losses.lock() == UnresolvedLosses::default()
    }

    pub(super) fn has_open_questions(&self) -> bool {
        let losses = self.state().losses.lock();
        !losses.unexamined.is_empty() || !losses.pending.is_empty()
    }

    /// Whether [`resolve_transactions`](crate::repair::resolve_transactions) has work that waits
    /// for no operator. It may turn lost offsets into markers.
    pub fn can_be_resolved(&self) -> bool {
        let (offsets, losses) = (self.log.offsets(), self.state().losses.lock());
        let is_due = |one: &InterruptedTransaction| {
            let mut same_gap = losses.pending.iter().filter(|other| other.gap == one.gap);
            one.gap.start <= offsets.start
                || one.gap.end <= offsets.end && same_gap.all(|other| other.outcome.is_some())
        };
        !losses.unexamined.is_empty() || losses.pending.iter().any(is_due)
    }

    /// The transactions that wait for an operator, in the order of their gaps.
    pub fn undecided(&self) -> Vec<InterruptedTransaction> {
        let losses = self.state().losses.lock();
        losses.pending.iter().filter(|pending| pending.outcome.is_none()).cloned().collect()
    }

    /// The transactions that the other replicas have to know of.
    pub fn transactions(&self) -> Vec<InterruptedTransaction> {
        let losses = self.state().losses.lock();
        let decided = losses.settled.iter().filter(|settled| settled.needs_marker());
        losses.pending.iter().chain(decided).cloned().collect()
    }

    /// Whether [`LogLosses::learn`] would change anything. Does not wait for the disk.
    pub fn has_news(&self, transactions: &[InterruptedTransaction]) -> bool {
        let mut losses = self.get();
        self.add(&mut losses, transactions);
        losses != *self.state().losses.lock()
    }

    /// Takes the transactions that other replicas have found, and the outcomes that operators gave.
    pub fn learn(&self, transactions: &[InterruptedTransaction]) -> Result<(), StorageError> {
        self.change(&mut *self.log.writer()?, |losses| {
            self.add(losses, transactions);
            self.settle_supplied(losses);
        })
    }

    fn add(&self, losses: &mut UnresolvedLosses, transactions: &[InterruptedTransaction]) {
        let offsets = self.log.offsets();
        for new in transactions {
            let is_in_log = offsets.start < new.gap.start && new.gap.end <= offsets.end;
            if !is_in_log || losses.settled.iter().any(|settled| settled.is_same(new)) {
                continue;
            }
            match losses.pending.iter_mut().find(|pending| pending.is_same(new)) {
                Some(pending) => pending.outcome = pending.outcome.or(new.outcome),
                None => losses.pending.push(new.clone()),
            }
        }
    }

    /// The offset from which the log may have lost acknowledged records, until that is reported.
    pub fn lost_end(&self) -> Option<i64> {
        self.state().losses.lock().lost_end
    }

    /// For a log that is an older copy of itself.
    pub fn note_lost_end(&self) -> Result<(), StorageError> {
        let end = self.log.log_end_offset();
        self.change(&mut *self.log.writer()?, |losses| losses.note_lost_end(end))
    }

    pub fn forget_lost_end(&self) -> Result<(), StorageError> {
        self.change(&mut *self.log.writer()?, |losses| {
            (losses.lost_end, losses.has_reserved_markers) = (None, false);
        })
    }
}
