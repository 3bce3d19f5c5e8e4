//! Runs the state machines of `ottla_groups` over the partitions of `__consumer_offsets` that this
//! broker leads. Handlers use [`Groups`].

use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock::Clock;
use ottla_common::shutdown::Shutdown;
use ottla_groups::consumer::ConsumerGroupSettings;
use ottla_groups::settings::GroupSettings;
use ottla_groups::shard::GroupShard;
use ottla_metadata::config::broker::GroupsConfig;
use ottla_metadata::dynamic_config::DynamicConfig;
use ottla_metadata::watcher::ImageHandle;
use ottla_protocol::compression::Compression;
use ottla_protocol::error_code::ErrorCode;

use crate::internal_topics::{CONSUMER_OFFSETS, Runtime, RuntimeSettings, partition_for};
use crate::replication::replica_manager::ReplicaManager;

pub(crate) type Groups = Arc<Runtime<GroupShard>>;

/// The partition of `__consumer_offsets` that holds a group.
///
/// # Errors
/// NOT_COORDINATOR while the topic does not exist.
pub(crate) fn partition_of(groups: &Groups, group_id: &str) -> Result<i32, ErrorCode> {
    let partitions = groups.partition_count().ok_or(ErrorCode::NotCoordinator)?;
    Ok(partition_for(group_id, partitions))
}

/// Starts the group coordinator of a broker.
pub(crate) fn start(
    dynamic: &DynamicConfig,
    image: ImageHandle,
    replicas: Arc<ReplicaManager>,
    background: &Shutdown,
) -> Groups {
    let config = &dynamic.started_with().groups;
    let settings = runtime_settings(config);
    let group_settings = Arc::new(GroupSettings::new(config));
    let consumer_settings = Arc::new(ConsumerGroupSettings::new(&config.consumer));
    let dynamic = dynamic.clone();
    let groups = Runtime::new(settings, image, replicas, Clock::system(), move |_| {
        GroupShard::new(group_settings.clone())
            .with_consumer_settings(consumer_settings.clone())
            .with_dynamic_config(dynamic.clone())
    });
    background.spawn(groups.clone().run(background.clone()));
    groups
}

pub(crate) fn runtime_settings(config: &GroupsConfig) -> RuntimeSettings {
    RuntimeSettings {
        topic: CONSUMER_OFFSETS,
        commit_timeout: Duration::from_millis(u64::from(config.offsets_commit_timeout_ms)),
        load_buffer_size: usize::try_from(config.offsets_load_buffer_size).unwrap_or(usize::MAX),
        // Configs with an unknown codec do not load.
        compression: Compression::from_id(config.offsets_topic_compression_codec)
            .unwrap_or_default(),
    }
}
