//! The coordinator's epochs and its log. `tests/scenarios/shares.rs` runs it with leaders.

use std::sync::Arc;

use ottla_machine::{Ids, Now};
use ottla_metadata::config::BrokerConfig;
use ottla_metadata::image::{MetadataImage, PartitionImage, TopicImage};
use ottla_protocol::record_batch::batches;
use ottla_protocol::records::RecordLimits;

use super::calls::{Delete, Summarize};
use super::*;
use crate::state::{DeliveryState, Extension, Frontier, PartitionId, StateBatch};

const TOPIC_ID: Uuid = Uuid([7; 16]);

struct Coordinator {
    shard: StateShard,
    log: Vec<Record>,
    image: Arc<MetadataImage>,
}

fn key(partition: i32) -> ShareKey {
    ShareKey { group_id: "g".into(), id: PartitionId { topic_id: TOPIC_ID, partition } }
}

fn batch(first_offset: i64, last_offset: i64, state: DeliveryState) -> StateBatch {
    StateBatch { first_offset, last_offset, state, delivery_count: 1, not_before_ms: 0 }
}

fn write(leader_epoch: i32, sequence: i64, start_offset: i64) -> StateWrite {
    StateWrite {
        state_epoch: 3,
        leader_epoch,
        sequence,
        change: Progress::starting_at(start_offset),
    }
}

impl Coordinator {
    fn new() -> Self {
        let settings = [("node.id", "1"), ("log.dirs", "unused")];
        let config = BrokerConfig::from_properties(settings).unwrap().share.coordinator;
        let config = ShareCoordinatorConfig { snapshot_update_records_per_snapshot: 3, ..config };
        let topic = TopicImage {
            name: "jobs".into(),
            id: TOPIC_ID,
            partitions: vec![PartitionImage::default(); 2],
            node_version: 0,
            czxid: Default::default(),
        };
        let mut image = MetadataImage::default();
        image.topic_names.insert(TOPIC_ID, topic.name.clone());
        image.topics.insert(topic.name.clone(), Arc::new(topic));
        Self { shard: StateShard::new(config), log: Vec::new(), image: Arc::new(image) }
    }

    fn initialized() -> Self {
        let mut coordinator = Self::new();
        coordinator.call(0, &Initialize { state_epoch: 3, start_offset: 10 }).unwrap();
        coordinator
    }

    fn turn<T>(&mut self, decide: impl FnOnce(&mut StateShard, &mut StateTurn) -> T) -> T {
        let now = Now { wall_time_ms: 9, ..Now::default() };
        let mut turn = Turn::new(now, self.image.clone(), Ids::Counted(0));
        let answer = decide(&mut self.shard, &mut turn);
        turn.into_effects().records.into_iter().for_each(|record| self.append(record));
        answer
    }

    fn append(&mut self, record: Record) {
        let offset = i64::try_from(self.log.len()).unwrap();
        self.shard.replay(&record, LogPosition { offset, timestamp_ms: 9, transaction: None });
        self.log.push(record);
    }

    fn call<C: StateCall>(&mut self, partition: i32, call: &C) -> Result<C::Answer, ErrorCode> {
        self.turn(|shard, turn| call.run(shard, &key(partition), turn)).map_err(|it| it.code)
    }

    fn read(&mut self, leader_epoch: i32) -> Result<Progress, ErrorCode> {
        self.call(0, &StateRead { leader_epoch, sequence: 0 }).map(|stored| stored.progress)
    }

    /// The next leader, after the log was pruned.
    fn successor(&self) -> Self {
        let mut next = Self::new();
        let needed = self.log.iter().skip(usize::try_from(self.shard.needed_from()).unwrap());
        needed.for_each(|record| next.append(record.clone()));
        next
    }
}

#[test]
fn only_a_read_raises_the_leader_epoch_and_only_an_initialization_the_state_epoch() {
    let mut it = Coordinator::new();
    assert_eq!(it.read(0), Err(ErrorCode::InvalidRequest));
    assert_eq!(it.call(0, &write(0, 0, 5)), Err(ErrorCode::InvalidRequest));
    assert_eq!(it.call(0, &Summarize).unwrap().start_offset, -1);
    assert_eq!(it.call(2, &Summarize), Err(ErrorCode::UnknownTopicOrPartition));
    let mut it = Coordinator::initialized();
    it.call(0, &StateWrite { state_epoch: 9, ..write(9, 0, 11) }).unwrap();
    assert_eq!(it.read(5).unwrap().start_offset, 11);
    assert_eq!(it.read(4), Err(ErrorCode::FencedLeaderEpoch));
    assert_eq!(it.call(0, &write(4, 0, 12)), Err(ErrorCode::FencedLeaderEpoch));
    assert_eq!(it.successor().read(4), Err(ErrorCode::FencedLeaderEpoch));
    it.call(0, &write(5, 0, 4)).unwrap();
    assert_eq!(it.read(5).unwrap().start_offset, 11, "a write cannot move the start back");
    let reset = |state_epoch| Initialize { state_epoch, start_offset: 0 };
    assert_eq!(it.call(0, &reset(2)), Err(ErrorCode::FencedStateEpoch));
    it.call(0, &reset(4)).unwrap();
    assert_eq!(it.call(0, &write(5, 0, 12)), Err(ErrorCode::FencedStateEpoch));
    let summary = it.call(0, &Summarize).unwrap();
    assert_eq!((summary.start_offset, summary.delivery_complete_count), (0, 0));
}

#[test]
fn a_late_attempt_of_an_earlier_write_is_refused() {
    let mut it = Coordinator::initialized();
    it.call(0, &write(0, 7, 11)).unwrap();
    it.call(0, &write(0, 7, 11)).unwrap();
    it.call(0, &write(0, 8, 12)).unwrap();
    assert_eq!(it.call(0, &write(0, 7, 11)), Err(ErrorCode::FencedLeaderEpoch));
}

#[test]
fn snapshots_let_the_log_be_pruned() {
    let mut it = Coordinator::initialized();
    it.call(1, &Initialize { state_epoch: 3, start_offset: 0 }).unwrap();
    for offset in 11..=15 {
        let mut write = write(0, 0, 10);
        write.change.batches.push(batch(offset, offset, DeliveryState::Acknowledged));
        it.call(0, &write).unwrap();
    }
    let types: Vec<u8> = it.log.iter().map(|record| record.key[1]).collect();
    assert_eq!(types, [0, 0, 1, 1, 1, 0, 1]);
    assert_eq!(it.shard.needed_from(), 1, "the idle partition holds the log back");
    let expected = it.read(0).unwrap();
    assert_eq!(expected.batches, [batch(11, 15, DeliveryState::Acknowledged)]);
    assert_eq!(it.successor().read(0).as_ref(), Ok(&expected));
    for _ in 0..2 {
        it.turn(|shard, turn| shard.due(StateTimer::Snapshots, turn));
        assert_eq!((it.shard.needed_from(), it.log.len()), (7, 9), "an idle log does not grow");
    }
    assert_eq!(it.successor().read(0), Ok(expected));
    for partition in [0, 1, 1] {
        it.call(partition, &Delete).unwrap();
    }
    assert_eq!((it.shard.needed_from(), it.log.len()), (11, 11));
}

#[test]
fn records_are_in_kafkas_format() {
    let mut it = Coordinator::initialized();
    let mut write = write(0, 0, 10);
    write.change.delivery_complete_count = 2;
    write.change.batches.push(batch(12, 13, DeliveryState::Archived));
    it.call(0, &write).unwrap();
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let fields = |record: &Record| [hex(&record.key), hex(record.value.as_ref().unwrap())];
    let key = format!("0001 67 {} 00000000", "07".repeat(16));
    let expected = [
        format!("0000 {key}"),
        "0000 00000000 00000003 00000000 000000000000000a 0000000000000009 0000000000000009 01 \
         01 00 04 00000000"
            .to_owned(),
        format!("0001 {key}"),
        "0000 00000000 00000000 000000000000000a 02 000000000000000c 000000000000000d 04 0001 00 \
         01 00 04 00000002"
            .to_owned(),
    ];
    let written: Vec<String> = it.log.iter().flat_map(fields).collect();
    assert_eq!(written, expected.map(|text| text.replace(' ', "")));
}

#[test]
fn state_that_cannot_be_read_is_neither_served_nor_pruned() {
    let mut it = Coordinator::initialized();
    let frontier = Frontier { offset: 20, ..Frontier::default() };
    let extension = Some(Extension { frontier, ..Extension::default() });
    let change = Progress { extension, ..Progress::starting_at(10) };
    let mut later = records::update(&key(0), 0, 0, &change).unwrap();
    let mut value = later.value.unwrap().to_vec();
    // The extension's version, before its five numbers.
    *value.iter_mut().nth_back(5).unwrap() = 1;
    later.value = Some(value.into());
    it.append(later);
    assert_eq!(it.read(0), Err(ErrorCode::UnknownServerError));
    it.turn(|shard, turn| shard.due(StateTimer::Snapshots, turn));
    assert_eq!(it.shard.needed_from(), 0);
    it.append(Record { key: vec![0, 9].into(), value: None });
    it.call(0, &Initialize { state_epoch: 3, start_offset: 0 }).unwrap();
    assert_eq!(it.read(0), Ok(Progress::starting_at(0)));
    assert_eq!(it.shard.needed_from(), 2, "a later version may know that record");
}

#[test]
fn the_state_of_a_topic_that_is_merely_missing_stays() {
    let mut it = Coordinator::initialized();
    let image = std::mem::take(&mut it.image);
    let changes = TopicChanges { deleted: vec![("jobs".into(), TOPIC_ID)], changed: Vec::new() };
    it.turn(|shard, turn| shard.topics_changed(&changes, turn));
    it.image = image;
    assert_eq!(it.read(0), Ok(Progress::starting_at(10)));
}

#[test]
fn keys_are_those_of_find_coordinator() {
    let key = ShareKey { group_id: "a:b".into(), ..key(1) };
    assert_eq!(key.to_string(), "a:b:BwcHBwcHBwcHBwcHBwcHBw:1");
    assert_eq!(ShareKey::parse(&key.to_string()), Some(key));
    for wrong in ["g", "g:topic:1", ":BwcHBwcHBwcHBwcHBwcHBw:1", "g:BwcHBwcHBwcHBwcHBwcHBw:x"] {
        assert_eq!(ShareKey::parse(wrong), None, "{wrong}");
    }
}

/// Replays a segment of `tests/released/share/`, and returns the progress of each group.
fn released(name: &str) -> BTreeMap<String, Progress> {
    let path = format!("{}/../../tests/released/share/{name}", env!("CARGO_MANIFEST_DIR"));
    let mut it = Coordinator::new();
    for batch in batches(std::fs::read(path).unwrap().into()) {
        for record in batch.unwrap().records(RecordLimits::default()) {
            let record = record.unwrap();
            it.append(Record { key: record.key.unwrap(), value: record.value });
        }
    }
    assert!(it.shard.unknown_offset.is_none());
    let entries = it.shard.entries.into_iter().inspect(|(_, entry)| assert!(!entry.is_unreadable));
    entries.map(|(key, entry)| (key.group_id.to_string(), entry.snapshot.progress)).collect()
}

/// The segment is from `tests/compat/share/ShareChecks.java`.
#[test]
fn the_state_that_kafka_has_written_is_continued() {
    let groups = released("kafka-4.4.0.log");
    assert_eq!(groups.len(), 7);
    let archived = |offset, delivery_count| StateBatch {
        delivery_count,
        ..batch(offset, offset, DeliveryState::Archived)
    };
    assert_eq!(groups["share-explicit"].batches, [archived(1, 3), archived(2, 1)]);
    assert_eq!(groups["share-dead-letters"].batches, [archived(1, 2)]);
    let Progress { start_offset, delivery_complete_count, batches, .. } = &groups["share-reset"];
    assert_eq!((*start_offset, *delivery_complete_count), (1, 1));
    let expected =
        [batch(1, 1, DeliveryState::Available), batch(2, 2, DeliveryState::Acknowledged)];
    assert_eq!(*batches, expected);
}

/// One record waits for its time, two are accepted, and one is released.
#[test]
fn the_first_version_of_the_tagged_fields_can_be_read() {
    let groups = released("tags-0.log");
    let Progress { start_offset, batches, extension, .. } = &groups["share-delay"];
    let [backing_off] = batches[..] else { panic!("{batches:?}") };
    let Extension { frontier, zones, .. } = extension.as_ref().unwrap();
    let [zone] = &zones[..] else { panic!("{zones:?}") };
    assert_eq!((*start_offset, frontier.offset, backing_off.first_offset), (0, 4, 3));
    assert_eq!(
        (zone.first_offset, zone.next.offset, zone.count, &*zone.rule.header),
        (0, 0, 1, "due")
    );
    // An hour's delay, and a backoff of ten minutes.
    let minutes = |time_ms: i64| (time_ms - frontier.horizon_ms + 30_000) / 60_000;
    assert_eq!((minutes(zone.next.time_ms), minutes(backing_off.not_before_ms)), (60, 10));
}
