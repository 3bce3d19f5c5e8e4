//! The positions of all groups of this broker, kept from round to round.

use std::collections::{BTreeMap, HashMap};

use ottla_common::clock;
use ottla_common::quantities::count_of;
use ottla_common::types::{BrokerId, TopicId};
use ottla_groups::shard::GroupPartition;
use ottla_metadata::image::MetadataImage;
use ottla_retention::position::{self, Members, NewLoss, Observation, Position};
use tracing::{info, warn};

use super::commits::{Commits, Key, PastCommits, key_of};
use super::probe::{Probe, ProbeAnswer, by_leader};
use super::report::{LagReport, PartitionLag, TopicLag};

/// A group without members counts as active for this long after a commit.
const ACTIVE_MS: i64 = 3_600_000;

const SKIPS_THE_REST: &str = "; with auto.offset.reset=latest it also skips those that are left";

pub(super) type Answers = HashMap<(TopicId, i32), ProbeAnswer>;

struct Followed {
    /// Without progress while that is unknown.
    read: GroupPartition,
    position: Position,
}

#[derive(Default)]
pub(super) struct Positions {
    /// In each shard, the partitions of one group and topic follow one another.
    shards: BTreeMap<i32, Vec<Followed>>,
    unreadable_shards: usize,
    lost_offsets: u64,
}

/// What a round has learnt beyond the groups' offsets.
pub(super) struct Findings {
    pub answers: Answers,
    pub past_commits: PastCommits,
    pub monotonic_ms: u64,
    pub wall_time_ms: i64,
}

impl Positions {
    /// Forgets the shards that have moved, and the offsets that were deleted.
    pub(super) fn take_commits(&mut self, commits: Commits, image: &MetadataImage) {
        let mut earlier = std::mem::take(&mut self.shards);
        self.unreadable_shards = commits.iter().filter(|(_, found)| found.is_none()).count();
        for (shard, found) in commits {
            let mut all = earlier.remove(&shard).unwrap_or_default();
            if let Some(found) = found {
                let known = all.into_iter().map(|known| (key_of(&known.read), known.position));
                let mut known: HashMap<_, _> = known.collect();
                let follow = |read| Followed {
                    position: known.remove(&key_of(&read)).unwrap_or_default(),
                    read,
                };
                all = found.into_iter().map(follow).collect();
                log_removals(known, image);
            } else {
                all.iter_mut().for_each(|followed| followed.read.progress = None);
            }
            self.shards.insert(shard, all);
        }
    }

    /// One probe for each partition that has a leader, however many groups read it.
    pub(super) fn probes(&self, image: &MetadataImage) -> HashMap<BrokerId, Vec<Probe>> {
        let mut probes = HashMap::new();
        for Followed { read, position } in self.shards.values().flatten() {
            let Some(progress) = &read.progress else { continue };
            let id = (read.topic_id, read.name.partition);
            let probe = probes.entry(id).or_insert_with(|| Probe::new(&read.name, read.topic_id));
            probe.lowest = probe.lowest.min(position.lowest_offset(progress));
            let known = position.known_count(progress);
            if known.is_none_or(|count| count.end.is_some()) {
                let known_end = known.and_then(|count| count.end);
                let end = probe.counts.entry(progress.offset).or_insert(known_end);
                *end = known_end.min(*end);
            }
        }
        by_leader(probes.into_values(), image)
    }

    /// The groups that have moved past records which some reader has missed, with their shards.
    pub(super) fn possible_jumps(&self, answers: &Answers) -> Vec<(i32, GroupPartition)> {
        let mut found = Vec::new();
        for (shard, all) in &self.shards {
            for Followed { read, position } in all {
                if let Some(answer) = answers.get(&(read.topic_id, read.name.partition))
                    && read.progress.is_some_and(|at| position.may_have_jumped(&at, &answer.log))
                {
                    found.push((*shard, read.clone()));
                }
            }
        }
        found
    }

    /// Also logs the losses.
    pub(super) fn observe(&mut self, findings: &Findings) -> LagReport {
        let Findings { monotonic_ms: at_ms, wall_time_ms, .. } = *findings;
        let is_same = |one: &Followed, other: &Followed| {
            one.read.topic_id == other.read.topic_id && one.read.group == other.read.group
        };
        let mut topics = Vec::new();
        for of_topic in self.shards.values_mut().flat_map(|all| all.chunk_by_mut(is_same)) {
            let stands =
                position::stands_since_loss(of_topic.iter().map(|followed| &followed.position));
            let observe = |followed: &mut Followed| followed.observe(findings, stands);
            let (partitions, losses): (Vec<_>, Vec<_>) = of_topic.iter_mut().map(observe).unzip();
            let [Followed { read, .. }, ..] = &*of_topic else { continue };
            let is_named = of_topic.iter().any(|followed| followed.position.is_named());
            let lost = |loss: &NewLoss| loss.expired + if is_named { loss.trimmed } else { 0 };
            self.lost_offsets += losses.iter().map(lost).sum::<i64>().unsigned_abs();
            log_losses(read, is_named, &losses);
            let is_recent = |followed: &Followed| {
                wall_time_ms.saturating_sub(followed.read.committed_at_ms) < ACTIVE_MS
            };
            topics.push(TopicLag {
                group: read.group.clone(),
                topic: read.name.topic.clone(),
                is_shared: read.is_shared,
                is_active: read.members == Members::Subscribed || of_topic.iter().any(is_recent),
                partitions,
            });
        }
        let Self { unreadable_shards, lost_offsets, .. } = *self;
        LagReport { at_ms, topics, unreadable_shards, lost_offsets }
    }
}

impl Followed {
    fn observe(&mut self, findings: &Findings, stands_since_loss: bool) -> (PartitionLag, NewLoss) {
        let Findings { ref answers, ref past_commits, monotonic_ms, wall_time_ms } = *findings;
        let Self { read, position } = self;
        let answer = answers.get(&(read.topic_id, read.name.partition));
        let (mut lag, mut found) = (None, None);
        if let Some((progress, answer)) = read.progress.zip(answer) {
            let (log, count) = (&answer.log, answer.counts.get(&progress.offset).copied());
            if answer.is_leader {
                let share_group = read.is_shared.then_some(&*read.group);
                let seen = Observation {
                    share_group,
                    is_named: log.named_groups.iter().any(|named| **named == *read.group),
                    progress,
                    commits: past_commits.get(&key_of(read)).map_or(&[], Vec::as_slice),
                    stands_since_loss,
                    log,
                    count,
                    monotonic_ms,
                    wall_time_ms,
                };
                found = Some(position.observe(&seen));
                lag = Some(position.lag());
            } else {
                lag =
                    Some(position::lag(&progress, log, count.or(position.known_count(&progress))));
            }
        }
        let figures = PartitionLag {
            number: read.name.partition,
            offset: read.progress.map(|progress| progress.offset),
            lag,
            is_checked: found.is_some(),
            is_stalled: position.is_stalled(monotonic_ms),
            is_at_risk: position.is_at_risk(),
            loss: position.loss(),
            reported_trimmed: position.reported_trimmed(),
            is_undecided: position.is_undecided(),
            reported_at_ms: position.reported_at_ms(),
        };
        (figures, found.unwrap_or_default())
    }
}

/// A group without offsets continues where its `auto.offset.reset` says.
fn log_removals(removed: HashMap<Key, Position>, image: &MetadataImage) {
    let now_ms = clock::monotonic_ms();
    let mut unread: BTreeMap<_, i64> = BTreeMap::new();
    for ((group, topic_id, _), position) in removed {
        if let Some(topic) = image
            .topic_by_id(topic_id)
            .filter(|_| position.lag() > 0 && position.is_stalled(now_ms))
        {
            *unread.entry((group, topic.name.clone())).or_default() += position.lag();
        }
    }
    for ((group, topic), lag) in unread {
        let records = count_of(lag, "unread record");
        warn!("the offsets of group {group:?} in {topic} expired or were deleted, with {records}");
    }
}

/// One line for all partitions of a group in a topic.
fn log_losses(read: &GroupPartition, is_named: bool, losses: &[NewLoss]) {
    let (group, topic) = (&read.group, &read.name.topic);
    let expired: i64 = losses.iter().map(|loss| loss.reported).sum();
    if expired > 0 {
        let offsets = count_of(expired, "unread offset");
        let hint = if read.is_shared { "" } else { SKIPS_THE_REST };
        warn!("group {group:?} has lost {offsets} of {topic} to retention{hint}");
    }
    let trimmed: i64 = losses.iter().map(|loss| loss.trimmed).sum();
    if trimmed > 0 {
        let offsets = count_of(trimmed, "offset");
        let sentence =
            format!("a trim of {topic} has deleted {offsets} that group {group:?} had not read");
        if is_named {
            warn!("{sentence}");
        } else {
            info!("{sentence}");
        }
    }
}
