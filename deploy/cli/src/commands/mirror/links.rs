//! `ottla mirror create`, `reverse`, `alter`, `pause`, `resume` and `delete`.

use std::time::Duration;

use clap::Args;
use ottla_cli_records::waiting::announced;
use ottla_client::admin::Admin;
use ottla_common::mirror::LinkSettings;
use ottla_common::mirror::comparison::Aspect;
use ottla_common::mirror::requests::{LinkChange, MirrorReply, MirrorRequest};
use ottla_common::quantities::count_of;
use ottla_operations::mirror::{LinkComparison, NextStep, Progress};
use serde_json::json;

use super::check::settled;
use super::report::{advise_to_watch, link, print_step, some_of, warn_of};
use super::settings::SettingArguments;
use super::source::StoredSourceArguments;
use crate::context::Context;
use crate::output::{confirm, misuse};

/// How long `delete` waits for a source that does not answer. It has often been stopped by then.
const DELETE_PATIENCE: Duration = Duration::from_secs(3);

/// Flags of `ottla mirror create`.
#[derive(Args, Debug)]
pub(crate) struct CreateMirrorArguments {
    /// A name for the mirror.
    mirror: String,
    /// Of the copies [default: as at the source, but at most the number of brokers]
    #[arg(short, long, value_name = "COUNT", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    #[command(flatten)]
    source: StoredSourceArguments,
    #[command(flatten)]
    settings: SettingArguments,
}

/// Flags of `ottla mirror reverse`.
#[derive(Args, Debug)]
pub(crate) struct ReverseMirrorArguments {
    /// Do not ask before records that the other cluster lacks are moved to the trash.
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    link: CreateMirrorArguments,
}

/// Flags of `ottla mirror alter`.
#[derive(Args, Debug)]
pub(crate) struct AlterMirrorArguments {
    /// The mirror. Settings without a flag stay; patterns and properties replace the earlier ones.
    mirror: String,
    /// Do not ask before a standby gives up the records that the source has deleted.
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    source: StoredSourceArguments,
    #[command(flatten)]
    settings: SettingArguments,
}

impl CreateMirrorArguments {
    fn settings(&self, context: &Context) -> anyhow::Result<LinkSettings> {
        let source = self.source.read(context)?;
        let missing = || misuse("name the brokers of the source with --from HOST:PORT");
        Ok(LinkSettings {
            bootstrap: source.bootstrap.ok_or_else(missing)?,
            properties: source.properties.unwrap_or_default(),
            replication_factor: self.replication_factor,
            ..self.settings.settings()?
        })
    }
}

async fn connect_source(admin: &Admin, request: &MirrorRequest) -> anyhow::Result<MirrorReply> {
    let subject = || "the brokers to reach the source".to_owned();
    Ok(announced(subject, admin.change_mirror(request)).await?)
}

pub(super) async fn create(
    context: &Context,
    arguments: &CreateMirrorArguments,
) -> anyhow::Result<()> {
    let (name, settings) = (&arguments.mirror, arguments.settings(context)?);
    let source = settings.bootstrap.join(",");
    let request = MirrorRequest::Create { name: name.clone(), settings, reverse: false };
    connect_source(&context.admin().await?, &request).await?;
    let message = format_args!("Created mirror {name}; the brokers now copy from {source}");
    context.output.done(json!({ "mirror": name, "source": source }), message)?;
    advise_to_watch(context, name)
}

pub(super) async fn reverse(
    context: &Context,
    arguments: &ReverseMirrorArguments,
) -> anyhow::Result<()> {
    let (name, settings) = (&arguments.link.mirror, arguments.link.settings(context)?);
    let (admin, output) = (context.admin().await?, context.output);
    let (source, here) = (settings.bootstrap.join(","), context.bootstrap_servers.join(","));
    if !arguments.yes {
        let older = match settings.is_standby {
            true => "",
            false => " Old records that it has deleted are deleted for good; --standby keeps them.",
        };
        let acls = match settings.copies_acls {
            true => " ACLs on these topics that it lacks are removed.",
            false => "",
        };
        confirm(&format!(
            "The topics of {here} that {source} has taken over become mirrors of it. Their last \
             records that it lacks move to the trash.{older}{acls} Continue?"
        ))?;
    }
    let request = MirrorRequest::Create { name: name.clone(), settings, reverse: true };
    let topics = connect_source(&admin, &request).await?.topics;
    if output.json {
        return output.done(json!({ "mirror": name, "topics": topics }), "");
    }
    let (count, names) = (count_of(topics.len(), "topic"), some_of(&topics));
    output.line(format_args!("Created mirror {name}, and reversed {count}: {names}"))?;
    let text = "See which records were cut off, and watch it catch up.";
    print_step(context, &NextStep { text, command: format!("mirror status {name} --partitions") })
}

pub(super) async fn alter(
    context: &Context,
    arguments: &AlterMirrorArguments,
) -> anyhow::Result<()> {
    let (name, source) = (&arguments.mirror, arguments.source.read(context)?);
    let admin = context.admin().await?;
    let settings = link(&admin, name, false).await?.settings;
    let change = LinkChange {
        bootstrap: source.bootstrap,
        properties: source.properties,
        ..arguments.settings.change(&settings)?
    };
    if change == LinkChange::default() {
        return Err(misuse("name a setting to change, such as --throttle 50MB"));
    }
    if settings.is_standby && change.is_standby == Some(false) {
        eprintln!(
            "Warning: the copies will lose all records that the source has deleted; --forwarding \
             on alone lets a standby take writes"
        );
        if !arguments.yes {
            confirm("End the standby?")?;
        }
    }
    let has_patterns = change.topics.is_some();
    let mut after = settings.clone();
    change.apply(&mut after);
    // The brokers do not show the credentials.
    let is_same = after == settings && change.properties.is_none();
    connect_source(&admin, &MirrorRequest::Alter { name: name.clone(), change }).await?;
    let result = json!({ "mirror": name });
    if is_same {
        let message = format_args!("Nothing was changed: mirror {name} has these settings already");
        return context.output.unchanged(result, message);
    }
    let note = if has_patterns { "; topics that it copies already stay in it" } else { "" };
    context.output.done(result, format_args!("Changed mirror {name}{note}"))?;
    advise_to_watch(context, name)
}

async fn is_paused(admin: &Admin, name: &str) -> Option<bool> {
    let links = admin.list_mirrors().await.ok()?;
    Some(links.iter().find(|link| link.name == name)?.is_paused)
}

pub(super) async fn pause(context: &Context, name: &str) -> anyhow::Result<()> {
    let admin = context.admin().await?;
    let was_paused = is_paused(&admin, name).await;
    admin.change_mirror(&MirrorRequest::Pause { name: name.to_owned() }).await?;
    let message = match was_paused {
        Some(true) => format!("Nothing was changed: mirror {name} is paused already"),
        _ => format!("Paused mirror {name}"),
    };
    context.output.outcome(was_paused.map(|was| !was), json!({ "mirror": name }), message)?;
    let text = "Continue before the source deletes records that are not copied yet.";
    print_step(context, &NextStep { text, command: format!("mirror resume {name}") })
}

pub(super) async fn resume(context: &Context, name: &str) -> anyhow::Result<()> {
    let admin = context.admin().await?;
    let was_paused = is_paused(&admin, name).await;
    admin.change_mirror(&MirrorRequest::Resume { name: name.to_owned() }).await?;
    let message = match was_paused {
        Some(false) => format!("Mirror {name} was not paused; any stopped partitions try again"),
        _ => format!("Resumed mirror {name}"),
    };
    context.output.outcome(was_paused, json!({ "mirror": name }), message)?;
    advise_to_watch(context, name)
}

pub(super) async fn delete(
    context: &Context,
    name: &str,
    is_confirmed: bool,
) -> anyhow::Result<()> {
    let admin = context.admin().await?;
    let mut link = link(&admin, name, false).await?;
    let is_open = !link.topics.is_empty() && link.topics.iter().all(|it| it.state.is_open());
    if is_open && !is_confirmed {
        link = settled(&admin, name, DELETE_PATIENCE, &|it| it.mismatches.iter().collect()).await?;
    }
    let (progress, comparison) = (Progress::of_link(&link), LinkComparison::of(&link));
    let readers = link.groups.iter().filter(|group| group.has_members_at_source);
    let readers = some_of(readers.map(|group| &group.name));
    // Brokers of an earlier version show only their problems and the missing offsets.
    let differs = comparison.mismatches.iter().any(|it| it.aspect != Aspect::Link || it.is_passing)
        || progress.missing > 0
        || !link.problems.is_empty();
    if is_open && (differs || !readers.is_empty()) {
        warn_of(&Vec::from_iter(&comparison.mismatches));
        if progress.missing > 0 {
            let missing = count_of(progress.missing, "offset");
            eprintln!("Warning: the source has {missing} that the open topics lack");
        }
        if !readers.is_empty() {
            eprintln!(
                "Warning: offsets will no longer be copied for groups at the source: {readers}"
            );
        }
        if !is_confirmed {
            confirm("Delete the mirror?")?;
        }
    }
    admin.change_mirror(&MirrorRequest::Delete { name: name.to_owned() }).await?;
    let message = format_args!("Deleted mirror {name}; its topics stay as ordinary ones");
    context.output.done(json!({ "mirror": name }), message)
}
