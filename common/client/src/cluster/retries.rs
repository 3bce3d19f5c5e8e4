//! What happens between two attempts of a request. It is apart from the attempts, which are of many
//! types, so that it is compiled once.

use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_common::kafka_client::ClientError;
use tokio::time::Instant;

use super::waits::Waiting;
use super::{Backoff, Cluster};

pub(super) struct Retries<'a> {
    cluster: &'a Cluster,
    /// The topics whose leaders may have changed.
    topics: &'a [&'a str],
    deadline: Instant,
    backoff: Backoff,
    waiting: Waiting<'a>,
}

impl<'a> Retries<'a> {
    pub(super) fn new(cluster: &'a Cluster, topics: &'a [&'a str]) -> Self {
        let timeout = Duration::from_millis(cluster.inner.options.api_timeout_ms);
        let waiting = cluster.waiting("an answer from the cluster");
        let (deadline, backoff) = (Instant::now() + timeout, cluster.backoff());
        Self { cluster, topics, deadline, backoff, waiting }
    }

    /// Pauses and refreshes the metadata. Returns `error` if there is no time for another attempt.
    pub(super) fn prepare_next(
        &mut self,
        error: ClientError,
    ) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            let error = self.explained(error);
            let pause = self.backoff.next(fastrand::f64());
            if Instant::now() + pause >= self.deadline {
                return Err(error);
            }
            self.waiting.failed(&error);
            tracing::debug!(%error, pause_ms = pause.as_millis(), "retrying");
            tokio::time::sleep(pause).await;
            if let Err(error) = self.cluster.refresh(self.topics).await {
                tracing::debug!(%error, "cannot refresh the metadata");
            }
            Ok(())
        })
    }

    /// A coordinator that knows no broker answers Metadata, and resets the connection at any other
    /// request. A pinned cluster has no brokers until its first refresh.
    fn explained(&self, mut error: ClientError) -> ClientError {
        if let ClientError::Disconnected { reason, .. } = &mut error
            && self.cluster.inner.pinned.is_none()
            && self.cluster.metadata().brokers.is_empty()
        {
            "no broker is running, or none has a listener for this client".clone_into(reason);
        }
        error
    }
}
