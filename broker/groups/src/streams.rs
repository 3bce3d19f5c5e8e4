//! Streams groups (KIP-1071, `group.protocol=streams`): the members of a Kafka Streams application
//! send their topology, and the broker assigns its tasks. [`membership`](crate::membership)
//! explains the epochs, and how members move towards their targets.
//!
//! A *task* is a partition number of a subtopology. One member runs it as *active*; members in
//! other processes may keep its state up to date as *standby*. The *layout* is what follows from
//! the topology and the cluster's topics: the tasks, and the internal topics that are missing.
//!
//! Requests return a [`StreamsDecision`]; only the replay of its records changes what the log
//! stands for.

mod assignor;
mod describe;
mod endpoints;
pub mod heartbeat;
pub mod layout;
mod leave;
pub mod member;
mod reconcile;
pub mod records;
pub mod tasks;
pub mod topology;
pub mod validation;

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_metadata::config::broker::StreamsGroupsConfig;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::wire::KafkaString;

use crate::decision::{GroupContext, GroupDecision};
use crate::membership::commits::Committer;
use crate::membership::epochs::{GroupEpochs, GroupState};
use crate::membership::roster::Roster;
use crate::membership::timers::MemberTimer;
use layout::Layout;
use member::StreamsMember;
use reconcile::Holders;
use records::StreamsGroupRecord;
use tasks::{ReportedOffsets, TaskRole};
use topology::Topology;

/// What streams groups may look at. The settings are those of the group.
pub type StreamsContext<'a> = GroupContext<'a, StreamsGroupsConfig>;

/// What streams groups decide.
pub type StreamsDecision<R = ()> = GroupDecision<R, StreamsGroupRecord, MemberTimer>;

/// The configs that the assignor depends on, as the group's record has them.
type AssignmentConfigs = BTreeMap<String, String>;

#[derive(Clone, Debug)]
pub struct StreamsGroup {
    id: KafkaString,
    epochs: GroupEpochs,
    /// That of the first member. It stays for as long as the group exists.
    topology: Option<Arc<Topology>>,
    /// The topology's epoch if all its topics were in order as of the group's epoch, else -1.
    validated_topology_epoch: i32,
    assignment_configs: AssignmentConfigs,
    members: Roster<StreamsMember>,
    holders: Holders,
    /// The sum of the members' [`endpoints::digest`].
    endpoints_digest: u64,
    /// When a member last joined the empty group, in wall time.
    first_joined_ms: i64,

    /// The layout as of the last heartbeat. Not stored in the log, like the following fields.
    layout: Option<Arc<Layout>>,
    /// By member id.
    reported: BTreeMap<KafkaString, ReportedOffsets>,
    /// The member that has asked all others to stop. Cleared when the group is empty.
    shutdown_requested_by: Option<KafkaString>,
}

impl StreamsGroup {
    /// A group without members and topology.
    pub fn new(id: &KafkaString) -> Self {
        Self {
            id: id.detached(),
            epochs: GroupEpochs::default(),
            topology: None,
            validated_topology_epoch: -1,
            assignment_configs: AssignmentConfigs::new(),
            members: Roster::default(),
            holders: Holders::default(),
            endpoints_digest: 0,
            first_joined_ms: 0,
            layout: None,
            reported: BTreeMap::new(),
            shutdown_requested_by: None,
        }
    }

    pub fn epochs(&self) -> &GroupEpochs {
        &self.epochs
    }

    pub fn roster(&self) -> &Roster<StreamsMember> {
        &self.members
    }

    /// Follows from the records alone, so that it is the same after a failover (KAFKA-19661).
    pub fn state(&self) -> GroupState {
        let is_validated = |topology: &Topology| topology.epoch() == self.validated_topology_epoch;
        if self.members.is_empty() || self.topology.as_deref().is_some_and(is_validated) {
            return self.members.state(&self.epochs);
        }
        GroupState::NotReady
    }

    /// Whether there are members, and their topology reads a topic.
    pub(crate) fn is_subscribed(&self, topic: &str) -> bool {
        !self.members.is_empty() && self.reader_of(topic).is_some()
    }

    fn reader_of(&self, topic: &str) -> Option<&KafkaString> {
        self.topology.as_ref()?.reader_of(topic)
    }

    /// Checks whether a client may commit offsets. Returns a result for each partition: with an
    /// older epoch, a member may commit for the active tasks that it already had then
    /// (KAFKA-19779).
    ///
    /// # Errors
    /// The error for all partitions.
    pub(crate) fn check_commit<'a>(
        &self,
        committer: &Committer<'_>,
        partitions: impl Iterator<Item = (&'a str, i32)>,
    ) -> Result<Vec<Result<(), ErrorCode>>, ErrorCode> {
        let committable = self.members.check_commit(committer)?;
        let results = partitions.map(|(topic, partition)| {
            let key = self.reader_of(topic).map(|reader| (TaskRole::Active, reader.clone()));
            committable.check(key.as_ref(), partition)
        });
        Ok(results.collect())
    }

    /// Starts the members' timers after a new leader has replayed the log.
    pub(crate) fn loaded(&self, context: &StreamsContext<'_>) -> StreamsDecision {
        let timeout_ms = context.settings.membership.session_timeout_ms;
        StreamsDecision::new((), Vec::new(), self.members.timers_after_load(timeout_ms, context))
    }
}
