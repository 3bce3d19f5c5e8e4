//! `ottla acls`: lists, adds and removes ACLs, and explains decisions.

mod explain;

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use ottla_common::acl::{
    AclBinding, AclEntry, AclFilter, HostPattern, PatternFilter, PatternType, Permission,
    ResourcePattern,
};
use ottla_common::principal::Principal;
use ottla_common::quantities::count_of;
use ottla_common::role_requests::RoleListing;
use ottla_operations::acls::{
    has_members, lookalike, matching, named_like_role, obstacle, roles, without_roles,
};

use crate::acl_flags::{OperationArguments, ResourceArguments, or_all};
use crate::context::Context;
use crate::output::{Output, confirm, misuse};

#[derive(Debug, Subcommand)]
pub(crate) enum AclsCommand {
    /// List ACLs. With a resource, lists all that apply to it, including prefixes and *.
    List {
        /// Only the ACLs that name this principal: alice, User:alice, Group:ops or Role:admins.
        user: Option<String>,
        #[command(flatten)]
        resources: ResourceArguments,
    },
    /// Allow or deny operations on resources.
    Add(RuleArguments),
    /// Remove ACLs. Takes the flags of "add"; one that is left out selects everything, but only
    /// --deny selects denials.
    Remove {
        #[command(flatten)]
        rule: RuleArguments,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// Say whether a user may perform an operation, and which rule decides.
    Explain(explain::ExplainArguments),
}

#[derive(Args, Debug)]
pub(crate) struct RuleArguments {
    /// The principal: alice, User:alice, Group:ops, Role:admins, or * for everyone.
    user: String,
    #[command(flatten)]
    resources: ResourceArguments,
    /// The names are prefixes.
    #[arg(long, conflicts_with = "cluster")]
    prefix: bool,
    #[command(flatten)]
    operations: OperationArguments,
    /// Deny instead of allow. A denial wins over every permission.
    #[arg(long)]
    deny: bool,
    /// Only for clients at this IP address or in this CIDR range; can be repeated.
    #[arg(long, value_name = "ADDRESS")]
    host: Vec<String>,
}

impl RuleArguments {
    fn permission(&self) -> Permission {
        if self.deny { Permission::Deny } else { Permission::Allow }
    }

    fn pattern_type(&self) -> PatternType {
        if self.prefix { PatternType::Prefixed } else { PatternType::Literal }
    }

    fn bindings(&self) -> anyhow::Result<Vec<AclBinding>> {
        let user = Principal::parse_in_acl(&self.user).map_err(misuse)?;
        if user.name.len() > 1 && user.name.ends_with('*') {
            return Err(misuse(format!(
                "{user}: a star matches users only on its own; add the ACLs for each user"
            )));
        }
        let resources = self.resources.named();
        if resources.is_empty() {
            return Err(misuse(
                "name a resource: --topic, --group, --transactional-id or --cluster",
            ));
        }
        if self.operations.is_empty() {
            return Err(misuse("name the operations: --producer, --consumer or --operation"));
        }
        let hosts = or_all(self.host.iter().map(HostPattern::new));
        let hosts: Vec<_> =
            hosts.into_iter().map(|host| host.unwrap_or(HostPattern::any())).collect();
        if let Some(host) = hosts.iter().find(|host| !host.can_match()) {
            return Err(misuse(format!("--host {host}: expected an IP address or a CIDR range")));
        }
        let (permission, pattern_type) = (self.permission(), self.pattern_type());
        let mut acls = Vec::new();
        for (resource_type, name) in resources {
            let pattern = ResourcePattern { resource_type, pattern_type, name: name.to_owned() };
            if let Some(flaw) = pattern.flaw() {
                let flag = if flaw.contains("prefix") { " (--prefix)" } else { "" };
                return Err(misuse(format!("the ACL would never apply: {flaw}{flag}")));
            }
            for operation in self.operations.on(resource_type)? {
                acls.extend(hosts.iter().cloned().map(|host| {
                    let principal = user.to_string();
                    let entry = AclEntry { principal, host, operation, permission };
                    AclBinding { pattern: pattern.clone(), entry }
                }));
            }
        }
        acls.iter().try_for_each(AclBinding::validate).map_err(misuse)?;
        Ok(acls)
    }

    fn filters(&self) -> anyhow::Result<Vec<AclFilter>> {
        let mut filters = Vec::new();
        for resource in or_all(self.resources.named()) {
            let (operations, pattern_type) = match resource {
                Some((kind, _)) => (self.operations.on(kind)?, Some(self.pattern_type())),
                None => {
                    (self.operations.operation.clone(), self.prefix.then(|| self.pattern_type()))
                }
            };
            for operation in or_all(operations) {
                filters.extend(or_all(self.host.clone()).into_iter().map(|host| AclFilter {
                    resource_type: resource.map(|(kind, _)| kind),
                    name: resource.map(|(_, name)| name.to_owned()),
                    pattern_type: pattern_type.map_or(PatternFilter::Any, PatternFilter::Only),
                    principal: None,
                    host,
                    operation,
                    permission: Some(self.permission()),
                }));
            }
        }
        Ok(for_user(&filters, &self.user))
    }
}

/// The principals that a filter for a user looks for: the user, and the text as it is. Kafka's
/// tools and earlier builds store `team:bob` as a principal of the type `team`.
fn spellings(text: &str) -> Vec<String> {
    let user = Principal::parse_user(text).ok().map(|user| user.to_string());
    let literal = Some(text.to_owned()).filter(|literal| Some(literal) != user.as_ref());
    user.into_iter().chain(literal).collect()
}

/// Tells the user about stored ACLs that can never apply.
fn warn_of_flaws<'a>(acls: impl IntoIterator<Item = &'a AclBinding>) {
    for acl in acls {
        if let Some(flaw) = acl.flaw() {
            eprintln!("Warning: {acl} never applies: {flaw}");
        }
    }
}

/// Tells the user about the groups and roles whose ACLs do not apply on every broker.
fn warn_of_obstacles(acls: &[AclBinding], listing: &RoleListing) {
    let sound = acls.iter().filter(|acl| acl.flaw().is_none());
    for principal in BTreeSet::from_iter(sound.map(|acl| &acl.entry.principal)) {
        if let Some(cause) = listing.obstacle(principal) {
            eprintln!("Warning: the ACLs of {principal:?} are not in effect: {cause}");
        } else if let Some(warning) = warning_for_role(principal, listing) {
            eprintln!("Warning: {warning}");
        }
    }
    warn_of_avoidable_denials(acls, listing);
}

fn warn_of_avoidable_denials(acls: &[AclBinding], listing: &RoleListing) {
    let denials = acls.iter().filter(|acl| acl.entry.permission == Permission::Deny);
    let warnings = denials.filter_map(|acl| listing.avoidable_denial(&acl.entry.principal));
    BTreeSet::from_iter(warnings).iter().for_each(|warning| eprintln!("Warning: {warning}"));
}

/// What an ACL for a role that exists does not do, although it appears to.
fn warning_for_role(principal: &str, listing: &RoleListing) -> Option<String> {
    if let Some(name) = principal.strip_prefix("User:Role:") {
        return listing.roles.contains_key(name).then(|| namesake_warning(name));
    }
    let Some(name) = principal.strip_prefix("Role:") else {
        return named_like_role(principal, |name| listing.roles.contains_key(name));
    };
    listing.uncounted_groups(name, listing.roles.get(name)?)
}

/// For ACLs that were added for a role while the cluster had none.
pub(super) fn namesake_warning(role: &str) -> String {
    format!(
        "the ACLs of \"User:Role:{role}\" are for a user of that name, not for the role; if the \
         role was meant, add them again for Role:{role}"
    )
}

/// Each of the filters, for each spelling of a user.
fn for_user(filters: &[AclFilter], user: &str) -> Vec<AclFilter> {
    let mut all = Vec::new();
    for principal in spellings(user) {
        let with =
            |filter: &AclFilter| AclFilter { principal: Some(principal.clone()), ..filter.clone() };
        all.extend(filters.iter().map(with));
    }
    all
}

/// Runs `ottla acls`.
pub(crate) async fn run(context: &Context, command: AclsCommand) -> anyhow::Result<()> {
    let output = context.output;
    match command {
        AclsCommand::List { user, resources } => {
            let filters = or_all(resources.named()).into_iter().map(|resource| AclFilter {
                resource_type: resource.map(|(kind, _)| kind),
                name: resource.map(|(_, name)| name.to_owned()),
                pattern_type: PatternFilter::Match,
                ..AclFilter::default()
            });
            let mut filters: Vec<AclFilter> = filters.collect();
            if let Some(user) = &user {
                filters = for_user(&filters, user);
            }
            let admin = context.admin().await?;
            let acls = matching(&admin, &filters).await?;
            warn_of_flaws(&acls);
            let needs_roles =
                |principal: &str| has_members(principal) || principal.starts_with("User:Role:");
            if acls.iter().any(|acl| needs_roles(&acl.entry.principal)) {
                warn_of_obstacles(&acls, &roles(&admin).await?);
            }
            print(output, &acls)
        }
        AclsCommand::Add(rule) => {
            let mut acls = rule.bindings()?;
            let admin = context.admin().await?;
            let is_shared = acls.iter().any(|acl| has_members(&acl.entry.principal));
            let listing = match roles(&admin).await {
                // For a user's ACL, the roles serve only a warning.
                Err(_) if !is_shared => RoleListing::default(),
                listing => listing?,
            };
            if listing.roles.is_empty() {
                acls = acls.into_iter().map(without_roles).collect();
            }
            // All have the same principal.
            let principal = acls.first().map_or("", |acl| acl.entry.principal.as_str());
            if let Some(cause) = obstacle(&admin, principal).await? {
                anyhow::bail!("the ACL would not apply: {cause}");
            }
            if let Some(warning) = lookalike(principal).or(warning_for_role(principal, &listing)) {
                eprintln!("Warning: {warning}");
            }
            warn_of_avoidable_denials(&acls, &listing);
            let own = AclFilter { principal: Some(principal.to_owned()), ..AclFilter::default() };
            let before = admin.describe_acls(&own).await.unwrap_or_default();
            admin.create_acls(&acls).await?;
            print(output, &acls)?;
            let old = acls.iter().filter(|acl| before.contains(acl)).count();
            match (count_of(acls.len() - old, "ACL"), old) {
                _ if old == acls.len() => {
                    output.notice("Nothing was changed: these ACLs exist already")
                }
                (new, 0) => output.remark(format_args!("Added {new}")),
                (new, _) => output.remark(format_args!("Added {new}; {old} existed already")),
            }
        }
        AclsCommand::Remove { rule, yes } => {
            let filters = rule.filters()?;
            let admin = context.admin().await?;
            let found = matching(&admin, &filters).await?;
            anyhow::ensure!(!found.is_empty(), "no ACL matches (\"ottla acls list\" shows all)");
            if !yes {
                found.iter().for_each(|acl| eprintln!("{acl}"));
                confirm(&format!("Remove {}?", count_of(found.len(), "ACL")))?;
            }
            // Exactly those that were confirmed, even if others have been added since.
            let exact: Vec<AclFilter> = found.into_iter().map(AclFilter::from).collect();
            let removed = admin.delete_acls(&exact).await?;
            print(output, &removed)?;
            output.remark(format_args!("Removed {}", count_of(removed.len(), "ACL")))
        }
        AclsCommand::Explain(arguments) => explain::run(context, &arguments).await,
    }
}

fn print(output: Output, acls: &[AclBinding]) -> anyhow::Result<()> {
    let rows = acls.iter().map(|AclBinding { pattern, entry }| {
        [
            entry.principal.as_str(),
            entry.permission.name(),
            entry.operation.name(),
            pattern.resource_type.name(),
            pattern.name.as_str(),
            pattern.pattern_type.name(),
            entry.host.as_str(),
        ]
        .map(Into::into)
    });
    output.rows(["principal", "permission", "operation", "type", "name", "pattern", "host"], rows)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        rule: RuleArguments,
    }

    fn rule(line: &str) -> RuleArguments {
        Line::try_parse_from(["add"].into_iter().chain(line.split(' '))).unwrap().rule
    }

    #[test]
    fn roles_stand_for_the_operations_of_kafkas_tool() {
        let acls = rule("alice --producer --consumer --topic t --group g").bindings().unwrap();
        let short = |acl: &AclBinding| format!("{} {}", acl.entry.operation, acl.pattern.name);
        let acls: Vec<String> = acls.iter().map(short).collect();
        assert_eq!(acls, ["Read t", "Write t", "Create t", "Describe t", "Read g"]);
    }

    #[test]
    fn an_acl_that_could_never_apply_is_refused() {
        for (line, reason) in [
            ("alice --operation write --group g", "has no operation Write"),
            ("alice --operation read --topic orders*", "--prefix"),
            ("alice --operation read --topic t --host db1", "expected an IP address"),
            ("alice --producer --topic t --group g", "grants nothing"),
            ("alice --deny --operation read --topic * --prefix", "no wildcard"),
            ("alice --operation create-tokens --user-principal bob", "User:bob"),
            ("user:alice --operation read --topic t", "User:alice"),
            ("Group:* --deny --operation read --topic t", "User:* is everyone"),
            ("team-* --operation read --topic t", "each user"),
            ("alice --topic t", "name the operations"),
        ] {
            let error = rule(line).bindings().unwrap_err().to_string();
            assert!(error.contains(reason), "{line}: {error}");
        }
    }

    #[test]
    fn removing_a_users_acls_keeps_denials_unless_they_are_named() {
        let denial = rule("alice --deny --operation read --topic t").bindings().unwrap().remove(0);
        let selects = |line| rule(line).filters().unwrap().iter().any(|one| one.matches(&denial));
        assert!(selects("alice --deny") && selects("alice --deny --topic t"));
        assert!(!selects("alice") && !selects("bob --deny"));
        assert!(!selects("alice --deny --topic t --prefix"));
    }

    #[test]
    fn a_filter_finds_the_users_whose_names_resemble_a_group_or_a_role() {
        for name in ["Role:x", "role:x", "group:ops", "Role:a/b"] {
            assert_eq!(spellings(name), [format!("User:{name}"), name.to_owned()]);
        }
        assert_eq!(spellings("Group:ops"), ["Group:ops"]);
    }

    #[test]
    fn a_name_with_a_colon_is_a_user_and_its_old_acls_can_be_removed() {
        let line = "team:bob --deny --operation read --topic t";
        let mut denial = rule(line).bindings().unwrap().remove(0);
        assert_eq!(denial.entry.principal, "User:team:bob");
        let selects =
            |acl: &AclBinding| rule(line).filters().unwrap().iter().any(|f| f.matches(acl));
        assert!(selects(&denial));
        denial.entry.principal = "team:bob".to_owned();
        assert!(selects(&denial));
    }
}
