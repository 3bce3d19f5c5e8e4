//! `ottla apply`: compares a file with a cluster, prints the differences and makes the changes.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::Args;
use ottla_client::admin::{Admin, ConfigChange};
use ottla_common::acl::Permission;
use ottla_common::kafka_client::ClientError;
use ottla_common::quantities::count_of;
use ottla_operations::OperationError;
use ottla_operations::acls::{lookalike, named_like_role};
use ottla_operations::size_limit::RETENTION_BYTES;
use ottla_protocol::ErrorCode::TopicAlreadyExists;
use serde_json::json;

use crate::config_warnings;
use crate::context::Context;
use crate::files;
use crate::output::{Color, Output, misuse, paint, printable};
use crate::size_limit::print_size_limit;
use crate::spec::changes::{Action, Change, Changes, Setting};
use crate::spec::{Mistake, Spec, cluster, parse};

/// How many of the topics that the file lacks are named.
const NAMED_MAX: usize = 5;

#[derive(Args, Debug)]
pub(crate) struct ApplyArguments {
    /// A YAML file as "ottla export" writes it, or - for standard input.
    file: PathBuf,
    /// Print the differences and let the cluster check them, but change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Also remove what the file lacks: configs of the topics, brokers and groups that it names,
    /// and roles, ACLs and quotas if it has these sections. Topics are never deleted.
    #[arg(long)]
    prune: bool,
}

pub(crate) async fn run(context: &Context, arguments: &ApplyArguments) -> anyhow::Result<()> {
    let text = files::text_or_stdin(&arguments.file)?;
    let name = match arguments.file == Path::new("-") {
        true => "standard input".to_owned(),
        false => arguments.file.display().to_string(),
    };
    let placed = |Mistake { line, cause }: &Mistake| match line {
        0 => format!("{name}: {}", printable(cause)),
        _ => format!("{name}:{line}: {}", printable(cause)),
    };
    let file = parse::spec(&text).map_err(|mistake| misuse(placed(&mistake)))?;
    let (output, admin) = (context.output, context.admin().await?);
    let has = cluster::read(&admin, Some(&file)).await?;
    let file = file.read_for(&has);
    let mut changes = Changes::between(&file, &has, arguments.prune);
    for warning in warnings(&changes, &file, &has) {
        eprintln!("Warning: {warning}");
    }
    check(&admin, &mut changes).await?;
    if !changes.mistakes.is_empty() {
        changes.mistakes.iter().for_each(|mistake| eprintln!("{}", placed(mistake)));
        anyhow::bail!("nothing was changed: {}", count_of(changes.mistakes.len(), "mistake"));
    }
    // A reader that has left, such as `head`, must not end the command before its work is done.
    let printed = print(output, &changes.list);
    let count = count_of(changes.list.len(), "change");
    if !arguments.dry_run {
        const AGAIN: &str = "the changes before it were made, and a second run makes the rest";
        for together in changes.list.chunk_by(Change::shares_request) {
            let Err(error) = cluster::make(&admin, together).await else { continue };
            let [first, others @ ..] = together else { continue };
            let Mistake { line, cause } = first.refusal(error.to_string());
            let more = if others.is_empty() { "" } else { ", or an ACL that follows" };
            let cause = format!("cannot {} {}{more}: {cause}", first.verb(), first.subject());
            anyhow::bail!("{} ({AGAIN})", placed(&Mistake { line, cause }));
        }
    }
    printed?;
    print_notes(&changes, arguments.dry_run);
    if !arguments.dry_run {
        // After all changes, since one may make another effective.
        for change in &changes.list {
            warn_of_ineffective(&admin, change).await;
        }
        let limited: Vec<&str> = changes.list.iter().filter_map(limited_topic).collect();
        print_size_limit(&admin, &limited, None).await;
    }
    match (changes.list.is_empty(), arguments.dry_run) {
        (true, _) => output.notice("No changes: the cluster has what the file says"),
        (false, true) => output.notice(format_args!("Would make {count}; nothing was changed")),
        (false, false) => output.remark(format_args!("Made {count}")),
    }
}

async fn warn_of_ineffective(admin: &Admin, change: &Change) {
    match &change.action {
        Action::CreateTopic(topic) => {
            let configs = Vec::from_iter(topic.configs.clone());
            config_warnings::after_creation(admin, &topic.name, &configs).await;
        }
        Action::AlterConfigs(resource) => {
            let made = change.settings.iter().map(|Setting { key, new, .. }| match new {
                Some(value) => ConfigChange::set(key, value),
                None => ConfigChange::delete(key),
            });
            config_warnings::after_change(admin, resource, &Vec::from_iter(made)).await;
        }
        _ => {}
    }
}

/// The topic whose `retention.bytes` a change sets.
fn limited_topic(change: &Change) -> Option<&str> {
    match &change.action {
        Action::CreateTopic(topic) if topic.configs.contains_key(RETENTION_BYTES) => {
            Some(&topic.name)
        }
        Action::AlterConfigs(resource)
            if change.settings.iter().any(|setting| setting.key == RETENTION_BYTES) =>
        {
            Some(&resource.name)
        }
        _ => None,
    }
}

/// Names the new users that were probably meant otherwise, the roles whose groups do not count, and
/// the new denials that users can avoid.
fn warnings(changes: &Changes, file: &Spec, cluster: &Spec) -> BTreeSet<String> {
    let mut warnings = BTreeSet::new();
    let mut warn_of_groups = |name: &str| {
        let role = file.role(name).or(cluster.role(name));
        let listing = cluster.listing.as_ref();
        warnings.extend(role.zip(listing).and_then(|(role, it)| it.uncounted_groups(name, role)));
    };
    let mut principals = Vec::new();
    for change in &changes.list {
        match &change.action {
            Action::AddAcl(acl) => {
                principals.push(&acl.entry.principal);
                acl.entry.principal.strip_prefix("Role:").into_iter().for_each(&mut warn_of_groups);
            }
            Action::ChangeRole { name, change } if !change.new_members().is_empty() => {
                principals.extend(change.new_members());
                warn_of_groups(name);
            }
            _ => {}
        }
    }
    warnings.extend(principals.into_iter().filter_map(|principal| lookalike(principal)));
    warnings.extend(changes.list.iter().filter_map(|change| {
        let Action::AddAcl(acl) = &change.action else { return None };
        named_like_role(&acl.entry.principal, |name| {
            file.role(name).or(cluster.role(name)).is_some()
        })
    }));
    warnings.extend(changes.list.iter().filter_map(|change| {
        let Action::AddAcl(acl) = &change.action else { return None };
        let listing =
            cluster.listing.as_ref().filter(|_| acl.entry.permission == Permission::Deny)?;
        let role = |name: &str| file.role(name).or(cluster.role(name));
        listing.support.avoidable_denial(&acl.entry.principal, role)
    }));
    warnings
}

/// Adds what the cluster would refuse to the mistakes, so that a bad file changes nothing.
async fn check(admin: &Admin, changes: &mut Changes) -> Result<(), ClientError> {
    for change in &changes.list {
        match cluster::check(admin, change).await {
            Ok(()) => {}
            Err(OperationError::Client(error)) if error.code().is_none() => return Err(error),
            Err(OperationError::Client(error)) if error.code() == Some(TopicAlreadyExists) => {
                let cause =
                    format!("{} exists, but this user may not describe it", change.subject());
                changes.mistakes.push(Mistake { line: change.line, cause });
            }
            Err(error) => changes.mistakes.push(change.refusal(error.to_string())),
        }
    }
    changes.mistakes.sort();
    changes.mistakes.dedup();
    Ok(())
}

fn print(output: Output, changes: &[Change]) -> anyhow::Result<()> {
    let line = |indent: &str, text: &str| {
        let color = match text.chars().next() {
            Some('+') => Color::Green,
            Some('-') => Color::Red,
            _ => Color::Yellow,
        };
        output.line(format_args!("{indent}{}", paint(color, printable(text))))
    };
    let mut previous = String::new();
    for change in changes {
        let (verb, subject) = (change.verb(), change.subject());
        if output.json {
            let object = |it: &Setting| json!({ "key": it.key, "old": it.old, "new": it.new });
            let settings: Vec<_> = change.settings.iter().map(object).collect();
            output.value(&json!({ "action": verb, "subject": subject, "settings": settings }))?;
            continue;
        }
        let sign = match verb {
            "create" => '+',
            "remove" => '-',
            _ => '~',
        };
        if subject != previous {
            line("", &format!("{sign} {subject}"))?;
        }
        change.settings.iter().try_for_each(|setting| line("    ", &setting.text()))?;
        previous = subject;
    }
    Ok(())
}

fn print_notes(changes: &Changes, is_dry_run: bool) {
    let Changes { list, not_pruned, other_topics, .. } = changes;
    if !other_topics.is_empty() {
        let names = other_topics[..other_topics.len().min(NAMED_MAX)].join(", ");
        let more = if other_topics.len() > NAMED_MAX { ", …" } else { "" };
        let topics = count_of(other_topics.len(), "topic");
        eprintln!("Note: kept {topics} that the file lacks: {}{more}", printable(&names));
    }
    if *not_pruned > 0 {
        let kept = count_of(*not_pruned, "setting");
        eprintln!("Note: kept {kept} that the file lacks; --prune --dry-run shows them");
    }
    let moves = |change: &Change| matches!(change.action, Action::SetReplicationFactor { .. });
    if !is_dry_run && list.iter().any(moves) {
        eprintln!("Note: replicas move in the background; \"ottla cluster status\" counts them");
    }
}
