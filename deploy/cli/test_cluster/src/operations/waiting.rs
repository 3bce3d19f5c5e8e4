//! The time limit of an operation that waits for the application or the cluster.

use std::fmt::Display;
use std::time::Duration;

use ottla_common::kafka_client::ClientError;
use ottla_protocol::ErrorCode;
use serde::Deserialize;
use tokio::time::Instant;

use crate::error::ControlError;

const INTERVAL_MIN: Duration = Duration::from_millis(2);
const INTERVAL_MAX: Duration = Duration::from_millis(50);

/// The argument `timeout_ms`.
#[derive(Clone, Copy, Debug, Deserialize)]
pub(crate) struct TimeoutMs(u32);

impl Default for TimeoutMs {
    fn default() -> Self {
        Self(30_000)
    }
}

/// Paces a loop that looks at a condition until it holds.
pub(crate) struct Wait {
    began: Instant,
    timeout: Duration,
}

impl Wait {
    pub(crate) fn new(timeout: TimeoutMs) -> Self {
        Self { began: Instant::now(), timeout: Duration::from_millis(timeout.0.into()) }
    }

    /// Pauses before the next look. Once the time is up, fails with `state`, which says what is
    /// still missing.
    pub(crate) async fn pause(&self, state: impl Display + Send) -> Result<(), ControlError> {
        let waited = self.began.elapsed();
        if waited >= self.timeout {
            let seconds = waited.as_secs_f64();
            return Err(ControlError::TimedOut(format!("after {seconds:.1} s, {state}")));
        }
        tokio::time::sleep((waited / 10).clamp(INTERVAL_MIN, INTERVAL_MAX)).await;
        Ok(())
    }

    /// Like [`Wait::pause`] after an error that time may cure. Fails with any other.
    pub(crate) async fn pause_after(&self, error: ClientError) -> Result<(), ControlError> {
        let may_appear = matches!(error, ClientError::UnknownTopic { .. })
            || error.code() == Some(ErrorCode::GroupIdNotFound);
        if may_appear || error.is_retriable() { self.pause(error).await } else { Err(error.into()) }
    }
}
