//! The records of a real Kafka. `kafka-4.4.0.tsv` has those that it wrote to `__consumer_offsets`
//! for the share and streams groups of `tests/compat/admin`: key and value in hexadecimal, with `-`
//! for a tombstone.

use bytes::Bytes;
use ottla_common::types::Uuid;
use ottla_groups::records::GroupRecord;
use ottla_groups::share::records::ShareGroupRecord;
use ottla_groups::streams::records::StreamsGroupRecord;
use ottla_machine::{LogPosition, Record};
use ottla_protocol::messages::streams_group_heartbeat::StreamsGroupHeartbeatRequest;

use super::World;
use super::streams::StreamsWorld;

fn records() -> Vec<Record> {
    let bytes = |hex: &str| {
        let each = (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16));
        each.collect::<Result<Bytes, _>>().unwrap()
    };
    let lines = include_str!("kafka-4.4.0.tsv").lines().map(|line| line.split_once('\t').unwrap());
    lines
        .map(|(key, value)| Record { key: bytes(key), value: (value != "-").then(|| bytes(value)) })
        .collect()
}

/// Loads the records before the first one that `is_end` selects.
fn load(world: &mut World, is_end: impl Fn(&GroupRecord) -> bool) {
    let records = records().into_iter().take_while(|it| !is_end(&GroupRecord::decode(it).unwrap()));
    let at = |offset| LogPosition { offset, timestamp_ms: 0, transaction: None };
    world.log = records.zip((0..).map(at)).collect();
    world.restart();
}

#[test]
fn all_records_decode_and_encode_to_the_same_bytes() {
    for record in records() {
        let decoded = GroupRecord::decode(&record).unwrap();
        assert!(matches!(decoded, GroupRecord::Share(_) | GroupRecord::Streams(_)), "{decoded:?}");
        assert_eq!(decoded.encode().unwrap(), record);
    }
    let mut world = World::new();
    load(&mut world, |_| false);
    let left = Vec::from_iter(world.shard.list().into_iter().map(|it| (it.id, it.state)));
    assert_eq!(left, [("waiting".into(), "NotReady")]);
}

#[test]
fn a_share_group_keeps_its_member_and_its_state() {
    let mut world = World::new();
    load(&mut world, |it| matches!(it, GroupRecord::Share(ShareGroupRecord::Progress(_, None))));
    let group = world.shard.share_group("queue").unwrap();
    let member = group.roster().values().next().unwrap();
    assert_eq!(member.metadata.client_id.as_str(), "member");
    assert_eq!(
        (group.initialized().len(), &member.progress.assignment()),
        (1, group.initialized())
    );
    assert!(!group.initialized().contains_key(&Uuid::ZERO));
}

#[test]
fn a_member_of_a_streams_group_keeps_its_tasks() {
    let mut streams = StreamsWorld::new();
    load(&mut streams.world, |record| {
        matches!(record, GroupRecord::Streams(StreamsGroupRecord::Progress(key, None))
            if key.group_id.as_str() == "counter")
    });
    for topic in ["admin-calls", "counter-words", "counter-changelog"] {
        streams.world.set_topic(topic, 3);
    }
    let describe = |it: &World| it.shard.describe_streams("counter", &it.image).unwrap();
    let before = describe(&streams.world);
    assert_eq!(before.group_state.as_str(), "Stable");
    assert_eq!(before.members[0].assignment.active_tasks.len(), 2);
    let request = StreamsGroupHeartbeatRequest {
        group_id: "counter".into(),
        member_id: "m".into(),
        member_epoch: before.members[0].member_epoch,
        ..StreamsGroupHeartbeatRequest::default()
    };
    // Kafka's hash of the topics differs, which costs one epoch.
    assert_eq!(streams.send(&request).unwrap().member_epoch, before.group_epoch + 1);
    let after = describe(&streams.world);
    assert_eq!(after.group_state.as_str(), "Stable");
    assert_eq!(after.members[0].assignment, before.members[0].assignment);
}
