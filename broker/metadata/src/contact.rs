//! Logs when this broker loses contact with the coordinators and when it regains it.

use std::time::Duration;

use ottla_common::coordination::client::Client;
use ottla_common::shutdown::Shutdown;
use tokio::time::{Instant, MissedTickBehavior};
use tracing::{info, warn};

/// How often to check the session. The warning needs two failed checks in a row, so that a mere
/// reconnect is not reported.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

const REMINDER_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ContactEvent {
    Lost,
    Regained,
}

/// The connectivity that was last logged.
#[derive(Debug, Default)]
struct Contact {
    /// As of the last check.
    is_lost: bool,
    /// When the current outage was last logged; `None` if there is none, or it was not logged yet.
    logged_at: Option<Instant>,
}

impl Contact {
    fn check(&mut self, is_lost: bool, now: Instant) -> Option<ContactEvent> {
        let was_lost = std::mem::replace(&mut self.is_lost, is_lost);
        if !is_lost {
            return self.logged_at.take().map(|_| ContactEvent::Regained);
        }
        let is_due = self.logged_at.is_none_or(|at| now.duration_since(at) >= REMINDER_INTERVAL);
        (was_lost && is_due).then(|| {
            self.logged_at = Some(now);
            ContactEvent::Lost
        })
    }
}

/// Runs until shutdown.
pub async fn watch(client: Client, shutdown: Shutdown) {
    let mut checks = tokio::time::interval(CHECK_INTERVAL);
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut contact, mut longest) = (Contact::default(), Duration::ZERO);
    loop {
        if shutdown.run_until_stopped(checks.tick()).await.is_none() {
            return;
        }
        // The time since the session was last renewed, if it may have expired. `longest` keeps the
        // last value, for the message when contact is back.
        let silence = client.silence();
        longest = silence.unwrap_or(longest);
        match contact.check(silence.is_some(), Instant::now()) {
            Some(ContactEvent::Lost) => warn!(
                seconds = longest.as_secs(),
                "lost contact with the coordinators: partitions are served while their followers \
                 confirm their leaders, but no leader, topic or config can change. Check that a \
                 majority of the coordinators is running and reachable from this machine"
            ),
            Some(ContactEvent::Regained) => {
                info!(seconds = longest.as_secs(), "regained contact with the coordinators");
            }
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_contact_is_logged_once_a_minute_and_its_end_once() {
        let (mut contact, start) = (Contact::default(), Instant::now());
        let mut logged = Vec::new();
        for second in 0..200 {
            let is_lost = (10..150).contains(&second) || second == 170;
            let now = start + Duration::from_secs(second);
            logged.extend(contact.check(is_lost, now).map(|event| (second, event)));
        }
        let lost = |second| (second, ContactEvent::Lost);
        assert_eq!(logged, [lost(11), lost(71), lost(131), (150, ContactEvent::Regained)]);
    }
}
