//! Runs the share coordinator over the partitions of `__share_group_state` that this broker leads,
//! and deletes the records that later snapshots have replaced.

use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock::Clock;
use ottla_common::shutdown::Shutdown;
use ottla_common::types::SHARE_GROUP_STATE;
use ottla_common::{panics, tasks};
use ottla_metadata::config::broker::ShareCoordinatorConfig;
use ottla_metadata::watcher::ImageHandle;
use ottla_protocol::ErrorCode;
use ottla_protocol::compression::Compression;
use ottla_share::coordinator::StateShard;

use crate::internal_topics::{Runtime, RuntimeSettings};
use crate::replication::replica_manager::ReplicaManager;

pub(super) type Shards = Arc<Runtime<StateShard>>;

pub(super) fn start(
    config: &ShareCoordinatorConfig,
    image: &ImageHandle,
    replicas: &Arc<ReplicaManager>,
    background: &Shutdown,
) -> Shards {
    let settings = runtime_settings(config);
    let own = config.clone();
    let new_shard = move |_| StateShard::new(own.clone());
    let shards =
        Runtime::new(settings, image.clone(), replicas.clone(), Clock::system(), new_shard);
    background.spawn(shards.clone().run(background.clone()));
    let interval = Duration::from_millis(config.state_topic_prune_interval_ms);
    let (image, replicas) = (image.clone(), replicas.clone());
    background.spawn(keep_pruning(shards.clone(), image, replicas, interval, background.clone()));
    shards
}

async fn keep_pruning(
    shards: Shards,
    image: ImageHandle,
    replicas: Arc<ReplicaManager>,
    interval: Duration,
    shutdown: Shutdown,
) {
    let pruning = async {
        loop {
            tokio::time::sleep(interval).await;
            // Also during the hold after an adoption, whose end compares the starts of all logs.
            if image.load().flaws.affect(SHARE_GROUP_STATE) {
                continue;
            }
            for number in shards.partitions() {
                if let Err(error) = prune(&shards, &replicas, number).await {
                    tracing::debug!(partition = number, %error, "cannot prune {SHARE_GROUP_STATE}");
                }
            }
        }
    };
    shutdown.run_until_stopped(pruning).await;
}

async fn prune(shards: &Shards, replicas: &ReplicaManager, number: i32) -> Result<(), ErrorCode> {
    let partition = replicas.partition(SHARE_GROUP_STATE, number)?;
    // A snapshot replaces older records only once it is committed.
    let needed_from = shards.read(number, StateShard::needed_from)?.wait().await?;
    if needed_from <= partition.log().log_start_offset() {
        return Ok(());
    }
    let delete =
        move || partition.delete_records_before(needed_from).and(partition.log().write_start());
    let deleted = panics::propagate(tasks::spawn_blocking(delete).await);
    deleted.unwrap_or(Err(ErrorCode::KafkaStorageError))
}

pub(crate) fn runtime_settings(config: &ShareCoordinatorConfig) -> RuntimeSettings {
    RuntimeSettings {
        topic: SHARE_GROUP_STATE,
        commit_timeout: Duration::from_millis(u64::from(config.write_timeout_ms)),
        load_buffer_size: usize::try_from(config.load_buffer_size).unwrap_or(usize::MAX),
        // Configs with an unknown codec do not load.
        compression: Compression::from_id(config.state_topic_compression_codec).unwrap_or_default(),
    }
}
