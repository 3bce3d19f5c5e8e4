//! Background work of the leader: expires sessions that were not heard from, and deletes idle nodes
//! (containers that have lost their last child, and nodes past their TTL). Both are ordinary
//! commands.

use std::time::Duration;

use ottla_common::coordination::protocol::Op;
use ottla_common::shutdown::Shutdown;
use tokio::sync::watch;

use super::Service;
use crate::limits::{EXPIRIES_PER_COMMAND_MAX, IDLE_REMOVALS_MAX};
use crate::tree::{Action, Command, Effect, Expiry, Identity, acl};

/// Delay before retrying an expiry that could not be proposed, in milliseconds.
const RETRY_MS: u64 = 1_000;

impl Service {
    /// Expires sessions at their deadlines, until the member stops.
    pub(crate) async fn expire_sessions(&self, shutdown: &Shutdown) {
        let tick = Duration::from_millis(self.options.expiry_tick_ms);
        let mut ticks = tokio::time::interval(tick);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (tick_sender, mut last_tick) = watch::channel(self.ensemble.clock().monotonic_ms());
        let ticking = async {
            loop {
                ticks.tick().await;
                let last_tick_ms = *tick_sender.borrow();
                tick_sender.send_replace(self.check_clock(last_tick_ms));
            }
        };
        // Separate from the ticks, since an expiry waits for its commit, which may never happen.
        let expiring = async {
            while last_tick.changed().await.is_ok() {
                let now_ms = *last_tick.borrow_and_update();
                self.expire_due(now_ms).await;
            }
        };
        tokio::select! {
            () = shutdown.stopped() => {}
            () = ticking => {}
            () = expiring => {}
        }
    }

    /// Checks whether this member was suspended or is stalled, and whether there is a leader. Must
    /// be called every tick with the previous return value, the time of that call.
    pub fn check_clock(&self, last_tick_ms: u64) -> u64 {
        let now_ms = self.ensemble.clock().monotonic_ms();
        self.log_pause(now_ms.saturating_sub(last_tick_ms));
        self.check_leadership(now_ms);
        self.check_stall();
        now_ms
    }

    /// Expires the sessions whose deadline had passed at a tick, if this member is the leader.
    pub async fn expire_due(&self, tick_ms: u64) {
        let session_tracker = self.ensemble.session_tracker();
        while let Some((term, due)) = session_tracker.take_due(tick_ms, EXPIRIES_PER_COMMAND_MAX) {
            self.expire(term, due).await;
        }
    }

    fn log_pause(&self, paused_ms: u64) {
        const PAUSE_TICKS: u64 = 20;
        let is_pause = paused_ms >= self.options.expiry_tick_ms * PAUSE_TICKS;
        if is_pause && self.ensemble.session_tracker().is_in_force() {
            tracing::warn!(paused_ms, "this member was suspended; sessions get that time back");
        }
    }

    async fn expire(&self, term: u64, due: Vec<Expiry>) {
        let command = Command::by_ensemble(Action::ExpireSessions(due.clone()));
        // Only in this term: a later leader has its own deadlines, and may have heard from them.
        match self.ensemble.propose_in_term(command, term).await {
            Ok(applied) => {
                if let Ok(Effect::SessionsEnded(ended)) = applied.outcome {
                    for session_id in ended {
                        self.options.metrics.sessions_expired.add_one();
                        tracing::info!(session_id = %session_id, "session expired");
                    }
                }
            }
            Err(error) => {
                tracing::warn!(%error, count = due.len(), "cannot expire sessions, will try again");
                let (machine, now_ms) = (self.live.machine(), self.ensemble.clock().monotonic_ms());
                self.ensemble.session_tracker().put_back(&due, &machine, now_ms, RETRY_MS);
            }
        }
    }

    /// Deletes empty containers and nodes whose TTL has passed, until the member stops.
    pub(crate) async fn remove_idle_nodes(&self, shutdown: &Shutdown) {
        let interval = Duration::from_millis(self.options.idle_check_interval_ms);
        loop {
            if shutdown.run_until_stopped(tokio::time::sleep(interval)).await.is_none() {
                return;
            }
            if shutdown.run_until_stopped(self.remove_idle()).await.is_none() {
                return;
            }
        }
    }

    /// Deletes the nodes that are idle now, if this member is the leader.
    pub(crate) async fn remove_idle(&self) {
        if !self.ensemble.is_leader() {
            return;
        }
        let (idle, unused) = {
            let machine = self.live.machine();
            let (tree, now_ms) = (machine.tree(), self.ensemble.clock().wall_time_ms());
            let idle: Vec<String> = tree.idle_nodes(now_ms).map(|path| path.to_string()).collect();
            let unused = match self.options.container_unused_max_ms {
                0 => Vec::new(),
                unused_max_ms => tree.unused_containers(now_ms, unused_max_ms).collect(),
            };
            (idle, unused)
        };
        let mut commands: Vec<(usize, Action)> = idle
            .chunks(IDLE_REMOVALS_MAX)
            .map(|paths| (paths.len(), Action::RemoveIdle(paths.to_vec())))
            .collect();
        // Fails if the container has a child by now.
        let deletions = unused.into_iter().map(|path| Op::Delete { path, version: None });
        commands.extend(deletions.map(|delete| (1, Action::Write(delete))));
        let may_do_all = vec![Identity { scheme: acl::SUPER.to_owned(), id: String::new() }];
        let mut pause = Duration::ZERO;
        for (count, action) in commands {
            // Paced, since the clients that used these nodes may all return at the same time.
            tokio::time::sleep(pause).await;
            let identities = may_do_all.clone();
            let command = Command { identities, ..Command::by_ensemble(action) };
            if let Err(error) = self.ensemble.propose(command).await {
                tracing::warn!(%error, "cannot remove idle nodes, will try again");
                return;
            }
            pause = self.removals_take(count);
        }
    }

    /// How long this many deletions take at the configured rate.
    fn removals_take(&self, count: usize) -> Duration {
        const MINUTE_MS: u64 = 60_000;
        let per_minute = u64::from(self.options.idle_removals_per_minute_max).max(1);
        Duration::from_millis(MINUTE_MS * count as u64 / per_minute)
    }
}
