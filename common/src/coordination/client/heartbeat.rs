//! Decides when a client sends heartbeats and when it considers the member dead. A member is
//! one server of the coordinator's ensemble. Does no I/O and reads no clock.
//!
//! A missing response can also mean that the client itself was paused: a process that was
//! suspended, or did not get a processor for seconds, finds the response to its last heartbeat
//! unread. If it switched members for that, its session would only survive for the disconnect
//! grace, and a broker could lose all its leaderships just for being slow. So silence is measured
//! in ticks during which the client was running, and a pause of any length counts as one tick.
//! The disconnect grace is the time for which a session outlives its connection; it can be shorter
//! than the session timeout.

use std::time::Duration;

use tokio::time::Instant;

/// The number of ticks per heartbeat interval.
pub(crate) const TICKS_PER_INTERVAL: u32 = 4;

/// What to do at a tick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HeartbeatAction {
    Wait,
    Send,
    /// Nothing has arrived for a whole interval after a heartbeat. There is still time to switch
    /// to another member before the session expires.
    SwitchMember,
}

/// The heartbeats of one connection.
#[derive(Debug)]
pub(crate) struct HeartbeatTimer {
    interval: Duration,
    sent_at: Instant,
    /// Ticks since the first unanswered heartbeat, if there is one.
    unanswered_ticks: Option<u32>,
    /// The bytes of an incomplete frame at the last tick.
    buffered: usize,
}

impl HeartbeatTimer {
    /// A new connection counts as an answered heartbeat.
    pub(crate) fn new(interval: Duration, now: Instant) -> Self {
        Self { interval, sent_at: now, unanswered_ticks: None, buffered: 0 }
    }

    /// Records that a frame has arrived.
    pub(crate) fn frame_received(&mut self) {
        self.unanswered_ticks = None;
    }

    /// Records how many bytes of the next frame have arrived. On a slow line, a page of a snapshot
    /// can take longer than an interval, and another member would start the snapshot over.
    pub(crate) fn bytes_buffered(&mut self, buffered: usize) {
        if buffered > self.buffered {
            self.unanswered_ticks = None;
        }
        self.buffered = buffered;
    }

    /// Must be called [`TICKS_PER_INTERVAL`] times per interval; a call may come late.
    pub(crate) fn tick(&mut self, now: Instant) -> HeartbeatAction {
        if let Some(ticks) = &mut self.unanswered_ticks {
            *ticks += 1;
            if *ticks >= TICKS_PER_INTERVAL {
                return HeartbeatAction::SwitchMember;
            }
        }
        // Half a tick early, since the next tick would be too late.
        if now.duration_since(self.sent_at) + self.interval / (2 * TICKS_PER_INTERVAL)
            < self.interval
        {
            return HeartbeatAction::Wait;
        }
        self.sent_at = now;
        // Starts measuring silence. A repeated heartbeat must not restart the count.
        self.unanswered_ticks.get_or_insert(0);
        HeartbeatAction::Send
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_secs(2);

    /// The actions at ticks with these pauses in between.
    fn actions(
        timer: &mut HeartbeatTimer,
        now: &mut Instant,
        pauses_ms: &[u64],
    ) -> Vec<HeartbeatAction> {
        let action = |pause_ms: &u64| {
            *now += Duration::from_millis(*pause_ms);
            timer.tick(*now)
        };
        pauses_ms.iter().map(action).collect()
    }

    #[test]
    fn heartbeats_are_sent_once_per_interval() {
        let mut now = Instant::now();
        let mut timer = HeartbeatTimer::new(INTERVAL, now);
        for _ in 0..3 {
            let done = actions(&mut timer, &mut now, &[500, 501, 499, 500]);
            assert_eq!(
                done,
                [
                    HeartbeatAction::Wait,
                    HeartbeatAction::Wait,
                    HeartbeatAction::Wait,
                    HeartbeatAction::Send
                ]
            );
            timer.frame_received();
        }
    }

    #[test]
    fn the_client_switches_members_an_interval_after_an_unanswered_heartbeat() {
        let mut now = Instant::now();
        let mut timer = HeartbeatTimer::new(INTERVAL, now);
        let done = actions(&mut timer, &mut now, &[500; 8]);
        assert_eq!(
            done[3..],
            [
                HeartbeatAction::Send,
                HeartbeatAction::Wait,
                HeartbeatAction::Wait,
                HeartbeatAction::Wait,
                HeartbeatAction::SwitchMember
            ]
        );
    }

    #[test]
    fn a_pause_of_the_client_does_not_count_as_silence_of_the_member() {
        let mut now = Instant::now();
        let mut timer = HeartbeatTimer::new(INTERVAL, now);
        // It sleeps beyond the time of a heartbeat and sends it when it wakes up.
        assert_eq!(
            actions(&mut timer, &mut now, &[500, 3_500]),
            [HeartbeatAction::Wait, HeartbeatAction::Send]
        );
        // It sleeps after a heartbeat, whose response is waiting unread.
        assert_eq!(
            actions(&mut timer, &mut now, &[500, 4_000]),
            [HeartbeatAction::Wait, HeartbeatAction::Send]
        );
        timer.frame_received();
        assert_eq!(actions(&mut timer, &mut now, &[500; 3]), [HeartbeatAction::Wait; 3]);
    }
}
