//! Compares this machine's clock with those of other brokers and of a coordinator. Timestamps and
//! deletion by age depend on the result: see [`TrustedClock`].

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use ottla_common::clock::wall_time_ms;
use ottla_common::coordination::client::Client;
use ottla_common::shutdown::Shutdown;
use ottla_metadata::limits::CLOCK_COMPARISON_INTERVAL;
use ottla_metadata::watcher::{ImageHandle, Newest};
use ottla_storage::trusted_clock::TrustedClock;
use tokio::time::{Instant, MissedTickBehavior};
use tracing::debug;

use crate::peers::Peers;

/// How many other brokers are asked: the next ones by ID. Enough to outvote three wrong clocks.
const ASKED_BROKERS_MAX: usize = 6;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// A comparison that takes longer, as across a pause of this process, has outdated times.
const COMPARISON_MAX: Duration = Duration::from_secs(60);

pub(crate) struct ClockComparison {
    pub client: Client,
    pub peers: Peers,
    pub newest: ImageHandle<Newest>,
    pub clock: Arc<TrustedClock>,
}

impl ClockComparison {
    pub(crate) async fn run(self, shutdown: Shutdown) {
        let mut rounds = tokio::time::interval(CLOCK_COMPARISON_INTERVAL);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let comparing = async {
            loop {
                rounds.tick().await;
                self.compare().await;
            }
        };
        shutdown.run_until_stopped(comparing).await;
    }

    async fn compare(&self) {
        let began = Instant::now();
        match join(self.client.compare_clocks(wall_time_ms()), self.ask_brokers()).await {
            _ if began.elapsed() > COMPARISON_MAX => {}
            (Ok(relayed), asked) => self.clock.compare(&relayed, &asked),
            (Err(error), _) => {
                debug!(%error, "cannot compare this machine's clock with the coordinators'");
            }
        }
    }

    async fn ask_brokers(&self) -> Vec<i64> {
        let own_id = self.peers.own_id();
        let mut others: Vec<_> = self.newest.load().brokers.keys().copied().collect();
        others.retain(|id| *id != own_id);
        others.sort_by_key(|id| (*id < own_id, *id));
        others.truncate(ASKED_BROKERS_MAX);
        let answers = join_all(others.iter().map(|id| self.peers.ping(*id, ANSWER_TIMEOUT))).await;
        answers.into_iter().flatten().flatten().collect()
    }
}
