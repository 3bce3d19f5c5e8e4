//! Tests of partitions and the replica manager with real logs.

mod clocks;
mod cold_reads;
mod lazy_flush;
mod rejoining;
mod retries;
mod tombstones;
mod transactions;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use ottla_common::types::{BrokerEpoch, BrokerId, TopicId, TopicPartition, Zxid};
use ottla_common::verification::Verification;
use ottla_metadata::config::topic::TopicConfig;
use ottla_metadata::image::{Delta, Guarded, MetadataImage, Overrides, PartitionImage, TopicImage};
use ottla_metadata::watcher::image_channel;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::records::{BatchBuilder, BatchOptions};
use ottla_storage::disk::files::{FaultHook, FileOperation, FileSystem, Verdict};
use ottla_storage::error::StorageError;
use ottla_storage::formats::leader_epochs::EpochEnd;
use ottla_storage::log::{AppendOrigin, Keep, LeaderAppend, Log};
use ottla_storage::log_config::LogConfig;
use ottla_storage::log_manager::{LogManager, LogManagerConfig};
use tokio::time::Instant;

use super::catch_up::SentRecords;
use super::fetch_fields::successors;
use super::follower::assignments::Assignments;
use super::follower_session::{FollowerSession, Position};
use super::outcome::LATEST;
use super::partition::following::Fetched;
use super::partition::leading::FollowerPosition;
use super::partition::{FollowError, Isolation, Lease, Partition, PartitionParts, Reader, Shared};
use super::replica_manager::applier::ImageApplier;
use super::replica_manager::{ReplicaManager, ReplicaManagerParts};
use super::rules::divergence::LogEnd;
use super::rules::leadership::Ends;
use super::rules::leadership::succession::Successor;
use super::rules::settings::{Durability, PartitionSettings};
use super::throttle::Throttles;

const BROKER: BrokerId = BrokerId(1);

impl Partition {
    /// [`Partition::take_role`] for a topic that is not a mirror.
    pub(super) fn apply(
        &self,
        state: &PartitionImage,
        broker_epoch: Option<BrokerEpoch>,
    ) -> Result<(), StorageError> {
        self.take_role(state, broker_epoch, super::partition::mirroring::Intake::Own)
    }
}

pub(super) fn logs_in(folder: &tempfile::TempDir) -> Arc<LogManager> {
    let config = LogManagerConfig::new(vec![folder.path().to_owned()], BROKER);
    LogManager::open(config, 0).unwrap()
}

fn settings(durability: Durability) -> PartitionSettings {
    PartitionSettings { min_insync: 1, durability, unclean_allowed: false }
}

/// Broker 1 leads, and another replica is in sync.
pub(crate) fn led_for_two() -> PartitionImage {
    let both = vec![BROKER, BrokerId(2)];
    PartitionImage { replicas: both.clone(), isr: both, ..led_here() }
}

fn led_here() -> PartitionImage {
    let only = vec![BROKER];
    PartitionImage {
        replicas: only.clone(),
        isr: only,
        leader: Some(BROKER),
        ..PartitionImage::default()
    }
}

fn append_one(log: &Log) {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(1, None, Some(b"v"), &[]).unwrap();
    let origin = AppendOrigin::Client;
    let verification = Verification::NotNeeded;
    let append = LeaderAppend {
        leader_epoch: 0,
        origin,
        now_ms: 1,
        verification,
        may_reuse_sequence: false,
        keep: Keep::Never,
    };
    log.append_as_leader(builder.build().unwrap(), append).unwrap();
}

#[test]
fn what_is_on_disk_is_committed_with_page_cache_durability_too() {
    let folder = ottla_testing::folder();
    let logs = logs_in(&folder);
    let topic_partition = TopicPartition::new("t", 0);
    let topic_id = TopicId::random().unwrap();
    let log = logs.get_or_create(&topic_partition, topic_id, Arc::default(), 0).unwrap();
    let settings = settings(Durability::PageCache);
    let shared = Arc::new(Shared { broker_id: BROKER, logs, lease: Arc::new(|_| true) });
    let log_here = log.clone();
    let parts = PartitionParts {
        topic_partition,
        topic_id,
        topic_czxid: Zxid(1),
        log: log_here,
        shared,
        settings,
    };
    let partition = Partition::new(parts);
    partition.apply(&led_here(), Some(BrokerEpoch(0))).unwrap();
    // Simulates an append from before the topic's durability changed, which waits for the flush.
    append_one(&log);
    log.flush().unwrap();
    assert_eq!(partition.high_watermark(), 1);
}

/// An image of a cluster with these topics, each with one partition.
pub(super) fn image_of(topics: &[(&str, TopicId)]) -> (MetadataImage, Delta) {
    let (mut image, mut delta) = (MetadataImage::default(), Delta::default());
    image.cluster_id = Some("a cluster".into());
    for (name, id) in topics {
        let name: Arc<str> = (*name).into();
        let topic = TopicImage {
            name: name.clone(),
            id: *id,
            partitions: vec![led_here()],
            node_version: 0,
            czxid: Zxid(1),
        };
        delta.topics.insert(name.clone());
        image.topics.insert(name, Arc::new(topic));
    }
    (image, delta)
}

/// A broker's partitions, without fetchers. `min.insync.replicas` of each topic is the number of
/// its overrides.
pub(super) fn replicas_on(logs: &Arc<LogManager>) -> (Arc<ReplicaManager>, ImageApplier) {
    let source = Arc::new(|image: &MetadataImage, topic: &str| {
        let min_insync_replicas = i32::try_from(image.topic_overrides(topic).len()).unwrap();
        TopicConfig { min_insync_replicas, ..TopicConfig::default() }
    });
    let (_publisher, image) = image_channel();
    let replicas = ReplicaManager::new(ReplicaManagerParts {
        broker_id: BROKER,
        logs: logs.clone(),
        image,
        fetchers: None,
        move_rate: Arc::new(|| u64::MAX),
        throttles: Throttles::none(),
    });
    (replicas.clone(), ImageApplier::new(replicas, source, Arc::new(|_| true)))
}

#[test]
fn a_partition_hears_of_its_own_changes_and_of_its_topics() {
    let folder = ottla_testing::folder();
    let (replicas, mut applier) = replicas_on(&logs_in(&folder));
    let (mut image, delta) = image_of(&[("t", TopicId::random().unwrap())]);
    let topic = Arc::make_mut(image.topics.get_mut("t").unwrap());
    topic.partitions = vec![PartitionImage { replicas: vec![BROKER; 3], ..led_here() }; 3];
    applier.apply(&image, &delta);
    let epochs = || [0, 1, 2].map(|n| replicas.partition("t", n).unwrap().leader_epoch());
    let min_insync =
        || [0, 1, 2].map(|n| replicas.partition("t", n).unwrap().replica().settings().min_insync);
    assert_eq!((epochs(), min_insync()), ([0; 3], [1; 3]));
    Arc::make_mut(image.topics.get_mut("t").unwrap()).partitions[1].leader_epoch = 7;
    applier.apply(&image, &delta);
    assert_eq!(epochs(), [0, 7, 0]);
    let overrides = [("a", "1"), ("b", "2")].map(|(key, value)| (key.into(), value.into()));
    let config = Guarded { value: Arc::new(Overrides::from(overrides)), node_version: 0 };
    image.topic_configs.insert("t".into(), config);
    applier.apply(&image, &delta);
    assert_eq!((epochs(), min_insync()), ([0, 7, 0], [2; 3]));
}

/// Fails to open files while set, as if the process had too many open files.
#[derive(Debug, Default)]
struct TooFewFiles(AtomicBool);

impl FaultHook for TooFewFiles {
    fn before(&self, operation: FileOperation, _path: &Path, _length: usize) -> Verdict {
        match operation == FileOperation::Open && self.0.load(Ordering::Relaxed) {
            true => Verdict::Fail(rustix::io::Errno::MFILE.into()),
            false => Verdict::Proceed,
        }
    }
}

#[test]
fn a_log_that_cannot_be_opened_is_left_to_others_and_tried_again() {
    let folder = ottla_testing::folder();
    let files = Arc::new(TooFewFiles::default());
    let config = LogManagerConfig {
        file_system: FileSystem::with_hook(files.clone()),
        ..LogManagerConfig::new(vec![folder.path().to_owned()], BROKER)
    };
    let logs = LogManager::open(config, 0).unwrap();
    let (replicas, mut applier) = replicas_on(&logs);
    let name = TopicPartition::new("t", 0);
    files.0.store(true, Ordering::Relaxed);
    let (image, delta) = image_of(&[("t", TopicId::random().unwrap())]);
    applier.apply(&image, &delta);
    assert!(logs.log(&name).is_none());
    assert!(replicas.failed().take().contains(&name));
    files.0.store(false, Ordering::Relaxed);
    applier.apply(&image, &Delta::default());
    assert!(logs.log(&name).is_none(), "not with each image");
    applier.apply(&image, &Delta { is_reminder: true, ..Delta::default() });
    assert!(logs.log(&name).is_some() && replicas.partition("t", 0).is_ok());
}

#[tokio::test]
async fn a_broker_cannot_go_on_without_any_directory() {
    let folders = [ottla_testing::folder(), ottla_testing::folder()];
    let paths = folders.each_ref().map(|folder| folder.path().to_owned());
    let logs = LogManager::open(LogManagerConfig::new(paths.into(), BROKER), 0).unwrap();
    let (replicas, _) = replicas_on(&logs);
    let cause = StorageError::NoDirectory { what: "the story".to_owned() };
    logs.dirs()[0].fail(&cause);
    assert!(replicas.every_dir_failed().now_or_never().is_none());
    logs.dirs()[1].fail(&cause);
    replicas.every_dir_failed().await;
}

#[test]
fn a_follower_is_told_of_a_log_that_it_has_cut_since() {
    let folder = ottla_testing::folder();
    let partition = followed(&folder);
    append_one(&partition.log().local());
    // The log has only records of epoch 0; the answer was to a log with later epochs.
    let outdated = EpochEnd { epoch: 4, end_offset: 10 };
    partition.following(-1).unwrap().truncate_diverging(outdated).unwrap();
    assert_eq!(partition.log().log_end_offset(), 1);
    partition
        .following(-1)
        .unwrap()
        .truncate_diverging(EpochEnd { epoch: 0, end_offset: 0 })
        .unwrap();
    assert_eq!(partition.log().log_end_offset(), 0);
}

/// The image of a partition that broker 2 leads.
fn led_elsewhere(leader_epoch: i32, unclean_epoch: Option<i32>) -> PartitionImage {
    PartitionImage { leader: Some(BrokerId(2)), leader_epoch, unclean_epoch, ..led_here() }
}

#[test]
fn a_follower_keeps_committed_records_that_its_leader_lacks() {
    let folder = ottla_testing::folder();
    let partition = followed(&folder);
    for _ in 0..3 {
        append_one(&partition.log().local());
    }
    partition.log().local().set_high_watermark(2);
    partition.apply(&led_elsewhere(4, None), None).unwrap();
    let cut = |epoch, end_offset| {
        partition.following(epoch)?.truncate_diverging(EpochEnd { epoch: 0, end_offset })
    };
    cut(4, 2).unwrap();
    assert_eq!(partition.log().log_end_offset(), 2, "what was not committed may go");
    let refused = cut(4, 1);
    let expected = FollowError::LacksCommitted { offset: 1, high_watermark: 2 };
    assert_eq!(refused.unwrap_err().to_string(), expected.to_string());
    assert!(partition.keeps_committed() && partition.follows().is_none());
    assert_eq!(partition.log().log_end_offset(), 2);

    partition.apply(&led_elsewhere(5, None), None).unwrap();
    assert_eq!(partition.follows(), Some((BrokerId(2), 5)), "a new leader may have it");
    assert!(cut(5, 1).is_err());
    partition.replica().allow_loss(true);
    assert_eq!(partition.follows(), Some((BrokerId(2), 5)), "an operator has decided");
    cut(5, 1).unwrap();
    assert_eq!((partition.log().log_end_offset(), partition.high_watermark()), (1, 1));
}

#[test]
fn a_follower_gives_up_what_an_unclean_election_gave_up() {
    let folder = ottla_testing::folder();
    let partition = followed(&folder);
    append_one(&partition.log().local());
    partition.log().local().set_high_watermark(1);
    // This replica was down during the unclean election, and another leader was elected since.
    partition.apply(&led_elsewhere(4, Some(2)), None).unwrap();
    partition
        .following(4)
        .unwrap()
        .truncate_diverging(EpochEnd { epoch: 0, end_offset: 0 })
        .unwrap();
    assert_eq!(partition.log().log_end_offset(), 0);
}

#[test]
fn a_log_without_a_topic_is_kept_unserved_until_the_topic_is_back() {
    let folder = ottla_testing::folder();
    let logs = logs_in(&folder);
    let id = TopicId::random().unwrap();
    let lost = logs.get_or_create(&TopicPartition::new("lost", 0), id, Arc::default(), 0).unwrap();
    let (replicas, mut applier) = replicas_on(&logs);
    let unknown = || replicas.unserved_topics().unknown.len();
    applier.apply(&MetadataImage::default(), &Delta::default());
    assert_eq!(unknown(), 0, "nothing is known of the cluster yet");
    let (image, delta) = image_of(&[("known", id)]);
    applier.apply(&image, &delta);
    assert_eq!(unknown(), 1);
    assert!(replicas.partition("lost", 0).is_err() && !lost.config().cleanup_delete);
    let (image, delta) = image_of(&[("known", id), ("lost", id)]);
    applier.apply(&image, &delta);
    assert_eq!(unknown(), 0);
    assert!(Arc::ptr_eq(&replicas.partition("lost", 0).unwrap().log().local(), &lost));
    assert!(lost.config().cleanup_delete);
}

#[test]
fn a_leadership_of_an_earlier_life_is_not_taken_up_again() {
    let folder = ottla_testing::folder();
    let logs = logs_in(&folder);
    let topic_partition = TopicPartition::new("t", 0);
    let topic_id = TopicId::random().unwrap();
    let log = logs.get_or_create(&topic_partition, topic_id, Arc::default(), 0).unwrap();
    let settings = settings(Durability::Disk);
    let shared = Arc::new(Shared { broker_id: BROKER, logs, lease: Arc::new(|_| true) });
    let parts =
        PartitionParts { topic_partition, topic_id, topic_czxid: Zxid(1), log, shared, settings };
    let partition = Partition::new(parts);
    let elected_at =
        |zxid, leader_epoch| PartitionImage { state_mzxid: Zxid(zxid), leader_epoch, ..led_here() };
    partition.apply(&elected_at(10, 4), None).unwrap();
    assert!(!partition.is_leader(), "it is not registered yet");
    partition.apply(&elected_at(10, 4), Some(BrokerEpoch(20))).unwrap();
    assert!(!partition.is_leader(), "it was elected at 10, and has registered at 20");
    partition.apply(&elected_at(30, 5), Some(BrokerEpoch(20))).unwrap();
    assert_eq!(partition.leadership(), Some(5));
    partition.apply(&elected_at(31, 5), None).unwrap();
    partition.apply(&elected_at(31, 5), Some(BrokerEpoch(40))).unwrap();
    assert!(partition.is_leader(), "this process has lost nothing, and nobody else was elected");
    partition.apply(&elected_at(35, 6), Some(BrokerEpoch(40))).unwrap();
    assert!(!partition.is_leader(), "it was elected at 35, and has registered at 40");
}

#[test]
fn a_later_session_proves_nothing_of_a_leadership_of_an_earlier_life() {
    let folder = ottla_testing::folder();
    let logs = logs_in(&folder);
    let topic_partition = TopicPartition::new("t", 0);
    let topic_id = TopicId::random().unwrap();
    let log = logs.get_or_create(&topic_partition, topic_id, Arc::default(), 0).unwrap();
    let settings = settings(Durability::PageCache);
    let registered = Arc::new(AtomicI64::new(20));
    let now = Arc::clone(&registered);
    let lease: Lease = Arc::new(move |broker_epoch| broker_epoch.0 == now.load(Ordering::Relaxed));
    let shared = Arc::new(Shared { broker_id: BROKER, logs, lease });
    let parts =
        PartitionParts { topic_partition, topic_id, topic_czxid: Zxid(1), log, shared, settings };
    let partition = Partition::new(parts);
    let elected_at = |zxid, leader_epoch| PartitionImage {
        state_mzxid: Zxid(zxid),
        leader_epoch,
        ..led_for_two()
    };
    partition.apply(&elected_at(30, 5), Some(BrokerEpoch(20))).unwrap();
    assert!(partition.leads_for_sure());
    // The broker has registered again, and does not know yet who was elected since.
    registered.store(40, Ordering::Relaxed);
    assert!(!partition.leads_for_sure());
    partition.apply(&elected_at(50, 6), Some(BrokerEpoch(40))).unwrap();
    assert!(partition.leads_for_sure());
}

/// A partition in the follower role, with an empty log.
pub(crate) fn followed(folder: &tempfile::TempDir) -> Arc<Partition> {
    leased(folder, Arc::new(|_| true))
}

/// As [`followed`], with this lease.
pub(crate) fn leased(folder: &tempfile::TempDir, lease: Lease) -> Arc<Partition> {
    partition_in(logs_in(folder), lease)
}

fn partition_in(logs: Arc<LogManager>, lease: Lease) -> Arc<Partition> {
    let topic_partition = TopicPartition::new("t", 0);
    let topic_id = TopicId::random().unwrap();
    let log = logs.get_or_create(&topic_partition, topic_id, Arc::default(), 0).unwrap();
    let settings = settings(Durability::Disk);
    let shared = Arc::new(Shared { broker_id: BROKER, logs, lease });
    Partition::new(PartitionParts {
        topic_partition,
        topic_id,
        topic_czxid: Zxid(1),
        log,
        shared,
        settings,
    })
}

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

#[tokio::test]
async fn what_was_written_without_anybody_waiting_is_committed_when_somebody_asks() {
    let folder = ottla_testing::folder();
    let partition = followed(&folder);
    partition.apply(&led_here(), Some(BrokerEpoch(0))).unwrap();
    assert_eq!(partition.uncommitted_end(), None);
    append_one(&partition.log().local());
    assert_eq!(partition.high_watermark(), 0);
    assert_eq!(partition.uncommitted_end(), Some(LogEnd { offset: 1, epoch: 0 }));
    assert_eq!(partition.committed(1, 0, soon()).await, Ok(()));
    append_one(&partition.log().local());
    partition.replica().flush_tail();
    assert_eq!(partition.committed(2, 0, soon()).await, Ok(()));
}

#[test]
fn a_leader_that_may_have_been_deposed_tells_no_offsets_and_deletes_nothing() {
    let folder = ottla_testing::folder();
    let partition = leased(&folder, Arc::new(|_| false));
    partition.apply(&led_for_two(), Some(BrokerEpoch(0))).unwrap();
    assert!(partition.is_leader());
    let listed = partition.list_offset(LATEST, Isolation::ReadUncommitted);
    assert_eq!(listed.err(), Some(ErrorCode::NotLeaderOrFollower));
    assert_eq!(partition.delete_records_before(0), Err(ErrorCode::NotLeaderOrFollower));
}

#[tokio::test]
async fn records_are_deleted_when_every_in_sync_replica_has_deleted_them() {
    let folder = ottla_testing::folder();
    let partition = followed(&folder);
    let both = vec![BROKER, BrokerId(2)];
    let state = PartitionImage { replicas: both.clone(), isr: both, ..led_here() };
    partition.apply(&state, Some(BrokerEpoch(0))).unwrap();
    append_one(&partition.log().local());
    partition.log().local().flush().unwrap();
    let follower_starts_at = |log_start_offset| {
        let position = FollowerPosition {
            cleaned_offset: 0,
            round_trip_ms: 0,
            follower: (BrokerId(2), BrokerEpoch(1)),
            current_leader_epoch: 0,
            last_fetched_epoch: 0,
            log_start_offset,
            ends: Ends { log_end_offset: 1, flushed_offset: 1 },
            now_ms: 0,
        };
        partition.follower_fetched(position).unwrap();
    };
    follower_starts_at(0);
    assert_eq!(partition.delete_records_before(-1), Ok(1));
    partition.log().write_start().unwrap();
    let deleted = partition.deleted_everywhere(1, Instant::now()).await;
    assert_eq!(deleted, Err(ErrorCode::RequestTimedOut));
    let (deleted, ()) =
        tokio::join!(partition.deleted_everywhere(1, soon()), async { follower_starts_at(1) });
    assert_eq!(deleted, Ok(1));
}

#[test]
fn who_believes_in_an_earlier_leader_epoch_is_not_served_by_a_follower() {
    let folder = ottla_testing::folder();
    let partition = followed(&folder);
    partition.apply(&led_here(), Some(BrokerEpoch(0))).unwrap();
    assert_eq!(partition.check_serves(0, true), Ok(()));
    let leader = Some(BrokerId(2));
    let elsewhere = PartitionImage { leader, leader_epoch: 1, ..led_here() };
    partition.apply(&elsewhere, Some(BrokerEpoch(0))).unwrap();
    assert_eq!(partition.check_serves(0, true), Err(ErrorCode::FencedLeaderEpoch));
    assert_eq!(partition.check_serves(1, true), Ok(()));
    assert_eq!(partition.check_serves(1, false), Err(ErrorCode::NotLeaderOrFollower));
}

#[test]
fn what_is_throttled_waits_until_all_is_paid_for() {
    let folder = ottla_testing::folder();
    let partition = followed(&folder);
    partition.replica().throttles().as_follower.set(true, None);
    let (key, now) = ((partition.topic_id(), 0), tokio::time::Instant::now());
    let second = std::time::Duration::from_secs(1);
    let mut assignments = Assignments::default();
    assignments.follow(key, &partition, 0);
    assert_eq!(assignments.take_news(100, 0, now).topics.len(), 1);
    assignments.succeeded(key);
    assignments.pause(key, second, now);
    assignments.extend_pauses(now, |_| 2 * second);
    assert_eq!(assignments.next_retry(), Some(now + second));
    // A second later, the throttle still asks to wait.
    let now = now + second;
    assignments.extend_pauses(now, |_| second);
    assert!(assignments.take_news(100, 1, now).topics.is_empty());
    assert_eq!(assignments.next_retry(), Some(now + second));
    assert_eq!(assignments.take_news(100, 2, now + second).topics.len(), 1);
}

#[test]
fn what_failed_is_out_of_the_session_until_its_pause_is_over() {
    let folder = ottla_testing::folder();
    let partition = followed(&folder);
    let (key, now) = ((partition.topic_id(), 0), tokio::time::Instant::now());
    let second = std::time::Duration::from_secs(1);
    let mut assignments = Assignments::default();
    assert!(assignments.follow(key, &partition, 0) && assignments.has_news(now));
    assert_eq!(assignments.take_news(100, 0, now).topics.len(), 1);
    assert!(assignments.asks_for_something() && !assignments.has_news(now));
    assignments.failed(key, second, now);
    // A flush changes nothing.
    assignments.touch(key);
    let news = assignments.take_news(100, 1, now);
    assert_eq!((news.topics.len(), news.forgotten.len()), (0, 1));
    assert!(!assignments.asks_for_something() && !assignments.has_news(now));
    let retry_at = assignments.next_retry().unwrap();
    assert!(assignments.has_news(retry_at) && assignments.next_retry().is_none());
    assert_eq!(assignments.take_news(100, 2, retry_at).topics.len(), 1);
    // In a new session, all partitions are sent again except paused ones.
    assignments.failed(key, second, retry_at);
    assignments.begin_session();
    assert!(!assignments.has_news(retry_at));
    assignments.succeeded(key);
    assert!(assignments.has_news(retry_at), "an answer that was under way");
    let same = Successor { leader_epoch: 0, leader: None };
    assert!(assignments.leave(key, same) && !assignments.has_news(retry_at + second));
}

#[test]
fn the_last_fetch_tells_the_old_leader_who_was_elected() {
    let folder = ottla_testing::folder();
    let partition = followed(&folder);
    let (key, now) = ((partition.topic_id(), 0), Instant::now());
    let mut assignments = Assignments::default();
    assignments.follow(key, &partition, 4);
    assignments.take_news(100, 0, now);
    let elected = Successor { leader_epoch: 5, leader: Some(BROKER) };
    assert!(assignments.leave(key, elected) && assignments.has_news(now));
    let news = assignments.take_news(100, 1, now);
    assert_eq!(successors(&news.forgotten[0]).collect::<Vec<_>>(), [(0, elected)]);
    assert!(!assignments.has_news(now) && !assignments.asks_for_something());
}

#[test]
fn who_has_still_to_cut_its_log_is_not_told_what_is_committed() {
    let folder = ottla_testing::folder();
    let partition = followed(&folder);
    partition.apply(&led_here(), Some(BrokerEpoch(0))).unwrap();
    append_one(&partition.log().local());
    let key = (partition.topic_id(), 0);
    let told_at = |fetch_offset, last_fetched_epoch| {
        let session = FollowerSession::new(BrokerId(2), 7);
        let (current_leader_epoch, max_bytes) = (0, 100);
        let position = Position {
            current_leader_epoch,
            fetch_offset,
            last_fetched_epoch,
            max_bytes,
            stored_offset: 0,
            stream: None,
        };
        session.begin(0, vec![(key, position, Ok(partition.clone()))], &[]).unwrap();
        session.mark_committed(key);
        session.take_committed().len()
    };
    assert_eq!((told_at(0, -1), told_at(1, 0)), (1, 1));
    assert_eq!((told_at(1, 5), told_at(3, 0)), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_backlog_leaves_its_pause_when_its_partition_can_no_longer_commit() {
    let folder = ottla_testing::folder();
    let partition = followed(&folder);
    partition.apply(&led_here(), Some(BrokerEpoch(0))).unwrap();
    let (key, session) = ((partition.topic_id(), 0), FollowerSession::new(BrokerId(2), 7));
    let at = |fetch_offset| {
        let position = Position {
            current_leader_epoch: 0,
            fetch_offset,
            last_fetched_epoch: 0,
            max_bytes: 9,
            stored_offset: 0,
            stream: None,
        };
        vec![(key, position, Ok(partition.clone()))]
    };
    session.begin(0, at(0), &[]).unwrap();
    let sent = SentRecords {
        fetch_offset: 0,
        next_offset: 5,
        high_watermark: 90,
        ..SentRecords::default()
    };
    session.note_sent(key, None, SentRecords { disk_pause: Duration::from_millis(10), ..sent });
    session.begin(1, at(5), &[]).unwrap();
    assert!(session.next_due().is_none());
    for (min_insync, times_due) in [(1, 0), (2, 1)] {
        partition.configure(PartitionSettings { min_insync, ..settings(Durability::Disk) });
        assert_eq!(std::iter::from_fn(|| session.next_due()).count(), times_due);
    }
    assert_eq!(session.resumes_at(), None);
}

#[test]
fn a_reader_hears_of_one_committed_record_among_others_that_are_not() {
    let folder = ottla_testing::folder();
    let partition = followed(&folder);
    let log = partition.log().local();
    (0..3).for_each(|_| append_one(&log));
    log.set_high_watermark(2);
    let reader = Reader::Consumer(Isolation::ReadUncommitted);
    assert!(partition.available_bytes(1, reader) > 0);
    assert_eq!(partition.available_bytes(2, reader), 0);
}

/// A follower's own clock and settings may be wrong.
#[test]
fn a_follower_deletes_only_what_its_leader_has_deleted() {
    let folder = ottla_testing::folder();
    let partition = followed(&folder);
    let log = partition.log().local();
    let one_batch = LogConfig { segment_bytes: 80, retention_ms: 10, ..LogConfig::default() };
    log.set_config(Arc::new(one_batch));
    (0..3).for_each(|_| append_one(&log));
    log.flush().unwrap();
    log.set_high_watermark(3);
    let leader = Some(BrokerId(2));
    partition.apply(&PartitionImage { leader, ..led_here() }, Some(BrokerEpoch(0))).unwrap();
    let delete = || {
        partition.take_retention_role();
        log.delete_old_segments(1_000_000).unwrap()
    };
    assert_eq!((delete(), log.local_start_offset()), (0, 0));
    let fetched = Fetched { records: bytes::Bytes::new(), high_watermark: 3, log_start_offset: 2 };
    partition.following(0).unwrap().append_fetched(fetched).unwrap();
    assert_eq!((delete(), log.local_start_offset()), (2, 2));
    partition
        .apply(&PartitionImage { leader_epoch: 1, ..led_here() }, Some(BrokerEpoch(0)))
        .unwrap();
    assert_eq!((delete(), log.local_start_offset()), (1, 3));
}
