//! Shared parts of the transaction handlers: running a request on the shard of its transactional
//! ID, and replying when the records behind the reply are committed.

use std::future::ready;
use std::sync::Arc;

use ottla_protocol::ErrorCode;
use ottla_protocol::response::ApiResponse;
use tokio::time::{Instant, sleep};

use super::context::Context;
use super::groups::Pending;
use crate::network::reply::BoxFuture;
use crate::network::{Close, Reply};
use crate::transactions::{TransactionRefusal, TransactionShard, TransactionTurn, partition_of};

/// A result that waits for its records to be committed.
pub type Committing<T> = BoxFuture<Result<T, ErrorCode>>;

/// What a request does while the markers of the client's last transaction are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WhileEnding {
    /// Replies CONCURRENT_TRANSACTIONS.
    Refuse,
    /// Waits for the markers, within the limits of [`Verifier::retry_delay`]. Retrying here is
    /// faster than refusing, after which the client would back off.
    ///
    /// [`Verifier::retry_delay`]: crate::transactions::verification::Verifier::retry_delay
    Wait,
}

impl Context {
    /// Runs `decide` on the shard of a transactional ID, which may write records. A shard cannot
    /// wait for a producer ID under its lock. If it needs one, for a new transactional ID or a
    /// producer whose epochs are used up, this fetches one, gives it to the shard and runs `decide`
    /// again.
    pub(crate) fn write_transaction<T: Send + 'static>(
        &self,
        transactional_id: &str,
        while_ending: WhileEnding,
        mut decide: impl FnMut(
            &mut TransactionShard,
            &mut TransactionTurn,
        ) -> Result<T, TransactionRefusal>
        + Send
        + 'static,
    ) -> Committing<T> {
        let parts = Arc::clone(&self.parts);
        let partition = match partition_of(&parts.transactions, transactional_id) {
            Ok(partition) => partition,
            Err(error) => return Box::pin(ready(Err(error))),
        };
        let began = Instant::now();
        // The first turn runs here, so that the requests of a connection take effect in order.
        let mut pending = parts.transactions.write(partition, &mut decide);
        Box::pin(async move {
            loop {
                match pending?.wait().await? {
                    Ok(reply) => return Ok(reply),
                    Err(TransactionRefusal::Code(error)) => {
                        let delay = match while_ending {
                            WhileEnding::Refuse => None,
                            WhileEnding::Wait => parts.verifier.retry_delay(error, began.elapsed()),
                        };
                        sleep(delay.ok_or(error)?).await;
                        pending = parts.transactions.write(partition, &mut decide);
                    }
                    Err(TransactionRefusal::NeedsProducerId) => {
                        let producer_id = parts.producer_ids.next().await?;
                        pending = parts.transactions.write(partition, |shard, turn| {
                            shard.supply_producer_id(producer_id.0);
                            decide(shard, turn)
                        });
                    }
                }
            }
        })
    }

    /// Reads from the shard of a transactional ID.
    pub(crate) fn read_transaction<T>(
        &self,
        transactional_id: &str,
        look: impl FnOnce(&TransactionShard) -> T,
    ) -> Pending<T> {
        let partition = partition_of(&self.parts.transactions, transactional_id)?;
        self.parts.transactions.read(partition, look)
    }

    /// Whether leaders verify that a transaction is ongoing before its first write. Clients from
    /// `transaction.version` 2 on let the leaders add their partitions in any case.
    pub(crate) fn verifies_transactions(&self) -> bool {
        self.parts.dynamic.at(&self.image).config.transactions.partition_verification
    }
}

/// Replies once the result is committed.
pub(crate) fn reply_when_committed<T, R>(
    context: &Context,
    committing: Committing<T>,
    respond: impl FnOnce(Result<T, ErrorCode>) -> R + Send + 'static,
) -> Result<Reply, Close>
where
    T: Send + 'static,
    R: ApiResponse,
{
    let answer = context.answer();
    Ok(Reply::Later(Box::pin(async move { answer.encode(respond(committing.await)) })))
}

/// The code of an error for clients that know PRODUCER_FENCED from version `fenced_from` on. Older
/// ones get INVALID_PRODUCER_EPOCH.
pub fn error_code(error: ErrorCode, version: i16, fenced_from: i16) -> i16 {
    let known = match error {
        ErrorCode::ProducerFenced if version < fenced_from => ErrorCode::InvalidProducerEpoch,
        error => error,
    };
    known.code()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_that_do_not_know_fencing_get_an_invalid_epoch() {
        assert_eq!(error_code(ErrorCode::ProducerFenced, 1, 2), 47);
        assert_eq!(error_code(ErrorCode::ProducerFenced, 2, 2), 90);
        assert_eq!(error_code(ErrorCode::ConcurrentTransactions, 0, 2), 51);
        assert_eq!(error_code(ErrorCode::None, 0, 2), 0);
    }
}
