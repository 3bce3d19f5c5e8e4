//! StreamsGroupHeartbeat of members that join or stay: checks the topology, raises the group's
//! epoch if anything has changed that the assignor sees, makes new targets if they are due, and
//! moves the member towards its own.

use std::sync::Arc;

use ottla_metadata::config::broker::StreamsGroupsConfig;
use ottla_protocol::messages::records::streams_group_topology::TopicInfo;
use ottla_protocol::messages::streams_group_heartbeat::response::{Status, TaskIds};
use ottla_protocol::messages::streams_group_heartbeat::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
};

use super::assignor::{self, Candidate, TaskGroup};
use super::layout::{Layout, StatusCode, summary};
use super::member::StreamsMember;
use super::records::StreamsRecords;
use super::tasks::{ReportedOffsets, TaskRole, Tasks, in_role, owned_tasks};
use super::topology::Topology;
use super::{AssignmentConfigs, StreamsContext, StreamsDecision, StreamsGroup, endpoints};
use crate::decision::{GroupClient, GroupError};
use crate::membership::epochs::{is_within, metadata_hash};
use crate::membership::reconcile::Goal;
use crate::membership::sender::{RequestMember, Sender, unknown_member};
use crate::membership::timers::after_heartbeat;

/// The first version whose clients know [`StatusCode::MissingClientTags`].
const CLIENT_TAGS_STATUS_FROM: i16 = 1;

/// A heartbeat with what its handler knows about it.
#[derive(Clone, Copy)]
pub struct StreamsHeartbeat<'a> {
    pub request: &'a StreamsGroupHeartbeatRequest,
    pub api_version: i16,
    pub client: &'a GroupClient,
}

#[derive(Clone, Debug, PartialEq)]
pub struct StreamsReply {
    pub response: StreamsGroupHeartbeatResponse,
    /// The internal topics that the caller should create on behalf of the client.
    pub missing_topics: Vec<TopicInfo>,
}

/// A heartbeat that has passed all checks.
struct Accepted<'a> {
    heartbeat: StreamsHeartbeat<'a>,
    found: RequestMember<'a, StreamsMember>,
    /// The member with the request's fields.
    updated: StreamsMember,
    owned: Option<Tasks>,
    /// Its offsets, if the request has new ones.
    reported: Option<ReportedOffsets>,
    topology: &'a Topology,
    layout: &'a Layout,
    context: &'a StreamsContext<'a>,
}

pub(super) fn sender(request: &StreamsGroupHeartbeatRequest) -> Sender<'_> {
    Sender {
        group_id: &request.group_id,
        member_id: &request.member_id,
        instance_id: request.instance_id.as_deref(),
        epoch: request.member_epoch,
    }
}

impl StreamsGroup {
    /// Handles a valid heartbeat with an epoch of 0 (the member joins) or more.
    pub(crate) fn heartbeat(
        &mut self,
        heartbeat: StreamsHeartbeat<'_>,
        context: &StreamsContext<'_>,
    ) -> Result<StreamsDecision<StreamsReply>, GroupError> {
        let request = heartbeat.request;
        let (sender, owned) = (sender(request), owned_tasks(request));
        // A static member that returns takes its own place.
        if sender.instance_id.and_then(|id| self.members.holder_of(id)).is_none() {
            self.members.check_room(sender, context.settings.membership.max_size)?;
        }
        let found = self.members.find(sender, owned.as_ref())?;
        let topology = self.topology_for(request)?;
        let layout = self.layout_of(&topology, context);
        check_tasks(owned.as_ref(), &found.member, &layout)?;
        let has_offsets = request.task_offsets.is_some() || request.task_end_offsets.is_some();
        let reported = has_offsets.then(|| {
            let mut reported = self.reported.get(&request.member_id).cloned().unwrap_or_default();
            reported.update(request, &layout);
            reported
        });
        let metadata = found.member.metadata.with(request, heartbeat.client);
        let updated = StreamsMember { metadata, ..found.member.clone() };
        let (decision, reported) = {
            let (topology, layout) = (&*topology, &*layout);
            let accepted =
                Accepted { heartbeat, found, updated, owned, reported, topology, layout, context };
            (self.decide(&accepted), accepted.reported)
        };
        self.layout = self.topology.is_some().then_some(layout);
        if let Some(reported) = reported {
            // Members whose first records could not be appended leave entries behind.
            if self.reported.len() > self.members.len() {
                self.reported.retain(|id, _| self.members.contains_key(id));
            }
            self.reported.insert(request.member_id.detached(), reported);
        }
        self.note_shutdown(request);
        Ok(decision)
    }

    /// The group's topology, or that of its first member. Refuses a member with another one, unless
    /// its epoch shows that it is older.
    fn topology_for(
        &self,
        request: &StreamsGroupHeartbeatRequest,
    ) -> Result<Arc<Topology>, GroupError> {
        match (&self.topology, request.topology.as_ref().map(Topology::from_request)) {
            (Some(stored), Some(sent)) if sent.epoch() >= stored.epoch() && sent != **stored => {
                Err(GroupError::invalid_request(format!(
                    "Topology updates are not supported yet. The application differs from the one \
                     that created group {}: stop all its instances and delete the group, which \
                     deletes its offsets too, or use another application.id.",
                    summary([self.id.as_str()].into_iter())
                )))
            }
            (Some(stored), _) => Ok(stored.clone()),
            (None, Some(sent)) => Ok(Arc::new(sent)),
            // The member joins again, and sends its topology then.
            (None, None) => Err(unknown_member(&self.id, &request.member_id)),
        }
    }

    /// The last layout, unless topics have changed since.
    fn layout_of(&self, topology: &Topology, context: &StreamsContext<'_>) -> Arc<Layout> {
        let hash = metadata_hash(topology.required_topics(), context.image);
        let known = self.layout.clone().filter(|layout| layout.metadata_hash == hash);
        known.unwrap_or_else(|| Arc::new(Layout::of(topology, context.image)))
    }

    fn decide(&self, accepted: &Accepted<'_>) -> StreamsDecision<StreamsReply> {
        let Accepted { found, updated, context, .. } = accepted;
        let mut builder = StreamsRecords::new(&self.id);
        let mut target = found.before().and_then(|before| self.members.target(&before.id)).cloned();
        if let Some(replaced) = found.replaced {
            builder.remove_member(&replaced.id);
        }
        if found.stored.is_none_or(|stored| stored.metadata != updated.metadata) {
            builder.member(updated);
        }
        if let Some(target) = target.as_ref().filter(|_| found.replaced.is_some()) {
            builder.target(&updated.id, target);
        }
        if self.topology.is_none() {
            builder.topology(accepted.topology);
        }
        let epoch = self.raise_epoch(accepted, &mut builder);
        let delay = self.delay(epoch, context);
        let mut goal_epoch = self.epochs.assignment;
        if epoch > goal_epoch && delay.is_none() {
            (goal_epoch, target) = (epoch, self.assign(accepted, &mut builder));
            builder.assignment_epoch(epoch, context.now.wall_time_ms);
        }
        let owned = accepted.owned.as_ref();
        let goal = Goal { epoch: goal_epoch, target: &target.unwrap_or_default(), owned };
        let held_as = &found.before().unwrap_or(updated).id;
        // A member that missed the last response first learns what it was given. Clients report
        // their tasks only when those change, so it could never confirm that it has revoked a task
        // of which it has not heard.
        let progress = match found.is_behind {
            true => updated.progress.clone(),
            false => self.holders.advance(updated, held_as, &goal),
        };
        let next = StreamsMember { progress, ..updated.clone() };
        if found.stored.is_none_or(|stored| stored.progress != next.progress) {
            builder.progress(&next);
        }
        let timeout_ms = context.settings.membership.session_timeout_ms;
        let timers = after_heartbeat(found, &next, timeout_ms, context);
        let status = Some(self.statuses(accepted, delay));
        let response = StreamsGroupHeartbeatResponse { status, ..self.respond(accepted, &next) };
        let reply = StreamsReply { response, missing_topics: accepted.layout.missing.clone() };
        StreamsDecision::new(reply, builder.records, timers)
    }

    /// Returns the group's epoch after this heartbeat.
    fn raise_epoch(&self, accepted: &Accepted<'_>, builder: &mut StreamsRecords) -> i32 {
        let Accepted { found, updated, topology, layout, context, .. } = accepted;
        let is_same_member = found.before().is_some_and(|before| {
            before.metadata == updated.metadata
                || (updated.metadata.instance_id.is_some()
                    && before.metadata.is_placed_like(&updated.metadata))
        });
        let validated = if layout.is_ready() { topology.epoch() } else { -1 };
        let configs = assignment_configs(context.settings);
        if is_same_member
            && layout.metadata_hash == self.epochs.metadata_hash
            && validated == self.validated_topology_epoch
            && configs == self.assignment_configs
        {
            return self.epochs.group;
        }
        builder.epoch(self.epochs.next(), layout.metadata_hash, validated, &configs);
        self.epochs.next()
    }

    /// What keeps a group in `epoch` from getting its targets now, if it needs new ones.
    fn delay(&self, epoch: i32, context: &StreamsContext<'_>) -> Option<&'static str> {
        let (settings, now_ms) = (context.settings, context.now.wall_time_ms);
        let joined_ms = if self.members.is_empty() { now_ms } else { self.first_joined_ms };
        let is_first = self.members.is_empty() || self.epochs.assigned_at_ms == 0;
        let interval_ms = settings.membership.assignment_interval_ms;
        if epoch <= self.epochs.assignment {
            None
        } else if is_first && is_within(joined_ms, settings.initial_rebalance_delay_ms, now_ms) {
            Some("initial rebalance delay")
        } else if self.epochs.is_assignment_due(epoch, now_ms, interval_ms) {
            None
        } else {
            Some("assignment interval")
        }
    }

    /// Makes new targets, which are empty unless the layout is ready. Returns that of the sender.
    fn assign(&self, accepted: &Accepted<'_>, builder: &mut StreamsRecords) -> Option<Tasks> {
        let Accepted { found, updated, topology, layout, context, .. } = accepted;
        let gone = found.replaced.map(|replaced| &replaced.id);
        let members: Vec<&StreamsMember> = self.members.with(Some(updated), gone).collect();
        let candidates = members.iter().map(|member| {
            let is_sender = member.id == updated.id;
            let reported = accepted.reported.as_ref().filter(|_| is_sender);
            Candidate {
                metadata: &member.metadata,
                previous: self.members.target(gone.filter(|_| is_sender).unwrap_or(&member.id)),
                offsets: reported.or(self.reported.get(&member.id)).map(|it| &it.offsets),
            }
        });
        let candidates: Vec<Candidate<'_>> = candidates.collect();
        let counts = layout.task_counts.iter().filter(|_| layout.is_ready());
        let groups = counts.map(|(id, count)| TaskGroup {
            subtopology_id: id,
            count: *count,
            is_stateful: topology
                .subtopology(id)
                .is_some_and(|part| !part.state_changelog_topics.is_empty()),
        });
        let targets = assignor::assign(&candidates, &groups.collect::<Vec<_>>(), context.settings);
        let mut own = None;
        for ((member, candidate), target) in members.iter().zip(&candidates).zip(targets) {
            if candidate.previous != Some(&target) {
                builder.target(&member.id, &target);
            }
            if member.id == updated.id {
                own = Some(target);
            }
        }
        own
    }

    fn respond(
        &self,
        accepted: &Accepted<'_>,
        next: &StreamsMember,
    ) -> StreamsGroupHeartbeatResponse {
        let Accepted { heartbeat, found, topology, layout, context, .. } = accepted;
        let is_joining = heartbeat.request.member_epoch == 0;
        let assigned = next.progress.assignment();
        // A member that reports other tasks than it has may have missed a response.
        let needs_tasks = is_joining
            || found.is_behind
            || !found.member.progress.has_exactly(&assigned)
            || accepted.owned.as_ref().is_some_and(|owned| *owned != assigned);
        let list = |role| {
            let ids = in_role(&assigned, role).map(|(id, partitions)| TaskIds {
                subtopology_id: id.clone(),
                partitions: partitions.iter().copied().collect(),
                unknown_tagged_fields: Vec::new(),
            });
            needs_tasks.then(|| ids.collect())
        };
        let others =
            self.endpoints_digest.wrapping_sub(found.before().map_or(0, endpoints::digest));
        let digest = others.wrapping_add(endpoints::digest(next));
        let endpoint_epoch = endpoints::epoch(digest, layout.metadata_hash);
        let needs_endpoints = endpoint_epoch != heartbeat.request.endpoint_information_epoch;
        let entries = needs_endpoints.then(|| {
            let members = self.members.with(Some(next), found.replaced.map(|it| &it.id));
            members.filter_map(|member| endpoints::entry(member, topology, context.image)).collect()
        });
        StreamsGroupHeartbeatResponse {
            member_id: next.id.clone(),
            member_epoch: next.progress.epoch,
            heartbeat_interval_ms: context.settings.membership.heartbeat_interval_ms,
            task_offset_interval_ms: context.settings.task_offset_interval_ms,
            acceptable_recovery_lag: context.settings.acceptable_recovery_lag,
            active_tasks: list(TaskRole::Active),
            standby_tasks: list(TaskRole::Standby),
            warmup_tasks: list(TaskRole::Warmup),
            endpoint_information_epoch: endpoint_epoch,
            partitions_by_user_endpoint: entries,
            ..StreamsGroupHeartbeatResponse::default()
        }
    }

    fn statuses(&self, accepted: &Accepted<'_>, delay: Option<&str>) -> Vec<Status> {
        let Accepted { heartbeat, updated, topology, layout, context, .. } = accepted;
        let mut all = Vec::new();
        let (own, current) = (updated.metadata.topology_epoch, topology.epoch());
        if own < current {
            let text = format!(
                "The member's topology epoch {own} is behind the group's topology epoch {current}."
            );
            all.push((StatusCode::StaleTopology, text));
        }
        if let Some(reason) = delay {
            let text = format!("Assignment delayed due to the configured {reason}.");
            all.push((StatusCode::AssignmentDelayed, text));
        }
        all.extend(layout.obstacle.clone());
        let asks_itself = heartbeat.request.shutdown_application.then_some(&updated.id);
        if let Some(id) = self.shutdown_requested_by.as_ref().or(asks_itself) {
            let text = format!(
                "Streams group member {} encountered a fatal error and requested a shutdown for \
                 the entire application.",
                summary([id.as_str()].into_iter())
            );
            all.push((StatusCode::ShutdownApplication, text));
        }
        let tags = context.settings.rack_aware_assignment_tags.iter().map(String::as_str);
        let missing: Vec<&str> =
            tags.filter(|it| !updated.metadata.tags.contains_key(*it)).collect();
        if !missing.is_empty() && heartbeat.api_version >= CLIENT_TAGS_STATUS_FROM {
            let text = format!(
                "Missing required client tags for rack-aware standby assignment: [{}]. Configure \
                 them via 'client.tag.<tagKey>' in your Streams config.",
                missing.join(", ")
            );
            all.push((StatusCode::MissingClientTags, text));
        }
        let statuses = all.into_iter().map(|(code, text)| Status {
            status_code: code as i8,
            status_detail: text.into(),
            unknown_tagged_fields: Vec::new(),
        });
        statuses.collect()
    }
}

/// Refuses tasks that the topology does not have, except those that the member got before its
/// topics were replaced by smaller ones.
fn check_tasks(
    owned: Option<&Tasks>,
    member: &StreamsMember,
    layout: &Layout,
) -> Result<(), GroupError> {
    for (key, partitions) in owned.filter(|_| layout.is_ready()).into_iter().flatten() {
        let id = || summary([key.1.as_str()].into_iter());
        let Some(count) = layout.task_counts.get(&key.1).copied() else {
            let message = format!("Subtopology {} does not exist in the topology.", id());
            return Err(GroupError::invalid_request(message));
        };
        let mut unknown = partitions.iter().filter(|number| !(0..count).contains(*number));
        if let Some(number) = unknown.find(|it| member.progress.held_since(key, **it).is_none()) {
            return Err(GroupError::invalid_request(format!(
                "Task {number} for subtopology {} is invalid. Number of tasks for this \
                 subtopology: {count}",
                id()
            )));
        }
    }
    Ok(())
}

/// With the keys that Kafka records.
fn assignment_configs(settings: &StreamsGroupsConfig) -> AssignmentConfigs {
    let mut configs = AssignmentConfigs::new();
    configs.insert("num.standby.replicas".to_owned(), settings.num_standby_replicas.to_string());
    let tags = &settings.rack_aware_assignment_tags;
    if !tags.is_empty() {
        configs.insert("rack.aware.assignment.tags".to_owned(), tags.join(","));
    }
    configs
}
