//! Authorization and auditing, as handlers see them. A handler calls [`Context::is_authorized`] for
//! each resource of a request before it looks whether the resource exists, so that a client cannot
//! tell a forbidden name from a missing one, and [`Context::audit`] after each change.
//!
//! The ACLs come from the metadata image at the time when the request arrived. Without an
//! authorizer, and for other brokers, everything is allowed.

pub(crate) use ottla_common::acl::AclOperation as Operation;
use ottla_common::acl::{
    Access, CLUSTER_NAME, LoginGroups, Requester, ResourceType, Verdict, WILDCARD,
};
use ottla_common::audit::{AuditKind, shortened};
use ottla_groups::decision::TopicViewer;
use ottla_protocol::ErrorCode;
use serde_json::{Value, json};

use super::context::Context;
use crate::security::audit::AuditEvent;
use crate::security::authorizer::Authorizer;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource<'a> {
    Cluster,
    Topic(&'a str),
    Group(&'a str),
    TransactionalId(&'a str),
    /// By the token's ID.
    DelegationToken(&'a str),
    /// The owner of delegation tokens, as a whole principal: `User:alice`.
    User(&'a str),
}

impl<'a> Resource<'a> {
    fn access(self, operation: Operation) -> Access<'a> {
        let (resource_type, name) = match self {
            Self::Cluster => (ResourceType::Cluster, CLUSTER_NAME),
            Self::Topic(name) => (ResourceType::Topic, name),
            Self::Group(name) => (ResourceType::Group, name),
            Self::TransactionalId(name) => (ResourceType::TransactionalId, name),
            Self::DelegationToken(name) => (ResourceType::DelegationToken, name),
            Self::User(name) => (ResourceType::User, name),
        };
        Access { operation, resource_type, name }
    }

    /// Kafka's error and message for a client that lacks a right on the resource.
    pub fn denial(self) -> (ErrorCode, &'static str) {
        match self {
            Self::Cluster => {
                (ErrorCode::ClusterAuthorizationFailed, "Cluster authorization failed.")
            }
            Self::Topic(_) => (ErrorCode::TopicAuthorizationFailed, "Topic authorization failed."),
            Self::Group(_) => (ErrorCode::GroupAuthorizationFailed, "Group authorization failed."),
            Self::TransactionalId(_) => (
                ErrorCode::TransactionalIdAuthorizationFailed,
                "Transactional Id authorization failed.",
            ),
            Self::DelegationToken(_) | Self::User(_) => (
                ErrorCode::DelegationTokenAuthorizationFailed,
                "Delegation Token authorization failed.",
            ),
        }
    }
}

impl Context {
    /// Whether the client may do what it has asked for. Logs, counts and audits a denial.
    #[inline]
    pub(crate) fn is_authorized(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.authorizer().is_none_or(|authorizer| {
            let access = resource.access(operation);
            self.report(authorizer, access, self.decide(authorizer, access))
        })
    }

    /// The same answer, but a denial is not logged, counted or audited. For listings, and for one
    /// of several alternative rights.
    #[inline]
    pub(crate) fn is_authorized_unaudited(
        &self,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        let decide = |authorizer| self.decide(authorizer, resource.access(operation));
        self.authorizer().is_none_or(|authorizer| decide(authorizer).is_allowed())
    }

    pub(crate) fn may_create_topic(&self, name: &str) -> bool {
        self.is_authorized_unaudited(Operation::Create, Resource::Cluster)
            || self.is_authorized(Operation::Create, Resource::Topic(name))
    }

    /// Whether there can be any topic that the client may write to. Reports a denial.
    pub(crate) fn may_write_any_topic(&self) -> bool {
        self.authorizer().is_none_or(|authorizer| {
            let access = Resource::Topic(WILDCARD).access(Operation::Write);
            let (acls, policy) = (&self.image.acls, authorizer.policy());
            let verdict = policy.decide_for_any(
                acls,
                self.requester(&self.connection.groups.load()),
                access.operation,
                access.resource_type,
            );
            self.report(authorizer, access, verdict)
        })
    }

    /// The operations that the client may perform on a resource, as the bit set of responses.
    pub fn authorized_operations(&self, resource: Resource<'_>) -> i32 {
        let all = resource.access(Operation::All).resource_type.operations().iter();
        let allowed = all.filter(|operation| self.is_authorized_unaudited(**operation, resource));
        allowed.fold(0, |bits, operation| bits | (1 << operation.code()))
    }

    /// The same for the cluster, of which only those who may describe it learn anything.
    pub fn cluster_operations(&self) -> i32 {
        match self.is_authorized_unaudited(Operation::Describe, Resource::Cluster) {
            true => self.authorized_operations(Resource::Cluster),
            false => 0,
        }
    }

    /// `None` if the client may describe all topics in any case.
    pub(crate) fn topic_viewer(&self) -> Option<TopicViewer> {
        let policy = self.authorizer()?.policy().clone();
        let groups = self.connection.groups.load_full();
        let Requester { principal, host, .. } = self.requester(&groups);
        let principal = principal.clone();
        Some(TopicViewer { policy, principal, groups, host })
    }

    /// Writes a change that has been made to the audit log. `details` must contain no secrets.
    pub fn audit(
        &self,
        operation: Operation,
        resource: Resource<'_>,
        details: impl FnOnce() -> Value,
    ) {
        if let Some(log) = &self.parts.audit {
            log.record(AuditKind::Change, || self.event(resource.access(operation), details()));
        }
    }

    /// `None` if nothing is checked: there is no authorizer, or the peer is an authenticated
    /// broker.
    #[inline]
    fn authorizer(&self) -> Option<&Authorizer> {
        self.parts.authorizer.as_deref().filter(|_| self.connection.peer_broker.get().is_none())
    }

    fn requester<'a>(&'a self, groups: &'a LoginGroups) -> Requester<'a> {
        let host = self.connection.peer.ip().to_canonical();
        Requester { principal: &self.connection.identity().principal, groups, host }
    }

    fn decide(&self, authorizer: &Authorizer, access: Access<'_>) -> Verdict<'_> {
        let groups = self.connection.groups.load();
        authorizer.policy().decide(&self.image.acls, self.requester(&groups), access)
    }

    /// Logs and audits the verdict, and counts a denial. Returns whether the verdict allows.
    fn report(&self, authorizer: &Authorizer, access: Access<'_>, verdict: Verdict<'_>) -> bool {
        let groups = self.connection.groups.load();
        authorizer.log(self.header.api_key.name(), self.requester(&groups), access, verdict);
        let is_allowed = verdict.is_allowed();
        if !is_allowed {
            self.parts.metrics.authorization_denials.add(1);
            self.note_denial(access);
        }
        if let Some(log) = &self.parts.audit {
            let kind = if is_allowed { AuditKind::Access } else { AuditKind::Denial };
            log.record(kind, || self.event(access, json!({"rule": verdict.to_string()})));
        }
        is_allowed
    }

    fn event<'a>(&'a self, access: Access<'a>, details: Value) -> AuditEvent<'a> {
        AuditEvent {
            broker: self.parts.broker_id.0,
            principal: self.connection.identity().principal.to_string(),
            host: self.connection.peer.ip().to_canonical(),
            listener: &self.connection.listener,
            client_id: self.header.client_id.as_deref().map(shortened),
            request: self.header.api_key.name(),
            operation: access.operation.name(),
            resource_type: access.resource_type.name(),
            resource: shortened(access.name),
            details,
        }
    }
}
