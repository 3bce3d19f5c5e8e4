//! What the operations of a client are waiting for, so that a command can tell its user.

use std::sync::Arc;
use std::time::Duration;

use ottla_common::kafka_client::ClientError;
use parking_lot::Mutex;
use tokio::time::Instant;

#[derive(Default)]
pub(super) struct Waits(Mutex<Vec<Arc<Wait>>>);

struct Wait {
    began: Instant,
    subject: String,
    /// Why the last attempt failed.
    cause: Mutex<Option<ClientError>>,
}

/// An operation that is under way. Dropping it ends the wait.
pub(crate) struct Waiting<'a> {
    waits: &'a Waits,
    wait: Arc<Wait>,
}

impl Waits {
    pub(super) fn begin(&self, subject: String) -> Waiting<'_> {
        let wait = Arc::new(Wait { began: Instant::now(), subject, cause: Mutex::default() });
        self.0.lock().push(Arc::clone(&wait));
        Waiting { waits: self, wait }
    }

    /// Of the waits that have lasted for `age`, describes one with a cause, or else the latest:
    /// that is the most specific one of those that are nested.
    pub(super) fn older_than(&self, age: Duration) -> Option<String> {
        let waits = self.0.lock();
        let mut old = waits.iter().filter(|wait| wait.began.elapsed() >= age);
        let with_cause = old
            .clone()
            .find_map(|wait| Some(format!("{}: {}", wait.subject, wait.cause.lock().as_ref()?)));
        with_cause.or_else(|| old.next_back().map(|wait| wait.subject.clone()))
    }
}

impl Waiting<'_> {
    pub(crate) fn failed(&self, error: &ClientError) {
        *self.wait.cause.lock() = Some(error.clone());
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.waits.0.lock().retain(|wait| !Arc::ptr_eq(wait, &self.wait));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_is_described_by_its_cause_or_its_innermost_subject() {
        let waits = Waits::default();
        let outer = waits.begin("the cluster".to_owned());
        let inner = waits.begin("broker 2".to_owned());
        assert_eq!(waits.older_than(Duration::from_secs(3_600)), None);
        assert_eq!(waits.older_than(Duration::ZERO).unwrap(), "broker 2");
        outer.failed(&ClientError::Closed);
        assert_eq!(waits.older_than(Duration::ZERO).unwrap(), "the cluster: the client is closed");
        drop((outer, inner));
        assert_eq!(waits.older_than(Duration::ZERO), None);
    }
}
