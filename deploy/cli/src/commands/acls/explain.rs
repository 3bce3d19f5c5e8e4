//! `ottla acls explain`: decides as a broker does, with the cluster's ACLs and a broker's settings,
//! and names the rule that decided.

use std::net::IpAddr;

use anyhow::Context as _;
use clap::Args;
use ottla_client::admin::{Admin, ConfigResource};
use ottla_common::acl::{
    Access, AclBinding, AclFilter, AclOperation, AclPolicy, AclSet, CLUSTER_NAME, LoginGroups,
    PatternFilter, Requester, ResourcePattern, ResourceType, SUBJECT_PREFIX, WILDCARD,
    WILDCARD_PRINCIPAL,
};
use ottla_common::principal::Principal;
use ottla_common::role_requests::RoleListing;
use ottla_operations::acls::{has_members, matching, roles};
use ottla_operations::configs;
use serde_json::json;

use super::{spellings, warn_of_flaws, warn_of_obstacles};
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
    /// The client's IP address. Required if ACLs for certain hosts may apply.
    #[arg(long, value_name = "ADDRESS")]
    host: Option<IpAddr>,
    /// A group in the user's OAuth token; can be repeated. Its roles are looked up.
    #[arg(long, value_name = "GROUP")]
    member_of: Vec<String>,
    /// The client uses a delegation token that an OAuth client or another user created.
    #[arg(long, conflicts_with = "member_of")]
    unknown_groups: bool,
}

pub(crate) async fn run(context: &Context, arguments: &ExplainArguments) -> anyhow::Result<()> {
    let ExplainArguments { user, operation, resource, host, .. } = arguments;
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
    let of_topics: Vec<_> = accesses.iter().filter_map(|it| it.on_topic_of_subject()).collect();
    let filters: Vec<_> = accesses.iter().chain(&of_topics).map(filter).collect();
    let acls = matching(&admin, &filters).await?;
    let meant = spellings(&user.name);
    warn_of_flaws(acls.iter().filter(|acl| meant.contains(&acl.entry.principal)));
    let listing = match acls.iter().any(|acl| has_members(&acl.entry.principal)) {
        true => roles(&admin).await?,
        false => RoleListing::default(),
    };
    warn_of_obstacles(&acls, &listing);
    let groups = groups(arguments, &acls, &listing);
    let host = match (host, acls.iter().find(|acl| depends_on_host(acl, user, &listing))) {
        (Some(host), _) => host.to_canonical(),
        (None, Some(acl)) => {
            return Err(misuse(format!(
                "name the client's address with --host, because of: {acl}"
            )));
        }
        // No ACL that applies to this user names a host, so any address gives the same answer.
        (None, None) => IpAddr::from([127, 0, 0, 1]),
    };
    let (policy, mut acls) = (policy(&admin).await?, acls.into_iter().collect::<AclSet>());
    listing.roles.into_iter().for_each(|(name, role)| acls.set_role(name, Some(role)));
    let requester = Requester { principal: user, groups: &groups, host };
    let verdicts =
        accesses.iter().map(|access| policy.decide_with_topic(&acls, requester, *access));
    let verdict = verdicts
        .reduce(|own, other| if !own.is_allowed() && other.is_allowed() { other } else { own });
    let verdict = verdict.context("no access to decide")?;
    let (output, is_allowed) = (context.output, verdict.is_allowed());
    if output.json {
        return output.value(&json!({ "allowed": is_allowed, "reason": verdict.to_string() }));
    }
    output.line(format_args!("{}: {verdict}", if is_allowed { "Allowed" } else { "Denied" }))
}

/// The groups that a broker would know. Says so if the answer may depend on some that were not
/// given.
fn groups(arguments: &ExplainArguments, acls: &[AclBinding], listing: &RoleListing) -> LoginGroups {
    if !listing.has_groups {
        return LoginGroups::None;
    }
    if arguments.unknown_groups {
        return LoginGroups::Unknown;
    }
    let needs_groups = |acl: &&AclBinding| match acl.entry.principal.strip_prefix("Role:") {
        Some(name) => listing.roles.get(name).is_some_and(|role| !role.groups.is_empty()),
        None => has_members(&acl.entry.principal),
    };
    if arguments.member_of.is_empty()
        && let Some(acl) = acls.iter().find(needs_groups)
    {
        eprintln!("Note: this assumes no groups; --member-of may matter because of: {acl}");
    }
    let name = |text: &String| text.strip_prefix("Group:").unwrap_or(text).to_owned();
    LoginGroups::Claimed(arguments.member_of.iter().map(name).collect())
}

/// The rights of which a broker needs one: creating and deleting topics can also be allowed on the
/// cluster, and that holds even against a denial on the topic.
fn alternatives(access: Access<'_>) -> Vec<Access<'_>> {
    let on_cluster = Access { resource_type: ResourceType::Cluster, name: CLUSTER_NAME, ..access };
    match (access.resource_type, access.operation) {
        _ if access.name.starts_with(SUBJECT_PREFIX) => vec![access],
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

fn depends_on_host(acl: &AclBinding, user: &Principal, listing: &RoleListing) -> bool {
    let principal = &acl.entry.principal;
    let may_be_member = match principal.strip_prefix("Role:") {
        Some(name) => listing.roles.contains_key(name),
        None => listing.has_groups && has_members(principal),
    };
    acl.entry.host.as_str() != WILDCARD
        && acl.entry.host.can_match()
        && (principal == WILDCARD_PRINCIPAL || *principal == user.to_string() || may_be_member)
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

#[cfg(test)]
mod tests {
    use ottla_common::acl::{AclEntry, HostPattern, Permission, Role};

    use super::*;

    #[test]
    fn an_acl_without_effect_needs_no_host() {
        let mut in_use = RoleListing { has_groups: true, ..RoleListing::default() };
        in_use.roles.insert("ops".to_owned(), Role::default().into());
        for principal in ["Group:ops", "Role:ops"] {
            let entry = AclEntry {
                principal: principal.to_owned(),
                host: HostPattern::new("10.1.2.3"),
                operation: AclOperation::Read,
                permission: Permission::Allow,
            };
            let pattern = ResourcePattern::literal(ResourceType::Topic, "t");
            let (acl, user) = (AclBinding { pattern, entry }, Principal::user("alice"));
            assert!(!depends_on_host(&acl, &user, &RoleListing::default()), "{principal}");
            assert!(depends_on_host(&acl, &user, &in_use), "{principal}");
        }
    }
}
