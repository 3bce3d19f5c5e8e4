//! The bucket as partitions read it. `tiering` writes it, and says whether it is the right one.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use ottla_bucket::error::BucketError;
use ottla_bucket::reader::RemoteReader;
use ottla_bucket::store::Call;
use ottla_common::tasks;
use ottla_common::types::TopicPartition;
use ottla_protocol::error_code::ErrorCode;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::Instant;

/// How long a failed read is shown to operators.
const FAILURE_SHOWN: Duration = Duration::from_secs(60);

pub(crate) struct Remote {
    pub reader: RemoteReader,
    /// Notified when a replica begins to wait for the backup; see `tiering::salvage`.
    pub awaited: Notify,
    runtime: Handle,
    /// How long a lookup, or a read for the broker itself, waits.
    timeout: Mutex<Duration>,
    is_wrong: AtomicBool,
    failure: Mutex<Option<(Instant, String)>>,
    /// The last failure for which the bucket has answered, and lacks records.
    loss: Mutex<Option<(Instant, TopicPartition, String)>>,
}

impl Remote {
    /// Must be called within a Tokio runtime.
    pub(crate) fn new(reader: RemoteReader, timeout: Duration) -> Self {
        let (awaited, is_wrong, failure) = Default::default();
        Self {
            reader,
            awaited,
            runtime: Handle::current(),
            timeout: Mutex::new(timeout),
            is_wrong,
            failure,
            loss: Mutex::default(),
        }
    }

    pub(super) fn timeout(&self) -> Duration {
        *self.timeout.lock()
    }

    pub(crate) fn set_timeout(&self, timeout: Duration) {
        *self.timeout.lock() = timeout;
    }

    /// Whether the bucket has turned out not to be the cluster's. One that is down is not wrong.
    pub(crate) fn is_wrong(&self) -> bool {
        self.is_wrong.load(Ordering::Relaxed)
    }

    pub(crate) fn set_wrong(&self, is_wrong: bool) {
        self.is_wrong.store(is_wrong, Ordering::Relaxed);
    }

    /// The result of a read whose downloads are complete. Starts them otherwise.
    pub(super) fn poll<T>(&self, call: Call<'_, T>) -> Option<Result<T, BucketError>> {
        let _context = self.runtime.enter();
        call.now_or_never()
    }

    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let _context = self.runtime.enter();
        tasks::spawn(task);
    }

    /// Waits on the calling thread; `None` after the timeout.
    pub(super) fn wait<T: Send + 'static>(
        &self,
        call: Call<'static, T>,
    ) -> Option<Result<T, BucketError>> {
        let ((sender, receiver), timeout) = (std::sync::mpsc::channel(), self.timeout());
        self.spawn(async move {
            if let Ok(result) = tokio::time::timeout(timeout, call).await {
                let _ = sender.send(result);
            }
        });
        tasks::block_in_place(|| receiver.recv_timeout(timeout).ok())
    }

    /// Notes a failed read. Clients retry the code; OFFSET_OUT_OF_RANGE would make them skip.
    pub(super) fn failed(&self, partition: &TopicPartition, error: &BucketError) -> ErrorCode {
        if *error != BucketError::Outdated {
            let sentence = format!("cannot read {partition} from the bucket: {error}");
            if error.is_loss() {
                *self.loss.lock() = Some((Instant::now(), partition.clone(), sentence.clone()));
            }
            *self.failure.lock() = Some((Instant::now(), sentence));
        }
        ErrorCode::KafkaStorageError
    }

    pub(crate) fn recent_loss(&self) -> Option<(TopicPartition, String)> {
        let (at, partition, sentence) = self.loss.lock().clone()?;
        (at.elapsed() < FAILURE_SHOWN).then_some((partition, sentence))
    }

    pub(crate) fn recent_failure(&self) -> Option<String> {
        let failure = self.failure.lock().clone();
        failure.filter(|(at, _)| at.elapsed() < FAILURE_SHOWN).map(|(_, sentence)| sentence)
    }
}
