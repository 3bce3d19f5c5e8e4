//! A store in memory whose requests take time, fail, lose their answers, or arrive late.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_bucket::error::BucketError;
use ottla_bucket::store::{Call, Listed, ObjectStore};
use parking_lot::Mutex;

pub(crate) type Objects = Arc<Mutex<BTreeMap<String, Bytes>>>;

pub(crate) struct Faults {
    pub random: fastrand::Rng,
    /// Of each hundred requests.
    pub percent: u8,
    /// The seeded mistake: a write that has failed is reported as done.
    pub hides_failures: bool,
    /// After so many requests, the next one takes this long to arrive. Writes of the pointer count.
    pub hold: Option<(u32, Duration)>,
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
    async fn fate(&self) -> Fate {
        let Some(faults) = &self.faults else { return Fate::Done };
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
        tokio::time::sleep(Duration::from_millis(delay_ms) + held_for).await;
        fate
    }

    async fn change(&self, key: &str, content: Option<Bytes>) -> Result<(), BucketError> {
        let (objects, key) = (self.objects.clone(), key.to_owned());
        let apply = move || match content {
            Some(content) => objects.lock().insert(key, content),
            None => objects.lock().remove(&key),
        };
        match self.fate().await {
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
    BucketError::Unavailable("no answer".to_owned())
}

impl ObjectStore for MemoryStore {
    fn put<'a>(&'a self, key: &'a str, content: Bytes) -> Call<'a, ()> {
        Box::pin(self.change(key, Some(content)))
    }

    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> Call<'a, Bytes> {
        Box::pin(async move {
            let Fate::Done = self.fate().await else { return Err(down()) };
            let found = self.objects.lock().get(key).cloned();
            let found = found.ok_or_else(|| BucketError::Missing(key.to_owned()))?;
            let at = |position: u64| found.len().min(position as usize);
            Ok(range.map_or(found.clone(), |range| found.slice(at(range.start)..at(range.end))))
        })
    }

    fn list<'a>(&'a self, prefix: &'a str) -> Call<'a, Vec<Listed>> {
        Box::pin(async move {
            let Fate::Done = self.fate().await else { return Err(down()) };
            let objects = self.objects.lock();
            let found = objects.iter().filter(|(key, _)| key.starts_with(prefix));
            Ok(found.map(|(key, it)| Listed { key: key.clone(), bytes: it.len() as u64 }).collect())
        })
    }

    fn delete<'a>(&'a self, key: &'a str) -> Call<'a, ()> {
        Box::pin(self.change(key, None))
    }
}
