//! What a replica's log knows of the compaction of the other replicas.

use ottla_common::types::BrokerEpoch;

use super::*;

#[test]
fn what_is_known_of_other_replicas_ends_with_the_role() {
    let folder = ottla_testing::folder();
    let partition = followed(&folder);
    let cleaned_elsewhere = || partition.log().local().offsets().cleaned_elsewhere;
    assert_eq!(cleaned_elsewhere(), 0, "the metadata may not have arrived yet");
    partition.apply(&led_here(), Some(BrokerEpoch(0))).unwrap();
    assert_eq!(cleaned_elsewhere(), i64::MAX, "there is no other replica");
    partition.apply(&led_for_two(), Some(BrokerEpoch(0))).unwrap();
    assert_eq!(cleaned_elsewhere(), 0, "a replica was added");
    partition.apply(&led_elsewhere(1, None), Some(BrokerEpoch(0))).unwrap();
    assert!(partition.following(0).is_err(), "an answer of the old leader");
    partition.following(1).unwrap().note_cleaned_everywhere(7);
    assert_eq!(cleaned_elsewhere(), 7);
    partition.apply(&led_elsewhere(2, Some(2)), Some(BrokerEpoch(0))).unwrap();
    assert_eq!(cleaned_elsewhere(), 0, "the new leader may reuse offsets");
}

#[test]
fn a_compacted_copy_is_not_continued_by_a_new_assignment() {
    for (adding, is_compacted, end) in
        [(vec![BROKER], true, 0), (vec![BROKER], false, 1), (vec![], true, 1)]
    {
        let folder = ottla_testing::folder();
        let partition = followed(&folder);
        let log = partition.log().local();
        append_one(&log);
        let config = LogConfig { cleanup_compact: is_compacted, ..LogConfig::default() };
        log.set_config(Arc::new(config));
        let (replicas, isr) = (vec![BrokerId(2), BROKER], vec![BrokerId(2)]);
        let state = PartitionImage { replicas, isr, adding, ..led_elsewhere(1, None) };
        let leaderless = PartitionImage { leader: None, leader_epoch: 0, ..state.clone() };
        partition.apply(&leaderless, Some(BrokerEpoch(0))).unwrap();
        assert_eq!(log.offsets().end, 1, "an election may need it");
        partition.apply(&state, Some(BrokerEpoch(0))).unwrap();
        assert_eq!(log.offsets().end, end, "{state:?}, compacted: {is_compacted}");
    }
}
