//! Promotes topics: opens them for writes with everything that the source has.
//!
//! 1. Wait, while writes are still forwarded, until the copy is close behind and no producer writes
//!    to the source directly. Then copy configs and rights for the last time.
//! 2. Mark the topics as draining. Brokers hold new writes, and confirm that the source has
//!    answered those that they had forwarded.
//! 3. Wait until all that the source has is committed here, copy the groups' offsets, and see that
//!    the source's ends have not moved meanwhile.
//! 4. Seal and open the topics ([`opening`](super::opening)).
//!
//! Until step 4 a promotion can be rolled back, and the held writes are then forwarded.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock::wall_time_ms;
use ottla_common::cluster_tree::MirroredTopic;
use ottla_common::mirror::MirrorState;
use ottla_common::mirror::requests::{MirrorReply, PromoteLimits};
use ottla_common::types::TopicPartition;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{info, warn};

use super::opening::{TAKEOVER_MS, seal};
use super::peers::Ask;
use super::reports::PartitionReport;
use super::{check_brokers, link_in, no_link, not_now, select, timed_out};
use crate::admin::AdminError;
use crate::mirror::Mirrors;
use crate::mirror::error::NotReady;
use crate::mirror::link::Link;
use crate::mirror::tree::TopicEdit;

/// Between two looks at the partitions, before and while writes are held.
const WAIT_POLL: Duration = Duration::from_millis(100);
const DRAIN_POLL: Duration = Duration::from_millis(10);

type SourceEnds = BTreeMap<TopicPartition, i64>;

pub(super) struct Promotion<'a> {
    mirrors: &'a Arc<Mirrors>,
    link: Arc<Link>,
    topics: Vec<Arc<str>>,
    limits: PromoteLimits,
}

/// What the leaders report.
#[derive(Default)]
struct Survey {
    partitions: BTreeMap<TopicPartition, PartitionReport>,
    /// The producer that has written to the source last, its topic, and how long ago.
    last_direct: Option<(u64, i64, String)>,
}

fn millis(ms: u32) -> Duration {
    Duration::from_millis(ms.into())
}

impl Mirrors {
    pub(super) async fn promote(
        self: &Arc<Self>,
        name: &str,
        topics: &[String],
        limits: PromoteLimits,
    ) -> Result<MirrorReply, AdminError> {
        let image = self.local.image.load();
        link_in(&image, name)?;
        let unopened = select(&image, name, topics, |mirror| !mirror.state.is_open())?;
        let mut held_at = None;
        if let Some(promotion) = self.ready_promotion(name, topics, limits).await? {
            self.ask_all(Ask::Report { link: Some(name.to_owned()), is_fresh: true }).await;
            held_at = Some(Instant::now());
            promotion.drain_and_seal().await?;
        }
        let opened = self.open(name, &unopened).await?;
        let paused_ms =
            held_at.map_or(0, |at| u64::try_from(at.elapsed().as_millis()).unwrap_or(0));
        info!(mirror = name, topics = opened.len(), paused_ms, "promoted mirrored topics");
        Ok(MirrorReply { opened, paused_ms, ..MirrorReply::default() })
    }

    /// The wait of step 1, which changes nothing. `None` if no topic is being copied.
    pub(super) async fn ready_promotion(
        self: &Arc<Self>,
        name: &str,
        topics: &[String],
        limits: PromoteLimits,
    ) -> Result<Option<Promotion<'_>>, AdminError> {
        let image = self.local.image.load();
        let value = link_in(&image, name)?;
        let topics = select(&image, name, topics, |mirror| mirror.state.is_copying())?;
        if topics.is_empty() {
            return Ok(None);
        }
        check_brokers(&image)?;
        if value.is_paused {
            return Err(not_now(format!("Mirror {name:?} is paused. Resume it first.")));
        }
        let link = self.link(name).ok_or_else(|| no_link(name))?;
        let promotion = Promotion { mirrors: self, link, topics, limits };
        promotion.catch_up().await?;
        Ok(Some(promotion))
    }

    /// Lets the topics that the promotion with this deadline drains be forwarded again.
    pub(super) async fn roll_back(
        &self,
        link: &str,
        topics: &[Arc<str>],
        deadline_ms: Option<i64>,
    ) -> Result<(), AdminError> {
        let edit = |edit: &mut TopicEdit<'_>| {
            if let Some(mirror) = edit.of(link)
                && (mirror.state, mirror.deadline_ms) == (MirrorState::Draining, deadline_ms)
            {
                (mirror.state, mirror.deadline_ms) = (MirrorState::Mirroring, None);
            }
        };
        self.local.edit_topics(topics, &edit).await
    }
}

impl Promotion<'_> {
    /// Step 1.
    async fn catch_up(&self) -> Result<(), AdminError> {
        let deadline = Instant::now() + millis(self.limits.wait_ms);
        let mut goal = None;
        loop {
            self.check_states()?;
            let Err(why) = self.is_close(&mut goal).await else { return Ok(()) };
            if Instant::now() >= deadline {
                return Err(timed_out(format!("Nothing was promoted: {why}.")));
            }
            sleep(WAIT_POLL).await;
        }
    }

    fn check_states(&self) -> Result<(), AdminError> {
        let image = self.link.local.image.load();
        for name in &self.topics {
            let mirror =
                image.mirrors.topic(name).filter(|mirror| mirror.state == MirrorState::Mirroring);
            let Some(mirror) = mirror else {
                return Err(not_now(format!("Another request is opening topic {name}.")));
            };
            if let Some(reason) = mirror.stop.or(mirror.stopped.values().next().copied()) {
                return Err(not_now(format!(
                    "Copying of topic {name} has stopped: {reason}. The mirror's status says what \
                     you can do."
                )));
            }
        }
        Ok(())
    }

    /// `goal` has the source's ends at some moment. The copy is close if it reaches them soon.
    async fn is_close(&self, goal: &mut Option<(Instant, SourceEnds)>) -> Result<(), NotReady> {
        let (set_at, ends) = match goal {
            Some(goal) => goal,
            None => goal.insert((Instant::now(), self.source_ends().await?)),
        };
        let survey = self.survey().await;
        for (name, end) in ends.iter() {
            let copied = survey.of(name)?.status.end_offset;
            if copied < *end {
                return Err(NotReady::Behind { name: name.clone(), copied, end: *end });
            }
        }
        let took = set_at.elapsed();
        *goal = None;
        if let Some((idle_ms, producer_id, topic)) = &survey.last_direct
            && *idle_ms < self.limits.quiet_ms.into()
        {
            let producer = match producer_id {
                ..0 => "a producer without an ID".to_owned(),
                id => format!("producer {id}"),
            };
            return Err(NotReady::DirectProducer { producer, topic: topic.clone() });
        }
        survey.check_transactions()?;
        // Draining takes about as long again, and has to fit into the pause of the producers.
        if took > millis(self.limits.pause_ms).max(WAIT_POLL * 20) / 2 {
            return Err(NotReady::Lagging(took.as_millis()));
        }
        Ok(())
    }

    /// Steps 2 and 3, and the seal.
    async fn drain_and_seal(&self) -> Result<(), AdminError> {
        let (local, link) = (&self.link.local, &*self.link.name);
        let deadline = Instant::now() + millis(self.limits.pause_ms);
        // It also tells this promotion from another.
        let deadline_ms = Some(wall_time_ms() + i64::from(self.limits.pause_ms) + TAKEOVER_MS);
        let hold = |edit: &mut TopicEdit<'_>| {
            if let Some(mirror) = edit.of(link).filter(|own| own.state == MirrorState::Mirroring) {
                (mirror.state, mirror.deadline_ms) = (MirrorState::Draining, deadline_ms);
            }
        };
        let mut why = NotReady::StillForwarding;
        let is_drained = match local.edit_topics(&self.topics, &hold).await {
            Ok(()) => timeout_at(deadline, self.drain(&mut why)).await.is_ok(),
            Err(error) => {
                why = NotReady::Write(error);
                false
            }
        };
        let image = local.image.load();
        let is_ours = |mirror: &MirroredTopic| {
            mirror.state == MirrorState::Draining && mirror.deadline_ms == deadline_ms
        };
        let is_held = |name: &Arc<str>| image.mirrors.topic(name).is_some_and(|held| is_ours(held));
        if is_drained && self.topics.iter().all(is_held) {
            let edit = |edit: &mut TopicEdit<'_>| {
                if edit.of(link).is_some_and(|mirror| is_ours(mirror)) {
                    seal(edit, true);
                }
            };
            return local.edit_topics(&self.topics, &edit).await;
        }
        if is_drained {
            why = NotReady::Overtaken;
        }
        warn!(mirror = link, "rolling back a promotion: {why}");
        self.mirrors.roll_back(link, &self.topics, deadline_ms).await?;
        Err(timed_out(format!("The promotion was rolled back: {why}.")))
    }

    /// Returns when the topics are drained. Until then `why` says what is missing.
    async fn drain(&self, why: &mut NotReady) {
        let image = self.link.local.image.load();
        let ids: Vec<_> =
            self.topics.iter().filter_map(|name| Some(image.topic(name)?.id)).collect();
        loop {
            let replies = self.mirrors.ask_all(Ask::Drain { topics: ids.clone() }).await;
            let Some(failure) = replies.into_values().find_map(Result::err) else { break };
            *why = NotReady::Unconfirmed(failure);
            sleep(DRAIN_POLL).await;
        }
        *why = NotReady::NoAnswer;
        while let Err(missing) = self.is_drained().await {
            *why = missing;
            sleep(DRAIN_POLL).await;
        }
    }

    async fn is_drained(&self) -> Result<(), NotReady> {
        let (ends, survey) = (self.source_ends().await?, self.survey().await);
        for (name, end) in &ends {
            let report = survey.of(name)?;
            let copied = report.status.end_offset;
            if (copied, report.log_end_offset) != (*end, *end) {
                return Err(NotReady::Behind { name: name.clone(), copied, end: *end });
            }
        }
        survey.check_transactions()?;
        if self.link.value().is_some_and(|value| !value.settings.groups.include.is_empty()) {
            if self.link.local.groups.partition_count().is_none() {
                return Err(NotReady::NoOffsetsTopic);
            }
            let replies =
                self.mirrors.ask_all(Ask::CopyOffsets { link: self.link.name.to_string() }).await;
            self.mirrors.check_shards(&replies).map_err(NotReady::OffsetsNotCopied)?;
        }
        let later = self.source_ends().await?;
        match ends.iter().find(|(name, end)| later.get(*name) != Some(*end)) {
            Some((name, _)) => Err(NotReady::EndMoved(name.clone())),
            None => Ok(()),
        }
    }

    /// The high watermarks of all partitions, by new metadata.
    async fn source_ends(&self) -> Result<SourceEnds, NotReady> {
        let source = self.link.source()?;
        let (at_source, image) =
            (source.refresh(&self.topics).await?, self.link.local.image.load());
        let mut names = Vec::new();
        for name in &self.topics {
            let mirror =
                image.mirrors.topic(name).ok_or_else(|| NotReady::Deleted(name.clone()))?;
            let there = at_source.get(name).filter(|topic| !topic.replaces(mirror.source_topic_id));
            let there = there.ok_or_else(|| NotReady::DeletedAtSource(name.clone()))?;
            let numbers = (0_i32..).take(there.partitions.len());
            names.extend(numbers.map(|number| TopicPartition::new(Arc::clone(name), number)));
        }
        let ends = source.ends(&names).await;
        let Some(name) = names.iter().find(|name| !ends.contains_key(*name)) else {
            return Ok(ends);
        };
        source.cluster.ask_elsewhere();
        Err(NotReady::SilentLeader(name.clone()))
    }

    async fn survey(&self) -> Survey {
        let link = Some(self.link.name.to_string());
        let replies = self.mirrors.ask_all(Ask::Report { link, is_fresh: false }).await;
        let reports = replies.into_values().flatten().flat_map(|reply| reply.links);
        let (mut survey, image) = (Survey::default(), self.link.local.image.load());
        for (topic, report) in reports.flat_map(|report| report.topics) {
            let Ok(at) = self.topics.binary_search_by(|name| (**name).cmp(&topic)) else {
                continue;
            };
            let direct = report.direct_producers.iter();
            let direct =
                direct.map(|producer| (producer.idle_ms, producer.producer_id, topic.clone()));
            survey.last_direct = direct.chain(survey.last_direct.take()).min();
            let may_cut = |number| {
                image.mirrors.topic(&topic).is_some_and(|mirror| mirror.may_cut.contains(&number))
            };
            for mut partition in report.partitions {
                partition.agrees &= !may_cut(partition.status.partition);
                let name =
                    TopicPartition::new(Arc::clone(&self.topics[at]), partition.status.partition);
                survey.partitions.insert(name, partition);
            }
        }
        survey
    }
}

impl Survey {
    fn of(&self, name: &TopicPartition) -> Result<&PartitionReport, NotReady> {
        match self.partitions.get(name) {
            Some(report) if report.agrees => Ok(report),
            Some(_) => Err(NotReady::NotCopying(name.clone())),
            None => Err(NotReady::NoLeader(name.clone())),
        }
    }

    fn check_transactions(&self) -> Result<(), NotReady> {
        match self.partitions.iter().find(|(_, report)| report.has_open_transaction) {
            Some((name, _)) => Err(NotReady::OpenTransaction(name.clone())),
            None => Ok(()),
        }
    }
}
