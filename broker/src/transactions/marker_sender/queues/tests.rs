//! The tests play the marker sender: they take requests and reports, and answer them.

use ottla_common::types::{Uuid, Zxid};
use ottla_metadata::image::{BrokerImage, PartitionImage, TopicImage};

use super::*;

const OWN: BrokerId = BrokerId(1);
const OTHER: BrokerId = BrokerId(2);

/// Brokers 1 and 2, and the topic `a` with a partition for each of these leaders.
fn image(leaders: &[Option<i32>]) -> MetadataImage {
    let mut image = MetadataImage::default();
    for id in [OWN, OTHER] {
        image.brokers.insert(id, BrokerImage::registered(id));
    }
    let partition = |leader: &Option<i32>| {
        let leader = leader.map(BrokerId);
        PartitionImage { leader, ..PartitionImage::default() }
    };
    let topic = TopicImage {
        name: "a".into(),
        id: Uuid([1; 16]),
        partitions: leaders.iter().map(partition).collect(),
        node_version: 0,
        czxid: Zxid(1),
    };
    image.topics.insert("a".into(), Arc::new(topic));
    image
}

/// A marker from the shard of partition 7 of `__transaction_state`.
fn order(id: &str, coordinator_epoch: i32, partitions: &[i32]) -> Delivery {
    let partitions = partitions.iter().map(|partition| TopicPartition::new("a", *partition));
    let job = MarkerJob {
        job_id: MarkerJobId { coordinator_epoch, prepared_offset: 40 },
        transactional_id: id.into(),
        marker: TransactionMarker {
            producer_id: 1000,
            producer_epoch: 3,
            is_committed: true,
            coordinator_epoch,
            transaction_version: 2,
        },
        partitions: partitions.collect(),
        scope: Arc::new(MarkerScope {
            topic_ids: [("a".into(), Uuid([1; 16]))].into(),
            late: None,
        }),
    };
    Delivery::new(7, job)
}

/// The transactional id and the partitions of each delivery, for example `x[0, 1], y[1]`.
fn text(batch: &[Delivery]) -> String {
    let one = |delivery: &Delivery| {
        let partitions = delivery.partitions.iter().map(|partition| partition.partition);
        format!("{}{:?}", delivery.transactional_id, partitions.collect::<Vec<_>>())
    };
    batch.iter().map(one).collect::<Vec<_>>().join(", ")
}

/// Takes the next request and leaves it unanswered.
fn sent(queues: &mut MarkerQueues) -> String {
    let batch = queues.next_batch();
    batch.map_or("nothing".to_owned(), |(broker, batch)| format!("{broker}: {}", text(&batch)))
}

/// Takes the next request and answers it: one code for each partition.
fn answer(queues: &mut MarkerQueues, codes: &[ErrorCode], now_ms: u64) {
    let (broker, batch) = queues.next_batch().unwrap();
    let (mut results, mut codes) = (Vec::new(), codes.iter().copied());
    for delivery in batch {
        let own = codes.by_ref().take(delivery.partitions.len()).collect();
        results.push((delivery, own));
    }
    assert_eq!(codes.next(), None, "more codes than partitions");
    queues.answered(broker, results, now_ms);
}

/// Takes the next report.
fn reported(queues: &mut MarkerQueues, now_ms: u64) -> String {
    let report = queues.next_report(now_ms);
    report.map_or("nothing".to_owned(), |(shard, written)| {
        assert_eq!(shard, 7);
        text(&written)
    })
}

#[test]
fn a_marker_goes_to_each_leader_and_the_shard_learns_of_it() {
    let mut queues = MarkerQueues::default();
    queues.add(order("x", 5, &[0, 1, 2]), &image(&[Some(1), Some(2), Some(1)]));
    let (own, first) = queues.next_batch().unwrap();
    let (other, second) = queues.next_batch().unwrap();
    assert_eq!((own, text(&first)), (OWN, "x[0, 2]".to_owned()));
    assert_eq!((other, text(&second)), (OTHER, "x[1]".to_owned()));
    assert_eq!(sent(&mut queues), "nothing");
    let none = ErrorCode::None;
    let results = second.into_iter().map(|delivery| (delivery, vec![none]));
    queues.answered(OTHER, results.collect(), 0);
    assert_eq!(reported(&mut queues, 0), "x[1]");
    let results = first.into_iter().map(|delivery| (delivery, vec![none, none]));
    queues.answered(OWN, results.collect(), 0);
    assert_eq!(reported(&mut queues, 0), "x[0, 2]");
    assert_eq!((queues.next_deadline_ms(), queues.sizes()), (None, QueueSizes::default()));
}

#[test]
fn markers_of_many_transactions_share_a_request() {
    let (mut queues, image) = (MarkerQueues::default(), image(&[Some(2)]));
    for id in ["x", "y", "z"] {
        queues.add(order(id, 5, &[0]), &image);
    }
    assert_eq!(sent(&mut queues), "2: x[0], y[0], z[0]");
}

#[test]
fn a_large_transaction_takes_several_requests() {
    let mut queues = MarkerQueues::default();
    let image = image(&vec![Some(2); MARKERS_PER_REQUEST_MAX + 1]);
    let last = i32::try_from(MARKERS_PER_REQUEST_MAX).unwrap();
    queues.add(order("x", 5, &(0..=last).collect::<Vec<_>>()), &image);
    queues.add(order("y", 5, &[0]), &image);
    let (_, first) = queues.next_batch().unwrap();
    let sizes: Vec<usize> = first.iter().map(|delivery| delivery.partitions.len()).collect();
    assert_eq!(sizes, [MARKERS_PER_REQUEST_MAX]);
    assert_eq!(sent(&mut queues), format!("2: x[{last}], y[0]"));
}

#[test]
fn a_broker_gets_few_requests_at_a_time() {
    let (mut queues, image) = (MarkerQueues::default(), image(&[Some(2), Some(1)]));
    for number in 0..REQUESTS_PER_BROKER_MAX {
        queues.add(order(&format!("t{number}"), 5, &[0]), &image);
        assert_eq!(sent(&mut queues), format!("2: t{number}[0]"));
    }
    queues.add(order("x", 5, &[0]), &image);
    assert_eq!(sent(&mut queues), "nothing");
    queues.add(order("y", 5, &[1]), &image);
    assert_eq!(sent(&mut queues), "1: y[1]", "brokers do not wait for each other");
    queues.answered(OTHER, Vec::new(), 0);
    assert_eq!(sent(&mut queues), "2: x[0]");
}

#[test]
fn a_failed_partition_is_repeated_at_its_new_leader() {
    let (mut queues, before) = (MarkerQueues::default(), image(&[Some(2), Some(2)]));
    queues.add(order("x", 5, &[0, 1]), &before);
    answer(&mut queues, &[ErrorCode::NotLeaderOrFollower, ErrorCode::None], 100);
    assert_eq!(reported(&mut queues, 100), "x[1]");
    assert_eq!(queues.next_deadline_ms(), Some(120));
    let after = image(&[Some(1), Some(2)]);
    queues.retry_due(119, &after);
    assert_eq!(sent(&mut queues), "nothing");
    queues.retry_due(120, &after);
    assert_eq!(sent(&mut queues), "1: x[0]");
}

#[test]
fn there_is_no_limit_of_attempts() {
    let (mut queues, image) = (MarkerQueues::default(), image(&[Some(2)]));
    queues.add(order("x", 5, &[0]), &image);
    let mut now_ms = 0;
    for _ in 0..100 {
        answer(&mut queues, &[ErrorCode::NotEnoughReplicas], now_ms);
        let next_ms = queues.next_deadline_ms().unwrap();
        assert!(next_ms > now_ms);
        now_ms = next_ms;
        queues.retry_due(now_ms, &image);
    }
    answer(&mut queues, &[ErrorCode::None], now_ms);
    assert_eq!(reported(&mut queues, now_ms), "x[0]");
}

#[test]
fn a_partition_without_a_live_leader_waits_for_one() {
    let mut queues = MarkerQueues::default();
    // Broker 3 is not registered.
    let without = image(&[None, Some(3)]);
    queues.add(order("x", 5, &[0, 1]), &without);
    queues.image_changed(&without);
    assert_eq!((sent(&mut queues).as_str(), queues.next_deadline_ms()), ("nothing", None));
    assert_eq!(queues.sizes(), QueueSizes { without_leader: 1, unreported: 0 });
    queues.image_changed(&image(&[Some(2), Some(2)]));
    assert_eq!(sent(&mut queues), "2: x[0, 1]");
    assert_eq!(queues.sizes(), QueueSizes::default());
}

#[test]
fn a_partition_that_does_not_exist_is_reported() {
    let mut queues = MarkerQueues::default();
    queues.add(order("x", 5, &[0, 1]), &image(&[Some(2)]));
    assert_eq!(reported(&mut queues, 0), "x[1]");
    answer(&mut queues, &[ErrorCode::UnknownTopicOrPartition], 0);
    queues.retry_due(20, &MetadataImage::default());
    assert_eq!(reported(&mut queues, 20), "x[0]");
}

#[test]
fn a_refused_marker_ends_the_work_for_its_transaction_only() {
    for code in [ErrorCode::InvalidProducerEpoch, ErrorCode::TransactionCoordinatorFenced] {
        let (mut queues, image) = (MarkerQueues::default(), image(&[Some(1), Some(2), None]));
        queues.add(order("x", 5, &[0, 1, 2]), &image);
        queues.add(order("y", 5, &[1]), &image);
        answer(&mut queues, &[code], 0);
        assert_eq!(queues.sizes().without_leader, 0);
        assert_eq!(sent(&mut queues), "2: y[1]");
        assert_eq!(reported(&mut queues, 0), "nothing");
        assert_eq!(queues.next_deadline_ms(), None);
    }
}

#[test]
fn a_shard_that_loads_again_replaces_its_earlier_orders() {
    let (mut queues, image) = (MarkerQueues::default(), image(&[Some(1), Some(2), None]));
    queues.add(order("x", 5, &[0, 1, 2]), &image);
    let (broker, in_flight) = queues.next_batch().unwrap();
    queues.add(order("x", 6, &[0, 1]), &image);
    assert_eq!(queues.sizes().without_leader, 0);
    let results = in_flight.into_iter().map(|delivery| (delivery, vec![ErrorCode::None]));
    queues.answered(broker, results.collect(), 0);
    assert_eq!(reported(&mut queues, 0), "nothing", "the new marker has to follow");
    for leader in [OWN, OTHER] {
        let (broker, batch) = queues.next_batch().unwrap();
        let epochs = batch.iter().map(|delivery| delivery.marker.coordinator_epoch);
        assert_eq!((broker, epochs.collect::<Vec<_>>()), (leader, vec![6]));
    }
}

#[test]
fn the_orders_of_a_shard_that_has_moved_are_forgotten() {
    let (mut queues, image) = (MarkerQueues::default(), image(&[Some(1), Some(2)]));
    queues.add(order("x", 5, &[0, 1]), &image);
    queues.keep_shards(&BTreeSet::from([7, 8]));
    let (broker, in_flight) = queues.next_batch().unwrap();
    queues.keep_shards(&BTreeSet::from([8]));
    let timed_out = |delivery| (delivery, vec![ErrorCode::RequestTimedOut]);
    queues.answered(broker, in_flight.into_iter().map(timed_out).collect(), 0);
    assert_eq!((sent(&mut queues).as_str(), queues.next_deadline_ms()), ("nothing", None));
}

#[test]
fn a_report_that_the_shard_did_not_take_is_repeated_in_order() {
    let (mut queues, image) = (MarkerQueues::default(), image(&[Some(2)]));
    for id in ["x", "y"] {
        queues.add(order(id, 5, &[0]), &image);
    }
    answer(&mut queues, &[ErrorCode::None; 2], 100);
    let (shard, written) = queues.next_report(100).unwrap();
    queues.report_failed(shard, written, 100);
    queues.add(order("z", 5, &[0]), &image);
    answer(&mut queues, &[ErrorCode::None], 200);
    assert_eq!(reported(&mut queues, 599), "nothing");
    assert_eq!(queues.next_deadline_ms(), Some(600));
    assert_eq!(reported(&mut queues, 600), "x[0], y[0], z[0]");
}
