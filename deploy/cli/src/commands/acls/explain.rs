//! `ottla acls explain`: decides as a broker does, with the cluster's ACLs and a broker's settings,
//! and names the rule that decided.

use std::net::IpAddr;

use anyhow::Context as _;
use clap::Args;
use ottla_client::admin::{Admin, ConfigResource};
use ottla_common::acl::{
    Access, AclBinding, AclFilter, AclOperation, AclPolicy, AclSet, CLUSTER_NAME, PatternFilter,
    Requester, ResourcePattern, ResourceType, WILDCARD, WILDCARD_PRINCIPAL,
};
use ottla_common::principal::Principal;
use ottla_operations::acls::matching;
use ottla_operations::configs;
use serde_json::json;

use super::{spellings, warn_of_flaws};
use crate::acl_flags::check_operation;
use crate::context::Context;
use crate::output::misuse;

#[derive(Args, Debug)]
pub(crate) struct ExplainArguments {
    /// The user: alice, or User:alice.
    #[arg(value_parser = Principal::parse_user)]
    user: Principal,
    /// The operation, such as Read, Write or Describe.
    operation: AclOperation,
    /// The resource: topic:NAME, group:ID, transactional-id:ID, delegation-token:ID, user:PRINCIPAL
    /// or cluster.
    resource: String,
    /// The client's IP address. Required if the user has ACLs for certain hosts.
    #[arg(long, value_name = "ADDRESS")]
    host: Option<IpAddr>,
}

pub(crate) async fn run(context: &Context, arguments: &ExplainArguments) -> anyhow::Result<()> {
    let ExplainArguments { user, operation, resource, host } = arguments;
    let (resource_type, name) = parse_resource(resource)?;
    if *operation == AclOperation::All {
        return Err(misuse("no request asks for All: name one operation, such as Read or Write"));
    }
    check_operation(*operation, resource_type)?;
    if let Some(flaw) = ResourcePattern::literal(resource_type, name).flaw() {
        return Err(misuse(flaw));
    }
    let accesses = alternatives(Access { operation: *operation, resource_type, name });
    let filter = |access: &Access<'_>| AclFilter {
        resource_type: Some(access.resource_type),
        name: Some(access.name.to_owned()),
        pattern_type: PatternFilter::Match,
        ..AclFilter::default()
    };
    let admin = context.admin().await?;
    let acls = matching(&admin, &accesses.iter().map(filter).collect::<Vec<_>>()).await?;
    let meant = spellings(&user.name);
    warn_of_flaws(acls.iter().filter(|acl| meant.contains(&acl.entry.principal)));
    let host = match (host, acls.iter().find(|acl| depends_on_host(acl, user))) {
        (Some(host), _) => host.to_canonical(),
        (None, Some(acl)) => {
            return Err(misuse(format!(
                "name the client's address with --host, because of: {acl}"
            )));
        }
        // No ACL that applies to this user names a host, so any address gives the same answer.
        (None, None) => IpAddr::from([127, 0, 0, 1]),
    };
    let (policy, acls) = (policy(&admin).await?, acls.into_iter().collect::<AclSet>());
    let requester = Requester { principal: user, host };
    let verdicts = accesses.iter().map(|access| policy.decide(&acls, requester, *access));
    let verdict = verdicts
        .reduce(|own, other| if !own.is_allowed() && other.is_allowed() { other } else { own });
    let verdict = verdict.context("no access to decide")?;
    let (output, is_allowed) = (context.output, verdict.is_allowed());
    if output.json {
        return output.value(&json!({ "allowed": is_allowed, "reason": verdict.to_string() }));
    }
    output.line(format_args!("{}: {verdict}", if is_allowed { "Allowed" } else { "Denied" }))
}

/// The rights of which a broker needs one: creating and deleting topics can also be allowed on the
/// cluster, and that holds even against a denial on the topic.
fn alternatives(access: Access<'_>) -> Vec<Access<'_>> {
    let on_cluster = Access { resource_type: ResourceType::Cluster, name: CLUSTER_NAME, ..access };
    match (access.resource_type, access.operation) {
        (ResourceType::Topic, AclOperation::Create | AclOperation::Delete) => {
            vec![access, on_cluster]
        }
        _ => vec![access],
    }
}

fn parse_resource(text: &str) -> anyhow::Result<(ResourceType, &str)> {
    match text.split_once(':') {
        Some((kind, name)) => Ok((kind.parse().map_err(|error| misuse(format!("{error}")))?, name)),
        None if text.eq_ignore_ascii_case("cluster") => Ok((ResourceType::Cluster, CLUSTER_NAME)),
        None => Err(misuse(format!("{text:?} has no type: write topic:NAME, group:ID or cluster"))),
    }
}

fn depends_on_host(acl: &AclBinding, user: &Principal) -> bool {
    let principal = &acl.entry.principal;
    acl.entry.host.as_str() != WILDCARD
        && acl.entry.host.can_match()
        && (principal == WILDCARD_PRINCIPAL || *principal == user.to_string())
}

/// The settings of the first broker. All brokers should have the same.
async fn policy(admin: &Admin) -> anyhow::Result<AclPolicy> {
    let broker = admin.cluster().metadata().brokers.keys().next().copied();
    let broker = broker.context("the cluster has no running broker")?;
    let entries = configs::describe(admin, ConfigResource::broker(broker)).await?;
    let value = |key: &str| {
        let entry = entries.iter().find(|entry| entry.name == key);
        if entry.is_some_and(|entry| entry.is_sensitive) {
            eprintln!(
                "Warning: broker {broker} hides {key}; the answer assumes that it is not set"
            );
        }
        entry.and_then(|entry| entry.value.as_deref()).unwrap_or_default()
    };
    Ok(AclPolicy {
        super_users: AclPolicy::parse_super_users(value("super.users"))
            .map_err(anyhow::Error::msg)?,
        allow_if_no_acl: value("allow.everyone.if.no.acl.found").eq_ignore_ascii_case("true"),
    })
}
