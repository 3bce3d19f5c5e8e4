//! A leader without a session with the coordinators.

use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock::monotonic_ms;
use ottla_common::types::{BrokerEpoch, BrokerId, TopicId, Zxid};
use ottla_metadata::image::BrokerImage;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::records::{BatchBuilder, BatchOptions};
use tokio::time::Instant;

use super::{ACKS_ALL, AppendRequest, Isolation, Partition, Verification};
use crate::replication::background::redirection::end_lost_leaderships;
use crate::replication::follower_session::{FollowerSession, Position};
use crate::replication::rules::leadership::IsrRound;
use crate::replication::rules::leadership::succession::{LeadershipStatus, Successor};
use crate::replication::tests::{image_of, leased, led_for_two, logs_in, replicas_on};

const FOLLOWER: BrokerId = BrokerId(2);

/// A leader without a coordinator session, and the session of its follower, which follows in
/// the given leader epoch.
fn cut_off(
    folder: &tempfile::TempDir,
    current_leader_epoch: i32,
) -> (Arc<Partition>, Arc<FollowerSession>) {
    let partition = leased(folder, Arc::new(|_| false));
    partition.apply(&led_for_two(), Some(BrokerEpoch(0))).unwrap();
    let session = FollowerSession::new(FOLLOWER, 7);
    let position = Position {
        current_leader_epoch,
        fetch_offset: 0,
        last_fetched_epoch: -1,
        max_bytes: 9,
        stored_offset: 0,
        stream: None,
    };
    let listed = ((partition.topic_id(), 0), position, Ok(Arc::clone(&partition)));
    session.begin(0, vec![listed], &[]).unwrap();
    (partition, session)
}

fn append(partition: &Partition, acks: i16) -> Result<i64, ErrorCode> {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(1, None, Some(b"v"), &[]).unwrap();
    let (records, verification) = (builder.build().unwrap(), Verification::NotNeeded);
    let request = AppendRequest { records, acks, verification, may_reuse_sequence: false };
    partition.append(request).map(|done| done.base_offset).map_err(|refused| refused.code)
}

#[test]
fn a_leader_without_a_session_serves_while_its_follower_answers() {
    let folder = ottla_testing::folder();
    let (partition, session) = cut_off(&folder, 0);
    let refused = Err(ErrorCode::NotLeaderOrFollower);
    assert!(!partition.leads_for_sure(), "the first fetch follows no answer");
    assert_eq!((append(&partition, 1), append(&partition, ACKS_ALL)), (refused, Ok(0)));
    assert_eq!(partition.check_serves(0, true), Err(ErrorCode::NotLeaderOrFollower));
    assert_eq!(partition.check_leads(0), Ok(()), "or the doubt would never end");
    session.had_answer_of(monotonic_ms(), monotonic_ms());
    assert!(partition.leads_for_sure());
    assert_eq!((append(&partition, 1), partition.check_serves(0, true)), (Ok(1), Ok(())));
    drop(session);
    assert!(!partition.leads_for_sure(), "its connection is gone");
}

#[test]
fn a_renewed_session_ends_a_doubt() {
    let folder = ottla_testing::folder();
    let partition = leased(&folder, Arc::new(|_| true));
    partition.apply(&led_for_two(), Some(BrokerEpoch(0))).unwrap();
    let status_without_session = |now_ms| {
        let leading = partition.leading().unwrap();
        leading.leadership().status(now_ms, partition.replica().settings(), |_| None)
    };
    assert_eq!(status_without_session(0), LeadershipStatus::Doubtful);
    assert!(partition.leads_for_sure());
    assert_eq!(status_without_session(60_000), LeadershipStatus::Doubtful);
    // No client asks between these two outages.
    partition.propose_isr(&IsrRound {
        now_ms: 0,
        lag_time_max_ms: 1,
        is_welcome: &|_, _| true,
        keeps_eligible: true,
    });
    assert_eq!(status_without_session(120_000), LeadershipStatus::Doubtful);
}

#[test]
fn a_fetch_of_another_leader_epoch_proves_nothing() {
    let folder = ottla_testing::folder();
    let (partition, session) = cut_off(&folder, 1);
    session.had_answer_of(monotonic_ms(), monotonic_ms());
    assert!(!partition.leads_for_sure());
}

#[tokio::test]
async fn a_leader_that_hears_of_its_successor_sends_everybody_on() {
    let folder = ottla_testing::folder();
    let (partition, session) = cut_off(&folder, 0);
    session.had_answer_of(monotonic_ms(), monotonic_ms());
    append(&partition, ACKS_ALL).unwrap();
    let deadline = Instant::now() + Duration::from_secs(60);
    let successor = Successor { leader_epoch: 1, leader: Some(FOLLOWER) };
    let waiting = partition.committed(1, 0, deadline);
    let (committed, ()) =
        tokio::join!(waiting, async { partition.step_aside(FOLLOWER, successor) });
    assert_eq!(committed, Err(ErrorCode::NotLeaderOrFollower));
    assert_eq!(partition.committed(1, 0, deadline).await, committed);
    assert_eq!(append(&partition, ACKS_ALL), Err(ErrorCode::NotLeaderOrFollower));
    let listed = partition.list_offset(-1, Isolation::ReadUncommitted);
    assert_eq!(listed.err(), Some(ErrorCode::NotLeaderOrFollower));
    assert_eq!(partition.leading().unwrap().successor(), Some(successor));
}

#[test]
fn a_delayed_image_ends_a_lost_leadership_and_waits_for_no_change_of_role() {
    let (folder, this) = (ottla_testing::folder(), BrokerId(1));
    let (replicas, mut applier) = replicas_on(&logs_in(&folder));
    let topic_id = TopicId::random().unwrap();
    let (mut image, delta) = image_of(&[("t", topic_id)]);
    image.topic_names.insert(topic_id, "t".into());
    image.brokers.insert(this, BrokerImage::registered(this));
    let topic = Arc::make_mut(image.topics.get_mut("t").unwrap());
    topic.partitions[0].state_mzxid = Zxid(2000);
    applier.apply(&image, &delta);
    let partition = replicas.partition("t", 0).unwrap();
    assert!(partition.leading().is_some());
    let mut after_election = |leader, leader_epoch| {
        let state = &mut Arc::make_mut(image.topics.get_mut("t").unwrap()).partitions[0];
        (state.leader, state.leader_epoch) = (Some(leader), leader_epoch);
        end_lost_leaderships(&replicas, &image, this);
        replicas.successor("t", 0)
    };
    assert_eq!(after_election(this, 1), None);
    let change_of_role = partition.role.write();
    assert_eq!(after_election(FOLLOWER, 2), None);
    drop(change_of_role);
    let elected = Successor { leader_epoch: 2, leader: Some(FOLLOWER) };
    assert_eq!(after_election(FOLLOWER, 2), Some(elected));
}
