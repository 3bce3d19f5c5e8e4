//! Tiered storage and the backup: the tasks that move records between this broker's logs and the
//! bucket. The format and the rules are in `ottla-bucket`; partitions read the bucket themselves.
//!
//! | module | who | what |
//! |---|---|---|
//! | `owner` | all brokers | checks that the bucket is the cluster's; nothing is written before |
//! | `rounds` | leaders, followers | uploads and retention; eviction |
//! | `download` | all replicas | fetches back what a topic that is not tiered has only there |
//! | `backup` | leaders | the newest records, every few seconds |
//! | `metadata` | the controller | the backup of the tree |
//! | `sweep` | the controller | deletes tails, old backups and purged topics |

mod backup;
mod download;
mod led;
mod metadata;
mod owner;
mod pointers;
mod rounds;
mod service;
mod sweep;

use std::sync::Arc;
use std::time::Duration;

use ottla_bucket::bucket::Bucket;
use ottla_bucket::error::BucketError;
use ottla_bucket::store::{self, ObjectStore};
use ottla_common::bucket_report::{BucketReport, TopicTiers};
use ottla_common::cluster_tree::BucketOwner;
use ottla_common::coordination::client::Client;
use ottla_common::problems::Problems;
use ottla_common::shutdown::Shutdown;
use ottla_metadata::config::broker::BucketConfig;
use ottla_metadata::dynamic_config::DynamicConfig;
use ottla_metadata::watcher::ImageHandle;
use ottla_protocol::error_code::ErrorCode;

use self::backup::Backup;
use self::metadata::MetadataBackup;
use self::pointers::Pointers;
use self::service::{Service, spawn_until_stopped};
use crate::replication::partition::Partition;
use crate::replication::replica_manager::ReplicaManager;

/// How long a stopping broker tries to back up its newest records.
const LAST_BACKUP_TIMEOUT: Duration = Duration::from_secs(2);
const WITHOUT_BUCKET: &str = "the cluster has a bucket, but this broker has no bucket.url: its \
                              partitions are not backed up, and no broker evicts records";

/// `None` without `bucket.url`. Sends no request: a bucket that is down must not stop a start.
pub(crate) fn open_store(config: &BucketConfig) -> Result<Option<Arc<dyn ObjectStore>>, String> {
    let opened = config.url.as_ref().map(|_| store::open(config));
    opened.transpose().map_err(|error| error.to_string())
}

pub(crate) struct Tiering {
    pointers: Pointers,
    problems: Problems,
    /// `None` without a bucket.
    running: Option<Running>,
}

struct Running {
    service: Arc<Service>,
    backup: Arc<Backup>,
    metadata: Arc<MetadataBackup>,
}

impl Tiering {
    /// To be called before the first image is applied.
    pub(crate) fn new(
        bucket: Option<Arc<Bucket>>,
        client: &Client,
        dynamic: &DynamicConfig,
        image: &ImageHandle,
        replicas: &Arc<ReplicaManager>,
        problems: &Problems,
    ) -> Arc<Self> {
        let pointers = Pointers { client: client.clone(), image: image.clone() };
        let running = bucket.map(|bucket| {
            let service = Service::new(bucket, pointers.clone(), dynamic, replicas, problems);
            let (backup, metadata) = (Backup::new(&service), MetadataBackup::new(&service));
            Running { service, backup, metadata }
        });
        Arc::new(Self { pointers, problems: problems.clone(), running })
    }

    pub(crate) fn start(&self, background: &Shutdown) {
        let Some(Running { service, backup, metadata }) = &self.running else {
            let (image, problems) = (self.pointers.image.clone(), self.problems.clone());
            return spawn_until_stopped(background, warn_without_bucket(image, problems));
        };
        spawn_until_stopped(background, owner::watch(service.clone()));
        spawn_until_stopped(background, rounds::run(service.clone(), background.clone()));
        spawn_until_stopped(background, sweep::run(service.clone()));
        if service.config.backs_up {
            spawn_until_stopped(background, backup.clone().run());
            spawn_until_stopped(background, metadata.clone().follow());
            spawn_until_stopped(background, metadata.clone().run());
        }
    }

    pub(crate) fn service(&self) -> Option<&Service> {
        self.running.as_ref().map(|running| &*running.service)
    }

    /// For a broker that stops, which may be the cluster's last.
    pub(crate) async fn back_up_now(&self) {
        if let Some(running) = self.running.as_ref().filter(|it| it.service.config.backs_up) {
            let both = async { tokio::join!(running.backup.round(), running.metadata.round()) };
            let _ = tokio::time::timeout(LAST_BACKUP_TIMEOUT, both).await;
        }
    }

    /// The first step of DeleteRecords. Does nothing for a partition that starts in its log, and
    /// for an offset that the second step refuses.
    pub(crate) async fn move_start(&self, of: &Partition, offset: i64) -> Result<(), ErrorCode> {
        self.pointers.move_start(of, offset).await.map_err(|error| match error {
            BucketError::Outdated => ErrorCode::NotLeaderOrFollower,
            _ => ErrorCode::RequestTimedOut,
        })
    }

    pub(crate) fn report(&self) -> BucketReport {
        let Some(Running { service, backup, metadata }) = &self.running else {
            let lacks = self.pointers.image.load().remote.owner.is_some();
            let problems = Vec::from_iter(lacks.then(|| WITHOUT_BUCKET.to_owned()));
            return BucketReport { problems, ..BucketReport::default() };
        };
        let is_controller = service.is_controller();
        let mut report = BucketReport {
            url: service.config.url.clone(),
            backs_up: service.config.backs_up,
            backup_age_ms: backup.age_ms(),
            metadata_age_ms: metadata.age_ms().filter(|_| is_controller),
            is_controller,
            running_ms: service.running_ms(),
            problems: service.problems(),
            ..BucketReport::default()
        };
        if is_controller {
            let image = self.pointers.image.load();
            let all = image.topics.values().flat_map(|topic| &topic.partitions);
            let lost = all.filter(|it| it.leader.is_none_or(|id| !image.brokers.contains_key(&id)));
            report.leaderless_partitions = lost.count();
        }
        for partition in service.replicas.all().iter().filter(|partition| partition.is_leader()) {
            let (figures, pointer) = (partition.figures(), partition.pointer());
            let uploaded = pointer.as_ref().map_or(0, |pointer| pointer.end_offset);
            let lag = partition.bytes_between(uploaded.max(figures.offsets.start), i64::MAX);
            let name = partition.topic_partition().topic.to_string();
            report.topics.entry(name).or_default().add(TopicTiers {
                is_tiered: partition.tiering().is_enabled,
                partitions: 1,
                local_bytes: figures.size_bytes,
                remote_bytes: pointer.map_or(0, |pointer| pointer.bytes),
                upload_lag_bytes: if service.uploads(partition) { lag } else { 0 },
                evicted_partitions: partition.has_remote_part().into(),
            });
        }
        report
    }
}

async fn warn_without_bucket(image: ImageHandle, problems: Problems) {
    loop {
        let sentence = || format!("{WITHOUT_BUCKET}. Set it, or remove {}", BucketOwner::PATH);
        match image.load().remote.owner {
            Some(_) if problems.set("bucket/none", sentence()) => tracing::warn!("{}", sentence()),
            Some(_) => {}
            None => _ = problems.clear("bucket/none"),
        }
        tokio::time::sleep(Duration::from_secs(10)).await;
    }
}
