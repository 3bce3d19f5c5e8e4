//! Downloads by key, within a budget of memory. Readers of one key share a download, which
//! continues when they go away.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use ottla_common::tasks;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::error::BucketError;
use crate::store::Call;

/// How long a download stays for the reader that has asked for it. Without that, many readers would
/// push out each other's downloads, and none would get anything.
const HOLD: Duration = Duration::from_secs(5);
/// How long a failure is repeated without another attempt.
const FAILURE_HOLD: Duration = Duration::from_secs(1);
const IN_FLIGHT_HOLD: Duration = Duration::from_secs(3600);

/// An object, and a position in it.
pub(crate) type CacheKey = (String, u64);
type Outcome<T> = Option<Result<T, BucketError>>;

#[derive(Clone)]
pub(crate) struct Download<T>(watch::Receiver<Outcome<T>>);

impl<T: Clone> Download<T> {
    pub(crate) fn peek(&self) -> Outcome<T> {
        self.0.borrow().clone()
    }

    /// Ready at the first poll if the download is complete.
    pub(crate) async fn get(mut self) -> Result<T, BucketError> {
        loop {
            if let Some(outcome) = self.peek() {
                return outcome;
            }
            if self.0.changed().await.is_err() {
                return self.peek().unwrap_or(Err(BucketError::Outdated));
            }
        }
    }
}

struct Entry<T> {
    download: Download<T>,
    bytes: u64,
    /// Its key in `order`.
    place: (Instant, u64),
}

struct Entries<T> {
    all: HashMap<CacheKey, Entry<T>>,
    /// By the time from which they may go.
    order: BTreeMap<(Instant, u64), CacheKey>,
    bytes: u64,
    count: u64,
}

impl<T> Entries<T> {
    fn hold(&mut self, key: &CacheKey, time: Duration) {
        let Some(entry) = self.all.get_mut(key) else { return };
        self.order.remove(&entry.place);
        entry.place.0 = Instant::now() + time;
        self.order.insert(entry.place, key.clone());
    }

    fn remove(&mut self, key: &CacheKey) {
        if let Some(entry) = self.all.remove(key) {
            self.order.remove(&entry.place);
            self.bytes -= entry.bytes;
        }
    }

    /// Returns whether `bytes` more fit. Something that is larger than the budget fits alone.
    fn make_room(&mut self, bytes: u64, budget: u64) -> bool {
        while self.bytes > 0 && self.bytes + bytes > budget {
            match self.order.first_key_value() {
                Some(((from, _), key)) if *from <= Instant::now() => self.remove(&key.clone()),
                _ => return false,
            }
        }
        true
    }
}

pub(crate) struct Cache<T> {
    budget: u64,
    entries: Arc<Mutex<Entries<T>>>,
}

impl<T: Clone + Send + Sync + 'static> Cache<T> {
    pub(crate) fn new(budget: u64) -> Self {
        let entries = Entries { all: HashMap::new(), order: BTreeMap::new(), bytes: 0, count: 0 };
        Self { budget, entries: Arc::new(Mutex::new(entries)) }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.entries.lock().bytes
    }

    /// Whether a download is under way or has succeeded.
    pub(crate) fn has(&self, key: &CacheKey) -> bool {
        let entries = self.entries.lock();
        entries.all.get(key).is_some_and(|it| !matches!(*it.download.0.borrow(), Some(Err(_))))
    }

    /// Returns whether `bytes` more fit now.
    pub(crate) fn make_room(&self, bytes: u64) -> bool {
        self.entries.lock().make_room(bytes, self.budget)
    }

    /// Finds or starts a download; `None` if there is no room now.
    pub(crate) fn start(
        &self,
        key: &CacheKey,
        bytes: u64,
        load: &dyn Fn() -> Call<'static, T>,
    ) -> Option<Download<T>> {
        let mut entries = self.entries.lock();
        if let Some(entry) = entries.all.get(key) {
            let has_failed = matches!(*entry.download.0.borrow(), Some(Err(_)));
            if !has_failed || entry.place.0 > Instant::now() {
                return Some(entry.download.clone());
            }
            entries.remove(key);
        }
        if !entries.make_room(bytes, self.budget) {
            return None;
        }
        let (sender, receiver) = watch::channel(None);
        entries.count += 1;
        entries.bytes += bytes;
        let place = (Instant::now() + IN_FLIGHT_HOLD, entries.count);
        entries.order.insert(place, key.clone());
        let download = Download(receiver);
        entries.all.insert(key.clone(), Entry { download: download.clone(), bytes, place });
        let (shared, key, loading) = (self.entries.clone(), key.clone(), load());
        tasks::spawn(async move {
            let outcome = loading.await;
            let mut entries = shared.lock();
            entries.hold(&key, if outcome.is_ok() { HOLD } else { FAILURE_HOLD });
            sender.send_replace(Some(outcome));
        });
        Some(download)
    }

    /// Waits for room, and for the download.
    pub(crate) async fn get(
        &self,
        key: &CacheKey,
        bytes: u64,
        load: &(dyn Fn() -> Call<'static, T> + Sync),
    ) -> Result<T, BucketError> {
        loop {
            match self.start(key, bytes, load) {
                Some(download) => return download.get().await,
                None => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    }

    /// A reader has had all of a complete download. It stays until its room is needed.
    pub(crate) fn release(&self, key: &CacheKey) {
        self.entries.lock().hold(key, Duration::ZERO);
    }

    /// Drops a complete download.
    pub(crate) fn forget(&self, key: &CacheKey) {
        self.entries.lock().remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_full_cache_keeps_what_was_not_read_yet_and_stays_within_its_budget() {
        let cache = Cache::new(20);
        let key = |position| ("object".to_owned(), position);
        let load = || -> Call<'static, i32> { Box::pin(async { Ok(7) }) };
        for position in [0, 1] {
            assert_eq!(cache.get(&key(position), 10, &load).await, Ok(7));
        }
        assert!(cache.start(&key(2), 10, &load).is_none());
        cache.release(&key(1));
        assert!(cache.start(&key(2), 10, &load).is_some());
        assert_eq!(cache.start(&key(0), 10, &|| unreachable!()).unwrap().peek(), Some(Ok(7)));
        assert_eq!(cache.bytes(), 20);
    }
}
