//! Goes round the logs of one directory, a segment at a time. Time earns credit in proportion to
//! the size of all logs, so a round takes about the interval, and no wall clock is needed.

use std::sync::Arc;
use std::time::Duration;

use ottla_common::types::TopicPartition;
use ottla_common::{panics, tasks};
use ottla_storage::dir::log_dirs::LogDir;
use ottla_storage::log::Log;
use ottla_storage::scrub::ScrubPosition;
use tokio::time::{Instant, sleep};
use tracing::{debug, warn};

use super::Scrubber;

/// How soon a new interval takes effect.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// The longest time between two turns. Each ends with a write of the position.
const TURN_MAX: Duration = Duration::from_secs(60);
const TURNS_PER_ROUND_MIN: u32 = 10;

struct Round {
    scrubber: Arc<Scrubber>,
    dir: Arc<LogDir>,
    position: Option<ScrubPosition>,
    /// Negative after a segment that was larger than the credit.
    credit_bytes: f64,
    /// The log that `/health` names.
    failed: Option<TopicPartition>,
}

pub(super) async fn run(scrubber: Arc<Scrubber>, dir: Arc<LogDir>) {
    let mut round = Round { scrubber, dir, position: None, credit_bytes: 0.0, failed: None };

    let mut last_turn = Instant::now();
    loop {
        sleep(LOOK_INTERVAL).await;
        let (interval, elapsed) = (round.interval(), last_turn.elapsed());
        if interval.is_zero() || !round.dir.is_responsive() {
            last_turn = Instant::now();
        } else if elapsed >= TURN_MAX.min(interval / TURNS_PER_ROUND_MIN) {
            last_turn = Instant::now();
            round.take_turn(elapsed.div_duration_f64(interval)).await;
        }
    }
}

impl Round {
    fn interval(&self) -> Duration {
        let Scrubber { dynamic, image, .. } = &*self.scrubber;
        Duration::from_millis(dynamic.at(&image.load()).config.logs.log_scrub_interval_ms)
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&LogDir) -> T + Send + 'static,
    ) -> Option<T> {
        let dir = Arc::clone(&self.dir);
        panics::propagate(tasks::spawn_blocking(move || work(&dir)).await)
    }

    /// `share` is the part of a round that has become due.
    async fn take_turn(&mut self, share: f64) {
        if self.position.is_none() {
            self.position = self.on_disk(ScrubPosition::read).await.flatten();
        }
        let mut logs = self.scrubber.logs.logs();
        logs.retain(|log| Arc::ptr_eq(log.dir(), &self.dir));
        if !logs.iter().any(|log| Some(log.topic_partition()) == self.failed.as_ref()) {
            self.clear_failure();
        }
        let sized = logs.clone();
        let total = self.on_disk(move |_| sized.iter().map(|log| log.size_bytes()).sum::<u64>());
        let total = total.await.unwrap_or(0) as f64;
        self.credit_bytes = (self.credit_bytes + total * share).clamp(-total, total);
        let (before, began, interval) = (self.position.clone(), Instant::now(), self.interval());
        let mut ended_logs = 0;
        while self.credit_bytes > 0.0
            && ended_logs <= logs.len()
            && began.elapsed() < TURN_MAX
            && self.interval() == interval
            && let Some((log, offset)) = next(&logs, self.position.as_ref())
        {
            let offset = self.check(log, offset).await;
            ended_logs += usize::from(offset == 0);
            self.position = Some(ScrubPosition { log: log.topic_partition().clone(), offset });
        }
        if let Some(position) = self.position.clone().filter(|_| self.position != before)
            && let Some(Err(error)) = self.on_disk(move |dir| position.write(dir)).await
        {
            debug!(%error, "cannot record the position of the scrub");
        }
    }

    /// Returns the offset before which the log has more to check.
    async fn check(&mut self, log: &Arc<Log>, offset: i64) -> i64 {
        let name = log.topic_partition();
        let offset = match self.scrubber.scrub(log, offset, drop).await {
            Ok(scrubbed) => {
                let checked = scrubbed.unwrap_or_default().checked;
                self.credit_bytes -= checked.size_bytes as f64;
                checked.base_offset
            }
            Err(_) if log.is_closed() => 0,
            Err(error) => {
                let sentence = format!("the scrub cannot check {name}: {error}");
                if self.scrubber.problems.set(&self.problem_key(), &sentence) {
                    warn!("{sentence}");
                }
                self.failed = Some(name.clone());
                return 0;
            }
        };
        if offset == 0 && self.failed.as_ref() == Some(name) {
            self.clear_failure();
        }
        offset
    }

    fn clear_failure(&mut self) {
        self.failed = None;
        self.scrubber.problems.clear(&self.problem_key());
    }

    fn problem_key(&self) -> String {
        format!("scrub of {}", self.dir.path().display())
    }
}

/// The log to check next, and before which offset. `logs` are sorted by name.
fn next<'a>(logs: &'a [Arc<Log>], last: Option<&ScrubPosition>) -> Option<(&'a Arc<Log>, i64)> {
    let Some(last) = last else { return Some((logs.first()?, i64::MAX)) };
    let number = match logs.binary_search_by_key(&&last.log, |log| log.topic_partition()) {
        Ok(number) if last.offset > 0 => return Some((logs.get(number)?, last.offset)),
        Ok(number) => number + 1,
        Err(number) => number,
    };
    Some((logs.get(number).or(logs.first())?, i64::MAX))
}
