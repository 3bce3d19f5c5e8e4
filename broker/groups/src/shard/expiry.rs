//! Deletes offsets that have expired, offsets of deleted topics, and groups that have nothing left.
//!
//! The shard (one partition of `__consumer_offsets`) calls this from its timers and when topics are
//! deleted. A turn is one call of the shard's state machine, and collects the records and timers
//! that result. This code only adds tombstones; the state changes when they are replayed.

use ottla_diagnostics::report::GroupChange;
use ottla_metadata::image::MetadataImage;

use super::decisions::{carry_out, write};
use super::offset_requests::offset_tombstone;
use super::{Group, GroupShard, GroupTimer, GroupTurn};
use crate::classic::{ClassicGroup, State};
use crate::offsets::CommittedOffset;

/// Ends a round (one scan of the groups) once it has this many records, so that it does not block
/// the shard for long.
const RECORDS_PER_ROUND_MAX: usize = 10_000;

/// Delay before the next round, if one was not enough.
const NEXT_ROUND_MS: u64 = 100;

/// Delay before the next attempt if the wall clock is not trusted.
const UNTRUSTED_CLOCK_RETRY_MS: u64 = 10_000;

/// Delay before the next look at offsets that an open transaction keeps from being deleted.
const OPEN_TRANSACTION_RETRY_MS: u64 = 10_000;

/// When the retention time of an offset starts.
enum RetainedSince {
    Commit,
    /// When the group became empty, or at the commit if that came later.
    Empty(i64),
}

impl GroupShard {
    /// Deletes expired offsets, and empty groups that have no offsets left.
    pub(super) fn expire_offsets(&mut self, turn: &mut GroupTurn) {
        let now_ms = turn.now().wall_time_ms;
        self.forget_old_history(now_ms);
        // A wall clock that has jumped, or disagrees with the cluster, could expire offsets early.
        if !turn.now().is_clock_trusted {
            return turn.set_timer_in(GroupTimer::Expiry, UNTRUSTED_CLOCK_RETRY_MS);
        }
        for (id, group) in &self.groups {
            let written = turn.records().len();
            let has_no_offsets = self.expire_offsets_of(id, group, turn);
            if turn.records().len() > written {
                self.history.note_loss(id, GroupChange::OffsetsExpired, now_ms);
            }
            if has_no_offsets && group.is_empty() && group.expires() {
                group.remove(id, turn);
            }
            if turn.records().len() >= RECORDS_PER_ROUND_MAX {
                return turn.set_timer_in(GroupTimer::Expiry, NEXT_ROUND_MS);
            }
        }
        let interval_ms = self.settings.offsets_retention_check_interval_ms;
        turn.set_timer_in(GroupTimer::Expiry, interval_ms);
    }

    /// Adds tombstones for the group's expired offsets. Returns true if that leaves it no offsets,
    /// not even in open transactions.
    fn expire_offsets_of(&self, id: &str, group: &Group, turn: &mut GroupTurn) -> bool {
        let is_open = self.offsets.has_open_transaction(id);
        let Some(topics) = self.offsets.of_group(id) else { return !is_open };
        let since = match group {
            Group::Classic(group) => retained_since(group),
            _ if group.is_empty() => group.since_ms().map(RetainedSince::Empty),
            _ => Some(RetainedSince::Commit),
        };
        let Some(since) = since else { return false };
        let now_ms = turn.now().wall_time_ms;
        let image = turn.image().clone();
        // After a restore, it may be longer than in the broker's file.
        let retention_ms =
            self.dynamic.as_ref().map_or(self.settings.offsets_retention_ms, |dynamic| {
                i64::from(dynamic.at(&image).config.groups.offsets_retention_minutes) * 60_000
            });
        let is_expired = |offset: &CommittedOffset| match (offset.expires_at_ms, &since) {
            (Some(at_ms), _) => now_ms >= at_ms,
            (None, RetainedSince::Commit) => {
                now_ms.saturating_sub(offset.committed_at_ms) >= retention_ms
            }
            (None, RetainedSince::Empty(at_ms)) => {
                now_ms.saturating_sub(offset.committed_at_ms.max(*at_ms)) >= retention_ms
            }
        };
        let mut are_all_expired = true;
        for (topic, partitions) in topics {
            // Nobody may be able to consume a topic, and so to commit, while its znodes are wrong.
            let is_suspended = image.flaws.affect(topic) || image.is_topic_missing(topic);
            let is_named = || {
                self.dynamic
                    .as_ref()
                    .is_some_and(|dynamic| dynamic.is_retained_for(&image, topic, id))
            };
            let is_kept = is_suspended || group.is_subscribed(topic) || is_named();
            for (partition, offset) in partitions {
                let is_needed = is_kept || self.offsets.is_pending(id, topic, *partition);
                if is_needed || !is_expired(offset) {
                    are_all_expired = false;
                } else {
                    write(&offset_tombstone(id, topic, *partition), turn);
                }
            }
        }
        are_all_expired && !is_open
    }

    /// Deletes the offsets of deleted topics, so that a new topic of the same name is not read from
    /// there. A topic that is merely missing may come back: it may not be restored yet, or its
    /// znode may be unreadable.
    ///
    /// A tombstone deletes the offsets in open transactions, too. If one of them is of the new
    /// topic, the old offset stays until the transaction has ended; clients do not see it.
    pub(super) fn delete_offsets_of_deleted_topics(&mut self, turn: &mut GroupTurn) {
        let image = turn.image().clone();
        let mut has_to_wait = false;
        for (id, group) in &self.groups {
            if let Group::Share(group) = group {
                carry_out(id, group.forget_deleted_topics(&image), turn);
            }
            let written = turn.records().len();
            for (topic, partition) in self.offsets.partitions(id) {
                let known = self.offsets.get_all(id, &topic, partition);
                let deleted = known.iter().filter(|known| is_deleted(known, &topic, &image));
                match deleted.count() {
                    0 => {}
                    deleted if deleted < known.len() => has_to_wait = true,
                    _ => write(&offset_tombstone(id, &topic, partition), turn),
                }
            }
            if turn.records().len() > written {
                self.history.note_loss(id, GroupChange::TopicDeleted, turn.now().wall_time_ms);
            }
            if turn.records().len() >= RECORDS_PER_ROUND_MAX {
                break;
            }
        }
        if !turn.records().is_empty() {
            // For the remaining offsets, or for all of them if the append fails.
            turn.set_timer_in(GroupTimer::DeletedTopics, NEXT_ROUND_MS);
        } else if has_to_wait {
            turn.set_timer_in(GroupTimer::DeletedTopics, OPEN_TRANSACTION_RETRY_MS);
        }
    }
}

/// Whether an offset is of a deleted topic, not of a later one of the same name.
fn is_deleted(known: &CommittedOffset, topic: &str, image: &MetadataImage) -> bool {
    match image.topic(topic) {
        // The offset comes back with its topic. Clients do not see it meanwhile.
        _ if image.trash.contains_key(&known.topic_id) => false,
        // The ID in a node that was written again may be mistyped, and the old one may come back.
        Some(present) => {
            known.is_of_another(present.id)
                && (present.node_version == 0 || image.deleted_topics.contains_key(&known.topic_id))
        }
        // Old records lack the topic's id, so its name has to do.
        None if known.topic_id.is_zero() => {
            image.deleted_topics.values().any(|deleted| *deleted.value.name == *topic)
        }
        None => image.deleted_topics.contains_key(&known.topic_id),
    }
}

/// When retention starts in a classic group: at the commit if the group only has offsets, or is a
/// stable group of consumers with known subscriptions; for an empty group, when it became empty.
/// `None` if the group's offsets cannot expire now.
fn retained_since(group: &ClassicGroup) -> Option<RetainedSince> {
    if group.protocol_type().is_none() {
        return Some(RetainedSince::Commit);
    }
    match group.state() {
        State::Empty => {
            Some(group.state_since_ms().map_or(RetainedSince::Commit, RetainedSince::Empty))
        }
        State::Stable if group.is_of_consumers() && group.knows_topics() => {
            Some(RetainedSince::Commit)
        }
        _ => None,
    }
}
