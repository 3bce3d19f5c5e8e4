//! What a leader has seen of one partition at the source: its offsets, the rates, and who writes
//! to it. Kept in memory only; the next leader starts over.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use ottla_common::clock::wall_time_ms;
use ottla_common::cluster_tree::ProducerIdRange;
use ottla_common::mirror::status::DirectProducer;
use ottla_metadata::limits::{MIRROR_FORWARDED_BATCHES_MAX, MIRROR_PRODUCERS_MAX};
use ottla_protocol::record_batch::BatchHeader;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Rates are averages over one to two such windows.
const WINDOW: Duration = Duration::from_secs(3);

/// For how long a direct producer is reported after its last batch.
const PRODUCER_MEMORY_MS: i64 = 5 * 60 * 1000;

/// Copied bytes, copied offsets, and the source's end offset.
type Totals = [i64; 3];

/// What stays the same when the source stores a batch, even with another codec or timestamp type.
type Fingerprint = (i64, i32, i64, i32);

#[derive(Clone, Copy, Debug)]
pub(super) struct SourceOffsets {
    pub start: Option<i64>,
    pub end: i64,
    pub seen_at: Instant,
}

/// Up to where the source's records have expired, and so may be gone here first.
#[derive(Clone, Copy, Debug)]
pub(super) struct Expiry {
    pub before: i64,
    /// The copy's start and `retention.ms` when that was found out.
    pub start: i64,
    pub retention_ms: i64,
    pub seen_at: Instant,
}

#[derive(Default)]
pub(super) struct Progress(Mutex<Seen>);

/// A time that is the present by default.
struct Since(Instant);

impl Default for Since {
    fn default() -> Self {
        Self(Instant::now())
    }
}

#[derive(Default)]
struct Seen {
    led_since: Since,
    /// When the source last answered a fetch, or none was due.
    stalled_since: Since,
    source: Option<SourceOffsets>,
    /// The source's end when this leader first looked. Later batches are news.
    first_end: Option<i64>,
    expiry: Option<Expiry>,
    /// The copy has all that the source had at this wall time.
    covered_at_ms: Option<i64>,
    /// The source's end at a later time, while the copy has not reached it.
    goal: Option<(i64, i64)>,
    /// Whether the source has ever continued the log, as far as this leader knows.
    has_followed: bool,
    totals: Totals,
    /// The totals at the start of the last window, and of the current one.
    windows: Option<[(Instant, Totals); 2]>,
    /// The leader epoch in which the source has last continued this log.
    agreed_in: Option<i32>,
    /// The highest epoch of a batch that could not be appended yet.
    batch_epoch: Option<i32>,
    forwarded: VecDeque<Fingerprint>,
    /// With the wall time of their last batches.
    direct: BTreeMap<i64, (DirectProducer, i64)>,
}

impl Progress {
    pub(super) fn saw(&self, start: Option<i64>, end: i64) {
        let (seen, seen_at) = (&mut *self.0.lock(), Instant::now());
        let start = start.or(seen.source.and_then(|source| source.start));
        seen.source = Some(SourceOffsets { start, end, seen_at });
        seen.first_end.get_or_insert(end);
        seen.totals[2] = end;
        seen.roll(seen_at);
    }

    /// The source has answered a fetch from the log's end without an error.
    pub(super) fn confirm(&self, leader_epoch: i32, now: Instant) {
        let seen = &mut *self.0.lock();
        (seen.agreed_in, seen.stalled_since) = (Some(leader_epoch), Since(now));
        seen.has_followed = true;
        if let Some(source) = &mut seen.source {
            source.seen_at = now;
            seen.roll(now);
        }
    }

    pub(super) fn has_followed(&self) -> bool {
        self.0.lock().has_followed
    }

    /// The log ends at `offset` now.
    pub(super) fn reached(&self, offset: i64, now_ms: i64) {
        let seen = &mut *self.0.lock();
        if let Some((_, at_ms)) = seen.goal.take_if(|(end, _)| *end <= offset) {
            seen.covered_at_ms = Some(at_ms);
        }
        match seen.source.map(|source| source.end) {
            Some(end) if end > offset => seen.goal = seen.goal.or(Some((end, now_ms))),
            _ => seen.covered_at_ms = Some(now_ms),
        }
    }

    /// The log is empty, so nothing that the source has removed so far can be missed.
    pub(super) fn start_over(&self, now_ms: i64) {
        let seen = &mut *self.0.lock();
        (seen.covered_at_ms, seen.goal) = (Some(now_ms), None);
    }

    /// The time of the source up to which the copy is complete. A new leader has to `estimate` it.
    pub(super) fn covered_at_ms(&self, estimate: impl FnOnce() -> i64) -> i64 {
        let known = self.0.lock().covered_at_ms;
        let at_ms = known.unwrap_or_else(estimate);
        *self.0.lock().covered_at_ms.get_or_insert(at_ms)
    }

    pub(super) fn expiry(&self) -> Option<Expiry> {
        self.0.lock().expiry
    }

    pub(super) fn note_expiry(&self, expiry: Expiry) {
        self.0.lock().expiry = Some(expiry);
    }

    /// The offsets before the copy's `start` that the source has, and has to keep.
    pub(super) fn deleted_offsets(&self, start: i64) -> u64 {
        let seen = self.0.lock();
        let Some(SourceOffsets { start: Some(first), end, .. }) = seen.source else { return 0 };
        let first = first.max(seen.expiry.map_or(0, |expiry| expiry.before));
        u64::try_from(start.min(end).saturating_sub(first)).unwrap_or(0)
    }

    /// For how long the source's end has not been seen.
    pub(super) fn silence(&self) -> Duration {
        let seen = self.0.lock();
        seen.source.map_or(seen.led_since.0, |source| source.seen_at).elapsed()
    }

    /// For how long fetches have failed. Unless it `is_counted`, the time starts over.
    pub(super) fn stall(&self, is_counted: bool) -> Duration {
        let since = &mut self.0.lock().stalled_since;
        if !is_counted {
            *since = Since::default();
        }
        since.0.elapsed()
    }

    pub(super) fn forget_agreement(&self) {
        self.0.lock().agreed_in = None;
    }

    pub(super) fn agrees(&self, leader_epoch: i32) -> bool {
        self.0.lock().agreed_in == Some(leader_epoch)
    }

    pub(super) fn source(&self) -> Option<SourceOffsets> {
        self.0.lock().source
    }

    pub(super) fn need_epoch(&self, epoch: i32) {
        self.0.lock().batch_epoch = Some(epoch);
    }

    pub(super) fn needed_epoch(&self) -> Option<i32> {
        self.0.lock().batch_epoch
    }

    /// Call it before the batch is sent, since its copy may arrive before the source's answer.
    pub(super) fn forwarding(&self, header: &BatchHeader, own: Option<ProducerIdRange>) {
        if !is_own(header, own) {
            let forwarded = &mut self.0.lock().forwarded;
            if forwarded.len() >= MIRROR_FORWARDED_BATCHES_MAX {
                forwarded.pop_front();
            }
            forwarded.push_back(fingerprint(header));
        }
    }

    pub(super) fn copied(&self, headers: &[BatchHeader], own: Option<ProducerIdRange>) {
        let (seen, now_ms) = (&mut *self.0.lock(), wall_time_ms());
        for header in headers {
            seen.totals[0] += i64::try_from(header.size_bytes()).unwrap_or(0);
            seen.totals[1] += i64::from(header.last_offset_delta) + 1;
            if !header.is_control() && !is_own(header, own) && !seen.was_forwarded(header) {
                seen.note_direct(header, now_ms);
            }
        }
    }

    /// Bytes and offsets copied, and offsets added at the source, per second.
    pub(super) fn rates(&self) -> [f64; 3] {
        let (seen, now) = (&mut *self.0.lock(), Instant::now());
        if seen.windows.is_some() {
            seen.roll(now);
        }
        let Some([(since, before), _]) = seen.windows else { return [0.0; 3] };
        let seconds = (now - since).as_secs_f64().max(1.0);
        [0, 1, 2].map(|at| seen.totals[at].saturating_sub(before[at]).max(0) as f64 / seconds)
    }

    pub(super) fn direct_producers(&self) -> Vec<DirectProducer> {
        let (seen, now_ms) = (&mut *self.0.lock(), wall_time_ms());
        seen.direct.retain(|_, (_, at_ms)| now_ms - *at_ms < PRODUCER_MEMORY_MS);
        let idle = |at_ms: i64| u64::try_from(now_ms - at_ms).unwrap_or(0);
        let all = seen.direct.values();
        all.map(|(known, at_ms)| DirectProducer { idle_ms: idle(*at_ms), ..known.clone() })
            .collect()
    }
}

impl Seen {
    fn roll(&mut self, now: Instant) {
        let [last, current] = self.windows.get_or_insert([(now, self.totals); 2]);
        if now.saturating_duration_since(current.0) >= WINDOW {
            *last = std::mem::replace(current, (now, self.totals));
        }
    }

    fn was_forwarded(&mut self, header: &BatchHeader) -> bool {
        let at = self.forwarded.iter().position(|known| *known == fingerprint(header));
        at.and_then(|at| self.forwarded.remove(at)).is_some()
    }

    fn note_direct(&mut self, header: &BatchHeader, now_ms: i64) {
        // A batch from before this leader looked has only its timestamp to tell its age.
        let is_news = self.first_end.is_none_or(|end| header.base_offset >= end);
        let at_ms = if is_news { now_ms } else { header.max_timestamp.clamp(0, now_ms.max(0)) };
        if now_ms - at_ms >= PRODUCER_MEMORY_MS {
            return;
        }
        let producer_id = header.producer_id;
        if self.direct.len() >= MIRROR_PRODUCERS_MAX && !self.direct.contains_key(&producer_id) {
            let oldest = self.direct.iter().min_by_key(|(_, (_, at_ms))| *at_ms).map(|(id, _)| *id);
            self.direct.remove(&oldest.unwrap_or(producer_id));
        }
        let (producer, last_ms) = self.direct.entry(producer_id).or_default();
        *last_ms = at_ms.max(*last_ms);
        *producer = DirectProducer {
            producer_id,
            is_transactional: header.is_transactional(),
            records: producer.records + u64::try_from(header.records_count).unwrap_or(0),
            idle_ms: 0,
            last_timestamp_ms: header.max_timestamp,
        };
    }
}

fn is_own(header: &BatchHeader, own: Option<ProducerIdRange>) -> bool {
    own.is_some_and(|range| range.ids().contains(&header.producer_id))
}

fn fingerprint(header: &BatchHeader) -> Fingerprint {
    (header.producer_id, header.base_sequence, header.base_timestamp, header.records_count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_fetch_ends_a_stall() {
        let (progress, minute) = (Progress::default(), Duration::from_secs(60));
        tokio::time::advance(minute).await;
        assert_eq!(progress.silence(), minute);
        progress.saw(None, 10);
        assert_eq!((progress.silence(), progress.stall(true)), (Duration::ZERO, minute));
        progress.confirm(0, Instant::now());
        assert_eq!(progress.stall(true), Duration::ZERO);
    }

    #[test]
    fn a_copy_covers_the_time_at_which_the_source_ended_where_it_does() {
        let progress = Progress::default();
        progress.start_over(100);
        progress.saw(Some(0), 50);
        progress.reached(10, 200);
        progress.saw(Some(0), 90);
        progress.reached(49, 300);
        assert_eq!(progress.covered_at_ms(|| 0), 100);
        progress.reached(50, 400);
        assert_eq!(progress.covered_at_ms(|| 0), 200);
        progress.reached(90, 500);
        assert_eq!(progress.covered_at_ms(|| 0), 500);
    }

    #[test]
    fn only_batches_that_were_not_forwarded_have_direct_producers() {
        let own = Some(ProducerIdRange::numbered(1));
        let batch = |producer_id, base_timestamp| BatchHeader {
            base_offset: 10,
            producer_id,
            base_timestamp,
            records_count: 2,
            ..BatchHeader::default()
        };
        let progress = Progress::default();
        progress.saw(Some(0), 10);
        progress.forwarding(&batch(-1, 5), own);
        let ancient = BatchHeader { base_offset: 0, ..batch(3, 0) };
        let moved = batch(ProducerIdRange::numbered(1).first, 5);
        progress.copied(&[ancient, batch(-1, 5), moved, batch(7, 5), batch(7, 6)], own);
        let direct = progress.direct_producers();
        let counts = direct.iter().map(|producer| (producer.producer_id, producer.records));
        assert_eq!(Vec::from_iter(counts), [(7, 4)]);
    }
}
