//! Acknowledgements, and the release of a member's locks.

use std::ops::RangeInclusive;

use ottla_machine::Now;
use ottla_protocol::ErrorCode;

use super::spans::Phase;
use super::{SharePartition, given_up, length};
use crate::refusal::Refusal;
use crate::state::DeliveryState;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcknowledgeType {
    /// The offset has no record.
    Gap,
    Accept,
    Release,
    Reject,
    /// Extends the lock (KIP-1222).
    Renew,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    pub offsets: RangeInclusive<i64>,
    pub kind: AcknowledgeType,
}

const fn invalid(message: &'static str) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, message)
}

const fn wrong_state(message: &'static str) -> Refusal {
    Refusal::new(ErrorCode::InvalidRecordState, message)
}

impl Acknowledgement {
    /// Validates the batches of one partition of a request: offsets, and one type for all of them
    /// or for each. `may_renew` is the request's `is_renew_ack`.
    pub fn parse<'a>(
        batches: impl Iterator<Item = (RangeInclusive<i64>, &'a [i8])>,
        may_renew: bool,
    ) -> Result<Vec<Self>, Refusal> {
        let mut parsed: Vec<Self> = Vec::new();
        for (offsets, types) in batches {
            let (mut first, last) = offsets.into_inner();
            let lowest = parsed.last().map_or(0, |previous| previous.offsets.end() + 1);
            if first < lowest || first > last || last == i64::MAX {
                return Err(invalid("Acknowledged offsets must ascend and must not overlap."));
            }
            let count = |types: &[i8]| i64::try_from(types.len()).unwrap_or(i64::MAX);
            if types.len() != 1 && count(types) != last - first + 1 {
                return Err(invalid("An acknowledgement needs one type, or one for each offset."));
            }
            for run in types.chunk_by(i8::eq) {
                let kind = match run.first() {
                    Some(0) => AcknowledgeType::Gap,
                    Some(1) => AcknowledgeType::Accept,
                    Some(2) => AcknowledgeType::Release,
                    Some(3) => AcknowledgeType::Reject,
                    Some(4) if may_renew => AcknowledgeType::Renew,
                    Some(4) => return Err(invalid("A renewal needs is_renew_ack.")),
                    _ => return Err(invalid("The acknowledgement type is unknown.")),
                };
                let end = if types.len() == 1 { last } else { first + count(run) - 1 };
                parsed.push(Self { offsets: first..=end, kind });
                first = end + 1;
            }
        }
        Ok(parsed)
    }
}

impl SharePartition {
    /// Applies all acknowledgements or none. Returns the number of the write that must be confirmed
    /// before the member is answered.
    pub fn acknowledge(
        &mut self,
        member_id: &str,
        acknowledgements: &[Acknowledgement],
        now: Now,
    ) -> Result<u64, Refusal> {
        let mut locked = Vec::with_capacity(acknowledgements.len());
        for Acknowledgement { offsets, kind } in acknowledgements {
            if *kind == AcknowledgeType::Renew && !self.config.renew_acknowledge_enable {
                return Err(wrong_state("The group has share.renew.acknowledge.enable=false."));
            }
            self.find_locked(member_id, offsets, |offsets| locked.push((offsets, *kind)))?;
        }
        let must_wait = locked.iter().any(|(_, kind)| *kind != AcknowledgeType::Renew);
        for (offsets, kind) in locked {
            self.apply(offsets, kind, now);
        }
        Ok(if must_wait { self.pending_write() } else { 0 })
    }

    /// Passes on the parts of `offsets` that the member has locked. Fails if it lacks a lock,
    /// except for records that are finished for good or deleted.
    fn find_locked(
        &self,
        member_id: &str,
        offsets: &RangeInclusive<i64>,
        mut found: impl FnMut(RangeInclusive<i64>),
    ) -> Result<(), Refusal> {
        let (first, last) = (*offsets.start(), *offsets.end());
        let mut needed = first.max(self.start_offset()).max(self.log_start_offset);
        if last >= self.frontier && needed < self.frontier {
            return Err(invalid("The acknowledgement reaches beyond the acquired records."));
        }
        for (at, span) in self.spans.overlapping(offsets.clone()) {
            if !span.is_locked_by(member_id) {
                continue;
            }
            if at <= needed {
                needed = needed.max(span.last_offset + 1);
            }
            found(at.max(first)..=span.last_offset.min(last));
        }
        if needed <= last {
            return Err(wrong_state(
                "The record is not acquired by this member. Its lock may have expired.",
            ));
        }
        Ok(())
    }

    fn apply(&mut self, offsets: RangeInclusive<i64>, kind: AcknowledgeType, now: Now) {
        let records = length(&offsets);
        let phase = match kind {
            AcknowledgeType::Gap => Phase::Finished(DeliveryState::Archived),
            AcknowledgeType::Accept => {
                self.counts.accepted += records;
                Phase::Finished(DeliveryState::Acknowledged)
            }
            AcknowledgeType::Reject => {
                self.counts.rejected += records;
                given_up(&self.config, true)
            }
            AcknowledgeType::Release => {
                self.counts.released += records;
                return self.fail_delivery(offsets, now);
            }
            AcknowledgeType::Renew => {
                self.counts.renewed += records;
                let renewed_ms = self.lock_deadline_ms(now);
                return self.spans.update(offsets, |_, span| {
                    if let Phase::Acquired { deadline_ms, .. } = &mut span.phase {
                        *deadline_ms = renewed_ms;
                    }
                });
            }
        };
        self.spans.update(offsets, |_, span| span.phase = phase.clone());
    }

    /// Releases all records of a member whose session has ended.
    pub fn release_all(&mut self, member_id: &str, now: Now) {
        for offsets in self.spans.locked_by(member_id) {
            self.apply(offsets, AcknowledgeType::Release, now);
        }
    }

    pub(super) fn lock_deadline_ms(&self, now: Now) -> u64 {
        let duration_ms = u64::try_from(self.config.record_lock_duration_ms).unwrap_or(0);
        now.monotonic_ms.saturating_add(duration_ms)
    }
}
