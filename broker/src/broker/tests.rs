//! Checks that config keys reach the settings of the parts that obey them. The parts' own tests set
//! those settings directly.

use std::time::Duration;

use ottla_groups::assignors::Assignor;
use ottla_groups::consumer::ConsumerGroupSettings;
use ottla_groups::settings::GroupSettings;
use ottla_metadata::config::schema_validation::{SchemaValidation, SubjectStrategy};
use ottla_metadata::config::{BrokerConfig, Overrides, TopicConfig};
use ottla_protocol::compression::Compression;
use ottla_storage::log_config::LogConfig;

use super::listeners::{dialler, socket_options};
use super::logs::manager_config;
use super::parts::fetch_rules;
use crate::replication::rules::settings::log_config;
use crate::transactions::settings::TransactionSettings;
use crate::{groups, share, transactions};

type Settings<'a> = &'a [(&'a str, &'a str)];

fn broker(more: Settings<'_>) -> BrokerConfig {
    let needed = [("node.id", "1"), ("log.dirs", "/data")];
    BrokerConfig::from_properties(needed.iter().chain(more).copied()).unwrap()
}

fn overrides(settings: Settings<'_>) -> Overrides {
    settings.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn log(topic: Settings<'_>, file: Settings<'_>) -> LogConfig {
    let (broker, none) = (broker(file), Overrides::new());
    log_config(&TopicConfig::effective(&overrides(topic), &broker.layers(&none, &none)))
}

/// Each row sets one key, and says what a field of `build`'s result must then be, and not before.
macro_rules! check {
    ($build:expr; $($key:literal = $value:literal => $($field:ident).+ == $expected:expr,)+) => {{
        let build = $build;
        $(
            assert_eq!(build(&[($key, $value)]).$($field).+, $expected, $key);
            assert_ne!(build(&[]).$($field).+, $expected, "{} has that default", $key);
        )+
    }};
}

#[test]
fn topic_configs_reach_the_log() {
    check! { |set: Settings<'_>| log(set, &[]);
        "compression.gzip.level" = "7" => compression_gzip_level == 7,
        "compression.zstd.level" = "7" => compression_zstd_level == 7,
        "file.delete.delay.ms" = "7" => file_delete_delay_ms == 7,
        "flush.ms" = "7" => flush_ms == 7,
        "index.interval.bytes" = "7" => index_interval_bytes == 7,
        "max.compaction.lag.ms" = "7" => max_compaction_lag_ms == 7,
        "max.decompressed.message.bytes" = "7000" => max_decompressed_message_bytes == 7000,
        "message.timestamp.after.max.ms" = "7" => message_timestamp_after_max_ms == 7,
        "message.timestamp.before.max.ms" = "7" => message_timestamp_before_max_ms == 7,
        "min.compaction.lag.ms" = "7" => min_compaction_lag_ms == 7,
        "retention.groups" = "a, b" => retention_groups == ["a", "b"],
        "retention.min.ms" = "0" => retention_min_ms == 0,
        "segment.index.bytes" = "700" => segment_index_bytes == 700,
        "segment.jitter.ms" = "7" => segment_jitter_ms == 7,
    }
}

#[test]
fn the_defaults_of_topics_reach_the_log() {
    check! { |set: Settings<'_>| log(&[], set);
        "compression.gzip.level" = "7" => compression_gzip_level == 7,
        "compression.zstd.level" = "7" => compression_zstd_level == 7,
        "log.cleaner.max.compaction.lag.ms" = "7" => max_compaction_lag_ms == 7,
        "log.cleaner.min.compaction.lag.ms" = "7" => min_compaction_lag_ms == 7,
        "log.flush.interval.messages" = "7" => flush_messages == 7,
        "log.flush.interval.ms" = "7" => flush_ms == 7,
        "log.flush.scheduler.interval.ms" = "7" => flush_ms == 7,
        "log.message.timestamp.after.max.ms" = "7" => message_timestamp_after_max_ms == 7,
        "log.message.timestamp.before.max.ms" = "7" => message_timestamp_before_max_ms == 7,
        "log.preallocate" = "true" => preallocate == true,
        "log.retention.min.ms" = "7" => retention_min_ms == 7,
        "log.retention.minutes" = "7" => retention_ms == 420_000,
        "log.roll.hours" = "2" => segment_ms == 7_200_000,
        "log.roll.jitter.hours" = "2" => segment_jitter_ms == 7_200_000,
        "log.roll.jitter.ms" = "7" => segment_jitter_ms == 7,
    }
    let tiering = |set: Settings<'_>| {
        let none = Overrides::new();
        TopicConfig::effective(&none, &broker(set).layers(&none, &none)).tiering
    };
    check! { tiering;
        "log.local.retention.bytes" = "7" => local_retention_bytes == 7,
        "log.local.retention.ms" = "7" => local_retention_ms == 7,
    }
}

#[test]
fn configs_reach_the_log_manager_and_its_cleaner() {
    check! { |set: Settings<'_>| manager_config(&broker(set));
        "log.cleaner.enable" = "false" => cleaner.threads == 0,
        "log.cleaner.io.buffer.load.factor" = "0.5" => cleaner.load_percent == 50,
        "log.cleaner.io.max.bytes.per.second" = "7" => cleaner.bytes_per_second_max == Some(7),
        "num.recovery.threads.per.data.dir" = "7" => recovery_threads_per_dir == 7,
        "producer.id.expiration.ms" = "7" => producer_id_expiration_ms == 7,
        "producer.id.expiration.check.interval.ms" = "7"
            => producer_id_expiration_check_interval_ms == 7,
    }
}

#[test]
fn a_log_deletes_nothing_before_it_has_the_config_of_its_topic() {
    let config = manager_config(&broker(&[])).default_config;
    assert!(!config.cleanup_delete && !config.cleanup_compact);
}

#[test]
fn configs_reach_sockets_and_fetchers() {
    check! { |set: Settings<'_>| socket_options(&broker(set));
        "socket.listen.backlog.size" = "70000" => backlog == 70_000,
        "socket.receive.buffer.bytes" = "7000" => receive_buffer_size == Some(7000),
        "socket.send.buffer.bytes" = "7000" => send_buffer_size == Some(7000),
    }
    check! { |set: Settings<'_>| dialler(&broker(set), &[]).unwrap();
        "replica.socket.timeout.ms" = "7000" => options.request_timeout_ms == 7000,
    }
    check! { |set: Settings<'_>| fetch_rules(&broker(set));
        "replica.fetch.backoff.ms" = "7" => backoff == Duration::from_millis(7),
        "replica.fetch.max.bytes" = "7" => partition_max_bytes == 7,
        "replica.fetch.min.bytes" = "7" => min_bytes == 7,
        "replica.fetch.response.max.bytes" = "7" => response_max_bytes == 7,
        "replica.fetch.response.max.bytes" = "0" => response_max_bytes == 1,
        "replica.socket.timeout.ms" = "3200" => wait_max_ms == 100,
    }
}

#[test]
fn configs_reach_the_coordinators_of_groups_and_transactions() {
    check! { |set: Settings<'_>| GroupSettings::new(&broker(set).groups);
        "group.max.session.timeout.ms" = "7000" => max_session_timeout_ms == 7000,
        "offset.metadata.max.bytes" = "7" => offset_metadata_max_bytes == 7,
        "offsets.retention.check.interval.ms" = "7" => offsets_retention_check_interval_ms == 7,
        "offsets.retention.minutes" = "7" => offsets_retention_ms == 420_000,
    }
    check! { |set: Settings<'_>| ConsumerGroupSettings::new(&broker(set).groups.consumer);
        "group.consumer.assignors" = "range" => assignors == [Assignor::Range],
    }
    let of_group = |set: Settings<'_>| {
        let mut settings = ConsumerGroupSettings::default();
        settings.apply(&overrides(set));
        settings
    };
    check! { of_group;
        "consumer.assignment.interval.ms" = "7" => assignment_interval_ms == 7,
    }
    check! { |set: Settings<'_>| groups::runtime_settings(&broker(set).groups);
        "offsets.commit.timeout.ms" = "7" => commit_timeout == Duration::from_millis(7),
        "offsets.load.buffer.size" = "7" => load_buffer_size == 7,
        "offsets.topic.compression.codec" = "1" => compression == Compression::Gzip,
    }
    let of_shares = share::coordinator::runtime_settings;
    check! { |set: Settings<'_>| of_shares(&broker(set).share.coordinator);
        "share.coordinator.load.buffer.size" = "7" => load_buffer_size == 7,
        "share.coordinator.state.topic.compression.codec" = "1" => compression == Compression::Gzip,
        "share.coordinator.write.timeout.ms" = "7" => commit_timeout == Duration::from_millis(7),
    }
    check! { |set: Settings<'_>| transactions::runtime_settings(&broker(set).transactions);
        "transaction.state.log.load.buffer.size" = "7" => load_buffer_size == 7,
    }
    check! { |set: Settings<'_>| TransactionSettings::new(&broker(set).transactions);
        "transaction.abort.timed.out.transaction.cleanup.interval.ms" = "7"
            => abort_interval_ms == 7,
        "transaction.max.timeout.ms" = "7" => max_timeout_ms == 7,
        "transaction.remove.expired.transaction.cleanup.interval.ms" = "7"
            => expiry_interval_ms == 7,
        "transactional.id.expiration.ms" = "7" => id_expiration_ms == 7,
    }
}

/// These parts take a section of the config as their settings.
#[test]
fn configs_reach_the_sections_of_share_groups() {
    check! { |set: Settings<'_>| broker(set);
        "group.share.initialize.retry.interval.ms" = "70000"
            => groups.share.initialize_retry_interval_ms == 70_000,
        "group.share.partition.max.record.locks" = "700"
            => share.delivery.partition_max_record_locks == 700,
        "share.coordinator.snapshot.update.records.per.snapshot" = "7"
            => share.coordinator.snapshot_update_records_per_snapshot == 7,
    }
}

#[test]
fn the_strategy_for_values_reaches_the_schema_validation() {
    let validation = |set: Settings<'_>| {
        let topic = [set, &[("confluent.value.schema.validation", "true")]].concat();
        SchemaValidation::of(&overrides(&topic)).unwrap()
    };
    check! { validation;
        "confluent.value.subject.name.strategy" = "RecordNameStrategy"
            => value == Some(SubjectStrategy::Record),
    }
}
