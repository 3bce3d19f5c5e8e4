//! The shape that all kinds of groups share: an event and a [`GroupContext`] go in, a
//! [`GroupDecision`] comes out. A group knows neither the shard that owns it nor the log.
//!
//! ```text
//!  request or timer ─► shard finds the group ─► group.heartbeat(request, &context) ─► decision
//!                                                                                       │
//!  group.replay(record) ◄─ runtime appends the turn ◄─ shard::carry_out(decision, turn) ◄┘
//! ```
//!
//! # How to add a kind of group
//!
//! 1. A folder with the group's type, an enum of its timers, an enum or struct of its records with
//!    `encode` and `decode`, and aliases like
//!    [`ConsumerDecision`](super::consumer::ConsumerDecision).
//! 2. One method for each request, `due` for timers, `loaded` to set timers after a load, and
//!    `remove_group`: each returns a decision. `replay` applies records.
//! 3. Variants of `GroupRecord`, `Group` and `GroupTimer`, and an implementation of `KindTimer`.
//!    The compiler then names every place in `shard` that has to handle the new kind.
//!
//! If the broker makes the kind's assignments, build it from [`membership`](crate::membership).

use std::net::IpAddr;
use std::sync::Arc;

use ottla_common::acl::{Access, AclOperation, AclPolicy, LoginGroups, Requester, ResourceType};
use ottla_common::principal::Principal;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::join_group::JoinGroupResponse;
use ottla_protocol::messages::sync_group::SyncGroupResponse;

use ottla_machine::{Now, Ticket, TimerChange};

/// What a group may look at besides its own state. `S` is the settings of its kind.
#[derive(Clone, Copy, Debug)]
pub struct GroupContext<'a, S> {
    pub now: Now,
    pub image: &'a MetadataImage,
    pub settings: &'a S,
}

impl<S> GroupContext<'_, S> {
    /// The deadline of a timeout that starts now. Clamps negative timeouts to 0.
    pub fn deadline(&self, timeout_ms: i32) -> u64 {
        self.now.monotonic_ms.saturating_add(u64::try_from(timeout_ms).unwrap_or(0))
    }
}

/// What a group has decided about an event. `E` is its kind's records, `T` its kind's timers.
#[derive(Clone, Debug, PartialEq)]
#[must_use]
pub struct GroupDecision<R, E, T> {
    /// The response to the request itself, sent once the records are committed.
    pub response: R,
    /// Written in this order.
    pub records: Vec<E>,
    /// Responses to parked requests: this one, or earlier ones that waited for it.
    pub answers: Vec<(Ticket, GroupResponse)>,
    pub timers: Vec<TimerChange<T>>,
}

impl<R, E, T> GroupDecision<R, E, T> {
    /// A decision that answers no parked requests.
    pub fn new(response: R, records: Vec<E>, timers: Vec<TimerChange<T>>) -> Self {
        Self { response, records, answers: Vec::new(), timers }
    }

    /// The same decision with another response.
    pub(crate) fn with_response<S>(self, response: S) -> GroupDecision<S, E, T> {
        let Self { response: _, records, answers, timers } = self;
        GroupDecision { response, records, answers, timers }
    }
}

/// The error of a response, with an optional message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupError {
    pub code: ErrorCode,
    pub message: Option<String>,
}

impl GroupError {
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: Some(message.into()) }
    }

    pub(crate) fn invalid_request(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::InvalidRequest, message)
    }
}

impl From<ErrorCode> for GroupError {
    fn from(code: ErrorCode) -> Self {
        Self { code, message: None }
    }
}

/// The response to a parked request.
#[derive(Clone, Debug, PartialEq)]
pub enum GroupResponse {
    Join(JoinGroupResponse),
    Sync(SyncGroupResponse),
}

/// The client that sent a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupClient {
    /// Its `client.id`.
    pub id: String,
    /// Its address, as Java prints it: `/127.0.0.1`.
    pub host: String,
    /// Limits what a subscription by regular expression matches. `None` for no limit.
    pub viewer: Option<TopicViewer>,
}

impl GroupClient {
    pub fn new(id: impl Into<String>, host: impl Into<String>) -> Self {
        Self { id: id.into(), host: host.into(), viewer: None }
    }
}

/// A client that sees only the topics that ACLs let it describe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicViewer {
    pub policy: Arc<AclPolicy>,
    pub principal: Principal,
    pub groups: Arc<LoginGroups>,
    pub host: IpAddr,
}

impl TopicViewer {
    pub fn may_describe(&self, name: &str, image: &MetadataImage) -> bool {
        let requester =
            Requester { principal: &self.principal, groups: &self.groups, host: self.host };
        let (operation, resource_type) = (AclOperation::Describe, ResourceType::Topic);
        let access = Access { operation, resource_type, name };
        self.policy.decide(&image.acls, requester, access).is_allowed()
    }
}
