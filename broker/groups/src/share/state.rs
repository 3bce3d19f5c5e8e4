//! Which partitions of a share group have state in `__share_group_state`, and how that changes.
//!
//! ```text
//!  no state ──► initializing ──► initialized ──► deleting ──► no state
//! ```
//!
//! A change has three steps: the group records its intent, the caller asks the share coordinators,
//! and the group records the outcome. A group makes one change at a time, each in an epoch of its
//! own. The share coordinators refuse an older epoch, so a call that arrives late cannot reset a
//! partition that members are reading.

use std::collections::BTreeSet;

use ottla_common::types::TopicId;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::error_code::ErrorCode;

use super::records::ShareRecords;
pub use super::state_partitions::StartOffset;
use super::state_partitions::{StatePartitions, UNDECIDED_OFFSET};
use super::{ShareContext, ShareDecision, ShareGroup};
use crate::assignors::Assignment;
use crate::membership::epochs::count;

/// What the caller of a decision has to ask of the share coordinators, once the decision's records
/// are committed. It then passes the results to the shard's `share_state_changed`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateChange {
    /// The group epoch, which becomes the state epoch.
    pub epoch: i32,
    pub work: StateWork,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StateWork {
    Initialize(Vec<StartOffset>),
    Delete(Vec<(TopicId, i32)>),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt {
    epoch: i32,
    /// When it counts as lost, on the monotonic clock.
    deadline_ms: u64,
}

impl ShareGroup {
    /// The partitions that have state, and may be assigned.
    pub fn initialized(&self) -> &Assignment {
        &self.partitions.initialized
    }

    /// The topics that may have state.
    pub fn topics_with_state(&self) -> impl Iterator<Item = TopicId> {
        self.partitions.names.keys().copied()
    }

    /// Whether a change is under way. One in an epoch that the group has not reached never began:
    /// its records could not be appended.
    pub(super) fn is_changing_state(&self, context: &ShareContext<'_>) -> bool {
        self.attempt.is_some_and(|attempt| {
            attempt.epoch <= self.epochs.group && context.now.monotonic_ms < attempt.deadline_ms
        })
    }

    fn begin(&mut self, epoch: i32, context: &ShareContext<'_>) {
        let deadline_ms = context.deadline(context.settings.initialize_retry_interval_ms);
        self.attempt = Some(Attempt { epoch, deadline_ms });
    }

    /// Deletions have no epoch that could fence them, so one that the last leader has sent must be
    /// over before its topic gets new state.
    pub(super) fn await_deletions_of_last_leader(&mut self, context: &ShareContext<'_>) {
        if !self.partitions.deleting.is_empty() {
            self.begin(self.epochs.group, context);
        }
    }

    /// Records the intent to give partitions these start offsets. The caller raises the epoch.
    pub(super) fn initialize(
        &mut self,
        offsets: Vec<StartOffset>,
        context: &ShareContext<'_>,
        builder: &mut ShareRecords,
    ) -> StateChange {
        let mut next = self.partitions.clone();
        for (id, partition, _) in &offsets {
            if !next.initialized.get(id).is_some_and(|all| all.contains(partition)) {
                next.initializing.entry(*id).or_default().insert(*partition);
            }
            next.deleting.remove(id);
            if let Some(topic) = context.image.topic_by_id(*id) {
                next.names.entry(*id).or_insert_with(|| (&*topic.name).into());
            }
        }
        if next != self.partitions {
            builder.state(&next);
        }
        self.begin(self.epochs.next(), context);
        StateChange { epoch: self.epochs.next(), work: StateWork::Initialize(offsets) }
    }

    /// Starts a change that an operator asks for, in a new epoch.
    ///
    /// # Errors
    /// NON_EMPTY_GROUP; COORDINATOR_LOAD_IN_PROGRESS, on which clients try again, while another
    /// change is under way.
    fn admit(&self, context: &ShareContext<'_>) -> Result<ShareRecords, ErrorCode> {
        if !self.members.is_empty() {
            return Err(ErrorCode::NonEmptyGroup);
        }
        if self.is_changing_state(context) {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }
        let mut builder = ShareRecords::new(&self.id);
        builder.epoch(self.epochs.next(), self.epochs.metadata_hash);
        builder.assignment_epoch(self.epochs.next(), 0);
        Ok(builder)
    }

    /// Sets the start offsets of partitions that exist, and forgets what was delivered from them.
    pub(crate) fn alter_offsets(
        &mut self,
        offsets: Vec<StartOffset>,
        context: &ShareContext<'_>,
    ) -> Result<ShareDecision<StateChange>, ErrorCode> {
        let mut builder = self.admit(context)?;
        let change = self.initialize(offsets, context, &mut builder);
        Ok(ShareDecision::new(change, builder.records, Vec::new()))
    }

    /// Deletes the state of topics, which must be among [`Self::topics_with_state`].
    pub(crate) fn delete_state(
        &mut self,
        topics: &[TopicId],
        context: &ShareContext<'_>,
    ) -> Result<ShareDecision<StateChange>, ErrorCode> {
        let mut builder = self.admit(context)?;
        let (mut next, mut doomed) = (self.partitions.clone(), Vec::new());
        for id in topics {
            let mut partitions = next.forget(id);
            // The record does not say which partitions an earlier attempt has left.
            let existing = context.image.topic_by_id(*id).map_or(0, |it| it.partitions.len());
            partitions.extend(0..count(existing));
            if !partitions.is_empty() {
                next.deleting.insert(*id);
            }
            doomed.extend(partitions.into_iter().map(|partition| (*id, partition)));
        }
        builder.state(&next);
        self.begin(self.epochs.next(), context);
        let change = StateChange { epoch: self.epochs.next(), work: StateWork::Delete(doomed) };
        Ok(ShareDecision::new(change, builder.records, Vec::new()))
    }

    /// Records the outcome of a change. `results` are in the order of its partitions; a missing one
    /// is a failure.
    ///
    /// # Errors
    /// COORDINATOR_LOAD_IN_PROGRESS if the group has given up on the change: it has to be repeated.
    pub(crate) fn state_changed(
        &mut self,
        change: &StateChange,
        results: &[Result<(), ErrorCode>],
    ) -> Result<ShareDecision, ErrorCode> {
        if self.attempt.take_if(|attempt| attempt.epoch == change.epoch).is_none() {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }
        let is_done = |index: usize| results.get(index).is_some_and(Result::is_ok);
        let topics: Vec<TopicId> = match &change.work {
            StateWork::Initialize(offsets) => offsets.iter().map(|(id, ..)| *id).collect(),
            StateWork::Delete(partitions) => partitions.iter().map(|(id, _)| *id).collect(),
        };
        let mut failed: BTreeSet<&TopicId> = BTreeSet::new();
        failed.extend(topics.iter().enumerate().filter(|(at, _)| !is_done(*at)).map(|(_, id)| id));
        let mut next = self.partitions.clone();
        if let StateWork::Initialize(offsets) = &change.work {
            for (index, (id, partition, start_offset)) in offsets.iter().enumerate() {
                // A new topic counts only as a whole. Its other partitions would start at 0.
                let is_held_up = *start_offset == UNDECIDED_OFFSET && failed.contains(id);
                if is_done(index)
                    && !is_held_up
                    && next.initializing.get_mut(id).is_some_and(|all| all.remove(partition))
                {
                    next.initialized.entry(*id).or_default().insert(*partition);
                }
            }
            next.initializing.retain(|_, partitions| !partitions.is_empty());
        } else {
            for id in topics.iter().filter(|id| !failed.contains(*id)) {
                next.deleting.remove(id);
            }
        }
        Ok(self.record_state(&next))
    }

    /// Forgets the topics that are deleted for good. The share coordinators drop their state by
    /// themselves. A topic in the trash, or one that is merely missing, may come back.
    pub(crate) fn forget_deleted_topics(&self, image: &MetadataImage) -> ShareDecision {
        let is_deleted = |id: &TopicId| {
            image.deleted_topics.contains_key(id)
                && !image.trash.contains_key(id)
                && image.topic_by_id(*id).is_none()
        };
        let mut next = self.partitions.clone();
        for id in self.topics_with_state().filter(is_deleted) {
            next.forget(&id);
        }
        self.record_state(&next)
    }

    fn record_state(&self, next: &StatePartitions) -> ShareDecision {
        let mut builder = ShareRecords::new(&self.id);
        if *next != self.partitions {
            builder.state(next);
        }
        ShareDecision::new((), builder.records, Vec::new())
    }
}
