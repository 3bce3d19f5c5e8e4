//! Tiered storage and the backup: the tasks that move records between this broker's logs and the
//! bucket. The format and the rules are in `ottla-bucket`; partitions read the bucket themselves.
//!
//! | module | who | what |
//! |---|---|---|
//! | `owner` | all brokers | checks that the bucket is the cluster's; nothing is written before |
//! | `rounds` | leaders | uploads and retention; starts the next two |
//! | `eviction` | all replicas | removes from the disks what the bucket has |
//! | `download` | all replicas | fetches back what a topic that is not tiered has only there |
//! | `backup` | leaders | the newest records, every few seconds |
//! | `salvage` | unclean leaders | takes those records back before the leadership begins |
//! | `settings` | all brokers | after a restore, compares the broker's file with the lost one |
//! | `metadata` | the controller | the backup of the tree |
//! | `sweep` | the controller | deletes tails, old backups and purged topics |

mod backup;
mod download;
mod eviction;
mod led;
mod metadata;
mod owner;
mod pointers;
mod rounds;
mod salvage;
mod service;
mod settings;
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
use ottla_common::types::{BrokerId, TopicPartition};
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

/// How long a stopping broker backs up at most. Its supervisor would kill it, with open logs.
const LAST_BACKUP_TIMEOUT: Duration = Duration::from_secs(30);
/// The same if the backup is failing anyway, and before the leaders have moved.
const BRIEF_BACKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// `None` without `bucket.url`. Sends no request: a bucket that is down must not stop a start.
pub(crate) fn open_store(config: &BucketConfig) -> Result<Option<Arc<dyn ObjectStore>>, String> {
    let opened = config.url.as_ref().map(|_| store::open(config));
    opened.transpose().map_err(|error| error.to_string())
}

pub(crate) struct Tiering {
    broker_id: BrokerId,
    pointers: Pointers,
    replicas: Arc<ReplicaManager>,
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
        let (broker_id, replicas) = (dynamic.started_with().broker_id, replicas.clone());
        Arc::new(Self { broker_id, pointers, replicas, problems: problems.clone(), running })
    }

    pub(crate) fn start(self: &Arc<Self>, background: &Shutdown) {
        let Some(Running { service, backup, metadata }) = &self.running else {
            return spawn_until_stopped(background, self.clone().warn_without_bucket());
        };
        spawn_until_stopped(background, owner::watch(service.clone()));
        spawn_until_stopped(background, rounds::run(service.clone(), background.clone()));
        spawn_until_stopped(background, eviction::watch_disks(service.clone()));
        spawn_until_stopped(background, salvage::run(service.clone()));
        spawn_until_stopped(background, settings::watch(service.clone()));
        spawn_until_stopped(background, sweep::run(service.clone()));
        if service.config.backs_up {
            spawn_until_stopped(background, backup.clone().run());
            spawn_until_stopped(background, metadata.clone().follow());
            spawn_until_stopped(background, metadata.clone().run());
        } else {
            spawn_until_stopped(background, metadata.clone().mark_as_off());
        }
    }

    pub(crate) fn service(&self) -> Option<&Service> {
        self.running.as_ref().map(|running| &*running.service)
    }

    fn backing_up(&self) -> Option<&Running> {
        self.running.as_ref().filter(|running| running.service.config.backs_up)
    }

    /// For a broker that is about to stop, and may hand the controller's role to another that does.
    pub(crate) async fn back_up_metadata(&self) {
        if let Some(running) = self.backing_up() {
            let _ = tokio::time::timeout(BRIEF_BACKUP_TIMEOUT, running.metadata.round()).await;
        }
    }

    /// For a broker that takes no more records. It may be the cluster's last.
    pub(crate) async fn finish_backup(&self) {
        let Some(Running { service, backup, metadata }) = self.backing_up() else { return };
        let is_failing = service.ownership().is_none() || backup.is_failing();
        let limit = if is_failing { BRIEF_BACKUP_TIMEOUT } else { LAST_BACKUP_TIMEOUT };
        let both = async {
            service.until_owned().await;
            tokio::join!(backup.finish(), metadata.round()).0
        };
        let cause = match tokio::time::timeout(limit, both).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("the bucket has not taken them in {} s", limit.as_secs()),
        };
        tracing::warn!("the backup may lack this broker's newest records: {cause}");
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
        let (mut report, image) = (BucketReport::default(), self.pointers.image.load());
        report.is_controller = image.controller == Some(self.broker_id);
        match &self.running {
            Some(Running { service, backup, metadata }) => {
                report.url.clone_from(&service.config.url);
                report.backs_up = service.config.backs_up;
                report.backup_age_ms = backup.age_ms();
                report.metadata_age_ms = metadata.age_ms().filter(|_| report.is_controller);
                (report.running_ms, report.problems) = (service.running_ms(), service.problems());
            }
            None => match self.lack_of_bucket() {
                Some(problem) => report.problems.push(problem),
                None => return report,
            },
        }
        for topic in image.topics.values().filter(|_| report.is_controller) {
            let is_down = |id: &BrokerId| !image.brokers.contains_key(id);
            let leaders = topic.partitions.iter().map(|partition| partition.leader);
            report.leaderless_partitions +=
                leaders.filter(|id| id.as_ref().is_none_or(is_down)).count();
            let replicas = topic.partitions.iter().flat_map(|partition| &partition.replicas);
            for _ in replicas.filter(|id| is_down(id)) {
                report.topics.entry(topic.name.to_string()).or_default().unknown_replicas += 1;
            }
        }
        for partition in self.replicas.all() {
            let name = partition.topic_partition().topic.to_string();
            report.topics.entry(name).or_default().add(self.tiers(&partition));
        }
        report
    }

    fn tiers(&self, partition: &Partition) -> TopicTiers {
        let of_replica = TopicTiers {
            is_tiered: partition.log().tiering().is_enabled,
            evicted_replicas: partition.log().has_remote_part().into(),
            ..TopicTiers::default()
        };
        if !partition.is_leader() {
            return of_replica;
        }
        let (figures, pointer) = (partition.log().figures(), partition.log().pointer());
        let uploaded = pointer.as_ref().map_or(0, |pointer| pointer.end_offset);
        let lag = partition.log().bytes_between(uploaded.max(figures.offsets.start), i64::MAX);
        let uploads = self.service().is_some_and(|service| service.uploads(partition));
        TopicTiers {
            partitions: 1,
            local_bytes: figures.size_bytes(),
            remote_bytes: pointer.map_or(0, |pointer| pointer.bytes),
            upload_lag_bytes: if uploads { lag } else { 0 },
            ..of_replica
        }
    }

    /// Why the records that replicas have only in the bucket cannot be read; `None` if they can, or
    /// if there are none.
    pub(crate) fn unreadable(&self) -> Option<String> {
        let cause = match self.service() {
            Some(service) => service.access_failure.lock().clone()?,
            None => "it has no bucket.url".to_owned(),
        };
        self.first_evicted().map(|name| format!("the tiered records of {name}: {cause}"))
    }

    /// A partition whose object a read has just found missing or damaged, and a sentence about it.
    pub(crate) fn recent_loss(&self) -> Option<(TopicPartition, String)> {
        self.service()?.remote.recent_loss()
    }

    fn first_evicted(&self) -> Option<TopicPartition> {
        let evicted = self.replicas.all().into_iter().filter(|it| it.log().has_remote_part());
        evicted.map(|partition| partition.topic_partition().clone()).min()
    }

    /// What follows from this broker's having no bucket; `None` if the cluster has none either.
    fn lack_of_bucket(&self) -> Option<String> {
        let image = self.pointers.image.load();
        if image.remote.owner.is_none() && image.remote.logs.is_empty() {
            return None;
        }
        match self.first_evicted() {
            Some(name) => Some(format!(
                "this broker has no bucket.url, so it cannot serve the records that {name} has \
                 only in the bucket. Set it"
            )),
            None => image.remote.owner.map(|_| {
                format!(
                    "the cluster has a bucket, but this broker has no bucket.url: its partitions \
                     are not backed up, and no broker evicts records. Set it. If no broker is to \
                     have one, delete the znode {}",
                    BucketOwner::PATH
                )
            }),
        }
    }

    async fn warn_without_bucket(self: Arc<Self>) {
        loop {
            match self.lack_of_bucket() {
                Some(sentence) if self.problems.set("bucket/none", &sentence) => {
                    tracing::warn!("{sentence}");
                }
                Some(_) => {}
                None => _ = self.problems.clear("bucket/none"),
            }
            tokio::time::sleep(Duration::from_secs(10)).await;
        }
    }
}
