//! Turns copies into ordinary topics, after a promotion has drained them or in a failover.
//!
//! A topic is *sealed* first: one write ends copying and raises its leader epochs far above the
//! source's. Its leaders then abort the transactions that are open, and report where copying has
//! ended once that is committed. The groups' offsets are clamped to those ends, and the topic is
//! opened. Each step can be repeated, so the controller finishes what a failed broker has begun.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock::wall_time_ms;
use ottla_common::mirror::MirrorState;
use ottla_common::mirror::comparison::Aspect;
use ottla_common::mirror::requests::MirrorReply;
use ottla_common::mirror::status::{AbortedTransaction, ClampedOffset, OpenedTopic};
use ottla_common::types::TopicPartition;
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::peers::Ask;
use super::reports::{SealedPartition, Transactor, partition_status};
use super::{no_link, select, timed_out};
use crate::admin::AdminError;
use crate::mirror::error::NotReady;
use crate::mirror::following::clamping::CopyEnds;
use crate::mirror::link::{Led, Link};
use crate::mirror::tree::TopicEdit;
use crate::mirror::{Mirrors, rules};

/// For how long the broker that has begun to open a topic is left to finish it.
pub(super) const TAKEOVER_MS: i64 = 10_000;
const TAKEOVER_POLL: Duration = Duration::from_secs(1);

/// How long a request waits for leaders, and a leader for its followers in each attempt.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
const COMMIT_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// By topic and partition number.
type Sealed = BTreeMap<(String, i32), SealedPartition>;

pub(super) fn seal(edit: &mut TopicEdit<'_>, is_drained: bool) {
    let own_epoch = Some(edit.raise_all(rules::own_epoch));
    if let Some(mirror) = &mut edit.mirror {
        (mirror.state, mirror.own_epoch, mirror.is_drained) =
            (MirrorState::Sealed, own_epoch, is_drained);
        mirror.deadline_ms = Some(wall_time_ms() + TAKEOVER_MS);
        (mirror.stop, mirror.outdated_at_ms) = (None, None);
        mirror.stopped.clear();
        mirror.may_cut.clear();
    }
}

impl Mirrors {
    /// Works without the link too, so that its topics can be opened if its znode is lost.
    pub(super) async fn fail_over(
        self: &Arc<Self>,
        name: &str,
        topics: &[String],
    ) -> Result<MirrorReply, AdminError> {
        let image = self.local.image.load();
        match image.mirrors.link(name) {
            None if image.mirrors.topics_of(name).next().is_none() => return Err(no_link(name)),
            // A source that comes back must not change this cluster's topics and rights any more.
            Some(link) if topics.is_empty() && !link.is_paused => {
                self.set_paused(name, true).await?
            }
            _ => {}
        }
        let names =
            select(&self.local.image.load(), name, topics, |mirror| !mirror.state.is_open())?;
        let edit = |edit: &mut TopicEdit<'_>| {
            if edit.of(name).is_some_and(|mirror| mirror.state.is_copying()) {
                seal(edit, false);
            }
        };
        self.local.edit_topics(&names, &edit).await?;
        let opened = self.open(name, &names).await?;
        warn!(mirror = name, topics = opened.len(), "mirrored topics have failed over");
        Ok(MirrorReply { opened, ..MirrorReply::default() })
    }

    /// Opens sealed topics, each as soon as all its partitions are ready.
    pub(super) async fn open(
        self: &Arc<Self>,
        link: &str,
        names: &[Arc<str>],
    ) -> Result<Vec<OpenedTopic>, AdminError> {
        if self.local.image.load().mirrors.link(link).is_some() {
            // A failure must not keep topics closed. The controller repeats and reports it.
            let _ = self.local.store_owners(link).await;
        }
        let deadline = Instant::now() + OPEN_TIMEOUT;
        let (mut sealed, mut clamped) = (Sealed::new(), Vec::new());
        loop {
            let image = self.local.image.load();
            let state = |name: &Arc<str>| image.mirrors.topic(name).map(|mirror| mirror.state);
            if let Some(name) =
                names.iter().find(|name| state(name).is_some_and(MirrorState::is_copying))
            {
                return Err(timed_out(format!(
                    "Topic {name} was rolled back meanwhile. Try again."
                )));
            }
            let left = names.iter().filter(|name| state(name) == Some(MirrorState::Sealed));
            let left: Vec<String> = left.map(ToString::to_string).collect();
            if left.is_empty() {
                return Ok(opened(names, &sealed, &clamped));
            }
            let Err(why) = self.try_to_open(link, left, &mut sealed, &mut clamped).await else {
                continue;
            };
            if Instant::now() >= deadline {
                return Err(timed_out(format!(
                    "Not all topics are open yet: {why}. They are opened as soon as that is \
                     possible; see the mirror's status."
                )));
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn try_to_open(
        self: &Arc<Self>,
        link: &str,
        topics: Vec<String>,
        sealed: &mut Sealed,
        clamped: &mut Vec<(String, ClampedOffset)>,
    ) -> Result<(), NotReady> {
        let replies =
            self.ask_all(Ask::Seal { link: link.to_owned(), topics: topics.clone() }).await;
        for mut report in replies.into_values().flatten().flat_map(|reply| reply.sealed) {
            let key = (report.topic.clone(), report.status.partition);
            // Only the first report shows the transactions that it has aborted.
            if let Some(earlier) = sealed.remove(&key) {
                report.producers = earlier.producers;
                if earlier.is_committed {
                    report = SealedPartition { producers: report.producers, ..earlier };
                }
            }
            sealed.insert(key, report);
        }
        let (image, mut ends, mut missing) = (self.local.image.load(), CopyEnds::new(), Ok(()));
        for name in topics {
            let count = image.topic(&name).map_or(0, |topic| topic.partitions.len());
            let of_partitions = (0_i32..).take(count).map(|number| {
                let report =
                    sealed.get(&(name.clone(), number)).filter(|report| report.is_committed);
                let end = report.map(|report| (report.status.end_offset, report.last_epoch));
                end.ok_or_else(|| NotReady::Uncommitted(TopicPartition::new(name.as_str(), number)))
            });
            match of_partitions.collect() {
                Ok(all) => drop(ends.insert(name, all)),
                Err(why) => missing = Err(why),
            }
        }
        if ends.is_empty() {
            return missing;
        }
        let replies = self.ask_all(Ask::Clamp { ends: ends.clone() }).await;
        clamped.extend(replies.values().flatten().flat_map(|reply| reply.clamped.iter().cloned()));
        self.check_shards(&replies).map_err(NotReady::Peer)?;
        let edit = |edit: &mut TopicEdit<'_>| {
            let Some(ends) = ends.get(&*edit.topic.name) else { return };
            if let Some(mirror) = edit.of(link).filter(|own| own.state == MirrorState::Sealed) {
                mirror.state =
                    if mirror.is_drained { MirrorState::Promoted } else { MirrorState::FailedOver };
                mirror.end_offsets = ends.iter().map(|(offset, _)| *offset).collect();
                mirror.deadline_ms = None;
            }
        };
        let names: Vec<Arc<str>> = ends.keys().map(|name| name.as_str().into()).collect();
        self.local.edit_topics(&names, &edit).await.map_err(NotReady::Write)?;
        missing
    }

    /// This broker's part: the partitions that it leads of those `topics` that are sealed.
    pub(super) async fn seal_led(
        self: &Arc<Self>,
        link: &str,
        topics: &[String],
    ) -> Vec<SealedPartition> {
        let (running, mut all) = (self.link(link), Vec::new());
        for led in self.local.led(&self.local.image.load(), link) {
            let topic = led.partition.topic_partition().topic.to_string();
            if led.mirror.state != MirrorState::Sealed
                || !topics.contains(&topic)
                || led.partition.is_copy()
            {
                continue;
            }
            let Some(producers) = abort_all(&led) else { continue };
            let progress = running.as_ref().map(|link| link.progress(&led.partition));
            let mut status = partition_status(&self.local, &led, progress.as_deref());
            let own_epoch = led.mirror.own_epoch.unwrap_or(0);
            let copied = led.partition.log().end_of_epoch(own_epoch.saturating_sub(1));
            let last_epoch = copied.map_or(-1, |end| end.epoch);
            status.end_offset =
                copied.map_or_else(|| led.partition.log().log_end_offset(), |end| end.end_offset);
            all.push((
                led,
                SealedPartition { topic, status, last_epoch, is_committed: false, producers },
            ));
        }
        let deadline = Instant::now() + COMMIT_TIMEOUT;
        for (Led { partition, leader_epoch, .. }, report) in &mut all {
            let committed =
                partition.committed(partition.log().log_end_offset(), *leader_epoch, deadline);
            report.is_committed = committed.await.is_ok() && partition.leads_for_sure();
        }
        all.into_iter().map(|(_, report)| report).collect()
    }

    /// On the controller: rolls back or finishes what the broker of a request has not.
    pub(in crate::mirror) async fn take_over_abandoned(self: Arc<Self>, link: Arc<Link>) {
        loop {
            sleep(TAKEOVER_POLL).await;
            if !self.local.is_controller() {
                link.report("opening", []);
                continue;
            }
            let (image, now_ms) = (self.local.image.load(), wall_time_ms());
            let mut overdue: BTreeMap<Option<i64>, Vec<Arc<str>>> = BTreeMap::new();
            for (name, mirror) in image.mirrors.topics_of(&link.name) {
                if mirror.deadline_ms.is_some_and(|at_ms| at_ms <= now_ms) {
                    let draining =
                        mirror.deadline_ms.filter(|_| mirror.state == MirrorState::Draining);
                    overdue.entry(draining).or_default().push(Arc::clone(name));
                }
            }
            let mut problems = Vec::new();
            for (draining, names) in overdue {
                let result = match draining {
                    Some(_) => self.roll_back(&link.name, &names, draining).await,
                    None => self.open(&link.name, &names).await.map(drop),
                };
                problems.extend(result.err().map(|error| Aspect::Topics.pending(error.message)));
            }
            link.report("opening", problems);
        }
    }
}

/// Returns the transactional producers as they were; `None` if a marker cannot be written.
fn abort_all(led: &Led) -> Option<Vec<Transactor>> {
    let mut producers = Vec::new();
    for producer in led.partition.log().active_producers() {
        let open_at = Some(producer.current_txn_start_offset).filter(|offset| *offset >= 0);
        if let Some(first_offset) = open_at {
            led.partition.abort(&producer).ok()?;
            warn!(
                partition = %led.partition.topic_partition(), producer_id = producer.producer_id,
                first_offset, "aborting a transaction whose end was not copied"
            );
        }
        if open_at.is_some() || producer.coordinator_epoch >= 0 && !led.mirror.is_drained {
            let (id, epoch) = (producer.producer_id, producer.producer_epoch);
            producers.push(Transactor {
                id,
                epoch,
                last_timestamp: producer.last_timestamp,
                open_at,
            });
        }
    }
    Some(producers)
}

fn opened(
    names: &[Arc<str>],
    sealed: &Sealed,
    clamped: &[(String, ClampedOffset)],
) -> Vec<OpenedTopic> {
    let aborted = |report: &SealedPartition, open: &Transactor| {
        let first_offset = open.open_at?;
        let ended = sealed
            .iter()
            .filter(|(_, other)| other.producers.iter().any(|producer| producer.has_ended(open)));
        Some(AbortedTransaction {
            partition: report.status.partition,
            producer_id: open.id,
            producer_epoch: open.epoch,
            first_offset,
            ended_in: ended.map(|((topic, number), _)| format!("{topic}-{number}")).collect(),
        })
    };
    let topics = names.iter().map(|name| {
        let mut topic = OpenedTopic { name: name.to_string(), ..OpenedTopic::default() };
        for (_, report) in sealed.range((name.to_string(), 0)..=(name.to_string(), i32::MAX)) {
            topic.partitions.push(report.status.clone());
            topic.aborted.extend(report.producers.iter().filter_map(|open| aborted(report, open)));
        }
        let of_topic = clamped.iter().filter(|(topic, _)| **topic == **name);
        topic.clamped = of_topic.map(|(_, offset)| offset.clone()).collect();
        topic
    });
    topics.collect()
}
