//! `kafka-acls`: adds, removes and lists ACLs with the flags and the output of Kafka's tool, so
//! that existing scripts work unchanged.

use std::collections::BTreeSet;
use std::io::{self, BufRead, IsTerminal};

use clap::Parser;
use ottla_client::admin::Admin;
use ottla_common::acl::{
    AclBinding, AclEntry, AclFilter, AclOperation, CLUSTER_NAME, HostPattern, PatternFilter,
    PatternType, Permission, ResourcePattern, ResourceType,
};
use ottla_common::principal::{InvalidPrincipal, Principal};
use ottla_operations::acls::matching;

use super::client_options::CommonArguments;
use super::{check_options, print};
use crate::acl_flags::{OperationArguments, Resource, ResourceArguments, or_all};
use crate::output::{misuse, printable, refuse, warn_of};

/// This tool helps to manage acls on kafka.
#[derive(Debug, Parser)]
#[command(name = "kafka-acls", version)]
pub(crate) struct Acls {
    #[command(flatten)]
    common: CommonArguments,
    /// Add ACLs.
    #[arg(long)]
    add: bool,
    /// Remove ACLs.
    #[arg(long)]
    remove: bool,
    /// List the ACLs of the given resources, or all.
    #[arg(long)]
    list: bool,
    #[command(flatten)]
    resources: ResourceArguments,
    /// literal or prefixed; with --list and --remove also any (either type) or match (all patterns
    /// that cover the resource).
    #[arg(long, default_value = "literal", value_parser = pattern_filter)]
    resource_pattern_type: PatternFilter,
    #[command(flatten)]
    operations: OperationArguments,
    /// With --producer, adds IdempotentWrite on the cluster.
    #[arg(long, requires = "producer")]
    idempotent: bool,
    /// A principal to allow, as principalType:name.
    #[arg(long, value_parser = typed_principal)]
    allow_principal: Vec<Principal>,
    /// A principal to deny, as principalType:name.
    #[arg(long, value_parser = typed_principal, conflicts_with_all = ["producer", "consumer"])]
    deny_principal: Vec<Principal>,
    /// A host from which the allowed principals have access; all by default.
    #[arg(long, requires = "allow_principal")]
    allow_host: Vec<String>,
    /// A host from which the denied principals have no access; all by default.
    #[arg(long, requires = "deny_principal")]
    deny_host: Vec<String>,
    /// List the ACLs of this principal, as principalType:name.
    #[arg(long, value_parser = typed_principal)]
    principal: Vec<Principal>,
    /// Do not ask for confirmation.
    #[arg(long)]
    force: bool,
    /// Many guides write `--cluster kafka-cluster`; Kafka's tool ignores the word.
    #[arg(hide = true, requires = "cluster", value_parser = [CLUSTER_NAME])]
    cluster_name: Option<String>,
}

pub(crate) fn typed_principal(text: &str) -> Result<Principal, InvalidPrincipal> {
    text.trim().parse()
}

fn pattern_filter(text: &str) -> Result<PatternFilter, String> {
    match text.to_ascii_lowercase().as_str() {
        "any" => Ok(PatternFilter::Any),
        "match" => Ok(PatternFilter::Match),
        name => (name.parse().map(PatternFilter::Only))
            .map_err(|_| "expected any, match, literal or prefixed".to_owned()),
    }
}

/// The ACLs that the flags name for one resource.
struct Change {
    resource: AclFilter,
    /// Empty if no principal is named: --remove then deletes all ACLs of the resource.
    entries: Vec<AclEntry>,
}

impl Acls {
    fn action(&self) -> anyhow::Result<&'static str> {
        let action = match (self.add, self.remove, self.list) {
            (true, false, false) => "add",
            (false, true, false) => "remove",
            (false, false, true) => "list",
            _ => {
                return Err(misuse(
                    "Command must include exactly one action: --list, --add, --remove.",
                ));
            }
        };
        let changes: &[&str] = &["add", "remove"];
        check_options(
            action,
            &[
                ("producer", self.operations.producer, changes),
                ("consumer", self.operations.consumer, changes),
                ("allow-principal", !self.allow_principal.is_empty(), changes),
                ("deny-principal", !self.deny_principal.is_empty(), changes),
                ("principal", !self.principal.is_empty(), &["list"]),
            ],
        )?;
        let has_operation = !self.operations.operation.is_empty();
        warn_of("--operation", self.list && has_operation, "--list shows all operations");
        let has_pattern = self.resource_pattern_type != PatternFilter::Only(PatternType::Literal);
        let is_unused = self.list && has_pattern && self.resources.named().is_empty();
        warn_of("--resource-pattern-type", is_unused, "without a resource, --list shows all");
        let has_principal = !self.allow_principal.is_empty() || !self.deny_principal.is_empty();
        refuse(
            "--operation, --producer or --consumer",
            self.remove && !self.operations.is_empty() && !has_principal,
            "without --allow-principal or --deny-principal, all ACLs of the resource would go",
        )?;
        Ok(action)
    }

    fn filter(&self, resource: Resource<'_>) -> AclFilter {
        let (resource_type, name) = resource;
        let pattern_type = match resource_type {
            ResourceType::Cluster => PatternFilter::Only(PatternType::Literal),
            _ => self.resource_pattern_type,
        };
        let (resource_type, name) = (Some(resource_type), Some(name.trim().to_owned()));
        AclFilter { resource_type, name, pattern_type, ..AclFilter::default() }
    }

    /// Why Kafka's tool changes no ACL of such a resource, although a flag names it.
    fn reason_to_skip(&self, resource_type: ResourceType) -> Option<&'static str> {
        let is_literal = self.resource_pattern_type == PatternFilter::Only(PatternType::Literal);
        if resource_type == ResourceType::Cluster && !is_literal {
            return Some("--cluster needs the pattern type literal");
        }
        let has_role = self.operations.producer || self.operations.consumer;
        let is_unused = has_role && self.operations.of_roles(resource_type).is_empty();
        is_unused.then_some("the role needs no permission on it")
    }

    fn changes(&self) -> anyhow::Result<Vec<Change>> {
        let mut changes = Vec::new();
        for resource in self.resources.named() {
            if let Some(reason) = self.reason_to_skip(resource.0) {
                eprintln!("Warning: the resource of type {} is left out: {reason}", resource.0);
                continue;
            }
            // `or_all` turns an empty list into one `None`: naming no operation means `All`.
            let operations = or_all(self.operations.on(resource.0)?).into_iter();
            let operations: Vec<_> =
                operations.map(|one| one.unwrap_or(AclOperation::All)).collect();
            changes.push(self.change(resource, &operations));
        }
        if self.idempotent {
            let cluster = (ResourceType::Cluster, CLUSTER_NAME);
            changes.push(self.change(cluster, &[AclOperation::IdempotentWrite]));
        }
        if changes.is_empty() {
            return Err(misuse(
                "You must provide at least one resource: --topic <topic> or --cluster or --group \
                 <group> or --delegation-token <Delegation Token ID>",
            ));
        }
        Ok(changes)
    }

    fn change(&self, resource: Resource<'_>, operations: &[AclOperation]) -> Change {
        let mut entries = Vec::new();
        for (permission, principals, hosts) in [
            (Permission::Allow, &self.allow_principal, &self.allow_host),
            (Permission::Deny, &self.deny_principal, &self.deny_host),
        ] {
            for (principal, host) in principals
                .iter()
                .flat_map(|principal| or_all(hosts).into_iter().map(move |host| (principal, host)))
            {
                entries.extend(operations.iter().map(|&operation| AclEntry {
                    principal: principal.to_string(),
                    host: host.map_or_else(HostPattern::any, |host| HostPattern::new(host.trim())),
                    operation,
                    permission,
                }));
            }
        }
        Change { resource: self.filter(resource), entries }
    }

    async fn admin(&self) -> anyhow::Result<Admin> {
        Ok(Admin::new(self.common.cluster().await?))
    }
}

pub(crate) async fn run(flags: &Acls) -> anyhow::Result<()> {
    match flags.action()? {
        "add" => add(flags).await,
        "remove" => remove(flags).await,
        _ => list(flags).await,
    }
}

async fn add(flags: &Acls) -> anyhow::Result<()> {
    let mut acls = BTreeSet::new();
    for Change { resource, entries } in flags.changes()? {
        let (Some(resource_type), Some(name), PatternFilter::Only(pattern_type)) =
            (resource.resource_type, resource.name, resource.pattern_type)
        else {
            return Err(misuse(format!(
                "A '--resource-pattern-type' value of '{}' is not valid when adding acls.",
                pattern_name(resource.pattern_type)
            )));
        };
        let pattern = ResourcePattern { resource_type, pattern_type, name };
        acls.extend(
            entries.into_iter().map(|entry| AclBinding { pattern: pattern.clone(), entry }),
        );
    }
    if acls.is_empty() {
        return Err(misuse(
            "You must specify one of: --allow-principal, --deny-principal when trying to add ACLs.",
        ));
    }
    for acl in &acls {
        match (acl.flaw(), acl.entry.permission) {
            (Some(flaw), Permission::Deny) => {
                return Err(misuse(format!("{acl} would never apply: {flaw}")));
            }
            // Kafka's tool adds it, and a script that relies on that grants nothing by mistake.
            (Some(flaw), Permission::Allow) => eprintln!("Warning: {acl} never applies: {flaw}"),
            (None, _) => {}
        }
    }
    let admin = flags.admin().await?;
    let exact: Vec<AclFilter> = acls.iter().cloned().map(AclFilter::from).collect();
    for existing in matching(&admin, &exact).await? {
        let (pattern, entry) = (pattern_text(&existing.pattern), entry_lines([&existing.entry]));
        print(format_args!("Acl (pattern={pattern}, entry={}) already exists.", entry.trim()))?;
        acls.remove(&existing);
    }
    let acls: Vec<AclBinding> = acls.into_iter().collect();
    for of_one in acls.chunk_by(|one, next| one.pattern == next.pattern) {
        let entries = entry_lines(of_one.iter().map(|acl| &acl.entry));
        let pattern = pattern_text(&of_one[0].pattern);
        print(format_args!("Adding ACLs for resource `{pattern}`: \n {entries}\n"))?;
        admin.create_acls(of_one).await?;
    }
    Ok(())
}

async fn remove(flags: &Acls) -> anyhow::Result<()> {
    let changes = flags.changes()?;
    let admin = flags.admin().await?;
    for Change { resource, entries } in changes {
        let text = resource_text(&resource);
        let question = match entries.is_empty() {
            true => format!("delete all ACLs for resource filter `{text}`"),
            false => {
                format!(
                    "remove ACLs: \n {} \n from resource filter `{text}`",
                    entry_lines(&entries)
                )
            }
        };
        if !flags.force && !is_confirmed(&question)? {
            continue;
        }
        let filters = or_all(entries).into_iter().map(|entry| match entry {
            Some(entry) => AclFilter {
                host: Some(entry.host.as_str().to_owned()),
                principal: Some(entry.principal),
                operation: Some(entry.operation),
                permission: Some(entry.permission),
                ..resource.clone()
            },
            None => resource.clone(),
        });
        admin.delete_acls(&filters.collect::<Vec<_>>()).await?;
    }
    Ok(())
}

fn is_confirmed(action: &str) -> anyhow::Result<bool> {
    if !io::stdin().is_terminal() {
        return Err(misuse("cannot ask for confirmation without a terminal; confirm with --force"));
    }
    print(format_args!("Are you sure you want to {action}? (y/n)"))?;
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer)?;
    Ok(answer.trim().eq_ignore_ascii_case("y"))
}

async fn list(flags: &Acls) -> anyhow::Result<()> {
    let filters = or_all(flags.resources.named()).into_iter();
    let filters = filters.map(|named| named.map(|named| flags.filter(named)).unwrap_or_default());
    let all = matching(&flags.admin().await?, &filters.collect::<Vec<_>>()).await?;
    for principal in or_all(flags.principal.iter().map(ToString::to_string)) {
        let mut acls = all.clone();
        if let Some(principal) = principal {
            print(format_args!("ACLs for principal `{}`", printable(&principal)))?;
            acls.retain(|acl| acl.entry.principal == principal);
        }
        for of_one in acls.chunk_by(|one, next| one.pattern == next.pattern) {
            let entries = entry_lines(of_one.iter().map(|acl| &acl.entry));
            let pattern = pattern_text(&of_one[0].pattern);
            print(format_args!("Current ACLs for resource `{pattern}`:\n{entries}\n"))?;
        }
    }
    Ok(())
}

fn pattern_name(filter: PatternFilter) -> String {
    match filter {
        PatternFilter::Any => "ANY".to_owned(),
        PatternFilter::Match => "MATCH".to_owned(),
        PatternFilter::Only(pattern_type) => pattern_type.constant_name(),
    }
}

fn pattern_text(pattern: &ResourcePattern) -> String {
    resource_text(&AclFilter {
        resource_type: Some(pattern.resource_type),
        name: Some(pattern.name.clone()),
        pattern_type: PatternFilter::Only(pattern.pattern_type),
        ..AclFilter::default()
    })
}

fn resource_text(filter: &AclFilter) -> String {
    format!(
        "ResourcePattern(resourceType={}, name={}, patternType={})",
        filter.resource_type.map_or("ANY".to_owned(), ResourceType::constant_name),
        printable(filter.name.as_deref().unwrap_or("<any>")),
        pattern_name(filter.pattern_type)
    )
}

fn entry_lines<'a>(entries: impl IntoIterator<Item = &'a AclEntry>) -> String {
    let lines = entries.into_iter().map(|entry| {
        format!(
            "\t(principal={}, host={}, operation={}, permissionType={})",
            printable(&entry.principal),
            printable(entry.host.as_str()),
            entry.operation.constant_name(),
            entry.permission.constant_name()
        )
    });
    lines.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The types of the resources whose ACLs these flags add.
    fn changed(flags: &str) -> Vec<ResourceType> {
        let line =
            format!("kafka-acls --bootstrap-server h:1 --add --allow-principal User:a {flags}");
        let changes = Acls::try_parse_from(line.split(' ')).unwrap().changes().unwrap();
        changes.iter().filter_map(|change| change.resource.resource_type).collect()
    }

    #[test]
    fn resources_count_as_in_kafkas_tool() {
        use ResourceType::{Cluster, Topic};
        assert_eq!(changed("--topic t --cluster"), [Topic, Cluster]);
        assert_eq!(changed("--topic t --cluster --resource-pattern-type prefixed"), [Topic]);
        assert_eq!(changed("--cluster kafka-cluster --operation Create"), [Cluster]);
        assert_eq!(changed("--producer --topic t --group g --cluster"), [Topic]);
    }
}
