//! Reads the directories of tails, and continues a manifest with their pieces.

use std::collections::{BTreeSet, HashMap, HashSet};

use crate::bucket::{Bucket, try_each};
use crate::error::BucketError;
use crate::format::manifest::Manifest;
use crate::format::tail::{BackedUp, Behind, TailDirectory, TailEntry};
use crate::limits::REQUESTS_AT_ONCE;
use crate::names::{PartitionKey, TAILS, TailName};
use crate::store::{Call, Listed};

#[derive(Clone, Debug)]
pub struct Tail {
    pub key: String,
    pub bytes: u64,
    pub name: TailName,
    pub directory: TailDirectory,
}

/// The oldest first.
pub async fn list(bucket: &Bucket) -> Result<Vec<(Listed, TailName)>, BucketError> {
    let listed = bucket.list(TAILS).await?.into_iter();
    Ok(listed.filter_map(|object| TailName::of(&object.key).map(|name| (object, name))).collect())
}

/// The tails that could be read, and what is wrong with the others. One that has been deleted since
/// it was listed is neither.
///
/// Each round repeats all promises and settings. Only the newest are kept, to bound the memory.
pub async fn load(
    bucket: &Bucket,
    mut names: Vec<(Listed, TailName)>,
) -> Result<(Vec<Tail>, Vec<BucketError>), BucketError> {
    let (mut tails, mut damaged) = (Vec::new(), Vec::new());
    let mut newest = Newest::default();
    while !names.is_empty() {
        let mut jobs: Vec<Call<'_, Result<Tail, BucketError>>> = Vec::new();
        let from = names.len().saturating_sub(4 * REQUESTS_AT_ONCE);
        for (Listed { key, bytes }, name) in names.drain(from..).rev() {
            jobs.push(Box::pin(async move {
                match bucket.load(&key, Some(0..name.directory_bytes)).await {
                    Err(error) if error.is_loss() => Ok(Err(error)),
                    directory => Ok(Ok(Tail { key, bytes, name, directory: directory? })),
                }
            }));
        }
        for loaded in try_each(jobs).await? {
            match loaded {
                Ok(tail) => tails.push(newest.without_outdated(tail)),
                Err(BucketError::Missing(_)) => {}
                Err(error) => damaged.push(error),
            }
        }
    }
    tails.reverse();
    Ok((tails, damaged))
}

/// What later tails have said.
#[derive(Default)]
struct Newest {
    /// The leader epoch and the time of each partition's promise.
    promises: HashMap<PartitionKey, (i32, Option<i64>)>,
    /// By broker and incarnation.
    settings: HashSet<(i32, u32)>,
}

impl Newest {
    fn without_outdated(&mut self, mut tail: Tail) -> Tail {
        let TailDirectory { incarnation, complete_at_ms, led, settings, .. } = &mut tail.directory;
        settings.take_if(|_| !self.settings.insert((tail.name.broker_id, *incarnation)));
        led.retain(|&topic_id, partitions| {
            partitions.retain(|&BackedUp(partition, leader_epoch, _)| {
                let own = (leader_epoch, *complete_at_ms);
                let best = self.promises.entry(PartitionKey { topic_id, partition }).or_insert(own);
                *best = own.max(*best);
                *best == own
            });
            !partitions.is_empty()
        });
        tail
    }
}

pub type TailPieces<'a> = Vec<(&'a Tail, &'a TailEntry)>;

pub fn by_partition(tails: &[Tail]) -> HashMap<PartitionKey, TailPieces<'_>> {
    let mut pieces: HashMap<_, Vec<_>> = HashMap::new();
    for tail in tails {
        for entry in &tail.directory.entries {
            pieces.entry(entry.key()).or_default().push((tail, entry));
        }
    }
    pieces
}

/// The size of one of a partition's tails, or of an object in the sorted listing of its own.
pub(crate) fn size_of(pieces: &[(&Tail, &TailEntry)], own: &[Listed], key: &str) -> Option<u64> {
    match own.binary_search_by(|object| object.key.as_str().cmp(key)) {
        Ok(place) => Some(own[place].bytes),
        Err(_) => pieces.iter().find(|(tail, _)| tail.key == key).map(|(tail, _)| tail.bytes),
    }
}

/// What the last leader of a partition has said about its backup, in its last round. Only this
/// shows that the newest tail with records is lost, or all objects of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Promise {
    pub leader_epoch: i32,
    pub round_at_ms: i64,
    /// The bucket had the records before it.
    pub end_offset: i64,
    pub behind: Option<Behind>,
}

impl Promise {
    /// The offset that a manifest with its tails has to reach. An unclean election or a restore
    /// may have given up the promised records.
    pub fn due_end(&self, manifest: &Manifest) -> i64 {
        if self.leader_epoch >= manifest.unclean_epoch { self.end_offset } else { 0 }
    }

    /// The partition had records up to here.
    pub fn known_end(&self) -> i64 {
        self.behind.map_or(self.end_offset, |behind| behind.high_watermark)
    }

    /// A time at which no record from `end_offset` on was committed.
    pub fn complete_at_ms(&self, end_offset: i64) -> Option<i64> {
        match self.behind.filter(|behind| behind.high_watermark > end_offset) {
            _ if self.end_offset > end_offset => None,
            Some(behind) => behind.complete_at_ms,
            None => Some(self.round_at_ms),
        }
    }
}

pub fn promises(tails: &[Tail]) -> HashMap<PartitionKey, Promise> {
    let mut newest: HashMap<PartitionKey, Promise> = HashMap::new();
    for Tail { directory, .. } in tails {
        let Some(round_at_ms) = directory.complete_at_ms else { continue };
        let lags: HashMap<_, _> =
            directory.behind.iter().map(|it| ((it.topic_id, it.partition), *it)).collect();
        for (&topic_id, partitions) in &directory.led {
            for &BackedUp(partition, leader_epoch, end_offset) in partitions {
                let behind = lags.get(&(topic_id, partition)).copied();
                let promise = Promise { leader_epoch, round_at_ms, end_offset, behind };
                let known = newest.entry(PartitionKey { topic_id, partition }).or_insert(promise);
                if (leader_epoch, round_at_ms) > (known.leader_epoch, known.round_at_ms) {
                    *known = promise;
                }
            }
        }
    }
    newest
}

/// The last unclean election that any of them knows or shows. A leader that has begun to write
/// where an earlier one had uploaded records has given those up, however it was elected.
pub(crate) fn unclean_epoch(manifest: &Manifest, pieces: &[(&Tail, &TailEntry)]) -> i32 {
    let entries = pieces.iter().map(|(_, entry)| *entry);
    let mut ends = HashMap::new();
    for entry in entries.clone() {
        let end = ends.entry(entry.leader_epoch).or_insert(0);
        *end = entry.piece.end_offset.max(*end);
    }
    let starts = entries.clone().flat_map(|entry| &entry.piece.epochs).chain(&manifest.epochs);
    let starts: BTreeSet<_> = starts.map(|start| (start.epoch, start.offset)).collect();
    let mut last = entries.map(|entry| entry.unclean_epoch).fold(manifest.unclean_epoch, i32::max);
    for (epoch, offset) in starts {
        // What was given up before is no evidence.
        if ends.iter().any(|(writer, end)| (last..epoch).contains(writer) && *end > offset) {
            last = epoch;
        }
    }
    last
}

/// Appends the pieces that continue the manifest. All leaders since the last unclean election have
/// uploaded the same records, so any of their pieces will do. Returns the highest offset in these
/// pieces, which is beyond the new end if one in between is lost.
pub fn extend(manifest: &mut Manifest, pieces: &[(&Tail, &TailEntry)]) -> i64 {
    let unclean_epoch = unclean_epoch(manifest, pieces);
    let mut pieces = pieces.to_vec();
    pieces.retain(|(_, entry)| entry.leader_epoch >= unclean_epoch);
    pieces.sort_by_key(|(_, entry)| entry.piece.base_offset);
    for (_, entry) in &pieces {
        manifest.advance_start(entry.log_start_offset);
    }
    for (tail, TailEntry { piece, position, .. }) in &pieces {
        if (piece.base_offset..piece.end_offset).contains(&manifest.end_offset) {
            let position = tail.name.directory_bytes + position;
            manifest.push(&tail.key, position, piece, tail.name.written_at_ms);
        }
    }
    pieces.iter().map(|(_, entry)| entry.piece.end_offset).fold(manifest.end_offset, i64::max)
}

#[cfg(test)]
mod tests {
    use ottla_common::types::Uuid;

    use super::*;
    use crate::format::piece::{EpochStart, PieceSummary};

    const KEY: PartitionKey = PartitionKey { topic_id: Uuid([7; 16]), partition: 0 };

    fn round(broker_id: i32, at_ms: i64, led: &[BackedUp]) -> Tail {
        let directory = TailDirectory {
            complete_at_ms: Some(at_ms),
            led: [(KEY.topic_id, led.to_vec())].into(),
            ..TailDirectory::default()
        };
        let name = TailName { written_at_ms: at_ms, broker_id, directory_bytes: 0 };
        let directory = crate::format::unwrap("tail", &crate::format::wrap(&directory)).unwrap();
        Tail { key: name.key(0), bytes: 0, name, directory }
    }

    #[test]
    fn a_later_leader_s_records_replace_those_at_the_same_offsets() {
        let tail = round(1, 0, &[]);
        let entry = |leader_epoch: i32, starts: &[(i32, i64)], end_offset: i64| {
            let epochs = starts.iter().map(|&(epoch, offset)| EpochStart { epoch, offset });
            let piece = PieceSummary { end_offset, epochs: epochs.collect(), ..Default::default() };
            TailEntry { leader_epoch, unclean_epoch: -1, piece, ..TailEntry::default() }
        };
        let earlier = entry(0, &[(0, 0)], 50);
        for (later, end) in [(entry(2, &[(0, 0), (2, 40)], 45), 45), (entry(2, &[(0, 0)], 45), 50)]
        {
            let mut manifest = Manifest::empty(KEY, 0);
            extend(&mut manifest, &[(&tail, &earlier), (&tail, &later)]);
            assert_eq!(manifest.end_offset, end);
        }
        let unclean = entry(2, &[(0, 0), (2, 40)], 45);
        let clean = entry(3, &[(0, 0), (2, 40), (3, 45)], 47);
        let all = [&earlier, &unclean, &clean].map(|entry| (&tail, entry));
        assert_eq!(unclean_epoch(&Manifest::empty(KEY, 0), &all), 2);
    }

    #[test]
    fn a_broker_vouches_only_for_the_time_in_which_it_led() {
        let mut tails = vec![round(1, 1000, &[BackedUp(0, 4, 10)]), round(1, 9000, &[])];
        let promise = promises(&tails)[&KEY];
        assert_eq!((promise.complete_at_ms(10), promise.complete_at_ms(9)), (Some(1000), None));
        // The next leader's clock is behind.
        tails.push(round(2, 500, &[BackedUp(0, 5, 20)]));
        assert_eq!(promises(&tails)[&KEY].known_end(), 20);
    }
}
