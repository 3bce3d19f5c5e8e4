//! `ottla topics delete`, `deleted` and `restore`: deleting topics, and undoing it.

use std::io::IsTerminal;

use anyhow::Context as _;
use clap::Args;
use jiff::Timestamp;
use ottla_client::admin::{Admin, ConfigResource};
use ottla_common::internal_topics::{GuardedTopic, SCHEMAS};
use ottla_common::quantities::{count_of, size_text};
use ottla_common::trash_requests::{RestoreOptions, TopicInTrash};
use ottla_common::types::TopicId;
use ottla_protocol::error_code::ErrorCode;
use serde_json::{Value, json};

use super::fail_if_any;
use crate::output::{Output, confirm};

/// Flags of `ottla topics delete`.
#[derive(Args, Debug)]
pub(crate) struct DeleteTopicsArguments {
    /// The topics.
    #[arg(required = true)]
    topics: Vec<String>,
    /// Ignore topics that do not exist.
    #[arg(long)]
    if_exists: bool,
    /// Delete for good, without the trash. Also removes topics that are in the trash already.
    #[arg(long)]
    purge: bool,
    /// Do not ask before deleting an internal topic.
    #[arg(short, long)]
    yes: bool,
}

/// Flags of `ottla topics restore`.
#[derive(Args, Debug)]
pub(crate) struct RestoreTopicArguments {
    /// The topic.
    topic: String,
    /// Which of several deleted topics of this name [default: the one that was deleted last]
    #[arg(long, value_parser = topic_id)]
    id: Option<TopicId>,
    /// If the name is in use again, move that topic to the trash.
    #[arg(long)]
    replace: bool,
    /// Restore even if no running broker has all records of a partition.
    #[arg(long)]
    allow_loss: bool,
}

fn topic_id(text: &str) -> Result<TopicId, String> {
    text.parse().map_err(|_| "expected an ID as \"ottla topics deleted\" prints it".to_owned())
}

/// Warns of what the cluster loses with an internal topic, and asks if somebody is there to answer.
pub(crate) async fn check_internal(
    admin: &Admin,
    names: &[&str],
    is_confirmed: bool,
) -> anyhow::Result<()> {
    let may_ask = !is_confirmed && std::io::stdin().is_terminal();
    // Scripts skip the request, which a broker audits as a denial if they may only delete topics.
    let configured = if may_ask { registry_topic(admin).await } else { None };
    let mut is_dangerous = false;
    for name in names {
        let guards = GuardedTopic::named(name, configured.as_deref().unwrap_or(SCHEMAS));
        let Some(GuardedTopic { loss, .. }) = guards else { continue };
        eprintln!("warning: {name} is an internal topic: without it, {loss}");
        is_dangerous = true;
    }
    if is_dangerous && may_ask {
        confirm("Delete it?")?;
    }
    Ok(())
}

/// The brokers' `schema.registry.topic`; `None` if they have no such config or do not show it.
async fn registry_topic(admin: &Admin) -> Option<String> {
    let broker = ConfigResource::broker(*admin.cluster().metadata().brokers.keys().next()?);
    let mut found =
        admin.describe_configs(&[broker], Some(&["schema.registry.topic"])).await.ok()?;
    found.pop()?.1.ok()?.pop()?.value
}

pub(crate) async fn delete(
    output: Output,
    admin: &Admin,
    arguments: &DeleteTopicsArguments,
) -> anyhow::Result<()> {
    let names: Vec<&str> = arguments.topics.iter().map(String::as_str).collect();
    check_internal(admin, &names, arguments.yes).await?;
    let results = match arguments.purge {
        true => admin.purge_topics(&names).await?,
        false => admin.delete_topics(&names).await?,
    };
    let mut failures = Vec::new();
    for (name, deleted) in results {
        match deleted {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                let was_trashed = arguments.purge && purge_deleted(output, admin, &name).await?;
                if !was_trashed && !arguments.if_exists {
                    failures.push(format!("topic {name} does not exist"));
                } else if !was_trashed {
                    let message = format_args!("Topic {name} does not exist; nothing was deleted");
                    output.unchanged(json!({ "topic": name }), message)?;
                }
            }
            Err(error) => failures.push(error.to_string()),
            Ok(()) => {
                output.done(json!({ "topic": name }), format_args!("Deleted topic {name}"))?;
                if !arguments.purge && std::io::IsTerminal::is_terminal(&std::io::stderr()) {
                    eprintln!(
                        "While it is in the trash, \"ottla topics restore {name}\" undoes this."
                    );
                }
            }
        }
    }
    fail_if_any(&failures)
}

/// Removes the deleted topics of this name from the trash. Returns whether there were any.
async fn purge_deleted(output: Output, admin: &Admin, name: &str) -> anyhow::Result<bool> {
    let deleted = match admin.deleted_topics(Some(name)).await {
        Err(error) if error.code() == Some(ErrorCode::UnsupportedVersion) => Vec::new(),
        deleted => deleted?,
    };
    for topic in &deleted {
        admin.purge_deleted_topic(topic.id).await?;
        let result = json!({ "topic": name, "id": topic.id.to_string() });
        output.done(result, format_args!("Removed topic {name} ({}) from the trash", topic.id))?;
    }
    Ok(!deleted.is_empty())
}

pub(crate) async fn list(output: Output, admin: &Admin) -> anyhow::Result<()> {
    let row = |topic: TopicInTrash| -> [Value; 7] {
        let size = match output.json {
            true => topic.size_bytes.into(),
            false => size_text(topic.size_bytes as f64).into(),
        };
        [
            topic.name.into(),
            topic.id.to_string().into(),
            topic.partitions.into(),
            size,
            time(topic.deleted_at_ms),
            time(topic.expires_at_ms),
            topic.incomplete.into(),
        ]
    };
    output.rows(
        ["topic", "id", "partitions", "size", "deleted", "expires", "incomplete"],
        admin.deleted_topics(None).await?.into_iter().map(row),
    )
}

/// In UTC; null if it is too far away for a calendar.
fn time(time_ms: i64) -> Value {
    Timestamp::from_second(time_ms / 1000).ok().map(|time| time.to_string()).into()
}

pub(crate) async fn restore(
    output: Output,
    admin: &Admin,
    arguments: &RestoreTopicArguments,
) -> anyhow::Result<()> {
    let RestoreTopicArguments { topic: name, id, replace, allow_loss } = arguments;
    let deleted = admin.deleted_topics(Some(name)).await?;
    let topic = deleted.iter().rfind(|topic| id.is_none_or(|id| id == topic.id));
    let topic = topic.with_context(|| {
        let id = id.map(|id| format!(" with the ID {id}")).unwrap_or_default();
        format!("no topic {name}{id} is in the trash; \"ottla topics deleted\" lists what is")
    })?;
    let options = RestoreOptions { replace: *replace, allow_loss: *allow_loss };
    let incomplete = admin.restore_topic(topic, options).await?;
    if !incomplete.is_empty() {
        eprintln!("warning: these partitions may lack records: {incomplete:?}");
    }
    let (id, partitions) = (topic.id, count_of(topic.partitions, "partition"));
    let size = size_text(topic.size_bytes as f64);
    let result = json!({
        "topic": name, "id": id.to_string(), "partitions": topic.partitions,
        "size": topic.size_bytes, "incomplete": incomplete,
    });
    output.done(result, format_args!("Restored topic {name} ({partitions}, {size}, ID {id})"))
}
