//! What a partition does for transactions: as leader it verifies their first write and appends
//! their markers.

use ottla_common::clock::wall_time_ms;
use ottla_common::verification::Verification;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::record_batch::BatchHeader;
use ottla_protocol::records::{BatchOptions, EndTransactionMarker};
use ottla_storage::log::producers::verification::PlannedWrite;
use ottla_storage::log::{AppendOrigin, ProducerDescription};

use super::{
    ACKS_ALL, AppendRefused, AppendRequest, Appended, FirstWrite, Partition, TransactionMarker,
};
use crate::replication::divergence::LogEnd;

impl Partition {
    /// Whether the transaction of a client's batch is open here, or has to be verified with the
    /// transaction coordinator before [`Partition::append`]. `supports_epoch_bump`: the request is
    /// of a version that knows a producer epoch for each transaction.
    ///
    /// An error if this broker does not lead, or if the producer was fenced.
    pub fn first_write(
        &self,
        header: &BatchHeader,
        supports_epoch_bump: bool,
    ) -> Result<FirstWrite, AppendRefused> {
        self.plan_write(PlannedWrite {
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            base_sequence: Some(header.base_sequence),
            supports_epoch_bump,
            now_ms: wall_time_ms(),
        })
    }

    /// [`Partition::first_write`] for offsets that are committed in a transaction, whose batch does
    /// not exist yet.
    pub(crate) fn first_write_of(
        &self,
        producer_id: i64,
        producer_epoch: i16,
        supports_epoch_bump: bool,
    ) -> Result<FirstWrite, AppendRefused> {
        self.plan_write(PlannedWrite {
            producer_id,
            producer_epoch,
            base_sequence: None,
            supports_epoch_bump,
            now_ms: wall_time_ms(),
        })
    }

    fn plan_write(&self, write: PlannedWrite) -> Result<FirstWrite, AppendRefused> {
        // Held as in an append: a new leadership forgets the guards of earlier ones.
        let role = self.role.read();
        let log = self.log().local();
        let log_start_offset = self.log().log_start_offset();
        self.check_takes(&role, ACKS_ALL)
            .map_err(|code| AppendRefused::new(code, log_start_offset))?;
        log.first_write(&write)
            .map_err(|error| AppendRefused::from_storage(error, log_start_offset))
    }

    /// Appends the marker with `acks=all`, in `expected_leader_epoch` if it is given.
    pub(crate) fn append_marker(
        &self,
        marker: TransactionMarker,
        expected_leader_epoch: Option<i32>,
    ) -> Result<Appended, AppendRefused> {
        self.write_marker(marker, expected_leader_epoch, ACKS_ALL)
    }

    /// Checks whether a marker that comes late is needed: whether its producer has a transaction
    /// open that began before a leader epoch. If not, returns the log's end and the leader epoch,
    /// for [`Partition::committed`]: an earlier attempt may have appended the marker.
    pub(crate) fn ended_by(
        &self,
        marker: TransactionMarker,
        began_before_epoch: i32,
    ) -> Result<Option<LogEnd>, ErrorCode> {
        let leader_epoch = {
            let role = self.role.read();
            self.check_takes(&role, ACKS_ALL)?;
            role.leader_epoch()
        };
        let log = self.log().local();
        let before = log.end_offset_for_leader_epoch(began_before_epoch.saturating_sub(1));
        let limit = before.map_or(i64::MAX, |end| end.end_offset);
        let is_open = log.active_producers().iter().any(|producer| {
            producer.producer_id == marker.producer_id
                && (0..limit).contains(&producer.current_txn_start_offset)
        });
        if is_open {
            return Ok(None);
        }
        let end_offset = log.log_end_offset();
        self.replica.flush_tail();
        Ok(Some(LogEnd { offset: end_offset, epoch: leader_epoch }))
    }

    /// As the first leader of logs from the trash whose markers are lost, aborts their open
    /// transactions. The next commit of the same producer would make their records visible.
    pub(crate) fn abort_open_transactions(&self) {
        let producers = self.log().local().active_producers().into_iter();
        for open in producers.filter(|it| it.current_txn_start_offset >= 0 && self.is_leader()) {
            let is_aborted = self.abort(&open).is_ok();
            tracing::warn!(
                partition = %self.topic_partition(), producer_id = open.producer_id, is_aborted,
                "aborting a transaction that was open when its topic was deleted"
            );
        }
    }

    /// Ends an open transaction whose coordinator will not.
    pub(crate) fn abort(&self, open: &ProducerDescription) -> Result<Appended, AppendRefused> {
        let marker = TransactionMarker {
            producer_id: open.producer_id,
            producer_epoch: open.producer_epoch,
            coordinator_epoch: open.coordinator_epoch.max(0),
            is_committed: false,
            transaction_version: 0,
        };
        // Not `acks=all`: the other replicas may have yet to join the ISR.
        self.write_marker(marker, None, 1)
    }

    fn write_marker(
        &self,
        marker: TransactionMarker,
        expected_leader_epoch: Option<i32>,
        acks: i16,
    ) -> Result<Appended, AppendRefused> {
        let TransactionMarker { producer_id, producer_epoch, transaction_version, .. } = marker;
        let record = EndTransactionMarker {
            commit: marker.is_committed,
            coordinator_epoch: marker.coordinator_epoch,
        };
        let options = BatchOptions { producer_id, producer_epoch, ..BatchOptions::default() };
        let records = record.batch(options, wall_time_ms()).map_err(|error| AppendRefused {
            message: Some(error.to_string()),
            ..AppendRefused::new(ErrorCode::UnknownServerError, self.log().log_start_offset())
        })?;
        let verification = Verification::NotNeeded;
        let request = AppendRequest { records, acks, verification, may_reuse_sequence: false };
        let origin = AppendOrigin::Marker { transaction_version };
        self.append_from(origin, expected_leader_epoch, request)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use bytes::Bytes;
    use ottla_common::types::{BrokerEpoch, BrokerId};
    use ottla_protocol::records::BatchBuilder;
    use tokio::time::Instant;

    use super::*;
    use crate::replication::outcome::{Isolation, ReadRequest, Reader};
    use crate::replication::tests::{followed, led_for_two};
    use ottla_metadata::image::PartitionImage;

    const READ_COMMITTED: ReadRequest =
        ReadRequest::new(Reader::Consumer(Isolation::ReadCommitted), 0, 10_000);

    /// The only replica leads.
    fn lead(partition: &Arc<Partition>, leader_epoch: i32) {
        let only = vec![BrokerId(1)];
        let state =
            PartitionImage { replicas: only.clone(), isr: only, leader_epoch, ..led_for_two() };
        partition.apply(&state, Some(BrokerEpoch(0))).unwrap();
    }

    /// One record of producer 7 in epoch 0.
    fn batch(base_sequence: i32) -> Bytes {
        let options = BatchOptions {
            producer_id: 7,
            producer_epoch: 0,
            base_sequence,
            transactional: true,
            ..BatchOptions::default()
        };
        let mut builder = BatchBuilder::new(options);
        builder.append(1, None, Some(b"v"), &[]).unwrap();
        builder.build().unwrap()
    }

    fn ask(partition: &Partition, records: &Bytes) -> Result<FirstWrite, ErrorCode> {
        let header = BatchHeader::parse(records).unwrap();
        partition.first_write(&header, true).map_err(|refused| refused.code)
    }

    fn append(
        partition: &Partition,
        records: Bytes,
        guard: Option<FirstWrite>,
    ) -> Result<Appended, ErrorCode> {
        let guard = match guard {
            Some(FirstWrite::Verify(guard)) => Some(guard),
            Some(FirstWrite::Open) | None => None,
        };
        let verification = Verification::Needed(guard);
        let request =
            AppendRequest { records, acks: ACKS_ALL, verification, may_reuse_sequence: false };
        partition.append(request).map_err(|refused| refused.code)
    }

    #[test]
    fn a_new_leadership_verifies_again() {
        let folder = ottla_testing::folder();
        let partition = followed(&folder);
        assert_eq!(ask(&partition, &batch(0)), Err(ErrorCode::NotLeaderOrFollower));
        lead(&partition, 0);
        assert_eq!(append(&partition, batch(0), None), Err(ErrorCode::InvalidTxnState));
        let answer = ask(&partition, &batch(0)).unwrap();
        lead(&partition, 1);
        assert_eq!(append(&partition, batch(0), Some(answer)), Err(ErrorCode::InvalidTxnState));
        let answer = ask(&partition, &batch(0)).unwrap();
        append(&partition, batch(0), Some(answer)).unwrap();
        assert_eq!(ask(&partition, &batch(1)), Ok(FirstWrite::Open));
        assert_eq!(partition.first_write_of(7, 0, true), Ok(FirstWrite::Open));
        append(&partition, batch(1), None).unwrap();
        let figures = |now_ms| partition.log().local().producer_figures(now_ms, 1000);
        assert_eq!((figures(0).open_transactions, figures(0).producers), (1, 1));
        assert!(figures(1002).has_late_transaction && !figures(1001).has_late_transaction);
    }

    #[tokio::test]
    async fn readers_of_committed_data_wait_for_the_marker_and_learn_what_was_aborted() {
        let folder = ottla_testing::folder();
        let partition = followed(&folder);
        lead(&partition, 3);
        let committed = async |appended: Appended| {
            let (end_offset, deadline) =
                (appended.last_offset + 1, Instant::now() + Duration::from_secs(60));
            partition.committed(end_offset, appended.leader_epoch, deadline).await.unwrap();
        };
        let answer = ask(&partition, &batch(0)).unwrap();
        committed(append(&partition, batch(0), Some(answer)).unwrap()).await;
        let read = partition.read_blocking(READ_COMMITTED).unwrap();
        assert_eq!((read.high_watermark, read.last_stable_offset), (1, 0));
        assert_eq!(read.aborted, Some(Vec::new()));

        let abort = TransactionMarker {
            producer_id: 7,
            producer_epoch: 1,
            is_committed: false,
            coordinator_epoch: 5,
            transaction_version: 2,
        };
        let refused = partition.append_marker(abort, Some(2)).unwrap_err();
        assert_eq!(refused.code, ErrorCode::NotLeaderOrFollower);
        let outdated = TransactionMarker { producer_epoch: 0, ..abort };
        let refused = partition.append_marker(outdated, None).unwrap_err();
        assert_eq!(refused.code, ErrorCode::InvalidProducerEpoch);
        committed(partition.append_marker(abort, Some(3)).unwrap()).await;
        let read = partition.read_blocking(READ_COMMITTED).unwrap();
        assert_eq!((read.high_watermark, read.last_stable_offset), (2, 2));
        assert_eq!(read.aborted, Some(vec![(7, 0)]));

        let deposed = TransactionMarker { coordinator_epoch: 4, ..abort };
        let refused = partition.append_marker(deposed, None).unwrap_err();
        assert_eq!(refused.code, ErrorCode::TransactionCoordinatorFenced);
    }
}
