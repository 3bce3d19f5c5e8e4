//! Copies the records of the partitions that this broker leads. This task polls the source's
//! leaders, hands the partitions to a [`fetcher`] for each of them, and makes the writes to the
//! tree that copying needs: higher leader epochs, and the fetchers' [`findings`]. [`bounds`]
//! watches the partitions that are not fetched.

mod batches;
pub(super) mod bounds;
mod fetcher;
mod findings;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ottla_common::clock::{Clock, wall_time_ms};
use ottla_common::cluster_tree::MirrorLink;
use ottla_common::mirror::StopReason;
use ottla_common::mirror::comparison::Aspect;
use ottla_common::types::BrokerId;
use ottla_metadata::image::MetadataImage;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};

use super::link::{Led, Link};
use super::rules;
use super::source::Source;
use crate::replication::partition::leading::Leading;
use crate::replication::throttle::Throttle;
use fetcher::{Assigned, Assignment, Fetcher};
use findings::{Finding, Found};

/// How often the source's metadata is read if nothing asks for it sooner.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The least time between two polls, and between two rounds.
const POLL_PAUSE: Duration = Duration::from_millis(50);
const ROUND_PAUSE: Duration = Duration::from_millis(10);

/// For each broker of the source. With two, one fetches while the other appends.
const FETCHERS: usize = 2;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct FetcherKey {
    /// Of the source.
    broker: BrokerId,
    number: usize,
}

struct Planner {
    link: Arc<Link>,
    /// A fetcher ends when its sender is dropped.
    fetchers: BTreeMap<FetcherKey, watch::Sender<Assignment>>,
    findings: mpsc::UnboundedSender<Found>,
    /// This broker's share of the link's throttle.
    rate: Arc<AtomicU64>,
    throttle: Arc<Throttle>,
    /// The topics of the last poll. Nothing is copied by older metadata.
    polled: BTreeSet<Arc<str>>,
    polled_at: Option<Instant>,
    is_poll_wanted: bool,
}

pub(super) async fn run(link: Arc<Link>) {
    // Bounded by the partitions: a fetcher leaves one alone for a while after a finding.
    let (findings, mut found) = mpsc::unbounded_channel();
    let rate = Arc::new(AtomicU64::new(u64::MAX));
    let current = Arc::clone(&rate);
    let throttle =
        Throttle::new(Arc::new(move || current.load(Ordering::Relaxed)), Clock::system());
    let mut changes = link.local.image.changed();
    let mut planner = Planner {
        link: Arc::clone(&link),
        fetchers: BTreeMap::new(),
        findings,
        rate,
        throttle: Arc::new(throttle),
        polled: BTreeSet::new(),
        polled_at: None,
        is_poll_wanted: false,
    };
    let mut due = Vec::new();
    loop {
        while let Ok(more) = found.try_recv() {
            due.push(more);
        }
        planner.round(std::mem::take(&mut due)).await;
        sleep(ROUND_PAUSE).await;
        tokio::select! {
            () = sleep_until(planner.next_poll()) => {}
            () = link.leaders_changed.notified() => planner.is_poll_wanted = true,
            Some(more) = found.recv() => due.push(more),
            more = changes.changed() => if more.is_err() { return },
        }
    }
}

impl Planner {
    fn next_poll(&self) -> Instant {
        let pause = if self.is_poll_wanted { POLL_PAUSE } else { POLL_INTERVAL };
        self.polled_at.map_or_else(Instant::now, |at| at + pause)
    }

    async fn round(&mut self, mut found: Vec<Found>) {
        let link = Arc::clone(&self.link);
        let source = match link.source() {
            Ok(source) => source,
            Err(problem) => {
                link.report("source", [Aspect::Link.pending(problem.to_string())]);
                self.fetchers.clear();
                (self.polled_at, self.is_poll_wanted) = (Some(Instant::now()), false);
                return;
            }
        };
        // Before the poll, which takes long if the source is down: a pause must not wait for it.
        found.extend(self.assign(&source));
        findings::confirm(&link, &source, &mut found).await;
        findings::record(&link, found).await;
        let led = link.local.led(&link.local.image.load(), &link.name);
        let names: BTreeSet<Arc<str>> =
            led.iter().map(|led| Arc::clone(&led.partition.topic_partition().topic)).collect();
        let is_due = self.polled_at.is_none() || Instant::now() >= self.next_poll();
        if is_due || !names.is_subset(&self.polled) {
            if std::mem::take(&mut self.is_poll_wanted) {
                source.cluster.ask_elsewhere();
            }
            let asked: Vec<Arc<str>> = names.iter().cloned().collect();
            let polled = source.refresh(&asked).await;
            (self.polled, self.polled_at) = (names, Some(Instant::now()));
            link.report(
                "source",
                polled.err().map(|error| Aspect::Link.pending(error.to_string())),
            );
            findings::record(&link, self.assign(&source)).await;
        }
    }

    /// Hands out the partitions that can be copied now. Returns what the others need.
    fn assign(&mut self, source: &Arc<Source>) -> Vec<Found> {
        let link = Arc::clone(&self.link);
        let image = link.local.image.load();
        link.forget_others(&image);
        let Some(value) = image.mirrors.link(&link.name).filter(|value| !value.is_paused) else {
            self.fetchers.clear();
            return Vec::new();
        };
        self.rate.store(share_of_throttle(&image, &link.name, value), Ordering::Relaxed);
        let (mut found, now_ms) = (Vec::new(), wall_time_ms());
        let mut assigned: BTreeMap<FetcherKey, BTreeMap<_, _>> = BTreeMap::new();
        for Led { partition, leader_epoch, mirror } in link.local.led(&image, &link.name) {
            let name = partition.topic_partition().clone();
            let at_source = source.topic(&name.topic).filter(|topic| {
                mirror.state.is_copying()
                    && self.polled.contains(&name.topic)
                    && !topic.replaces(mirror.source_topic_id)
            });
            let Some(topic) = at_source else { continue };
            let Ok(at_source) = topic.partition(name.partition) else { continue };
            let progress = link.progress(&partition);
            let source_epoch = at_source.leader_epoch.max(progress.needed_epoch().unwrap_or(0));
            let mut find = |finding| {
                found.push(Found {
                    name: name.clone(),
                    id: partition.topic_id(),
                    leader_epoch,
                    finding,
                });
            };
            let may_cut = mirror.may_cut.contains(&name.partition);
            // Also for a partition that has stopped: its groups' offsets have the source's epochs.
            if let Some(raised) = rules::raised_epoch(leader_epoch, source_epoch) {
                find(Finding::LowEpoch(raised));
                continue;
            } else if !partition.leading().is_some_and(Leading::copies) {
                // The topic's node was put back by hand.
                find(Finding::LowEpoch(leader_epoch.saturating_add(1)));
                continue;
            } else if may_cut
                && progress.agrees(leader_epoch)
                && partition.leading().is_some_and(Leading::followers_agree)
            {
                find(Finding::Agrees);
            }
            let began_empty = mirror.began_empty.contains(&name.partition);
            let follows =
                progress.has_followed() || progress.source().is_some_and(|it| it.end == 0);
            if !began_empty && follows && partition.log().log_end_offset() == 0 {
                find(Finding::BeganEmpty);
            }
            let is_outdated = mirror.outdated_at_ms.is_some_and(|at_ms| at_ms <= now_ms);
            let is_stopped = is_outdated || mirror.stop_of(name.partition).is_some();
            let stall = progress.stall(!is_stopped && mirror.outdated_at_ms.is_some());
            if outdates(&link, &image, &name.topic, stall) {
                find(Finding::Stop(StopReason::Outdated));
                continue;
            }
            let Some(broker) = at_source.leader.filter(|_| !is_stopped) else { continue };
            // Stable, so that a partition keeps its fetcher and its place in the fetch session.
            let spread = usize::from(partition.topic_id().0[15]) + name.partition as usize;
            let copy = Assigned {
                partition,
                progress,
                leader_epoch,
                source_epoch: at_source.leader_epoch,
                source_id: topic.id,
                may_cut,
                began_empty,
                follows_start: !value.settings.is_standby,
            };
            let key = FetcherKey { broker, number: spread % FETCHERS };
            assigned.entry(key).or_default().insert(name, copy);
        }
        self.fetchers.retain(|key, _| assigned.contains_key(key));
        for (key, partitions) in assigned {
            self.hand_over(key, Assignment { source: Arc::clone(source), partitions });
        }
        found
    }

    fn hand_over(&mut self, key: FetcherKey, assignment: Assignment) {
        if let Some(sender) = self.fetchers.get(&key) {
            if !sender.borrow().is_same(&assignment) {
                sender.send_replace(assignment);
            }
            return;
        }
        let (sender, assignments) = watch::channel(assignment);
        self.fetchers.insert(key, sender);
        let fetcher = Fetcher {
            link: Arc::clone(&self.link),
            broker: key.broker,
            duty: format!("fetcher {}-{}", key.broker, key.number),
            findings: self.findings.clone(),
            rate: Arc::clone(&self.rate),
            throttle: Arc::clone(&self.throttle),
        };
        self.link.spawn(fetcher.run(assignments));
    }
}

/// Whether a compacted partition was not fetched for too long. The controller sees only a source
/// that does not answer at all, not a missing right or leader, or a full disk here.
fn outdates(link: &Link, image: &MetadataImage, topic: &str, stall: Duration) -> bool {
    let stall_ms = i64::try_from(stall.as_millis()).unwrap_or(i64::MAX);
    stall_ms >= rules::OUTDATED_AFTER_MIN_MS
        && stall_ms >= link.local.dynamic.topic(image, topic).delete_retention_ms
}

/// The link's throttle, divided among the brokers that copy.
fn share_of_throttle(image: &MetadataImage, name: &str, link: &MirrorLink) -> u64 {
    let Some(rate) = link.settings.throttle else { return u64::MAX };
    let copied = image.mirrors.topics_of(name).filter(|(_, mirror)| mirror.state.is_copying());
    let partitions =
        copied.filter_map(|(name, _)| image.topic(name)).flat_map(|topic| &topic.partitions);
    let leaders: BTreeSet<_> = partitions.filter_map(|partition| partition.leader).collect();
    (rate / leaders.len().max(1) as u64).max(1)
}
