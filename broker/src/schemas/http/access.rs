//! The rights of a request on subjects. A subject's ACLs are those of the topic `/subjects/NAME`.
//! For `T-key` and `T-value` those of the topic `T` count too, so that producers and consumers
//! need no further ACL. As always, a Deny on either wins.

use std::sync::Arc;

use ottla_common::acl::{
    Access, AclOperation, CLUSTER_NAME, LoginGroups, Requester, ResourceType, SUBJECT_PREFIX,
    Verdict,
};
use ottla_common::audit::{AuditKind, shortened};
use ottla_common::http::HttpRequest;
use ottla_common::principal::Principal;
use ottla_common::protected_mode::REGISTRY;
use ottla_diagnostics::incidents::Incident;
use ottla_diagnostics::report::{ClientName, IncidentKind};
use ottla_metadata::image::MetadataImage;
use ottla_registry::api::{Allowance, Call, Caller, Decision, Right};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::parts::RegistryParts;
use crate::schemas::{REQUEST_TIMEOUT, RegistryRequest};
use crate::security::audit::AuditEvent;
use crate::security::authorizer::Authorizer;

/// The name of these requests in logs.
const REQUEST_NAME: &str = "SchemaRegistry";

/// A request with its principal, and the ACLs at the time when it arrived.
pub(super) struct Authorized {
    parts: Arc<RegistryParts>,
    image: Arc<MetadataImage>,
    principal: Principal,
    groups: Arc<LoginGroups>,
    request: HttpRequest,
    deadline: Instant,
}

/// An operation and the resource that has its ACLs.
struct Asked {
    operation: AclOperation,
    resource_type: ResourceType,
    name: String,
}

impl Asked {
    fn new(right: Right, subject: Option<&str>) -> Self {
        let operation = match right {
            Right::Describe => AclOperation::Describe,
            Right::Write => AclOperation::Write,
            Right::Delete => AclOperation::Delete,
            Right::Configure => AclOperation::AlterConfigs,
        };
        let (resource_type, name) = match subject {
            Some(subject) => (ResourceType::Topic, format!("{SUBJECT_PREFIX}{subject}")),
            None => (ResourceType::Cluster, CLUSTER_NAME.to_owned()),
        };
        Self { operation, resource_type, name }
    }

    fn access(&self) -> Access<'_> {
        Access { operation: self.operation, resource_type: self.resource_type, name: &self.name }
    }
}

impl Authorized {
    pub(super) fn new(
        parts: Arc<RegistryParts>,
        principal: Principal,
        groups: Arc<LoginGroups>,
        request: HttpRequest,
    ) -> Self {
        let (image, deadline) = (parts.image.load(), Instant::now() + REQUEST_TIMEOUT);
        Self { parts, image, principal, groups, request, deadline }
    }

    /// Writes a change that has been made to the audit log.
    pub(super) fn audit(&self, decision: &Decision) {
        if let Some((right, subject)) = decision.change.as_ref() {
            let (method, target) = (self.request.method.as_str(), shortened(&self.request.target));
            let details = || json!({"method": method, "target": target});
            self.record(AuditKind::Change, &Asked::new(*right, subject.as_deref()), &details);
        }
    }

    fn requester(&self) -> Requester<'_> {
        Requester { principal: &self.principal, groups: &self.groups, host: self.request.peer.ip() }
    }

    fn decide(&self, authorizer: &Authorizer, asked: &Asked) -> Verdict<'_> {
        authorizer.policy().decide_with_topic(&self.image.acls, self.requester(), asked.access())
    }

    /// For `ottla why`. A request has no client ID, so the principal and the host name the client.
    fn note_denial(&self, asked: &Asked) {
        let host = self.request.peer.ip().to_canonical().to_string();
        let client = ClientName { id: String::new(), principal: self.principal.to_string(), host };
        let incident = Incident::new(IncidentKind::Denied, &client, asked.operation.name());
        self.parts.metrics.history.note(match asked.resource_type {
            ResourceType::Topic => Incident { topic: Some(&asked.name), ..incident },
            _ => Incident { message: "the cluster, for the schema registry", ..incident },
        });
    }

    fn record(&self, kind: AuditKind, asked: &Asked, details: &dyn Fn() -> Value) {
        let Some(log) = &self.parts.audit else { return };
        log.record(kind, || AuditEvent {
            broker: self.parts.config.broker_id.0,
            principal: self.principal.to_string(),
            host: self.request.peer.ip(),
            listener: REGISTRY,
            client_id: self.request.header("user-agent").map(shortened),
            request: REQUEST_NAME,
            operation: asked.operation.name(),
            resource_type: asked.resource_type.name(),
            resource: shortened(&asked.name),
            details: details(),
        });
    }
}

impl Caller for Authorized {
    fn may(&self, right: Right, subject: Option<&str>) -> bool {
        let Some(authorizer) = &self.parts.authorizer else { return true };
        let asked = Asked::new(right, subject);
        let verdict = self.decide(authorizer, &asked);
        authorizer.log(REQUEST_NAME, self.requester(), asked.access(), verdict);
        let kind = if verdict.is_allowed() { AuditKind::Access } else { AuditKind::Denial };
        self.record(kind, &asked, &|| json!({"rule": verdict.to_string()}));
        if !verdict.is_allowed() {
            self.parts.metrics.authorization_denials.add(1);
            self.note_denial(&asked);
        }
        verdict.is_allowed()
    }

    fn sees(&self, subject: &str) -> bool {
        self.parts.authorizer.as_ref().is_none_or(|authorizer| {
            self.decide(authorizer, &Asked::new(Right::Describe, Some(subject))).is_allowed()
        })
    }

    fn is_out_of_time(&self) -> bool {
        Instant::now() > self.deadline
    }

    fn allowance(&self) -> Option<Allowance> {
        let bytes_max = self.parts.config.registry.user_bytes_max.try_into().unwrap_or(usize::MAX);
        let has_login = !self.principal.is_anonymous();
        has_login.then(|| Allowance { owner: self.principal.to_string(), bytes_max })
    }

    fn note_shortage(&self, owned_bytes: usize, is_refused: bool) {
        self.parts.metrics.refused_schemas.add(u64::from(is_refused));
        let (principal, limit) = (&self.principal, self.parts.config.registry.user_bytes_max);
        if self.parts.schemas.shortages.count((principal.to_string(), is_refused)).is_some() {
            let used = if is_refused { "all, and can add nothing" } else { "more than half" };
            let key = "schema.registry.user.bytes.max";
            let text = format_args!("of its part of the schema registry, {principal} uses {used}");
            tracing::warn!(key, limit, owned_bytes, "{text}");
        }
    }
}

impl RegistryRequest for Authorized {
    fn with_call(&self, work: &mut dyn FnMut(Call<'_>)) {
        work(Call {
            method: self.request.method.as_str(),
            path: &self.request.path(),
            query: self.request.query.pairs(),
            body: &self.request.body,
            cluster_id: self.image.cluster_id.as_deref().unwrap_or_default(),
        });
    }
}
