//! Adapts requests to what the store and the line can take. When either pushes back, fewer requests
//! are in flight, and each is repeated after a random pause. A request fails only when the store
//! has stopped answering all of its kind, or keeps refusing this one.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

use crate::error::BucketError;
use crate::store::Call;

const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// A store that refuses all requests while it scales gets at least so long.
const THROTTLED_PATIENCE: Duration = Duration::from_secs(60);
/// So many failures in a row are no outage yet, however long they take.
const FAILURES_TOLERATED: u32 = 2;
/// The failures of one request while others succeed.
const REFUSALS_MAX: u32 = 20;

/// The requests of one kind. Their number in flight is halved by a failure, and grows by one when
/// all have succeeded, like TCP's congestion window.
#[derive(Debug)]
pub(super) struct Flow {
    limit_max: usize,
    /// A request that takes longer shares the line with too many.
    duration_max: Duration,
    slots: Semaphore,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    limit: usize,
    /// Slots that are in use beyond the limit.
    excess: usize,
    /// Since the limit last changed.
    successes: usize,
    /// Requests that were in flight together fail together, and count once.
    reductions: u64,
    /// When each request in flight began.
    in_flight: Vec<Instant>,
    outage: Option<Outage>,
}

/// The failures since the last success.
#[derive(Debug)]
struct Outage {
    began: Instant,
    last_at: Instant,
    failures: u32,
    cause: String,
}

struct Slot<'a> {
    flow: &'a Flow,
    taken_at: Instant,
    reductions: u64,
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        let state = &mut *self.flow.state.lock();
        if let Some(place) = state.in_flight.iter().position(|began| *began == self.taken_at) {
            state.in_flight.swap_remove(place);
        }
        self.flow.add_slot(state);
    }
}

fn jittered(pause: Duration) -> Duration {
    pause.mul_f64(0.5 + fastrand::f64() / 2.0)
}

impl Flow {
    pub(super) fn new(limit_max: usize, duration_max: Duration) -> Self {
        let state = Mutex::new(State { limit: limit_max, ..State::default() });
        Self { limit_max, duration_max, slots: Semaphore::new(limit_max), state }
    }

    /// Repeats a request while it fails with [`BucketError::Transient`], until an outage has lasted
    /// for `patience`.
    pub(super) async fn run<'a, T>(
        &self,
        mut patience: Duration,
        attempt: impl Fn() -> Call<'a, T>,
    ) -> Result<T, BucketError> {
        let began = Instant::now();
        let mut pause = PAUSE_MIN;
        let mut refusals = 0;
        let mut failed_at = began;
        loop {
            let slot = self.take_slot().await;
            // A long queue must not try a store that hangs once for each request.
            self.check_outage(began, patience)?;
            let cause = match attempt().await {
                Err(BucketError::Transient(cause)) => cause,
                Err(BucketError::Throttled(cause)) => {
                    patience = patience.max(THROTTLED_PATIENCE);
                    cause
                }
                answered => {
                    self.note_answer(&slot);
                    return answered;
                }
            };
            refusals += u32::from(self.note_failure(&slot, &cause) >= failed_at);
            failed_at = Instant::now();
            self.check_outage(began, patience)?;
            if refusals > REFUSALS_MAX {
                return Err(BucketError::Unavailable(cause));
            }
            // With the slot, since one request at a time may still be above the store's rate.
            sleep(jittered(PAUSE_MIN)).await;
            drop(slot);
            sleep(jittered(pause - PAUSE_MIN)).await;
            pause = PAUSE_MAX.min(pause * 2);
        }
    }

    async fn take_slot(&self) -> Slot<'_> {
        // Only a request that has to wait yields to other tasks. The semaphore is never closed.
        if let Ok(permit) = self.slots.try_acquire() {
            permit.forget();
        } else if let Ok(permit) = self.slots.acquire().await {
            permit.forget();
        }
        let mut state = self.state.lock();
        let taken_at = Instant::now();
        state.in_flight.push(taken_at);
        Slot { flow: self, taken_at, reductions: state.reductions }
    }

    fn add_slot(&self, state: &mut State) {
        match state.excess.checked_sub(1) {
            Some(excess) => state.excess = excess,
            None => self.slots.add_permits(1),
        }
    }

    /// Returns whether the request was the first of its time to ask for that.
    fn reduce(&self, state: &mut State, slot: &Slot<'_>) -> bool {
        if slot.reductions != state.reductions {
            return false;
        }
        let removed = state.limit / 2;
        state.limit -= removed;
        state.excess += removed - self.slots.forget_permits(removed);
        state.reductions += 1;
        state.successes = 0;
        true
    }

    fn note_answer(&self, slot: &Slot<'_>) {
        let state = &mut *self.state.lock();
        state.outage = None;
        state.successes += 1;
        if slot.taken_at.elapsed() > self.duration_max {
            self.reduce(state, slot);
        } else if state.successes >= state.limit && state.limit < self.limit_max {
            state.limit += 1;
            state.successes = 0;
            self.add_slot(state);
        }
    }

    /// Returns when the outage began.
    fn note_failure(&self, slot: &Slot<'_>, cause: &str) -> Instant {
        let state = &mut *self.state.lock();
        let last_at = Instant::now();
        let (began, before) =
            state.outage.as_ref().map_or((last_at, 0), |outage| (outage.began, outage.failures));
        let failures = before.saturating_add(self.reduce(state, slot).into());
        state.outage = Some(Outage { began, last_at, failures, cause: cause.to_owned() });
        began
    }

    /// Only a failure after `since` counts: the store may be back. And a transfer from before the
    /// failures that has not stalled is making progress, and may be what they have starved behind.
    fn check_outage(&self, since: Instant, patience: Duration) -> Result<(), BucketError> {
        let state = self.state.lock();
        match &state.outage {
            Some(Outage { began, last_at, failures, cause })
                if *last_at > since
                    && *last_at - *began >= patience
                    && *failures > FAILURES_TOLERATED
                    && state.in_flight.iter().all(|other| other >= began) =>
            {
                Err(BucketError::Unavailable(cause.clone()))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use futures_util::future::join_all;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(5);

    fn request(took_ms: u64, fails: bool) -> Call<'static, ()> {
        Box::pin(async move {
            sleep(Duration::from_millis(took_ms)).await;
            if fails { Err(BucketError::Transient("busy".to_owned())) } else { Ok(()) }
        })
    }

    #[tokio::test(start_paused = true)]
    async fn a_store_that_hangs_fails_the_whole_queue_and_gets_all_slots_back_afterwards() {
        let flow = Flow::new(8, Duration::MAX);
        let attempts = AtomicU32::new(0);
        let hang = || {
            attempts.fetch_add(1, Ordering::Relaxed);
            request(10_000, true)
        };
        let results = join_all((0..1000).map(|_| flow.run(PATIENCE, hang))).await;
        assert!(results.iter().all(|result| matches!(result, Err(BucketError::Unavailable(_)))));
        assert!(attempts.into_inner() < 30);
        assert_eq!(flow.slots.available_permits(), 1);

        let results = join_all((0..100).map(|_| flow.run(PATIENCE, || request(10, false)))).await;
        assert!(results.iter().all(Result::is_ok));
        assert_eq!(flow.slots.available_permits(), 8);
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_is_always_refused_fails_while_others_succeed() {
        let flow = Flow::new(8, Duration::MAX);
        let others = async { while flow.run(PATIENCE, || request(50, false)).await.is_ok() {} };
        tokio::select! {
            refused = flow.run(PATIENCE, || request(10, true)) => assert!(refused.is_err()),
            () = others => panic!("another request has failed"),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_requests_leave_fewer_in_flight() {
        let flow = Flow::new(8, Duration::from_secs(1));
        join_all((0..8).map(|_| flow.run(PATIENCE, || request(2000, false)))).await;
        assert_eq!(flow.slots.available_permits(), 4);
    }
}
