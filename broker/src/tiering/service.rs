//! What the tasks of a broker with a bucket share.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ottla_bucket::bucket::Bucket;
use ottla_bucket::limits::UPLOADS_MAX;
use ottla_bucket::reader::RemoteReader;
use ottla_common::clock::monotonic_ms;
use ottla_common::problems::Problems;
use ottla_common::shutdown::Shutdown;
use ottla_common::types::{BrokerId, TRANSACTION_STATE, Uuid};
use ottla_metadata::config::broker::BucketConfig;
use ottla_metadata::dynamic_config::DynamicConfig;
use ottla_retention::choice::RetentionLimits;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tracing::{info, warn};

use super::pointers::Pointers;
use crate::replication::partition::Partition;
use crate::replication::replica_manager::ReplicaManager;
use crate::replication::unified_log::remote::Remote;

/// The last check that found the bucket to be the cluster's.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ownership {
    pub incarnation: u32,
    /// Changes when the bucket is replaced. Nothing that was uploaded before counts then.
    pub id: Uuid,
    /// When the check began, by the monotonic clock.
    pub checked_at_ms: u64,
}

pub(crate) struct Service {
    pub bucket: Arc<Bucket>,
    pub(super) broker_id: BrokerId,
    /// As of the start.
    pub(super) config: BucketConfig,
    pub(super) dynamic: DynamicConfig,
    pub(super) pointers: Pointers,
    pub(super) replicas: Arc<ReplicaManager>,
    pub(super) remote: Arc<Remote>,
    pub(super) upload_slots: Arc<Semaphore>,
    /// `None` while nothing may be written.
    pub(super) ownership: watch::Sender<Option<Ownership>>,
    /// Why the last check of the bucket has failed.
    pub(super) access_failure: Mutex<Option<String>>,
    /// The log directories.
    pub(super) nearly_full: Mutex<Vec<PathBuf>>,
    started_at_ms: u64,
    /// The broker's, and those of the bucket alone.
    problems: [Problems; 2],
}

impl Service {
    pub(super) fn new(
        bucket: Arc<Bucket>,
        pointers: Pointers,
        dynamic: &DynamicConfig,
        replicas: &Arc<ReplicaManager>,
        problems: &Problems,
    ) -> Arc<Self> {
        let config = dynamic.started_with().bucket.clone();
        let reader = RemoteReader::new(bucket.clone(), config.cache_bytes);
        let timeout = Duration::from_millis(config.list_offsets_timeout_ms);
        let remote = Arc::new(Remote::new(reader, timeout));
        replicas.attach_remote(remote.clone());
        Arc::new(Self {
            bucket,
            broker_id: dynamic.started_with().broker_id,
            config,
            dynamic: dynamic.clone(),
            pointers,
            replicas: replicas.clone(),
            remote,
            upload_slots: Arc::new(Semaphore::new(UPLOADS_MAX)),
            ownership: watch::Sender::new(None),
            access_failure: Mutex::default(),
            nearly_full: Mutex::default(),
            started_at_ms: monotonic_ms(),
            problems: [problems.clone(), Problems::default()],
        })
    }

    pub(crate) fn cached_bytes(&self) -> u64 {
        self.remote.reader.cached_bytes()
    }

    pub(super) fn running_ms(&self) -> u64 {
        monotonic_ms().saturating_sub(self.started_at_ms)
    }

    pub(super) fn ownership(&self) -> Option<Ownership> {
        *self.ownership.borrow()
    }

    pub(super) async fn until_owned(&self) {
        // The sender is ours.
        let _ = self.ownership.subscribe().wait_for(Option::is_some).await;
    }

    pub(super) fn is_controller(&self) -> bool {
        self.pointers.image.load().controller == Some(self.broker_id)
    }

    /// A restore aborts all transactions and gives their producers new IDs, so that no epoch goes
    /// back. It has no use for their states.
    pub(super) fn is_backed_up(&self, partition: &Partition) -> bool {
        self.config.backs_up && &*partition.topic_partition().topic != TRANSACTION_STATE
    }

    pub(super) fn uploads(&self, partition: &Partition) -> bool {
        match partition.log().tiering() {
            tiering if tiering.is_enabled => !tiering.is_copy_disabled,
            _ => self.is_backed_up(partition),
        }
    }

    /// False while the topic's configs are in doubt.
    pub(super) fn may_delete(&self, partition: &Partition) -> bool {
        !self.pointers.image.load().flaws.affect(&partition.topic_partition().topic)
    }

    pub(super) fn limits(&self, retention_ms: i64, retention_bytes: i64) -> RetentionLimits {
        let by_age = retention_ms >= 0 && self.replicas.logs().clock().is_trusted();
        RetentionLimits {
            max_age_ms: by_age.then_some(retention_ms),
            max_bytes: u64::try_from(retention_bytes).ok(),
            ..RetentionLimits::default()
        }
    }

    /// Shows in `/health` why one kind of work fails, or with `None` that it does not.
    pub(super) fn note(&self, work: &str, problem: Option<String>) {
        let (key, [all, own]) = (format!("bucket/{work}"), &self.problems);
        match problem {
            Some(sentence) => {
                // Causes name objects, so they change with each attempt. The first is logged.
                if !own.clear(&key) {
                    warn!("{sentence}");
                }
                own.set(&key, sentence.as_str());
                all.set(&key, sentence);
            }
            None if own.clear(&key) & all.clear(&key) => {
                info!(work, "a problem with the bucket has ended")
            }
            None => {}
        }
    }

    pub(super) fn problems(&self) -> Vec<String> {
        self.problems[1].sentences()
    }
}

#[track_caller]
pub(super) fn spawn_until_stopped(
    background: &Shutdown,
    task: impl Future<Output = ()> + Send + 'static,
) {
    let shutdown = background.clone();
    background.spawn(async move {
        shutdown.run_until_stopped(task).await;
    });
}
