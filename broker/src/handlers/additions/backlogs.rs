//! Finds the in-sync followers that may not copy this broker's `acks=1` records within a shutdown.
//! [`super::history`] reports them.

use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock::monotonic_ms;
use ottla_common::types::BrokerId;
use ottla_diagnostics::report::BacklogReport;
use tokio::time::{Instant, sleep};

use crate::handlers::shared::authorization::{Operation, Resource};
use crate::handlers::shared::context::Context;
use crate::replication::partition::Partition;
use crate::replication::partition::pause::{CatchUp, backlogs};
use crate::transfers::BACKLOG_MS;

/// A slow broker is behind in all its partitions.
const REPORTS_MAX: usize = 10;

const POLL_PAUSE: Duration = Duration::from_millis(10);

struct Backlog {
    partition: Arc<Partition>,
    follower: BrokerId,
    lag_ms: u64,
}

impl Backlog {
    fn report(self) -> BacklogReport {
        let name = self.partition.topic_partition();
        BacklogReport {
            topic: name.topic.to_string(),
            partition: name.partition,
            broker: self.follower.0,
            lag_ms: self.lag_ms,
        }
    }
}

/// The followers that have been behind for [`BACKLOG_MS`] already.
pub(super) fn old(context: &Context) -> Vec<BacklogReport> {
    let old = visible(context).into_iter().filter(|backlog| backlog.lag_ms >= BACKLOG_MS);
    old.take(REPORTS_MAX).map(Backlog::report).collect()
}

/// The same, or else the followers that need longer than that for what is acknowledged now. Only
/// waiting shows them: the age of a backlog does not say how large it is.
pub(super) async fn lasting(context: &Context) -> Vec<BacklogReport> {
    let old = old(context);
    if !old.is_empty() {
        return old;
    }
    let deadline = Instant::now() + Duration::from_millis(BACKLOG_MS);
    let begin = |backlog: Backlog| (CatchUp::begin(&backlog.partition, backlog.follower), backlog);
    let mut waiting: Vec<_> = visible(context).into_iter().map(begin).collect();
    while !waiting.is_empty() && Instant::now() < deadline {
        sleep(POLL_PAUSE).await;
        waiting.retain_mut(|(catch_up, _)| !catch_up.is_done());
    }
    let aged = |(_, backlog): (_, Backlog)| {
        Backlog { lag_ms: backlog.lag_ms + BACKLOG_MS, ..backlog }.report()
    };
    waiting.into_iter().take(REPORTS_MAX).map(aged).collect()
}

/// All backlogs in the topics that the client may describe.
fn visible(context: &Context) -> Vec<Backlog> {
    let (mut found, now_ms) = (Vec::new(), monotonic_ms());
    for partition in context.parts.replicas.all() {
        let topic = &partition.topic_partition().topic;
        for (follower, lag_ms) in backlogs(&partition, now_ms) {
            if context.is_authorized_unaudited(Operation::Describe, Resource::Topic(topic)) {
                found.push(Backlog { partition: partition.clone(), follower, lag_ms });
            }
        }
    }
    found
}
