//! Waits for the coordinator while a broker starts. Brokers may be started before the ensemble, or
//! while it has no majority: they log what they wait for, and continue once it is available.

use std::time::Duration;

use ottla_common::backoff::Backoff;
use ottla_common::coordination::client::{Client, CoordinationClientError};
use ottla_common::coordination::protocol::CoordinationError;
use ottla_common::shutdown::Shutdown;
use tokio::time::Instant;
use tracing::warn;

use crate::error::Error;

/// The pause after a failed attempt.
const PAUSE: Duration = Duration::from_millis(200);

/// When a waiting broker first logs the reason. The interval doubles from then on, up to the
/// maximum.
const SILENCE_MIN_MS: u64 = 1000;
const SILENCE_MAX_MS: u64 = 60_000;

pub(crate) struct CoordinatorWait<'a> {
    pub client: &'a Client,
    pub shutdown: &'a Shutdown,
}

/// The schedule of the warnings that a waiting broker logs.
struct Reminders {
    next: Instant,
    pauses: Backoff,
}

impl Reminders {
    fn new() -> Self {
        let mut pauses = Backoff::new(SILENCE_MIN_MS, SILENCE_MAX_MS);
        Self { next: Instant::now() + pauses.next_without_jitter(), pauses }
    }

    /// Completes when the next reminder is due.
    async fn due(&mut self) {
        tokio::time::sleep_until(self.next).await;
        self.next = Instant::now() + self.pauses.next_without_jitter();
    }
}

impl CoordinatorWait<'_> {
    /// Repeats a request until the coordinator answers it.
    ///
    /// # Errors
    /// If the coordinator rejects the request, or the broker stops.
    pub(crate) async fn until_answered<T>(
        &self,
        mut ask: impl AsyncFnMut() -> Result<T, CoordinationClientError>,
    ) -> Result<T, Error> {
        let mut reminders = Reminders::new();
        let mut last_error = None;
        loop {
            let mut asking = std::pin::pin!(ask());
            let answer = loop {
                tokio::select! {
                    () = self.shutdown.stopped() => return Err(stopped()),
                    answer = &mut asking => break answer,
                    () = reminders.due() => self.remind(last_error.as_ref()),
                }
            };
            match answer {
                Ok(answer) => return Ok(answer),
                // The client replaces an expired session.
                Err(
                    error @ (CoordinationClientError::Unreachable { .. }
                    | CoordinationClientError::Unknown
                    | CoordinationClientError::Refused(
                        CoordinationError::SessionExpired | CoordinationError::Unavailable,
                    )),
                ) => last_error = Some(error),
                Err(error @ CoordinationClientError::Refused(CoordinationError::NoAuth { .. })) => {
                    return Err(Error::Coordinator(format!(
                        "{error}: the cluster's znodes have ACLs. Give this broker the \
                         coordinator.user and coordinator.password of the other brokers"
                    )));
                }
                Err(error) => return Err(Error::Coordinator(error.to_string())),
            }
            tokio::select! {
                () = self.shutdown.stopped() => return Err(stopped()),
                () = tokio::time::sleep(PAUSE) => {}
                () = reminders.due() => self.remind(last_error.as_ref()),
            }
        }
    }

    /// Repeats `wait` until it returns something. There is no pause: `wait` must block by itself.
    ///
    /// # Errors
    /// If the broker stops.
    pub(crate) async fn until_shown<T>(
        &self,
        what: &str,
        mut wait: impl AsyncFnMut() -> Option<T>,
    ) -> Result<T, Error> {
        let mut reminders = Reminders::new();
        loop {
            let mut waiting = std::pin::pin!(wait());
            let shown = loop {
                tokio::select! {
                    () = self.shutdown.stopped() => return Err(stopped()),
                    shown = &mut waiting => break shown,
                    () = reminders.due() => {
                        warn!("waiting for the coordinator to show {what}");
                        self.remind(None);
                    }
                }
            };
            if let Some(shown) = shown {
                return Ok(shown);
            }
        }
    }

    /// Logs why the coordinator does not answer, unless it is connected and merely busy.
    fn remind(&self, last_error: Option<&CoordinationClientError>) {
        let reason = match (self.client.connect_errors(), last_error) {
            (Some(connect_errors), _) => connect_errors.to_string(),
            (None, Some(error)) => error.to_string(),
            (None, None) if self.client.session_id().is_some() => return,
            (None, None) => format!("no answer from {} yet", self.client.addresses()),
        };
        warn!(
            "waiting for the coordinator: {reason}. Check that a majority of its members (of a new \
             ensemble, all) is running at the addresses in coordinator.connect, and update it if \
             they were all replaced. If they run, their logs say whether they refuse this broker"
        );
    }
}

fn stopped() -> Error {
    Error::Coordinator("stopped while waiting for the coordinator".to_owned())
}
