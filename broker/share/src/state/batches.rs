//! The stored batches of a share partition, and how new ones are combined with them.

/// The state of a stored record. That a record is acquired is never stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DeliveryState {
    Available = 0,
    Acknowledged = 2,
    /// Its dead letter is being written (KIP-1191).
    Archiving = 3,
    Archived = 4,
}

impl DeliveryState {
    /// Any other number counts as available, so that no record is lost.
    pub fn from_id(id: i8) -> Self {
        match id {
            2 => Self::Acknowledged,
            3 => Self::Archiving,
            4 => Self::Archived,
            _ => Self::Available,
        }
    }

    pub fn is_finished(self) -> bool {
        matches!(self, Self::Acknowledged | Self::Archived)
    }
}

/// Consecutive offsets in the same state. Unrelated to the record batches of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateBatch {
    pub first_offset: i64,
    pub last_offset: i64,
    pub state: DeliveryState,
    pub delivery_count: i16,
    /// Ottla's own: the earliest time of the next delivery, in milliseconds since 1970, or 0.
    pub not_before_ms: i64,
}

impl StateBatch {
    /// Where batches overlap, the higher rank wins, as in Kafka. A record's rank only rises.
    fn rank(&self) -> (i16, DeliveryState, i64) {
        (self.delivery_count, self.state, self.not_before_ms)
    }
}

/// Appends a batch that follows the others, and merges it with an equal neighbor.
pub(crate) fn push(batches: &mut Vec<StateBatch>, batch: StateBatch) {
    match batches.last_mut() {
        Some(last) if last.last_offset + 1 == batch.first_offset && last.rank() == batch.rank() => {
            last.last_offset = batch.last_offset;
        }
        _ => batches.push(batch),
    }
}

/// `stored` is ascending and without overlaps, and so is the result. `new` may be in any order.
pub(super) fn combine(mut stored: Vec<StateBatch>, new: &[StateBatch]) -> Vec<StateBatch> {
    let is_valid = |it: &StateBatch| it.first_offset <= it.last_offset && it.last_offset < i64::MAX;
    let new: Vec<StateBatch> = new.iter().copied().filter(is_valid).collect();
    for ascending in new.chunk_by(|one, next| one.last_offset < next.first_offset) {
        stored = overlay(&stored, ascending);
    }
    stored
}

/// Merges two lists, each ascending and without overlaps.
fn overlay(stored: &[StateBatch], new: &[StateBatch]) -> Vec<StateBatch> {
    let mut merged = Vec::with_capacity(stored.len() + new.len());
    let mut lists = [stored, new];
    let mut next = i64::MIN;
    loop {
        let fronts = lists.map(<[StateBatch]>::first);
        let fronts = || fronts.into_iter().flatten();
        let Some(lowest) = fronts().map(|batch| batch.first_offset).min() else { return merged };
        let first_offset = lowest.max(next);
        // The piece ends where a batch ends, or before the other one begins.
        let border = |batch: &StateBatch| match batch.first_offset > first_offset {
            true => batch.first_offset - 1,
            false => batch.last_offset,
        };
        let last_offset = fronts().map(border).min().unwrap_or(first_offset);
        let covering = fronts().filter(|batch| batch.first_offset <= first_offset);
        if let Some(winner) = covering.max_by_key(|batch| batch.rank()) {
            push(&mut merged, StateBatch { first_offset, last_offset, ..*winner });
        }
        next = last_offset + 1;
        for list in &mut lists {
            if let Some((_, rest)) = list.split_first().filter(|(it, _)| it.last_offset < next) {
                *list = rest;
            }
        }
    }
}

/// Drops what lies below the start offset, and the finished batches below the frontier.
pub(super) fn trim(batches: &mut Vec<StateBatch>, start_offset: i64, frontier: i64) {
    batches.retain_mut(|batch| {
        let from =
            if batch.state.is_finished() { frontier.max(start_offset) } else { start_offset };
        batch.first_offset = batch.first_offset.max(from);
        batch.first_offset <= batch.last_offset
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_offset_gets_the_highest_rank_that_was_written_for_it() {
        for seed in 0..300 {
            let mut random = fastrand::Rng::with_seed(seed);
            let (mut stored, mut expected) = (Vec::new(), [None; 40]);
            for _ in 0..5 {
                let batch = |_| StateBatch {
                    first_offset: random.i64(0..40),
                    last_offset: random.i64(0..40),
                    state: DeliveryState::from_id(random.i8(0..5)),
                    delivery_count: random.i16(1..3),
                    not_before_ms: 0,
                };
                let new: Vec<StateBatch> = (0..3).map(batch).collect();
                for (offset, rank) in (0..).zip(&mut expected) {
                    *rank = new.iter().filter_map(|it| rank_at(it, offset)).chain(*rank).max();
                }
                stored = combine(stored, &new);
            }
            for (offset, rank) in (0..).zip(expected) {
                let found: Vec<_> = stored.iter().filter_map(|it| rank_at(it, offset)).collect();
                assert_eq!(found, Vec::from_iter(rank), "seed {seed}, offset {offset}");
            }
            let is_apart = |one: &StateBatch, next: &StateBatch| {
                one.last_offset + i64::from(one.rank() == next.rank()) < next.first_offset
            };
            assert!(stored.is_sorted_by(is_apart), "seed {seed}");
        }
    }

    fn rank_at(batch: &StateBatch, offset: i64) -> Option<(i16, DeliveryState, i64)> {
        (batch.first_offset..=batch.last_offset).contains(&offset).then(|| batch.rank())
    }
}
