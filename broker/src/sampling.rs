//! Fills the broker's history with what no request notes: the offsets and sizes of its replicas and
//! the times of its syncs, every few seconds, and the changes of brokers, leaders and ISRs.

use std::sync::Arc;
use std::time::Duration;

use ottla_common::shutdown::Shutdown;
use ottla_common::tasks;
use ottla_common::types::BrokerId;
use ottla_diagnostics::report::ClusterChange;
use ottla_metadata::image::{MetadataImage, TopicChange, TopicImage};
use ottla_metadata::watcher::ImageHandle;
use tokio::time::MissedTickBehavior;

use crate::history::{History, NotedChange, ReplicaKey, UncommittedTail, now_ms};
use crate::metrics::Metrics;
use crate::replication::partition::Partition;
use crate::replication::replica_manager::ReplicaManager;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) async fn run(
    metrics: Arc<Metrics>,
    replicas: Arc<ReplicaManager>,
    image: ImageHandle,
    shutdown: Shutdown,
) {
    let mut rounds = tokio::time::interval(SAMPLE_INTERVAL);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut changed = image.changed();
    let mut seen = image.load();
    loop {
        tokio::select! {
            () = shutdown.stopped() => return,
            _ = rounds.tick() => {
                let (metrics, replicas) = (metrics.clone(), replicas.clone());
                // Many partitions take milliseconds. A round that fails leaves a gap, no more.
                let round = move || sample_all(&metrics.history, &replicas);
                let _ = tasks::spawn_blocking(round).await;
            }
            more = changed.changed() => {
                if more.is_err() {
                    return;
                }
                let before = std::mem::replace(&mut seen, image.load());
                note_changes(&metrics.history, &before, &seen);
            }
        }
    }
}

fn sample_all(history: &History, replicas: &ReplicaManager) {
    let round_ms = now_ms();
    for partition in replicas.all() {
        sample(history, &partition);
    }
    sample_syncs(history, replicas);
    history.forget_old(round_ms);
}

pub(crate) fn key_of(partition: &Partition) -> ReplicaKey {
    ReplicaKey { topic_id: partition.topic_id(), partition: partition.topic_partition().partition }
}

pub(crate) fn sample(history: &History, partition: &Partition) {
    let is_leader = partition.is_leader();
    let mut replica = history.replicas.entry(key_of(partition)).or_default();
    // Under the entry's lock, so that concurrent samples are in order.
    let figures = partition.log().figures();
    let (offsets, size_bytes) = (figures.offsets, figures.size_bytes());
    let now_ms = now_ms();
    replica.high_watermarks.note(now_ms, offsets.high_watermark);
    replica.sizes.note(now_ms, i64::try_from(size_bytes).unwrap_or(i64::MAX));
    let newest = UncommittedTail { since_ms: now_ms, end_offset: offsets.end };
    let is_waiting = |tail: &UncommittedTail| {
        is_leader && offsets.high_watermark < tail.end_offset && tail.end_offset <= offsets.end
    };
    replica.uncommitted = replica.uncommitted.into_iter().chain([newest]).find(is_waiting);
    replica.readers.age(now_ms);
    replica.writers.age(now_ms);
}

pub(crate) fn sample_syncs(history: &History, replicas: &ReplicaManager) {
    // All directories share one file system.
    let Some(dir) = replicas.logs().dirs().first() else { return };
    let (times, mut syncs) = (dir.file_system().sync_times(), history.syncs.lock());
    let now_ms = now_ms();
    syncs.count.note(now_ms, i64::try_from(times.count()).unwrap_or(i64::MAX));
    syncs.total_ms.note(now_ms, i64::try_from(times.total().as_millis()).unwrap_or(i64::MAX));
}

fn note_changes(history: &History, before: &MetadataImage, now: &MetadataImage) {
    let at_ms = now_ms();
    let note = |change, broker: &BrokerId| {
        let broker = broker.0;
        history.note_change(NotedChange { at_ms, change, broker, topic: None, partition: -1 });
    };
    let is_in = |image: &MetadataImage, id: &BrokerId, epoch| {
        image.brokers.get(id).is_some_and(|broker| broker.broker_epoch == epoch)
    };
    for (id, broker) in before.brokers.iter().filter(|(id, it)| !is_in(now, id, it.broker_epoch)) {
        match broker.shutting_down {
            true => note(ClusterChange::BrokerStopped, id),
            false => note(ClusterChange::BrokerLost, id),
        }
    }
    for (id, _) in now.brokers.iter().filter(|(id, it)| !is_in(before, id, it.broker_epoch)) {
        note(ClusterChange::BrokerJoined, id);
    }
    for change in now.topic_changes(before) {
        if let TopicChange::Changed { before, now } = change
            && before.id == now.id
        {
            note_partition_changes(history, before, now, at_ms);
        }
    }
}

fn note_partition_changes(history: &History, before: &TopicImage, now: &TopicImage, at_ms: i64) {
    for (partition, (old, new)) in (0..).zip(before.partitions.iter().zip(&now.partitions)) {
        let note = |change, broker: BrokerId| {
            let (broker, topic) = (broker.0, Some(now.name.clone()));
            history.note_change(NotedChange { at_ms, change, broker, topic, partition });
        };
        // A replica that a reassignment removes has not fallen behind.
        let left = old.isr.iter().filter(|id| !new.isr.contains(id) && new.replicas.contains(id));
        left.for_each(|id| note(ClusterChange::LeftIsr, *id));
        match (old.leader, new.leader) {
            (Some(leader), None) => note(ClusterChange::LostLeader, leader),
            (_, Some(leader)) if new.unclean_epoch > old.unclean_epoch => {
                note(ClusterChange::UncleanElection, leader);
            }
            _ => {}
        }
    }
}
