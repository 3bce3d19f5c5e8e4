//! `ottla schemas`: reads and changes the cluster's schema registry, or any other.

mod diff;
mod file;
mod import;

use anyhow::bail;
use clap::{Args, Subcommand};
use ottla_cli_records::registry::RegistryArguments;
use ottla_operations::registry::{Compatibility, RegistryClient, Schema, SchemaVersion};
use serde_json::{Value, json};

use crate::context::Context;
use crate::output::{Output, confirm, printable};
use file::SchemaFile;

#[derive(Args, Debug)]
pub(crate) struct SchemasArguments {
    #[command(subcommand)]
    command: SchemasCommand,
    #[command(flatten)]
    registry: RegistryArguments,
}

#[derive(Debug, Subcommand)]
enum SchemasCommand {
    /// List the subjects with their latest versions, or the versions of one subject.
    List {
        /// The subject, usually TOPIC-value or TOPIC-key.
        subject: Option<String>,
        /// List what is soft-deleted instead.
        #[arg(long)]
        deleted: bool,
    },
    /// Print a schema.
    Get {
        /// The subject, usually TOPIC-value or TOPIC-key.
        #[arg(required_unless_present = "id")]
        subject: Option<String>,
        /// The version [default: the latest]
        #[arg(short, long, value_parser = version_number())]
        version: Option<i32>,
        /// The schema with this ID, which records carry.
        #[arg(long, conflicts_with_all = ["subject", "version"])]
        id: Option<i32>,
    },
    /// Add a schema to a subject as its next version.
    Register {
        #[command(flatten)]
        file: SchemaFile,
        /// Store the schema in a normal form, so that its order and spelling make no new version.
        #[arg(long)]
        normalize: bool,
    },
    /// Check whether a schema is compatible with a subject; the exit code is 1 if not.
    Check(SchemaFile),
    /// Delete a subject or one version. Records that have the schema stay readable.
    Delete(DeleteArguments),
    /// Show what has changed between two versions, or what a file would change.
    Diff(diff::DiffArguments),
    /// Show or set the compatibility level of a subject, or the default one.
    Compatibility {
        /// The subject [default: all that have no level of their own]
        subject: Option<String>,
        /// BACKWARD, FORWARD, FULL, one of them with _TRANSITIVE, or NONE.
        #[arg(long, value_name = "LEVEL")]
        set: Option<String>,
    },
    /// Copy another registry into this one, with its IDs, versions and compatibility levels.
    Import(import::ImportArguments),
}

#[derive(Args, Debug)]
struct DeleteArguments {
    /// The subject.
    subject: String,
    /// Only this version.
    #[arg(short, long, value_parser = version_number())]
    version: Option<i32>,
    /// Delete it permanently. Records with this schema can no longer be decoded, unless another
    /// subject has the same schema ID.
    #[arg(long)]
    permanent: bool,
    /// Do not ask for confirmation. Only --permanent asks.
    #[arg(short, long)]
    yes: bool,
}

fn version_number() -> clap::builder::RangedI64ValueParser<i32> {
    clap::value_parser!(i32).range(1..)
}

/// Runs `ottla schemas`.
pub(crate) async fn run(context: &Context, arguments: SchemasArguments) -> anyhow::Result<()> {
    let (output, registry) = (context.output, &arguments.registry.require(context, None).await?);
    match arguments.command {
        SchemasCommand::List { subject, deleted } => list(output, registry, subject, deleted).await,
        SchemasCommand::Get { id: Some(id), .. } => {
            print(output, &registry.schema(id).await?, json!({ "id": id }))
        }
        SchemasCommand::Get { subject, version, .. } => {
            let found = registry.version(&subject.unwrap_or_default(), version).await?;
            print(output, &found.schema, names(&found))
        }
        SchemasCommand::Register { file, normalize } => {
            register(output, registry, &file, normalize).await
        }
        SchemasCommand::Check(file) => check(output, registry, &file).await,
        SchemasCommand::Delete(arguments) => delete(output, registry, &arguments).await,
        SchemasCommand::Diff(arguments) => diff::run(output, registry, &arguments).await,
        SchemasCommand::Compatibility { subject, set } => {
            if let Some(level) = set {
                set_compatibility(registry, subject.as_deref(), &level).await?;
            }
            let level = registry.compatibility(subject.as_deref()).await?;
            match output.json {
                true => output.value(&json!({ "subject": subject, "compatibility": level })),
                false => output.line(printable(&level)),
            }
        }
        SchemasCommand::Import(arguments) => import::run(output, registry, &arguments).await,
    }
}

async fn set_compatibility(
    registry: &RegistryClient,
    subject: Option<&str>,
    level: &str,
) -> anyhow::Result<()> {
    let before = registry.compatibility(subject).await;
    registry.set_compatibility(subject, level).await?;
    if before.is_ok_and(|before| before.eq_ignore_ascii_case(level)) {
        eprintln!("Note: this level was in effect already");
    }
    if let Some(subject) = subject
        && registry.versions(subject, false).await.is_err_and(|error| error.is_not_found())
    {
        eprintln!("Note: subject {} has no versions yet", printable(subject));
    }
    Ok(())
}

async fn list(
    output: Output,
    registry: &RegistryClient,
    subject: Option<String>,
    deleted: bool,
) -> anyhow::Result<()> {
    let (mut found, subjects) = match subject {
        Some(subject) => (Vec::new(), vec![subject]),
        None if deleted => (Vec::new(), registry.subjects(true).await?),
        None => (registry.latest_versions().await?, Vec::new()),
    };
    for subject in subjects {
        let mut numbers = registry.versions(&subject, deleted).await?;
        if deleted {
            let live = match registry.versions(&subject, false).await {
                Err(error) if error.is_not_found() => Vec::new(),
                live => live?,
            };
            numbers.retain(|number| !live.contains(number));
        }
        for number in numbers {
            found.push(registry.version(&subject, Some(number)).await?);
        }
    }
    let rows = found.into_iter().map(|SchemaVersion { subject, version, id, schema, .. }| {
        [subject.into(), version.into(), id.into(), schema.schema_type.into()]
    });
    output.rows(["subject", "version", "id", "type"], rows)
}

fn names(version: &SchemaVersion) -> Value {
    json!({ "subject": version.subject, "version": version.version, "id": version.id })
}

/// As text only the schema, so that the output can be registered again.
fn print(output: Output, schema: &Schema, mut names: Value) -> anyhow::Result<()> {
    if output.json {
        names["type"] = json!(schema.schema_type);
        names["references"] = json!(schema.references);
        names["metadata"] = json!(schema.metadata);
        names["rule_set"] = json!(schema.rule_set);
        names["schema"] = json!(schema.text);
        return output.value(&names);
    }
    for reference in &schema.references {
        let flag = format!("{}={}:{}", reference.name, reference.subject, reference.version);
        eprintln!("Refers to {}", printable(&flag));
    }
    schema.pretty().lines().try_for_each(|line| output.line(printable(&line.replace('\t', "  "))))
}

async fn register(
    output: Output,
    registry: &RegistryClient,
    file: &SchemaFile,
    normalize: bool,
) -> anyhow::Result<()> {
    let schema = file.read(registry).await?;
    let known = registry.versions(&file.subject, false).await.unwrap_or_default();
    let version = registry.register(&file.subject, &schema, normalize).await?;
    let is_new = !known.contains(&version.version);
    if output.json {
        let mut names = names(&version);
        names["created"] = is_new.into();
        return output.value(&names);
    }
    let (subject, number, id) = (printable(&version.subject), version.version, version.id);
    match is_new {
        true => output.line(format_args!("Registered version {number} of {subject} (ID {id})")),
        false => {
            output.line(format_args!("This is already version {number} of {subject} (ID {id})"))
        }
    }
}

async fn check(output: Output, registry: &RegistryClient, file: &SchemaFile) -> anyhow::Result<()> {
    let schema = file.read(registry).await?;
    let Compatibility { is_compatible, messages } = registry.check(&file.subject, &schema).await?;
    let subject = printable(&file.subject);
    // A client may be allowed to check without reading the config.
    let level = registry.compatibility(Some(&file.subject)).await.ok();
    let at_level = level.as_deref().map(|it| format!(" ({})", printable(it))).unwrap_or_default();
    if output.json {
        output.value(&json!({
            "subject": file.subject, "compatible": is_compatible, "compatibility": level,
            "messages": messages,
        }))?;
    } else if !is_compatible {
        messages.iter().try_for_each(|message| output.line(printable(message)))?;
    } else if registry.versions(&file.subject, false).await.is_err_and(|it| it.is_not_found()) {
        output.line(format_args!("The schema would be the first version of {subject}"))?;
    } else {
        output.line(format_args!("The schema is compatible with {subject}{at_level}"))?;
    }
    if !is_compatible {
        bail!("the schema is not compatible with {subject}{at_level}");
    }
    Ok(())
}

async fn delete(
    output: Output,
    registry: &RegistryClient,
    arguments: &DeleteArguments,
) -> anyhow::Result<()> {
    let DeleteArguments { subject, version, permanent, yes } = arguments;
    let shown = printable(subject);
    let what = version.map_or(format!("subject {shown}"), |it| format!("version {it} of {shown}"));
    if *permanent && !yes {
        confirm(&format!("Delete {what} permanently? Its records may no longer be decodable."))?;
    }
    let versions = registry.delete(subject, *version, *permanent).await?;
    match (output.json, permanent) {
        (true, _) => output.value(&json!({ "subject": subject, "versions": versions })),
        (false, true) => output.line(format_args!("Deleted {what} permanently")),
        (false, false) => output.line(format_args!("Deleted {what}; its records stay readable")),
    }
}
