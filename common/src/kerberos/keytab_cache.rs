//! The tickets that a process has got with a keytab. The library keeps them in memory under a name,
//! and this decides when to begin with an empty cache, and when not to ask the KDC at all.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

use ottla_gssapi::{Error, ErrorKind};
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

/// How long a key that the KDC has refused is not tried again. KDCs lock an account after some
/// failures, and a mirror never gives up.
pub(super) const REFUSAL_PAUSE: Duration = Duration::from_secs(600);

type SharedCache = Arc<tokio::sync::Mutex<KeytabCache>>;

/// By the path of the keytab, and the principal.
static CACHES: Mutex<BTreeMap<(String, Option<String>), SharedCache>> = Mutex::new(BTreeMap::new());

static NEXT_NUMBER: AtomicU64 = AtomicU64::new(0);

#[derive(Default)]
pub(super) struct KeytabCache {
    /// The library's name for it; empty before the first attempt.
    name: String,
    /// The keytab's size and time of change.
    version: Option<(u64, SystemTime)>,
    refusal: Option<(Instant, Error)>,
}

impl KeytabCache {
    /// Connections that open together get one ticket between them, and none reads a cache that
    /// another is refilling.
    pub(super) async fn lock(path: &str, principal: Option<&str>) -> OwnedMutexGuard<Self> {
        let key = (path.to_owned(), principal.map(str::to_owned));
        let shared = Arc::clone(CACHES.lock().entry(key).or_default());
        shared.lock_owned().await
    }

    /// Calls `begin` with the name of the cache. Blocks.
    pub(super) fn attempt<T>(
        &mut self,
        path: &str,
        begin: impl Fn(&str) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let version = std::fs::metadata(path).and_then(|it| Ok((it.len(), it.modified()?))).ok();
        if self.name.is_empty() || version != self.version {
            (self.name, self.version, self.refusal) = (new_name(), version, None);
        }
        if let Some((at, error)) = &self.refusal
            && at.elapsed() < REFUSAL_PAUSE
        {
            return Err(error.clone());
        }
        let mut begun = begin(&self.name);
        // The library does not say why it could not replace a ticket, unless it has none.
        if begun.as_ref().is_err_and(|error| error.kind == ErrorKind::Expired) {
            self.name = new_name();
            begun = begin(&self.name);
        }
        let refusal = begun.as_ref().err().filter(|error| error.kind == ErrorKind::RefusedKey);
        self.refusal = refusal.map(|error| (Instant::now(), error.clone()));
        begun
    }
}

/// The library keeps the earlier cache, of a few KiB, until the process ends.
fn new_name() -> String {
    format!("MEMORY:ottla-{}", NEXT_NUMBER.fetch_add(1, Ordering::Relaxed))
}
