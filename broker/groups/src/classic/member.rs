//! A member of a classic group.
//!
//! A parked request waits for its response, and a `Ticket` identifies it.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::messages::join_group::JoinGroupRequest;
use ottla_protocol::messages::records::group_metadata::MemberMetadata;

use crate::decision::GroupClient;
use ottla_machine::Ticket;

/// Unique within the group.
pub type MemberId = Arc<str>;

/// A member: the content of its last JoinGroup, its assignment and its parked requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassicMember {
    pub id: MemberId,
    /// Stays the same when the client of a static member restarts (KIP-345).
    pub instance_id: Option<Arc<str>>,
    pub client: GroupClient,
    /// How long a rebalance waits for its JoinGroup.
    pub rebalance_timeout_ms: i32,
    /// The longest time between two heartbeats.
    pub session_timeout_ms: i32,
    /// The protocols that it supports, best first, each with its metadata.
    pub protocols: Vec<(String, Bytes)>,
    pub assignment: Bytes,
    /// Its parked JoinGroup.
    pub joining: Option<Ticket>,
    /// Its parked SyncGroup.
    pub syncing: Option<Ticket>,
    /// The client does not know its id yet, so it cannot send heartbeats.
    pub is_new: bool,
}

impl ClassicMember {
    /// The member of a JoinGroup that is parked under `ticket`.
    pub fn new(
        id: MemberId,
        request: &JoinGroupRequest,
        client: GroupClient,
        ticket: Ticket,
    ) -> Self {
        let mut member = Self {
            id,
            instance_id: request.group_instance_id.as_ref().map(|id| id.as_str().into()),
            client,
            rebalance_timeout_ms: 0,
            session_timeout_ms: 0,
            protocols: Vec::new(),
            assignment: Bytes::new(),
            joining: Some(ticket),
            syncing: None,
            is_new: true,
        };
        member.update(request);
        member
    }

    /// Reads a member from the group's record, which has its metadata for the group's protocol
    /// only.
    pub(crate) fn from_record(value: &MemberMetadata, protocol: &str) -> Self {
        let rebalance_timeout_ms = match value.rebalance_timeout {
            -1 => value.session_timeout,
            timeout_ms => timeout_ms,
        };
        Self {
            id: value.member_id.as_str().into(),
            instance_id: value.group_instance_id.as_ref().map(|id| id.as_str().into()),
            client: GroupClient::new(value.client_id.as_str(), value.client_host.as_str()),
            rebalance_timeout_ms,
            session_timeout_ms: value.session_timeout,
            protocols: vec![(protocol.to_owned(), value.subscription.clone())],
            assignment: value.assignment.clone(),
            joining: None,
            syncing: None,
            is_new: false,
        }
    }

    pub(crate) fn to_record(&self, protocol: &str, assignment: Bytes) -> MemberMetadata {
        MemberMetadata {
            member_id: (&*self.id).into(),
            group_instance_id: self.instance_id.as_deref().map(Into::into),
            client_id: self.client.id.as_str().into(),
            client_host: self.client.host.as_str().into(),
            rebalance_timeout: self.rebalance_timeout_ms,
            session_timeout: self.session_timeout_ms,
            subscription: self.metadata(protocol),
            assignment,
            ..MemberMetadata::default()
        }
    }

    pub fn update(&mut self, request: &JoinGroupRequest) {
        self.session_timeout_ms = request.session_timeout_ms;
        // Version 0 has one timeout for both.
        self.rebalance_timeout_ms = match request.rebalance_timeout_ms {
            -1 => request.session_timeout_ms,
            timeout_ms => timeout_ms,
        };
        // Copies: a slice would keep the whole request in memory.
        let copied = request.protocols.iter().map(|protocol| {
            (protocol.name.as_str().to_owned(), Bytes::copy_from_slice(&protocol.metadata))
        });
        self.protocols = copied.collect();
    }

    /// Whether a JoinGroup has the protocols and metadata of the member's last one.
    pub fn matches(&self, request: &JoinGroupRequest) -> bool {
        let new = request.protocols.iter().map(|p| (p.name.as_str(), &*p.metadata));
        let known = self.protocols.iter().map(|(name, metadata)| (name.as_str(), &**metadata));
        new.eq(known)
    }

    /// Its metadata for a protocol; empty if it does not support the protocol.
    pub fn metadata(&self, protocol: &str) -> Bytes {
        let found = self.protocols.iter().find(|(name, _)| name == protocol);
        found.map(|(_, metadata)| metadata.clone()).unwrap_or_default()
    }

    /// The protocols that it supports, each once.
    pub(crate) fn protocol_names(&self) -> BTreeSet<&str> {
        self.protocols.iter().map(|(name, _)| name.as_str()).collect()
    }

    /// The candidate that the member prefers.
    pub fn vote(&self, is_candidate: impl Fn(&str) -> bool) -> Option<&str> {
        self.protocols.iter().map(|(name, _)| name.as_str()).find(|name| is_candidate(name))
    }

    /// Whether it has a parked JoinGroup.
    pub(crate) fn is_joining(&self) -> bool {
        self.joining.is_some()
    }

    /// Whether no heartbeats are due: a client with a parked request is alive. New members still
    /// time out, since a client that gives up retries under another id.
    pub(crate) fn is_excused(&self) -> bool {
        !self.is_new && (self.joining.is_some() || self.syncing.is_some())
    }
}
