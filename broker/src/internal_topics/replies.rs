//! Replies of a shard, which reach the client once the records that they follow from are committed.
//!
//! A shard is the state machine of one partition of an internal topic. It applies records as soon
//! as they are appended, so a reply sent earlier could reveal state that the next leader lacks.

use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::error_code::ErrorCode;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::replication::partition::Partition;

/// The commit of all records before an offset.
#[derive(Clone)]
pub(super) struct Commit {
    pub partition: Arc<Partition>,
    pub offset: i64,
    /// The leadership of the shard: another leader's commit proves nothing.
    pub leader_epoch: i32,
    pub timeout: Duration,
}

impl std::fmt::Debug for Commit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} up to {}", self.partition.topic_partition(), self.offset)
    }
}

/// A reply whose records may not be committed yet.
#[derive(Debug)]
#[must_use]
pub struct UncommittedReply<T> {
    reply: T,
    commit: Commit,
}

impl<T> UncommittedReply<T> {
    pub(super) fn new(reply: T, commit: Commit) -> Self {
        Self { reply, commit }
    }

    /// Returns the reply without waiting for the commit, where a wrong reply does no harm.
    pub(crate) fn skip_commit(self) -> T {
        self.reply
    }

    /// Returns the reply if everything is committed already.
    pub fn ready(self) -> Result<T, Self> {
        let Commit { partition, offset, leader_epoch, .. } = &self.commit;
        match partition.is_committed(*offset, *leader_epoch) {
            Ok(true) => Ok(self.reply),
            Ok(false) | Err(_) => Err(self),
        }
    }

    /// Waits for the commit.
    ///
    /// # Errors
    /// The error for the client, as [`reply_error`] translates it.
    pub async fn wait(self) -> Result<T, ErrorCode> {
        let Commit { partition, offset, leader_epoch, timeout } = self.commit;
        let committed = partition.committed(offset, leader_epoch, Instant::now() + timeout);
        committed.await.map_err(reply_error)?;
        Ok(self.reply)
    }
}

/// What the shard sends to a parked request.
pub(super) type Answer<R> = Result<UncommittedReply<R>, ErrorCode>;

/// The reply to a parked request, which the machine gives in this turn or a later one.
#[derive(Debug)]
#[must_use]
pub struct DelayedReply<R> {
    receiver: oneshot::Receiver<Answer<R>>,
}

impl<R> DelayedReply<R> {
    pub(super) fn new(receiver: oneshot::Receiver<Answer<R>>) -> Self {
        Self { receiver }
    }

    /// Returns the reply if the machine has given it and everything is committed already.
    pub fn ready(mut self) -> Result<Result<R, ErrorCode>, Self> {
        match self.receiver.try_recv() {
            Ok(Ok(uncommitted)) => match uncommitted.ready() {
                Ok(reply) => Ok(Ok(reply)),
                Err(uncommitted) => {
                    // `try_recv` has consumed the answer: put it into a new channel for `wait`.
                    let (sender, receiver) = oneshot::channel();
                    // Cannot fail: this function holds the receiver.
                    let _ = sender.send(Ok(uncommitted));
                    Err(Self { receiver })
                }
            },
            Ok(Err(error)) => Ok(Err(error)),
            Err(oneshot::error::TryRecvError::Closed) => Ok(Err(ErrorCode::NotCoordinator)),
            Err(oneshot::error::TryRecvError::Empty) => Err(self),
        }
    }

    /// Waits for the machine's reply, then for the commit.
    ///
    /// # Errors
    /// NOT_COORDINATOR if the shard closes first; else as for [`UncommittedReply::wait`].
    pub async fn wait(self) -> Result<R, ErrorCode> {
        match self.receiver.await {
            Ok(answer) => answer?.wait().await,
            Err(_) => Err(ErrorCode::NotCoordinator),
        }
    }
}

/// Translates the error of an append or a commit into one that makes clients retry, here or at the
/// new leader.
pub(crate) fn reply_error(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::NotEnoughReplicas
        | ErrorCode::NotEnoughReplicasAfterAppend
        | ErrorCode::RequestTimedOut => ErrorCode::CoordinatorNotAvailable,
        ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError => ErrorCode::NotCoordinator,
        ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => ErrorCode::UnknownServerError,
        other => other,
    }
}
