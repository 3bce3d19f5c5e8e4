//! The marker senders of the current transaction coordinator and of former ones. They send the
//! commit or abort marker of a decided transaction to each of its partitions until they get an
//! answer, and report written markers to the coordinator.

use ottla_broker::transactions::MarkerJob;
use ottla_common::types::TopicPartition;

use super::servers::place_of;
use super::*;

/// A marker on its way to one partition.
#[derive(Clone, Debug)]
pub(super) struct Delivery {
    /// The key in `TransactionWorld::deliveries`, which holds the markers that await an answer.
    number: u64,
    /// Counts how often it was sent.
    attempt: u32,
    /// Without its partitions.
    job: MarkerJob,
    partition: TopicPartition,
}

impl TransactionWorld {
    /// The marker sender gets its work. It does so even if another broker is the coordinator by
    /// now, which then sends the same markers.
    pub(super) fn take_work(&mut self, coordinator_epoch: i32, work: MarkerWork) {
        if work.needs_producer_id {
            self.servers.coordinator.supply_producer_id();
        }
        for mut job in work.markers {
            let prepared_offset = job.job_id.prepared_offset;
            if self.has_bug(TransactionBug::OutcomeChanges)
                && self.servers.coordinator.is_inherited(prepared_offset)
            {
                job.marker.is_committed = false;
            }
            let partitions = std::mem::take(&mut job.partitions);
            let (id, marker) = (job.transactional_id.clone(), job.marker);
            self.trace(|| format!("{marker:?} of {id} for {partitions:?}"));
            if self.has_bug(TransactionBug::SentIsWritten) {
                self.servers.markers_written(&job, &partitions);
            }
            for partition in partitions {
                self.next_number += 1;
                let number = self.next_number;
                let delivery = Delivery { number, attempt: 0, job: job.clone(), partition };
                self.deliveries.insert(number, delivery);
                self.send_marker(number);
            }
        }
        if coordinator_epoch == self.servers.coordinator.leader_epoch() {
            self.servers.coordinator.ask_for_work();
        }
        self.coordinator_changed();
    }

    /// Whether the marker comes from the current coordinator rather than a former one.
    fn is_current(&self, delivery: &Delivery) -> bool {
        delivery.job.job_id.coordinator_epoch == self.servers.coordinator.leader_epoch()
    }

    /// Sends a marker and schedules its retry. Does nothing if it is no longer in `deliveries`.
    fn send_marker(&mut self, number: u64) {
        let Some(delivery) = self.deliveries.get_mut(&number) else { return };
        delivery.attempt += 1;
        let delivery = delivery.clone();
        // Delays only markers that an epoch can fence: the producer epoch, which transaction
        // version 2 bumps for each transaction (KIP-890), or a former coordinator's epoch. Any
        // other late marker would end the producer's next transaction.
        let has_own_epoch = delivery.job.marker.transaction_version >= 2;
        let may_be_late = has_own_epoch || !self.is_current(&delivery);
        self.send(Event::Marker(delivery), may_be_late);
        self.after(RETRY, Event::MarkerRetry(number));
    }

    pub(super) fn retry_marker(&mut self, number: u64) {
        let Some(delivery) = self.deliveries.get(&number) else { return };
        let is_current = self.is_current(delivery);
        self.send_marker(number);
        if !is_current {
            // The broker has noticed that it is no longer the coordinator.
            self.deliveries.remove(&number);
        }
    }

    /// The leader of a partition gets a marker.
    pub(super) fn write_marker(&mut self, delivery: Delivery) {
        let at = place_of(&delivery.partition);
        match self.servers.partitions[at].write_marker(delivery.job.marker) {
            Ok(()) => self.after_commit(at, Event::MarkerWritten(delivery)),
            Err(code) => {
                // There is a newer coordinator, or a newer producer.
                let (marker, partition) = (delivery.job.marker, &delivery.partition);
                self.trace(|| format!("{partition} refuses {marker:?}: {code}"));
                self.remove_delivery(&delivery);
            }
        }
    }

    /// Returns whether the marker sender still waited for the answer to this attempt.
    fn remove_delivery(&mut self, delivery: &Delivery) -> bool {
        let known = self.deliveries.get(&delivery.number);
        let is_awaited = known.is_some_and(|known| known.attempt == delivery.attempt);
        if is_awaited {
            self.deliveries.remove(&delivery.number);
        }
        is_awaited
    }

    pub(super) fn marker_written(&mut self, delivery: &Delivery) {
        if self.remove_delivery(delivery) && self.is_current(delivery) {
            let partitions = std::slice::from_ref(&delivery.partition);
            self.servers.markers_written(&delivery.job, partitions);
            self.coordinator_changed();
        }
    }
}
