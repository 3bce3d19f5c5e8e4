//! ConsumerGroupHeartbeat of members that join or stay: updates the member's subscription, the
//! group's target assignment if it is due, and moves the member towards its part of it.
//!
//! Nothing here changes the group: the caller appends the decision's records and replays them.
//! Until then, an `Overlay` shows the group with the member's change applied.
//!
//! The protocol is KIP-848. The group's `has_stale_topics` means that the cluster's topics may have
//! changed, so regular expressions must be resolved and the metadata hash computed again.

use std::collections::BTreeSet;

use ottla_common::name_pattern::compile;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use ottla_protocol::wire::KafkaString;

use super::member::ConsumerMember;
use super::overlay::Overlay;
use super::records::{ConsumerGroupRecord, RecordBuilder};
use super::subscription::{ResolvedRegex, resolve};
use super::target::{Regexes, all_names, assign, names_of, preferred_assignor, subscribed_part};
use super::{ConsumerContext, ConsumerDecision, ConsumerGroup, ConsumerTimer, member_timers};
use crate::assignors::Assignment;
use crate::decision::{GroupClient, GroupError};
use crate::membership::epochs::metadata_hash;
use crate::membership::progress::add_partitions;
use crate::membership::reconcile::{Goal, reconcile};
use crate::membership::sender::{RequestMember, Sender, update};
use ottla_machine::TimerChange;

/// The response to a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeartbeatResult {
    pub member_id: KafkaString,
    pub member_epoch: i32,
    pub heartbeat_interval_ms: i32,
    /// The partitions that the member may own; `None` if it knows them already.
    pub assignment: Option<Assignment>,
    /// The matches of the member's regular expression that ACLs do not let it describe. Not part of
    /// the response: the caller passes them to `ConsumerGroup::hide_topics`.
    pub hidden_topics: BTreeSet<KafkaString>,
}

/// The member that has sent a request.
pub(crate) type FoundConsumer<'a> = RequestMember<'a, ConsumerMember>;

/// The consequences of a member's subscription.
struct Subscribed {
    /// The group's epoch, incremented if the subscription or its topics have changed.
    epoch: i32,
    /// All regular expressions with their topics, if any have changed.
    regexes: Option<Regexes>,
}

impl ConsumerGroup {
    /// Handles a heartbeat with an epoch of 0 (the member joins) or more. The request must be valid
    /// and have a member id. An error is the response to the member.
    pub fn heartbeat(
        &self,
        request: &ConsumerGroupHeartbeatRequest,
        client: &GroupClient,
        context: &ConsumerContext<'_>,
    ) -> Result<ConsumerDecision<HeartbeatResult>, GroupError> {
        let (sender, owned) = (self.sender(request), owned_partitions(request));
        self.members.check_room(sender, context.settings.size_max)?;
        let found = self.members.find(sender, owned.as_ref())?;
        let mut updated = with_request(&found.member, request, client)?;
        updated.hidden_topics = self.hidden_topics(&updated.topic_regex, client, context);
        let (next, records) = self.advance(&found, &updated, owned.as_ref(), context);
        let timers = timers(&found, &next, context);
        let needs_assignment = request.member_epoch == 0 || found.is_behind || is_full(request);
        let has_changed = updated.progress.assigned != next.progress.assigned;
        let response = HeartbeatResult {
            member_id: next.id.clone(),
            member_epoch: next.progress.epoch,
            heartbeat_interval_ms: context.settings.heartbeat_interval_ms,
            assignment: (needs_assignment || has_changed).then(|| next.assignment()),
            hidden_topics: updated.hidden_topics,
        };
        Ok(ConsumerDecision::new(response, records, timers))
    }

    /// The topics that a regular expression matches and that the client may not describe.
    fn hidden_topics(
        &self,
        regex: &KafkaString,
        client: &GroupClient,
        context: &ConsumerContext<'_>,
    ) -> BTreeSet<KafkaString> {
        let Some(viewer) = client.viewer.as_ref().filter(|_| !regex.is_empty()) else {
            return BTreeSet::new();
        };
        let hidden = |resolved: &ResolvedRegex| {
            let names = resolved.topics.iter();
            names.filter(|name| !viewer.may_describe(name, context.image)).cloned().collect()
        };
        match self.regexes.get(regex) {
            Some(known) if !self.has_stale_topics => hidden(known),
            _ => hidden(&resolve(regex, context.image, context.now.wall_time_ms)),
        }
    }

    /// Returns the member after its next step towards its target, and the records of this step and
    /// of all consequences of the request.
    pub(super) fn advance(
        &self,
        found: &FoundConsumer<'_>,
        updated: &ConsumerMember,
        owned: Option<&Assignment>,
        context: &ConsumerContext<'_>,
    ) -> (ConsumerMember, Vec<ConsumerGroupRecord>) {
        let mut builder = RecordBuilder::new(&self.id);
        if let Some(replaced) = found.replaced {
            self.replace(replaced, &found.member, &mut builder);
        }
        if found.stored.is_none_or(|stored| !stored.has_same_metadata(updated))
            && found.replaced.is_none_or(|replaced| !replaced.has_same_metadata(updated))
        {
            builder.member(updated);
        }
        let gone = found.replaced.map(|replaced| &replaced.id);
        let overlay = Overlay { group: self, member: Some(updated), gone };
        let subscribed = self.subscribe(found, overlay, context, &mut builder);
        let regexes = subscribed.regexes.as_ref().unwrap_or(&self.regexes);
        let assigned =
            self.assign_if_due(overlay, regexes, subscribed.epoch, context, &mut builder);
        let (goal_epoch, target) = match &assigned {
            Some(target) => (subscribed.epoch, Some(target)),
            None => (self.epochs.assignment, overlay.target(&updated.id)),
        };
        let target = target.map(|target| subscribed_part(target, updated, regexes, context.image));
        let goal = Goal { epoch: goal_epoch, target: &target.unwrap_or_default(), owned };
        // A member that missed the last response first learns what it was given. Clients report
        // their partitions only when those change, so it could never confirm that it has revoked
        // one of which it has not heard.
        let progress = match found.is_behind {
            true => updated.progress.clone(),
            false => reconcile(&updated.progress, &goal, |topic, partition| {
                !self.holders.contains_key(&(*topic, partition))
            }),
        };
        let next = ConsumerMember { progress, ..updated.clone() };
        // The progress record holds the member's epoch and partitions; write it if they are new.
        if found.before().is_none() || next.progress != updated.progress {
            builder.progress(&next);
        }
        (next, builder.records)
    }

    pub(super) fn sender<'a>(&'a self, request: &'a ConsumerGroupHeartbeatRequest) -> Sender<'a> {
        Sender {
            group_id: &self.id,
            member_id: &request.member_id,
            instance_id: request.instance_id.as_deref(),
            epoch: request.member_epoch,
        }
    }

    /// Moves the membership of a static member to its new id.
    fn replace(&self, old: &ConsumerMember, new: &ConsumerMember, builder: &mut RecordBuilder) {
        builder.remove_member(&old.id);
        builder.member(new);
        if let Some(target) = self.members.target(&old.id) {
            builder.target(&new.id, target);
        }
        builder.progress(new);
    }

    /// Resolves regular expressions and increments the group's epoch if the member's subscription,
    /// the subscribed topics or the preferred assignor have changed.
    fn subscribe(
        &self,
        found: &FoundConsumer<'_>,
        overlay: Overlay<'_>,
        context: &ConsumerContext<'_>,
        builder: &mut RecordBuilder,
    ) -> Subscribed {
        let before = found.before();
        let none = ConsumerMember::default();
        let (old, new) = (before.unwrap_or(&none), overlay.member.unwrap_or(&none));
        let is_same_regex = old.topic_regex == new.topic_regex;
        let is_same = old.topic_names == new.topic_names
            && is_same_regex
            && old.hidden_topics == new.hidden_topics;
        if is_same && old.assignor == new.assignor && !self.has_stale_topics {
            return Subscribed { epoch: self.epochs.group, regexes: None };
        }
        let regexes = match !is_same_regex || self.has_stale_topics {
            true => self.resolve_regexes(overlay, context, builder),
            false => None,
        };
        let resolved = regexes.as_ref().unwrap_or(&self.regexes);
        let names = |member, regexes| names_of(member, regexes).collect::<BTreeSet<_>>();
        let hash = metadata_hash(all_names(&overlay, resolved), context.image);
        let offered = &context.settings.assignors;
        let unchanged = Overlay { group: self, member: None, gone: None };
        let is_changed = names(old, &self.regexes) != names(new, resolved)
            || hash != self.epochs.metadata_hash
            || preferred_assignor(&unchanged, offered) != preferred_assignor(&overlay, offered);
        if !is_changed {
            return Subscribed { epoch: self.epochs.group, regexes };
        }
        let epoch = self.epochs.next();
        builder.epoch(epoch, hash);
        Subscribed { epoch, regexes }
    }

    /// The regular expressions of all members with the topics that they match, resolved again if
    /// topics may have changed. `None` if the group's current ones are still valid.
    pub(super) fn resolve_regexes(
        &self,
        overlay: Overlay<'_>,
        context: &ConsumerContext<'_>,
        builder: &mut RecordBuilder,
    ) -> Option<Regexes> {
        let used = overlay.topic_regexes();
        if !self.has_stale_topics && used.iter().copied().eq(self.regexes.keys()) {
            return None;
        }
        for unused in self.regexes.keys().filter(|regex| !used.contains(regex)) {
            builder.regex(unused, None);
        }
        let mut regexes = Regexes::new();
        for regex in used {
            let known = self.regexes.get(regex);
            let resolved = match known {
                Some(known) if !self.has_stale_topics => known.clone(),
                _ => resolve(regex, context.image, context.now.wall_time_ms),
            };
            if known.map(|known| &known.topics) != Some(&resolved.topics) {
                builder.regex(regex, Some(&resolved));
            }
            regexes.insert(regex.clone(), resolved);
        }
        Some(regexes)
    }

    /// Makes a new target assignment if the group has a new epoch and the assignment interval is
    /// over. Returns the target of the overlay's member.
    fn assign_if_due(
        &self,
        overlay: Overlay<'_>,
        regexes: &Regexes,
        epoch: i32,
        context: &ConsumerContext<'_>,
        builder: &mut RecordBuilder,
    ) -> Option<Assignment> {
        let now_ms = context.now.wall_time_ms;
        if !self.epochs.is_assignment_due(epoch, now_ms, context.settings.assignment_interval_ms) {
            return None;
        }
        let assignor = preferred_assignor(&overlay, &context.settings.assignors);
        let mut own = None;
        for (id, target) in assign(&overlay, regexes, assignor, context.image) {
            if overlay.target(&id) != Some(&target) {
                builder.target(&id, &target);
            }
            if overlay.member.is_some_and(|member| member.id == id) {
                own = Some(target);
            }
        }
        builder.assignment_epoch(epoch, now_ms);
        own
    }
}

impl FoundConsumer<'_> {
    /// Cancels the timers of the replaced member.
    pub(super) fn timers_of_replaced(&self) -> Vec<TimerChange<ConsumerTimer>> {
        let replaced = self.replaced.iter();
        replaced.flat_map(|member| member_timers(&member.id)).map(TimerChange::Cancel).collect()
    }
}

/// The member with the fields of a request. Those that the request omits (null, or a timeout of -1)
/// stay. Strings are copied (`detached`), so that the member does not keep the request's frame
/// alive.
fn with_request(
    member: &ConsumerMember,
    request: &ConsumerGroupHeartbeatRequest,
    client: &GroupClient,
) -> Result<ConsumerMember, GroupError> {
    let mut updated = member.clone();
    if let Some(names) = &request.subscribed_topic_names {
        updated.topic_names = names.iter().map(KafkaString::detached).collect();
    }
    if let Some(regex) = &request.subscribed_topic_regex
        && *regex != updated.topic_regex
    {
        compile(regex).map_err(|error| {
            let message = format!(
                "SubscribedTopicRegex `{regex}` is not a valid regular expression: {error}."
            );
            GroupError::new(ErrorCode::InvalidRegularExpression, message)
        })?;
        updated.topic_regex = regex.detached();
    }
    update(&mut updated.instance_id, request.instance_id.as_ref());
    update(&mut updated.rack_id, request.rack_id.as_ref());
    update(&mut updated.assignor, request.server_assignor.as_ref());
    if request.rebalance_timeout_ms != -1 {
        updated.rebalance_timeout_ms = request.rebalance_timeout_ms;
    }
    if *updated.client_id != *client.id || *updated.client_host != *client.host {
        updated.client_id = client.id.as_str().into();
        updated.client_host = client.host.as_str().into();
    }
    // A member that sends this request no longer uses the classic protocol.
    updated.classic = None;
    Ok(updated)
}

/// The partitions that a member reports as owned; `None` if it does not report them.
fn owned_partitions(request: &ConsumerGroupHeartbeatRequest) -> Option<Assignment> {
    let topics = request.topic_partitions.as_ref()?;
    let mut owned = Assignment::new();
    for topic in topics {
        add_partitions(&mut owned, topic.topic_id, &topic.partitions);
    }
    Some(owned)
}

/// Whether a request has all fields: clients send them all when they may have missed a response.
fn is_full(request: &ConsumerGroupHeartbeatRequest) -> bool {
    let has_topics =
        request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some();
    request.rebalance_timeout_ms != -1 && has_topics && request.topic_partitions.is_some()
}

/// Starts the session timeout again, and the rebalance timeout if the member has to revoke
/// partitions.
fn timers(
    found: &FoundConsumer<'_>,
    next: &ConsumerMember,
    context: &ConsumerContext<'_>,
) -> Vec<TimerChange<ConsumerTimer>> {
    let mut timers = found.timers_of_replaced();
    // The member has just switched from the classic protocol, whose timers may still be set.
    if found.member.classic.is_some() {
        timers.push(TimerChange::Cancel(ConsumerTimer::Join(next.id.clone())));
        timers.push(TimerChange::Cancel(ConsumerTimer::Sync(next.id.clone())));
    }
    let session = ConsumerTimer::Session(next.id.clone());
    timers.push(TimerChange::Set(session, context.deadline(context.settings.session_timeout_ms)));
    let rebalance = ConsumerTimer::Rebalance(next.id.clone());
    let is_same = found.member.progress == next.progress;
    if next.progress.is_revoking() && !is_same {
        timers.push(TimerChange::Set(rebalance, context.deadline(next.rebalance_timeout_ms)));
    } else if found.member.progress.is_revoking() && !is_same {
        timers.push(TimerChange::Cancel(rebalance));
    }
    timers
}
