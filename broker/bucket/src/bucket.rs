//! One cluster's part of a store, with timeouts, rate limits and counters.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::error::BucketError;
use crate::format;
use crate::limits::{REQUEST_TIMEOUT, REQUESTS_AT_ONCE};
use crate::store::{Call, Listed, ObjectStore};

/// Runs some jobs at a time. The results are in their order.
pub async fn each<T>(jobs: Vec<BoxFuture<'_, T>>) -> Vec<T> {
    stream::iter(jobs).buffered(REQUESTS_AT_ONCE).collect().await
}

/// Without the store's own retries. A listing counts once, however many pages it has.
#[derive(Debug, Default)]
pub struct Usage {
    pub puts: AtomicU64,
    pub gets: AtomicU64,
    pub lists: AtomicU64,
    pub deletes: AtomicU64,
    pub failures: AtomicU64,
    pub uploaded_bytes: AtomicU64,
    pub downloaded_bytes: AtomicU64,
}

/// Spaces transfers so that they keep a rate.
#[derive(Debug, Default)]
struct Pace {
    /// 0 for no limit.
    bytes_per_second: AtomicU64,
    free_at: Mutex<Option<Instant>>,
}

impl Pace {
    /// The turns at the old rate lapse: one that was far too low would hold up transfers for days.
    fn set(&self, bytes_per_second: u64) {
        let mut free_at = self.free_at.lock();
        if self.bytes_per_second.swap(bytes_per_second, Ordering::Relaxed) != bytes_per_second {
            *free_at = None;
        }
    }

    /// The rate, and when a transfer may begin; `None` if it may at once.
    fn take_turn(&self, bytes: u64) -> Option<(u64, Instant)> {
        let (mut free_at, now) = (self.free_at.lock(), Instant::now());
        let rate = self.bytes_per_second.load(Ordering::Relaxed);
        let micros = bytes.saturating_mul(1_000_000).checked_div(rate)?;
        let turn = free_at.filter(|at| *at > now);
        *free_at = Some(turn.unwrap_or(now) + Duration::from_micros(micros));
        Some((rate, turn?))
    }

    async fn wait(&self, bytes: u64) {
        while let Some((rate, turn)) = self.take_turn(bytes) {
            while self.bytes_per_second.load(Ordering::Relaxed) == rate {
                if Instant::now() >= turn {
                    return;
                }
                tokio::time::sleep_until(turn.min(Instant::now() + Duration::from_secs(1))).await;
            }
        }
    }
}

pub struct Bucket {
    store: Arc<dyn ObjectStore>,
    cluster_id: String,
    pub usage: Usage,
    uploads: Pace,
    downloads: Pace,
}

impl Bucket {
    pub fn new(store: Arc<dyn ObjectStore>, cluster_id: &str) -> Arc<Self> {
        let (cluster_id, usage) = (cluster_id.to_owned(), Usage::default());
        let (uploads, downloads) = Default::default();
        Arc::new(Self { store, cluster_id, usage, uploads, downloads })
    }

    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    pub fn set_rates(&self, upload_bytes_per_second: u64, download_bytes_per_second: u64) {
        self.uploads.set(upload_bytes_per_second);
        self.downloads.set(download_bytes_per_second);
    }

    /// Bytes a second; `None` without a limit.
    pub(crate) fn download_rate(&self) -> Option<u64> {
        Some(self.downloads.bytes_per_second.load(Ordering::Relaxed)).filter(|rate| *rate > 0)
    }

    pub(crate) fn store(&self) -> &dyn ObjectStore {
        &*self.store
    }

    fn full_key(&self, key: &str) -> String {
        format!("clusters/{}/{key}", self.cluster_id)
    }

    pub(crate) async fn call<T>(
        &self,
        counter: &AtomicU64,
        call: Call<'_, T>,
    ) -> Result<T, BucketError> {
        counter.fetch_add(1, Ordering::Relaxed);
        let result = tokio::time::timeout(REQUEST_TIMEOUT, call).await.unwrap_or_else(|_| {
            let seconds = REQUEST_TIMEOUT.as_secs();
            Err(BucketError::Unavailable(format!("the bucket did not answer in {seconds} s")))
        });
        self.usage.failures.fetch_add(result.is_err().into(), Ordering::Relaxed);
        result
    }

    pub async fn put(&self, key: &str, content: Bytes) -> Result<(), BucketError> {
        let bytes = content.len() as u64;
        self.uploads.wait(bytes).await;
        self.call(&self.usage.puts, self.store.put(&self.full_key(key), content)).await?;
        self.usage.uploaded_bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Fails unless the object has the whole range.
    pub async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, BucketError> {
        let wanted = range.as_ref().map(|range| range.end.saturating_sub(range.start));
        self.downloads.wait(wanted.unwrap_or(0)).await;
        let found = self.call(&self.usage.gets, self.store.get(&self.full_key(key), range)).await?;
        self.usage.downloaded_bytes.fetch_add(found.len() as u64, Ordering::Relaxed);
        match wanted {
            Some(wanted) if wanted != found.len() as u64 => {
                let what = format!("{} of {wanted} bytes have arrived", found.len());
                Err(BucketError::damaged(key, what))
            }
            _ => Ok(found),
        }
    }

    /// Reads an object, or a part of one, that [`format::wrap`] has made.
    pub async fn load<T: DeserializeOwned>(
        &self,
        key: &str,
        range: Option<Range<u64>>,
    ) -> Result<T, BucketError> {
        format::unwrap(key, &self.get(key, range).await?)
    }

    /// Sorted by key.
    pub async fn list(&self, prefix: &str) -> Result<Vec<Listed>, BucketError> {
        let (full, own) = (self.full_key(prefix), self.full_key(""));
        let mut found = self.call(&self.usage.lists, self.store.list(&full)).await?;
        for object in &mut found {
            object.key = object.key.strip_prefix(&own).unwrap_or(&object.key).to_owned();
        }
        found.sort_unstable();
        Ok(found)
    }

    pub async fn delete(&self, key: &str) -> Result<(), BucketError> {
        self.call(&self.usage.deletes, self.store.delete(&self.full_key(key))).await
    }

    pub async fn delete_all(&self, keys: &[String]) -> Result<(), BucketError> {
        // In steps, so that a bucket that is down is not asked for each.
        for keys in keys.chunks(REQUESTS_AT_ONCE) {
            let jobs = keys.iter().map(|key| Box::pin(self.delete(key)) as _).collect();
            each::<Result<(), _>>(jobs).await.into_iter().collect::<Result<(), _>>()?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_transfer_waits_for_its_turn_until_the_rate_is_corrected() {
        let (pace, minute) = (Pace::default(), Duration::from_secs(60));
        pace.set(1);
        pace.wait(1 << 20).await;
        let mut waiting = std::pin::pin!(pace.wait(1 << 20));
        assert!(tokio::time::timeout(minute, waiting.as_mut()).await.is_err());
        pace.set(1 << 20);
        assert!(tokio::time::timeout(minute, waiting).await.is_ok());
    }
}
