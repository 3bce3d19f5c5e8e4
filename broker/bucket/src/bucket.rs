//! One cluster's part of a store, with retries, rate limits and counters.

mod flow;
mod pace;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt as _, stream};
use serde::de::DeserializeOwned;

use self::flow::Flow;
use self::pace::Pace;
use crate::error::BucketError;
use crate::format;
use crate::limits::{
    BROKER_PATIENCE, COMMAND_PATIENCE, DOWNLOAD_DURATION_MAX, DOWNLOADS_MAX, LARGE_BYTES_MIN,
    REQUESTS_AT_ONCE, REQUESTS_IN_FLIGHT_MAX, UPLOADS_MAX,
};
use crate::store::{Call, Listed, ObjectStore};

/// Runs some jobs at a time. The results are in their order.
pub async fn each<T>(jobs: Vec<BoxFuture<'_, T>>) -> Vec<T> {
    stream::iter(jobs).buffered(REQUESTS_AT_ONCE).collect().await
}

/// Like [`each`], but ends at the first failure, and a slow job holds up no other.
pub async fn try_each<T>(jobs: Vec<Call<'_, T>>) -> Result<Vec<T>, BucketError> {
    let mut done = Vec::with_capacity(jobs.len());
    let mut running = FuturesUnordered::new();
    for (place, job) in jobs.into_iter().enumerate() {
        if running.len() == REQUESTS_AT_ONCE {
            done.extend(running.next().await.transpose()?);
        }
        running.push(async move { Ok::<_, BucketError>((place, job.await?)) });
    }
    while let Some(result) = running.next().await {
        done.push(result?);
    }
    done.sort_unstable_by_key(|(place, _)| *place);
    Ok(done.into_iter().map(|(_, value)| value).collect())
}

/// Each attempt counts as a request, and so does each page of a listing. A failure is the last.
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

/// Keys are relative to the cluster's prefix. One that begins with a slash is outside of it.
pub struct Bucket {
    store: Arc<dyn ObjectStore>,
    cluster_id: String,
    patience: Duration,
    pub usage: Usage,
    uploads: Pace,
    downloads: Pace,
    small_requests: Flow,
    large_uploads: Flow,
    large_downloads: Flow,
    deletions: Flow,
}

/// A listing that is read page by page. A page that fails is asked for again, not the listing.
pub struct Listing<'a> {
    bucket: &'a Bucket,
    prefix: String,
    token: Option<String>,
    has_ended: bool,
    /// Whether each page is to have one object.
    is_single: bool,
}

impl Listing<'_> {
    /// A page may be empty, and not the last.
    pub async fn next_page(&mut self) -> Result<Option<Vec<Listed>>, BucketError> {
        if self.has_ended {
            return Ok(None);
        }
        let bucket = self.bucket;
        let full = bucket.full_key(&self.prefix);
        let (store, token) = (&bucket.store, self.token.as_deref());
        let list = || {
            if self.is_single { store.list_singly(&full, token) } else { store.list(&full, token) }
        };
        let mut page = bucket.call(&bucket.small_requests, &bucket.usage.lists, list).await?;
        if page.next.is_some() && page.next == self.token {
            let reason = "the server repeats a page of a listing instead of continuing it";
            return Err(BucketError::Unavailable(reason.to_owned()));
        }
        page.objects.retain(|object| object.key.starts_with(&full));
        for object in &mut page.objects {
            object.key = [&self.prefix, &object.key[full.len()..]].concat();
        }
        self.has_ended = page.next.is_none();
        self.token = page.next;
        Ok(Some(page.objects))
    }
}

impl Bucket {
    pub fn new(store: Arc<dyn ObjectStore>, cluster_id: &str) -> Arc<Self> {
        Self::with_patience(store, cluster_id, BROKER_PATIENCE)
    }

    /// For work that no later round continues.
    pub fn for_command(store: Arc<dyn ObjectStore>, cluster_id: &str) -> Arc<Self> {
        Self::with_patience(store, cluster_id, COMMAND_PATIENCE)
    }

    fn with_patience(store: Arc<dyn ObjectStore>, id: &str, patience: Duration) -> Arc<Self> {
        Arc::new(Self {
            store,
            cluster_id: id.to_owned(),
            patience,
            usage: Usage::default(),
            uploads: Pace::default(),
            downloads: Pace::default(),
            small_requests: Flow::new(REQUESTS_IN_FLIGHT_MAX, Duration::MAX),
            // With room for the tails.
            large_uploads: Flow::new(2 * UPLOADS_MAX, Duration::MAX),
            large_downloads: Flow::new(DOWNLOADS_MAX, DOWNLOAD_DURATION_MAX),
            deletions: Flow::new(REQUESTS_AT_ONCE, Duration::MAX),
        })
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
        self.downloads.rate()
    }

    fn full_key(&self, key: &str) -> String {
        let own = || format!("clusters/{}/{key}", self.cluster_id);
        key.strip_prefix('/').map_or_else(own, str::to_owned)
    }

    async fn call<'a, T>(
        &self,
        flow: &Flow,
        counter: &AtomicU64,
        attempt: impl Fn() -> Call<'a, T>,
    ) -> Result<T, BucketError> {
        let counted = || {
            counter.fetch_add(1, Ordering::Relaxed);
            attempt()
        };
        let result = flow.run(self.patience, counted).await;
        self.usage.failures.fetch_add(result.is_err().into(), Ordering::Relaxed);
        result
    }

    /// Like [`Bucket::list`], with the smallest pages.
    pub(crate) async fn list_singly(&self, prefix: &str) -> Result<Vec<Listed>, BucketError> {
        let (mut listing, mut all) =
            (Listing { is_single: true, ..self.listing(prefix) }, Vec::new());
        while let Some(page) = listing.next_page().await? {
            all.extend(page);
        }
        Ok(all)
    }

    pub async fn put(&self, key: &str, content: Bytes) -> Result<(), BucketError> {
        self.uploads.wait(content.len() as u64).await;
        self.put_at_once(key, content).await
    }

    /// Does not wait for its turn under the rate limit.
    pub async fn put_at_once(&self, key: &str, content: Bytes) -> Result<(), BucketError> {
        let bytes = content.len() as u64;
        let flow = if bytes < LARGE_BYTES_MIN { &self.small_requests } else { &self.large_uploads };
        let full = self.full_key(key);
        self.call(flow, &self.usage.puts, || self.store.put(&full, content.clone())).await?;
        self.usage.uploaded_bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Fails unless the object has the whole range.
    pub async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, BucketError> {
        let wanted = range.as_ref().map(|range| range.end.saturating_sub(range.start));
        self.downloads.wait(wanted.unwrap_or(0)).await;
        let is_large = wanted >= Some(LARGE_BYTES_MIN);
        let flow = if is_large { &self.large_downloads } else { &self.small_requests };
        let full = self.full_key(key);
        let found =
            self.call(flow, &self.usage.gets, || self.store.get(&full, range.clone())).await?;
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

    pub fn listing(&self, prefix: &str) -> Listing<'_> {
        Listing {
            bucket: self,
            prefix: prefix.to_owned(),
            token: None,
            has_ended: false,
            is_single: false,
        }
    }

    /// A whole listing, sorted by key. For a partition at most: a topic may have millions.
    pub async fn list(&self, prefix: &str) -> Result<Vec<Listed>, BucketError> {
        let mut listing = self.listing(prefix);
        let mut found = Vec::new();
        while let Some(page) = listing.next_page().await? {
            found.extend(page);
        }
        found.sort_unstable();
        Ok(found)
    }

    pub async fn delete(&self, key: &str) -> Result<(), BucketError> {
        let full = self.full_key(key);
        self.call(&self.deletions, &self.usage.deletes, || self.store.delete(&full)).await
    }

    pub async fn delete_all(&self, keys: &[String]) -> Result<(), BucketError> {
        for keys in keys.chunks(16 * REQUESTS_AT_ONCE) {
            try_each(keys.iter().map(|key| Box::pin(self.delete(key)) as _).collect()).await?;
        }
        Ok(())
    }

    /// Deletes each page of a listing while the next arrives, so a repetition continues where this
    /// call has ended. Returns the number of objects.
    pub async fn delete_below(&self, prefix: &str) -> Result<usize, BucketError> {
        let mut listing = self.listing(prefix);
        let mut next = listing.next_page().await?;
        let mut count = 0;
        while let Some(page) = next {
            let keys: Vec<String> = page.into_iter().map(|object| object.key).collect();
            let (listed, deleted) = tokio::join!(listing.next_page(), self.delete_all(&keys));
            next = deleted.and(listed)?;
            count += keys.len();
        }
        Ok(count)
    }
}
