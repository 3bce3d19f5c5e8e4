//! The recent history of a shard's groups, for `ottla why` and the check for losses: who joined and
//! left and why, and how the committed offsets moved. No decision of a group depends on it, and no
//! record holds it, so it starts again when the shard moves to another broker.

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;

use ottla_common::types::TopicPartition;
use ottla_diagnostics::limits::{COMMIT_SERIES_MAX, GROUP_EVENTS_MAX, GROUPS_MAX, HISTORY_MS};
use ottla_diagnostics::report::{
    ClientName, CommitReport, GroupChange, GroupEvent, GroupReport, Point,
};
use ottla_diagnostics::series::Series;
use ottla_diagnostics::{age_ms, clipped};
use ottla_retention::position::PastCommit;

use super::{Group, GroupShard, GroupTurn};
use crate::classic::{ClassicMember, State};
use crate::membership::progress::is_leaving;
use crate::membership::roster::{GroupMember, Roster};
use crate::offsets::OffsetKey;

/// How many awaited members a report names.
const AWAITED_MAX: usize = 5;

/// A member as the history remembers it.
#[derive(Clone, Debug, Default)]
pub(super) struct NotedMember {
    client: ClientName,
    poll_interval_ms: u64,
}

impl NotedMember {
    /// `host` is an address as Java prints it.
    pub(super) fn new(client_id: &str, host: &str, rebalance_timeout_ms: i32) -> Self {
        let host = host.trim_start_matches('/');
        let host = host.parse().map_or_else(|_| host.to_owned(), |ip: IpAddr| ip.to_string());
        let client = ClientName { id: clipped(client_id).to_owned(), host, ..Default::default() };
        Self { client, poll_interval_ms: u64::try_from(rebalance_timeout_ms).unwrap_or(0) }
    }

    pub(super) fn of_classic(member: &ClassicMember) -> Self {
        Self::new(&member.client.id, &member.client.host, member.rebalance_timeout_ms)
    }

    pub(super) fn of(member: &impl GroupMember) -> Self {
        let (client_id, host) = member.client();
        Self::new(client_id, host, member.rebalance_timeout_ms())
    }
}

#[derive(Debug)]
struct Noted {
    /// Wall time.
    at_ms: i64,
    change: GroupChange,
    member: NotedMember,
    reason: String,
}

#[derive(Debug, Default)]
struct GroupHistory {
    /// The oldest first.
    events: VecDeque<Noted>,
    /// By topic and partition.
    commits: HashMap<Box<str>, HashMap<i32, Series>>,
}

#[derive(Debug, Default)]
pub(super) struct ShardHistory {
    groups: HashMap<Arc<str>, GroupHistory>,
    /// The number of series in all groups.
    series: usize,
}

/// `None` if there is no room for another group.
fn history_of<'a>(
    groups: &'a mut HashMap<Arc<str>, GroupHistory>,
    id: &str,
) -> Option<&'a mut GroupHistory> {
    if groups.len() < GROUPS_MAX && !groups.contains_key(id) {
        return Some(groups.entry(id.into()).or_default());
    }
    groups.get_mut(id)
}

impl ShardHistory {
    pub(super) fn note(
        &mut self,
        group_id: &str,
        change: GroupChange,
        member: NotedMember,
        reason: Option<&str>,
        at_ms: i64,
    ) {
        let Some(group) = history_of(&mut self.groups, group_id) else { return };
        if group.events.len() >= GROUP_EVENTS_MAX {
            group.events.pop_front();
        }
        let reason = clipped(reason.unwrap_or_default()).to_owned();
        group.events.push_back(Noted { at_ms, change, member, reason });
    }

    /// Notes a change that concerns no member.
    pub(super) fn note_loss(&mut self, group_id: &str, change: GroupChange, at_ms: i64) {
        self.note(group_id, change, NotedMember::default(), None, at_ms);
    }

    pub(super) fn note_commit(&mut self, key: OffsetKey<'_>, offset: i64, at_ms: i64) {
        let Some(group) = history_of(&mut self.groups, key.group) else { return };
        let topic = group.commits.get_mut(key.topic);
        if let Some(series) = topic.and_then(|topic| topic.get_mut(&key.partition)) {
            return series.note(at_ms, offset);
        }
        if self.series < COMMIT_SERIES_MAX {
            self.series += 1;
            let topic = group.commits.entry(key.topic.into()).or_default();
            topic.entry(key.partition).or_default().note(at_ms, offset);
        }
    }
}

impl Group {
    pub(super) fn noted_member(&self, id: &str) -> Option<NotedMember> {
        match self {
            Self::Classic(group) => group.member(id).map(NotedMember::of_classic),
            Self::Consumer(group) => group.member(id).map(NotedMember::of),
            Self::Share(group) => group.roster().get(id).map(NotedMember::of),
            Self::Streams(group) => group.roster().get(id).map(NotedMember::of),
        }
    }

    /// The members for which a rebalance waits.
    fn awaited(&self) -> Vec<ClientName> {
        let members: Vec<NotedMember> = match self {
            Self::Classic(group) => {
                let late = group.members().filter(|member| match group.state() {
                    State::PreparingRebalance => member.joining.is_none(),
                    State::CompletingRebalance => member.syncing.is_none(),
                    State::Empty | State::Stable => false,
                });
                late.take(AWAITED_MAX).map(NotedMember::of_classic).collect()
            }
            Self::Consumer(group) => revoking(group.roster()),
            Self::Share(_) => Vec::new(),
            Self::Streams(group) => revoking(group.roster()),
        };
        members.into_iter().map(|member| member.client).collect()
    }
}

fn revoking<M: GroupMember>(members: &Roster<M>) -> Vec<NotedMember> {
    let late = members.values().filter(|member| member.progress().is_revoking());
    late.take(AWAITED_MAX).map(NotedMember::of).collect()
}

impl GroupShard {
    /// What a heartbeat with this epoch changes if it succeeds: its member may join or leave.
    pub(super) fn change_by_heartbeat(
        &self,
        group_id: &str,
        member_id: &str,
        epoch: i32,
        joining: impl FnOnce() -> NotedMember,
    ) -> Option<(GroupChange, NotedMember)> {
        if is_leaving(epoch) {
            return self.noted_member(group_id, member_id).map(|it| (GroupChange::Left, it));
        }
        (epoch == 0).then(|| (GroupChange::Joined, joining()))
    }

    pub(super) fn note_change(
        &mut self,
        group_id: &str,
        noted: Option<(GroupChange, NotedMember)>,
        turn: &GroupTurn,
    ) {
        if let Some((change, member)) = noted {
            self.history.note(group_id, change, member, None, turn.now().wall_time_ms);
        }
    }

    pub(super) fn noted_member(&self, group_id: &str, member_id: &str) -> Option<NotedMember> {
        self.groups.get(group_id)?.noted_member(member_id)
    }

    /// Forgets what is too old. A group that exists keeps its last event: why it is empty.
    pub(super) fn forget_old_history(&mut self, now_ms: i64) {
        let is_old = |at_ms| age_ms(at_ms, now_ms) > HISTORY_MS;
        let is_crowded = self.history.groups.len() > GROUPS_MAX / 2;
        let mut series = 0;
        self.history.groups.retain(|id, group| {
            let kept = usize::from(!is_crowded && self.groups.contains_key(id));
            while group.events.len() > kept
                && group.events.front().is_some_and(|event| is_old(event.at_ms))
            {
                group.events.pop_front();
            }
            group.commits.retain(|_, topic| {
                topic.retain(|_, commits| !is_old(commits.noted_at_ms()));
                series += topic.len();
                !topic.is_empty()
            });
            !group.events.is_empty() || !group.commits.is_empty()
        });
        self.history.series = series;
    }

    /// Some of a group's recent commits in a partition, since it last went back.
    pub fn past_commits(
        &self,
        id: &str,
        name: &TopicPartition,
        now_ms: i64,
    ) -> Option<Vec<PastCommit>> {
        let series =
            self.history.groups.get(id)?.commits.get(&*name.topic)?.get(&name.partition)?;
        let first = self.offsets.get(id, &name.topic, name.partition)?.first;
        let mut points = series.points(now_ms);
        points.retain(|point| point.ago_ms <= age_ms(first.at_ms, now_ms));
        Some(points.iter().map(|at| PastCommit { offset: at.value, ago_ms: at.ago_ms }).collect())
    }

    /// The history of a group, which need not exist any more. `now_ms` is wall time.
    pub fn history_of(&self, id: &str, now_ms: i64) -> GroupReport {
        let (group, history) = (self.groups.get(id), self.history.groups.get(id));
        let since_ms = group.and_then(Group::since_ms);
        let events = history.iter().flat_map(|history| &history.events).map(|noted| GroupEvent {
            ago_ms: age_ms(noted.at_ms, now_ms),
            change: noted.change,
            client: noted.member.client.clone(),
            reason: noted.reason.clone(),
            poll_interval_ms: noted.member.poll_interval_ms,
        });
        let commits = self.offsets.partitions(id).into_iter().map(|(topic, partition)| {
            let series = history.and_then(|history| history.commits.get(&*topic)?.get(&partition));
            let mut offsets = series.map(|series| series.points(now_ms)).unwrap_or_default();
            let committed = self.offsets.get(id, &topic, partition);
            let all = self.offsets.get_all(id, &topic, partition);
            let pending = all.iter().skip(usize::from(committed.is_some()));
            // The series outlives an offset that is deleted.
            let current = committed.map(|committed| committed.offset);
            while offsets.last().is_some_and(|point| Some(point.value) != current) {
                offsets.pop();
            }
            if let Some(committed) = committed.filter(|_| offsets.is_empty()) {
                let ago_ms = age_ms(committed.committed_at_ms, now_ms);
                offsets.push(Point { ago_ms, value: committed.offset });
            }
            let pending_ms = pending.map(|offset| age_ms(offset.committed_at_ms, now_ms)).max();
            CommitReport { topic: topic.to_string(), partition, offsets, pending_ms }
        });
        GroupReport {
            state_ms: since_ms.map(|since_ms| age_ms(since_ms, now_ms)),
            awaited: group.map(Group::awaited).unwrap_or_default(),
            events: events.collect(),
            commits: commits.collect(),
        }
    }
}
