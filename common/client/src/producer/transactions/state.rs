//! The state of a transactional producer. Its callers and the sender task share it; it does no I/O.
//!
//! ```text
//!  NeedsEpoch ──InitProducerId──► Ready ──begin──► Open ──► Closing ──EndTxn──► Ending ──► Ready
//!       ▲                                         (flushes the records)                      │
//!       └───────────── after an abort in the older protocol, or a change of protocol ◄───────┘
//! ```

use ottla_common::kafka_client::ClientError;
use ottla_protocol::error_code::ErrorCode;

use super::super::request::ProducerIdentity;
use super::errors::{RefusedBy, TransactionError, is_fatal};

/// How partitions join a transaction, and when the producer gets a new epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum TransactionProtocol {
    /// The client adds each partition with AddPartitionsToTxn. Committing keeps the epoch.
    #[default]
    V1,
    /// `transaction.version` 2 (KIP-890): the first write adds the partition, and EndTxn returns a
    /// new epoch for the next transaction.
    V2,
}

impl TransactionProtocol {
    /// The protocol for a finalized level of `transaction.version`.
    pub(crate) fn of_level(level: i16) -> Self {
        if level >= 2 { Self::V2 } else { Self::V1 }
    }

    /// The highest version of Produce. From 12 on, a write adds the partition to the transaction.
    pub(crate) fn produce_version_max(self) -> i16 {
        match self {
            Self::V1 => 11,
            Self::V2 => i16::MAX,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransactionResult {
    Commit,
    Abort,
}

impl TransactionResult {
    fn call(self) -> &'static str {
        match self {
            Self::Commit => "commit the transaction",
            Self::Abort => "abort the transaction",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CurrentTransaction {
    /// Counts the transactions of this producer, from 1.
    pub number: u64,
    pub identity: ProducerIdentity,
    pub protocol: TransactionProtocol,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    NeedsEpoch,
    Ready,
    Open,
    /// Accepts no more records. Before a commit they are delivered, before an abort dropped.
    Closing(TransactionResult),
    /// EndTxn may have arrived. Until it is answered, it can only be repeated.
    Ending(TransactionResult),
    /// A fatal error.
    Stopped(ClientError),
}

/// What the sender does with the batches of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// Send them with this producer id and epoch.
    Send(ProducerIdentity),
    /// First add the partition to the transaction.
    Join(CurrentTransaction),
    Wait,
    /// Their transaction will not be committed.
    Drop(ClientError),
}

#[derive(Debug, Default)]
pub(crate) struct TransactionState {
    phase: Phase,
    /// The open transaction or the last one. `None` before the first InitProducerId.
    current: Option<CurrentTransaction>,
    /// Whether the coordinator may know of the open transaction.
    is_started: bool,
    /// The error that makes an abort necessary.
    failure: Option<ClientError>,
}

impl TransactionState {
    /// Whether InitProducerId must come before the next transaction. `newest` is the protocol that
    /// the cluster uses.
    pub(crate) fn needs_epoch(
        &self,
        call: &'static str,
        newest: TransactionProtocol,
    ) -> Result<bool, TransactionError> {
        match &self.phase {
            Phase::NeedsEpoch => Ok(true),
            Phase::Ready => Ok(self.protocol() != newest),
            Phase::Stopped(error) => Err(TransactionError::Fatal(error.clone())),
            Phase::Open | Phase::Closing(_) | Phase::Ending(_) => {
                let reason = "commit or abort the open transaction first";
                Err(TransactionError::InvalidState { call, reason })
            }
        }
    }

    pub(crate) fn identity(&self) -> Option<ProducerIdentity> {
        self.current.map(|current| current.identity)
    }

    pub(crate) fn protocol(&self) -> TransactionProtocol {
        self.current.map(|current| current.protocol).unwrap_or_default()
    }

    /// Records the answer to InitProducerId.
    pub(crate) fn initialized(
        &mut self,
        identity: ProducerIdentity,
        protocol: TransactionProtocol,
    ) {
        let number = self.current.map_or(0, |current| current.number);
        self.current = Some(CurrentTransaction { number, identity, protocol });
        self.phase = Phase::Ready;
    }

    /// Begins a transaction, after `needs_epoch` has returned false or the answer was recorded.
    pub(crate) fn begin(&mut self) {
        if let Some(current) = &mut self.current {
            current.number += 1;
            self.phase = Phase::Open;
            self.is_started = false;
            self.failure = None;
        }
    }

    /// Fails unless a record can be added to the transaction.
    pub(crate) fn check_open(&self) -> Result<(), ClientError> {
        match (&self.phase, &self.failure) {
            (Phase::Stopped(error), _) | (Phase::Open, Some(error)) => Err(error.clone()),
            (Phase::Open, None) => Ok(()),
            _ => Err(refused("sending a record", "begin a transaction first")),
        }
    }

    /// Decides about the batches of a partition. `joined` is the number of the last transaction
    /// that the partition was added to.
    ///
    /// Call it only while the partition has a batch. A transaction does not end before its batches
    /// are delivered or dropped, so the batch then belongs to the current transaction.
    pub(crate) fn admit(&mut self, joined: u64) -> Admission {
        match (&self.phase, &self.failure, self.current) {
            (Phase::Stopped(error), ..) => Admission::Drop(error.clone()),
            (Phase::Closing(TransactionResult::Abort), ..) => {
                Admission::Drop(refused("sending a record", "its transaction was aborted"))
            }
            (Phase::Open | Phase::Closing(_), Some(error), _) => Admission::Drop(error.clone()),
            (Phase::Open | Phase::Closing(_), None, Some(current)) => {
                self.is_started = true;
                if current.protocol == TransactionProtocol::V1 && joined != current.number {
                    return Admission::Join(current);
                }
                Admission::Send(current.identity)
            }
            _ => Admission::Wait,
        }
    }

    /// The transaction to which offsets are added.
    pub(crate) fn add_offsets(&mut self) -> Result<CurrentTransaction, TransactionError> {
        if let Phase::Stopped(error) = &self.phase {
            return Err(TransactionError::Fatal(error.clone()));
        }
        match self.current.filter(|_| self.phase == Phase::Open) {
            Some(current) => {
                self.check_failure()?;
                self.is_started = true;
                Ok(current)
            }
            None => Err(TransactionError::InvalidState {
                call: "send offsets",
                reason: "begin a transaction first",
            }),
        }
    }

    /// Fails the transaction because a record was not delivered. Call it before the application
    /// sees the error: otherwise it could commit the transaction without that record.
    pub(crate) fn lost(&mut self, error: &ClientError) {
        if self.accepts_batches() {
            self.fail(error.clone(), RefusedBy::Partition);
        }
    }

    /// Records that partitions cannot be added to `transaction`, unless that has ended meanwhile.
    pub(crate) fn refused_partitions(
        &mut self,
        transaction: &CurrentTransaction,
        error: ClientError,
    ) {
        if self.is_delivering(transaction) {
            self.fail(error, RefusedBy::Coordinator);
        }
    }

    /// Whether this transaction is open and its batches are being delivered.
    pub(crate) fn is_delivering(&self, transaction: &CurrentTransaction) -> bool {
        self.current == Some(*transaction) && self.accepts_batches()
    }

    fn accepts_batches(&self) -> bool {
        matches!(self.phase, Phase::Open | Phase::Closing(TransactionResult::Commit))
    }

    /// Records a permanent error of the open transaction, and returns it as its callers see it.
    pub(crate) fn fail(&mut self, error: ClientError, refused_by: RefusedBy) -> TransactionError {
        if is_fatal(&error, refused_by) {
            return self.stop(error);
        }
        TransactionError::Abortable(self.failure.get_or_insert(error).clone())
    }

    /// Records a fatal error.
    pub(crate) fn stop(&mut self, error: ClientError) -> TransactionError {
        self.phase = Phase::Stopped(error.clone());
        TransactionError::Fatal(error)
    }

    fn check_failure(&self) -> Result<(), TransactionError> {
        match &self.failure {
            Some(error) => Err(TransactionError::Abortable(error.clone())),
            None => Ok(()),
        }
    }

    /// The first step of a commit or an abort: no record is accepted any more.
    pub(crate) fn close(&mut self, result: TransactionResult) -> Result<(), TransactionError> {
        let reason = match &self.phase {
            Phase::Stopped(error) => return Err(TransactionError::Fatal(error.clone())),
            Phase::Ending(other) if *other == result => return Ok(()),
            Phase::NeedsEpoch | Phase::Ready => Some("begin a transaction first"),
            Phase::Ending(TransactionResult::Commit) => {
                Some("it may be committed; repeat the commit to find out")
            }
            Phase::Ending(TransactionResult::Abort) | Phase::Closing(TransactionResult::Abort)
                if result == TransactionResult::Commit =>
            {
                Some("its abort has begun; repeat that")
            }
            _ => None,
        };
        if let Some(reason) = reason {
            return Err(TransactionError::InvalidState { call: result.call(), reason });
        }
        if result == TransactionResult::Commit {
            self.check_failure()?;
        }
        self.phase = Phase::Closing(result);
        Ok(())
    }

    /// The second step, when all records were delivered or dropped. Returns the transaction to end,
    /// or `None` if the coordinator does not know of it.
    pub(crate) fn end(
        &mut self,
        result: TransactionResult,
    ) -> Result<Option<CurrentTransaction>, TransactionError> {
        if let Phase::Stopped(error) = &self.phase {
            return Err(TransactionError::Fatal(error.clone()));
        }
        if result == TransactionResult::Commit {
            self.check_failure()?;
        }
        if !self.is_started {
            self.phase = Phase::Ready;
            return Ok(None);
        }
        self.phase = Phase::Ending(result);
        Ok(self.current)
    }

    /// The last step: records the answer to EndTxn, which has the next epoch in the newer protocol.
    pub(crate) fn ended(
        &mut self,
        result: TransactionResult,
        answer: Result<Option<ProducerIdentity>, ClientError>,
    ) -> Result<(), TransactionError> {
        let error = match answer {
            Ok(next) => {
                self.next_transaction(result, next);
                return Ok(());
            }
            Err(error) if error.is_retriable() => return Err(TransactionError::Unfinished(error)),
            Err(error) => error,
        };
        let code = error.code().unwrap_or(ErrorCode::None);
        match (result, code) {
            // The coordinator does not know of the transaction: no partition has joined it.
            (TransactionResult::Abort, ErrorCode::InvalidTxnState)
                if self.protocol() == TransactionProtocol::V1 =>
            {
                self.next_transaction(result, None);
                Ok(())
            }
            // The only errors that exclude that the transaction was committed.
            (
                TransactionResult::Commit,
                ErrorCode::TransactionAbortable | ErrorCode::UnknownProducerId,
            ) => {
                self.phase = Phase::Closing(result);
                Err(self.fail(error, RefusedBy::Coordinator))
            }
            _ => Err(self.stop(error)),
        }
    }

    fn next_transaction(&mut self, result: TransactionResult, next: Option<ProducerIdentity>) {
        // Without a new epoch, it is unknown which sequences the brokers expect after an abort.
        let needs_epoch = next.is_none() && result == TransactionResult::Abort;
        self.phase = if needs_epoch { Phase::NeedsEpoch } else { Phase::Ready };
        if let (Some(current), Some(next)) = (&mut self.current, next) {
            current.identity = next;
        }
    }
}

fn refused(subject: &str, message: &str) -> ClientError {
    ClientError::Refused {
        subject: subject.to_owned(),
        code: ErrorCode::InvalidTxnState,
        message: Some(message.to_owned()),
    }
}

#[cfg(test)]
mod tests;
