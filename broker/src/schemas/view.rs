//! This broker's copy of the registry: the committed records of its log, replayed. It catches up
//! with the leader when a request needs that.
//!
//! A copy is continued only within one leadership and without a gap. Otherwise the log is read
//! again from its start: another leader may have been restored from a backup, and in a gap
//! compaction may have removed a tombstone.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use ottla_common::log_throttle::LogThrottle;
use ottla_common::tasks;
use ottla_metadata::watcher::ImageHandle;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::record_batch::{BatchError, batches};
use ottla_protocol::records::{EndTransactionMarker, Record, RecordLimits};
use ottla_registry::{ApiError, Registry};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::leader::{Leader, LogChunk, LogRequest, Origin};

/// For how long a view answers look-ups by id, and accepts records, without asking the leader. A
/// schema that was deleted permanently through another broker can be served for this long.
const RECENT: Duration = Duration::from_secs(1);

const SKIPPED_LOG_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub(crate) struct View {
    pub registry: Registry,
    /// `None` while the topic does not exist.
    pub origin: Option<Origin>,
    /// The offset after the last replayed record.
    pub end_offset: i64,
    /// It has all that was committed at this time. `None` if it never had everything.
    as_of: Option<Instant>,
    /// The records of open transactions, with their producer ids. A copying tool may use those.
    pending: Vec<(i64, Record)>,
}

type CatchUp = Result<Arc<View>, ApiError>;

pub(crate) struct Views {
    topic: String,
    image: ImageHandle,
    leader: Arc<Leader>,
    latest: ArcSwapOption<View>,
    /// When the last attempt to catch up began, and its result. Locked during an attempt.
    attempt: Mutex<Option<(Instant, CatchUp)>>,
    is_refreshing: AtomicBool,
    skipped: LogThrottle,
}

impl View {
    fn empty(origin: Option<Origin>) -> Self {
        let (registry, pending) = (Registry::default(), Vec::new());
        Self { registry, origin, end_offset: 0, as_of: None, pending }
    }

    pub(crate) fn is_recent(&self) -> bool {
        self.as_of.is_some_and(|time| time.elapsed() < RECENT)
    }
}

impl Views {
    pub(super) fn new(topic: String, image: ImageHandle, leader: Arc<Leader>) -> Arc<Self> {
        Arc::new(Self {
            topic,
            image,
            leader,
            latest: ArcSwapOption::empty(),
            attempt: Mutex::new(None),
            is_refreshing: AtomicBool::new(false),
            skipped: LogThrottle::new(SKIPPED_LOG_INTERVAL),
        })
    }

    /// The newest view, however old. `None` before the log was read.
    pub(crate) fn latest(&self) -> Option<Arc<View>> {
        self.latest.load_full()
    }

    /// A view with everything that was committed before this call. A load that exceeds `limit`
    /// continues in the background.
    pub(crate) async fn current(self: &Arc<Self>, limit: Duration) -> Result<Arc<View>, ApiError> {
        let (views, asked_at) = (self.clone(), Instant::now());
        let catching_up = tasks::spawn(async move { views.catch_up(asked_at).await });
        match timeout(limit, catching_up).await {
            Ok(Ok(result)) => result,
            _ => Err(unavailable(&self.topic, ErrorCode::RequestTimedOut)),
        }
    }

    /// Catches up in the background, unless that is under way.
    pub(crate) fn refresh(self: &Arc<Self>) {
        if !self.is_refreshing.swap(true, Ordering::Relaxed) {
            let views = self.clone();
            tasks::spawn(async move {
                // In a task of its own, so that a panic does not leave the flag set.
                let behind = views.clone();
                let catching_up =
                    tasks::spawn(async move { behind.catch_up(Instant::now()).await });
                if !matches!(catching_up.await, Ok(Ok(_))) {
                    tokio::time::sleep(RECENT).await;
                }
                views.is_refreshing.store(false, Ordering::Relaxed);
            });
        }
    }

    /// Requests that have waited for one attempt share the next.
    async fn catch_up(self: &Arc<Self>, asked_at: Instant) -> Result<Arc<View>, ApiError> {
        let mut attempt = self.attempt.lock().await;
        if let Some((_, result)) = attempt.as_ref().filter(|(began, _)| *began > asked_at) {
            return result.clone();
        }
        let began = Instant::now();
        let result = self.read().await.map(|view| Arc::new(View { as_of: Some(began), ..view }));
        if let Ok(view) = &result {
            self.latest.store(Some(view.clone()));
        }
        attempt.insert((began, result)).1.clone()
    }

    /// The leadership that the image shows; `None` if there is no topic.
    fn origin(&self) -> Result<Option<Origin>, ApiError> {
        let image = self.image.load_for_routing();
        let Some(topic) = image.topic(&self.topic) else {
            return match image.is_topic_missing(&self.topic) {
                true => Err(unavailable(&self.topic, ErrorCode::LeaderNotAvailable)),
                false => Ok(None),
            };
        };
        let [partition] = topic.partitions.as_slice() else {
            let text = format!("The topic {} must have exactly one partition.", self.topic);
            return Err(ApiError::new(50001, text));
        };
        Ok(Some(Origin { topic_id: topic.id, leader_epoch: partition.leader_epoch }))
    }

    async fn read(self: &Arc<Self>) -> Result<View, ApiError> {
        let Some(origin) = self.origin()? else { return Ok(View::empty(None)) };
        let known = self.latest().filter(|view| view.origin == Some(origin));
        let mut is_continued = known.is_some();
        let mut view = known.map_or_else(|| View::empty(Some(origin)), |view| View::clone(&view));
        let mut goal = None;
        while goal.is_none_or(|goal| view.end_offset < goal) {
            let offset = view.end_offset;
            let request = LogRequest { origin, offset, claimant: None, batch: Bytes::new() };
            let is_whole = match self.leader.send(request).await {
                Ok(chunk) if chunk.next_offset <= offset && offset < chunk.end_offset => {
                    // The rest cannot be committed now. What came before it is good for look-ups.
                    if is_continued || self.latest().is_none() {
                        self.latest.store(Some(Arc::new(view)));
                    }
                    return Err(unavailable(&self.topic, ErrorCode::NotEnoughReplicas));
                }
                Ok(chunk) => {
                    goal.get_or_insert(chunk.end_offset);
                    let count;
                    (view, count) = self.replay(view, chunk).await?;
                    count == view.end_offset - offset
                }
                Err(ErrorCode::OffsetOutOfRange) if is_continued => false,
                Err(code) => return Err(unavailable(&self.topic, code)),
            };
            if is_continued && offset > 0 && !is_whole {
                (view, is_continued, goal) = (View::empty(Some(origin)), false, None);
            }
        }
        Ok(view)
    }

    /// Also returns the number of records.
    async fn replay(
        self: &Arc<Self>,
        mut view: View,
        chunk: LogChunk,
    ) -> Result<(View, i64), ApiError> {
        let views = self.clone();
        let is_empty = chunk.batches.is_empty();
        let replaying = move || {
            let count = views.replay_batches(&mut view, chunk.batches)?;
            Ok::<_, BatchError>((View { end_offset: chunk.next_offset, ..view }, count))
        };
        let replayed = match is_empty {
            true => replaying().map_err(|error| error.to_string()),
            false => match tasks::spawn_blocking(replaying).await {
                Ok(replayed) => replayed.map_err(|error| error.to_string()),
                Err(error) => Err(error.to_string()),
            },
        };
        let topic = &self.topic;
        replayed
            .map_err(|why| ApiError::new(50001, format!("Cannot read the topic {topic}: {why}")))
    }

    fn replay_batches(&self, view: &mut View, bytes: Bytes) -> Result<i64, BatchError> {
        let mut count = 0;
        for batch in batches(bytes) {
            let batch = batch?;
            batch.validate()?;
            let producer = batch.header.producer_id;
            for record in batch.records(RecordLimits::default()) {
                let record = record?;
                // A read returns whole batches, so the first may begin before the offset.
                if record.offset < view.end_offset {
                    continue;
                }
                count += 1;
                if batch.header.is_control() {
                    let (key, value) = (record.key.unwrap_or_default(), record.value);
                    let marker = EndTransactionMarker::parse(&key, &value.unwrap_or_default());
                    let Some(marker) = marker else { continue };
                    let ended = view.pending.extract_if(.., |(own, _)| *own == producer);
                    for (_, record) in ended.filter(|_| marker.commit) {
                        self.apply(&mut view.registry, &record);
                    }
                } else if batch.header.is_transactional() {
                    view.pending.push((producer, record));
                } else {
                    self.apply(&mut view.registry, &record);
                }
            }
        }
        Ok(count)
    }

    fn apply(&self, registry: &mut Registry, record: &Record) {
        let (key, offset) = (record.key.as_deref().unwrap_or_default(), record.offset);
        if let Err(reason) = registry.replay(key, record.value.as_deref(), offset, record.timestamp)
            && let Some(skipped) = self.skipped.count()
        {
            warn!(topic = self.topic, offset, %reason, skipped, "skipped an invalid schema record");
        }
    }
}

/// The error for a client when the log's leader fails with `code`.
pub(super) fn unavailable(topic: &str, code: ErrorCode) -> ApiError {
    let (number, cause) = match code {
        ErrorCode::RequestTimedOut => (50002, "its leader does not answer in time".to_owned()),
        ErrorCode::UnsupportedVersion => (50003, "its leader runs an older Ottla".to_owned()),
        ErrorCode::NotEnoughReplicas => (50001, "too few replicas are in sync".to_owned()),
        ErrorCode::LeaderNotAvailable
        | ErrorCode::NotLeaderOrFollower
        | ErrorCode::BrokerNotAvailable => (50004, "it has no leader".to_owned()),
        other => (50001, other.to_string()),
    };
    ApiError::new(number, format!("The topic {topic} is not available: {cause}."))
}
