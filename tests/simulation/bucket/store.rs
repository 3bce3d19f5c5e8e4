//! A store in memory whose requests take time, fail, lose their answers, or arrive late. It may
//! also throttle, lie behind a slow line, and list few objects a page.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_bucket::error::BucketError;
use ottla_bucket::store::{Call, Listed, ListedPage, ObjectStore};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

pub(crate) type Objects = Arc<Mutex<BTreeMap<String, Bytes>>>;

pub(crate) struct Faults {
    pub random: fastrand::Rng,
    /// Of each hundred requests.
    pub percent: u8,
    /// The seeded mistake: a write that has failed is reported as done.
    pub hides_failures: bool,
    /// After so many requests, the next one takes this long to arrive. Writes of the pointer count.
    pub hold: Option<(u32, Duration)>,
    pub limits: Limits,
}

/// A transfer that has waited so long for the line fails.
const SILENCE_MAX: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Default)]
pub(crate) struct Limits {
    pub requests_per_second: Option<u32>,
    /// Of a line that all transfers share.
    pub bytes_per_second: Option<u32>,
    pub page_objects: Option<usize>,
    /// The requests that were throttled, or have starved on the line.
    pub setbacks: usize,
    /// The requests that are on their way, and the most that have been.
    pub in_flight: usize,
    pub in_flight_max: usize,
    pub store_free_at: Option<Instant>,
    pub line_free_at: Option<Instant>,
}

impl Limits {
    pub(crate) fn random(random: &mut fastrand::Rng) -> Self {
        Self {
            requests_per_second: random.bool().then(|| random.u32(4..20)),
            bytes_per_second: random.bool().then(|| random.u32(3000..20_000)),
            page_objects: random.bool().then(|| random.usize(3..20)),
            ..Self::default()
        }
    }

    fn begin(&mut self) {
        self.in_flight += 1;
        self.in_flight_max = self.in_flight_max.max(self.in_flight);
    }

    fn end(&mut self) {
        // A test may have replaced the limits meanwhile.
        self.in_flight = self.in_flight.saturating_sub(1);
    }

    /// When a request ends, and whether it succeeds.
    fn admit(&mut self, bytes: usize) -> (Instant, bool) {
        let (now, second) = (Instant::now(), Duration::from_secs(1));
        if let Some(rate) = self.requests_per_second {
            let turn = self.store_free_at.map_or(now, |at| at.max(now));
            if turn > now + second {
                return (now, false);
            }
            self.store_free_at = Some(turn + second / rate);
        }
        let Some(rate) = self.bytes_per_second else { return (now, true) };
        let turn = self.line_free_at.map_or(now, |at| at.max(now));
        if turn > now + SILENCE_MAX {
            return (now + SILENCE_MAX, false);
        }
        (*self.line_free_at.insert(turn + second * bytes as u32 / rate), true)
    }
}

impl Faults {
    /// Counts a request. Returns how long it is held.
    pub(crate) fn held_for(&mut self) -> Duration {
        let Some((left, time)) = self.hold.take() else { return Duration::ZERO };
        self.hold = left.checked_sub(1).map(|left| (left, time));
        if left == 0 { time } else { Duration::ZERO }
    }
}

pub(crate) struct MemoryStore {
    pub objects: Objects,
    /// `None` for the view of the invariants, which answers at once.
    pub faults: Option<Arc<Mutex<Faults>>>,
}

enum Fate {
    Done,
    Failed,
    AnswerLost,
    Late(Duration),
}

impl MemoryStore {
    async fn fate(&self, bytes: usize) -> Result<Fate, BucketError> {
        let Some(faults) = &self.faults else { return Ok(Fate::Done) };
        let (ends_at, is_admitted) = faults.lock().limits.admit(bytes);
        sleep_until(ends_at).await;
        if !is_admitted {
            faults.lock().limits.setbacks += 1;
            return Err(BucketError::Transient("slow down".to_owned()));
        }
        let (delay_ms, fate) = {
            let Faults { random, percent, .. } = &mut *faults.lock();
            let fate = match (random.u8(..100) < *percent, random.u8(..3)) {
                (false, _) => Fate::Done,
                (true, 0) => Fate::Failed,
                (true, 1) => Fate::AnswerLost,
                (true, _) => Fate::Late(Duration::from_millis(random.u64(..8000))),
            };
            let stalls = random.u8(..200) < *percent;
            (random.u64(..if stalls { 9000 } else { 60 }), fate)
        };
        let held_for = faults.lock().held_for();
        faults.lock().limits.begin();
        tokio::time::sleep(Duration::from_millis(delay_ms) + held_for).await;
        faults.lock().limits.end();
        Ok(fate)
    }

    async fn change(&self, key: &str, content: Option<Bytes>) -> Result<(), BucketError> {
        let (objects, key) = (self.objects.clone(), key.to_owned());
        let bytes = content.as_ref().map_or(0, Bytes::len);
        let apply = move || match content {
            Some(content) => objects.lock().insert(key, content),
            None => objects.lock().remove(&key),
        };
        match self.fate(bytes).await? {
            Fate::Done => {
                apply();
                return Ok(());
            }
            Fate::Failed if self.faults.as_ref().unwrap().lock().hides_failures => return Ok(()),
            Fate::Failed => {}
            Fate::AnswerLost => drop(apply()),
            Fate::Late(delay) => drop(tokio::spawn(async move {
                tokio::time::sleep(delay).await;
                apply()
            })),
        }
        Err(down())
    }
}

fn down() -> BucketError {
    let kind = if fastrand::bool() { BucketError::Unavailable } else { BucketError::Transient };
    kind("no answer".to_owned())
}

impl ObjectStore for MemoryStore {
    fn put<'a>(&'a self, key: &'a str, content: Bytes) -> Call<'a, ()> {
        Box::pin(self.change(key, Some(content)))
    }

    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> Call<'a, Bytes> {
        Box::pin(async move {
            let bytes = range.as_ref().map_or(0, |range| (range.end - range.start) as usize);
            let Fate::Done = self.fate(bytes).await? else { return Err(down()) };
            let found = self.objects.lock().get(key).cloned();
            let found = found.ok_or_else(|| BucketError::Missing(key.to_owned()))?;
            let at = |position: u64| found.len().min(position as usize);
            Ok(range.map_or(found.clone(), |range| found.slice(at(range.start)..at(range.end))))
        })
    }

    fn list<'a>(&'a self, prefix: &'a str, token: Option<&'a str>) -> Call<'a, ListedPage> {
        Box::pin(async move {
            let Fate::Done = self.fate(0).await? else { return Err(down()) };
            let count = self.faults.as_ref().and_then(|faults| faults.lock().limits.page_objects);
            let all = self.objects.lock();
            let objects: Vec<_> = all
                .range(token.unwrap_or(prefix).to_owned()..)
                .filter(|(key, _)| key.starts_with(prefix) && Some(key.as_str()) != token)
                .take(count.unwrap_or(usize::MAX))
                .map(|(key, content)| Listed { key: key.clone(), bytes: content.len() as u64 })
                .collect();
            let last = objects.last().filter(|_| Some(objects.len()) == count);
            Ok(ListedPage { next: last.map(|last| last.key.clone()), objects })
        })
    }

    fn delete<'a>(&'a self, key: &'a str) -> Call<'a, ()> {
        Box::pin(self.change(key, None))
    }
}
