//! `ottla coordinator ls`, `get`, `stat`, `set`, `create`, `delete` and `watch`: read and write
//! single znodes.

use std::io::Read;

use anyhow::{Context as _, bail};
use clap::{Args, Subcommand};
use ottla_common::coordination::client::{Client, CoordinationClientError};
use ottla_common::coordination::protocol::{ChangeKind, CoordinationError, CreateMode, Stat};
use ottla_common::coordination::subscription::{Subscription, SubscriptionEvent};
use serde_json::{Value, json};

use crate::output::Output;

#[derive(Debug, Subcommand)]
pub(crate) enum ZnodeCommand {
    /// List the children of a znode. With --json, each line is a string.
    Ls {
        /// The znode's path.
        #[arg(default_value = "/")]
        path: String,
        /// List all descendants, with their full paths.
        #[arg(short, long)]
        recursive: bool,
    },
    /// Print the data of a znode.
    Get {
        /// The znode's path.
        path: String,
    },
    /// Print the stat of a znode: versions, times, owner, sizes.
    Stat {
        /// The znode's path.
        path: String,
    },
    /// Replace the data of a znode.
    Set {
        /// The znode's path.
        path: String,
        /// The new data; `-` reads standard input.
        data: String,
        /// Fail unless the znode has this version.
        #[arg(long)]
        version: Option<i32>,
    },
    /// Create a znode.
    Create(CreateZnodeArguments),
    /// Delete a znode.
    Delete {
        /// The znode's path.
        path: String,
        /// Delete its descendants too.
        #[arg(short, long)]
        recursive: bool,
        /// Fail unless the znode has this version.
        #[arg(long)]
        version: Option<i32>,
    },
    /// Print every change of a znode and its descendants, until interrupted.
    Watch {
        /// The znode's path.
        #[arg(default_value = "/")]
        path: String,
        /// Print the existing znodes first.
        #[arg(short, long)]
        snapshot: bool,
        /// Stop after this many changes.
        #[arg(short = 'n', long, value_name = "COUNT")]
        max_changes: Option<u64>,
    },
}

/// Flags of `ottla coordinator create`.
#[derive(Args, Debug)]
pub(crate) struct CreateZnodeArguments {
    /// The znode's path.
    path: String,
    /// Its data; `-` reads standard input.
    #[arg(default_value = "")]
    data: String,
    /// Append a sequence number to the name.
    #[arg(short, long)]
    sequential: bool,
    /// Create missing parents too.
    #[arg(short, long)]
    parents: bool,
    /// Create a container: deleted after its last child is deleted.
    #[arg(long, conflicts_with_all = ["sequential", "ttl_ms"])]
    container: bool,
    /// Delete the znode after this many milliseconds without a change and without children.
    #[arg(long, value_parser = ottla_client::units::duration_ms)]
    ttl_ms: Option<u64>,
}

pub(crate) async fn run(
    output: Output,
    client: &Client,
    command: ZnodeCommand,
) -> anyhow::Result<()> {
    match command {
        ZnodeCommand::Ls { path, recursive } => list(output, client, &path, recursive).await,
        ZnodeCommand::Get { path } => get(output, client, &path).await,
        ZnodeCommand::Stat { path } => {
            let stat = client.exists(&path).await?.ok_or_else(|| no_node(&path))?;
            print_stat(output, &path, &stat)
        }
        ZnodeCommand::Set { path, data, version } => {
            let stat = client.set(&path, read_data(&data)?, version).await?;
            let result = json!({ "path": path, "version": stat.version });
            output.done(result, format_args!("Set {path} (version {})", stat.version))
        }
        ZnodeCommand::Create(arguments) => create(output, client, &arguments).await,
        ZnodeCommand::Delete { path, recursive, version } => {
            if recursive {
                client.delete_recursive(&path, version).await?;
            } else if let Err(error) = client.delete(&path, version).await {
                let has_children =
                    matches!(error.refusal(), Some(CoordinationError::NotEmpty { .. }));
                let hint = if has_children { "; --recursive deletes them too" } else { "" };
                bail!("{error}{hint}");
            }
            output.done(json!({ "path": path }), format_args!("Deleted {path}"))
        }
        ZnodeCommand::Watch { path, snapshot, max_changes } => {
            watch(output, client, &path, snapshot, max_changes).await
        }
    }
}

fn no_node(path: &str) -> anyhow::Error {
    CoordinationError::NoNode { path: path.to_owned() }.into()
}

/// The bytes of a `data` argument: standard input for `-`, else the argument itself.
fn read_data(argument: &str) -> anyhow::Result<Vec<u8>> {
    if argument != "-" {
        return Ok(argument.as_bytes().to_vec());
    }
    let mut data = Vec::new();
    std::io::stdin().lock().read_to_end(&mut data).context("read standard input")?;
    Ok(data)
}

/// A znode's data: embedded if it is JSON itself, else as a string.
fn data_json(data: &[u8]) -> Value {
    serde_json::from_slice(data)
        .unwrap_or_else(|_| Value::from(String::from_utf8_lossy(data).into_owned()))
}

async fn list(output: Output, client: &Client, path: &str, recursive: bool) -> anyhow::Result<()> {
    let mut waiting = vec![path.to_owned()];
    while let Some(parent) = waiting.pop() {
        let children = match client.children(&parent).await {
            Ok(children) => children,
            // A child may be deleted while we list; the requested znode must exist.
            Err(CoordinationClientError::Refused(CoordinationError::NoNode { .. }))
                if parent != path =>
            {
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        let base = parent.trim_end_matches('/');
        for name in &children {
            let shown = if recursive { format!("{base}/{name}") } else { name.clone() };
            if output.json { output.value(&shown)? } else { output.line(shown)? }
        }
        if recursive {
            // Reversed, because the last one is listed next.
            waiting.extend(children.iter().rev().map(|name| format!("{base}/{name}")));
        }
    }
    Ok(())
}

async fn get(output: Output, client: &Client, path: &str) -> anyhow::Result<()> {
    let (data, stat) = client.get(path).await?.ok_or_else(|| no_node(path))?;
    if output.json {
        let value = json!({ "path": path, "data": data_json(&data), "version": stat.version });
        output.value(&value)
    } else {
        output.line(String::from_utf8_lossy(&data))
    }
}

fn stat_rows(stat: &Stat) -> [(&'static str, Value); 11] {
    [
        ("czxid", stat.czxid.0.into()),
        ("mzxid", stat.mzxid.0.into()),
        ("pzxid", stat.pzxid.0.into()),
        ("ctime_ms", stat.ctime_ms.into()),
        ("mtime_ms", stat.mtime_ms.into()),
        ("version", stat.version.into()),
        ("cversion", stat.cversion.into()),
        ("aversion", stat.aversion.into()),
        ("ephemeral_owner", stat.ephemeral_owner.0.into()),
        ("data_length", stat.data_length.into()),
        ("num_children", stat.num_children.into()),
    ]
}

fn print_stat(output: Output, path: &str, stat: &Stat) -> anyhow::Result<()> {
    if output.json {
        let mut object: serde_json::Map<String, Value> =
            stat_rows(stat).into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        object.insert("path".to_owned(), path.into());
        return output.value(&object);
    }
    for (name, value) in stat_rows(stat) {
        output.line(format_args!("{name:<16} {value}"))?;
    }
    Ok(())
}

async fn create(
    output: Output,
    client: &Client,
    arguments: &CreateZnodeArguments,
) -> anyhow::Result<()> {
    let CreateZnodeArguments { path, sequential, parents, container, ttl_ms, .. } = arguments;
    let mode = match (sequential, container, ttl_ms) {
        (_, true, _) => CreateMode::Container,
        (true, _, Some(ttl_ms)) => CreateMode::PersistentSequentialWithTtl { ttl_ms: *ttl_ms },
        (false, _, Some(ttl_ms)) => CreateMode::PersistentWithTtl { ttl_ms: *ttl_ms },
        (true, _, None) => CreateMode::PersistentSequential,
        (false, _, None) => CreateMode::Persistent,
    };
    if *parents {
        for (at, _) in path.match_indices('/').filter(|(at, _)| *at > 0) {
            client.ensure(&path[..at]).await?;
        }
    }
    match client.create(path, read_data(&arguments.data)?, mode).await {
        Ok((path, _)) if output.json => output.value(&json!({ "path": path })),
        Ok((path, _)) => output.line(path),
        Err(error) => {
            let no_parent = matches!(error.refusal(), Some(CoordinationError::NoNode { .. }));
            let hint = if no_parent { "; --parents creates it" } else { "" };
            bail!("{error}{hint}")
        }
    }
}

async fn watch(
    output: Output,
    client: &Client,
    path: &str,
    snapshot: bool,
    max_changes: Option<u64>,
) -> anyhow::Result<()> {
    let mut remaining = max_changes.unwrap_or(u64::MAX);
    let mut subscription = Subscription::open(client, path);
    let mut has_begun = false;
    while remaining > 0 {
        match subscription.next().await {
            None => bail!("lost the connection to the coordinator"),
            Some(SubscriptionEvent::Snapshot { zxid, nodes }) => {
                if std::mem::replace(&mut has_begun, true) {
                    eprintln!("Warning: reconnected; changes up to zxid {} may be missing", zxid.0);
                }
                for node in nodes.iter().filter(|_| snapshot) {
                    print_change(output, zxid.0, "is", &node.path, &node.data)?;
                }
            }
            Some(SubscriptionEvent::Changes { zxid, changes }) => {
                for change in changes.iter().take(usize::try_from(remaining).unwrap_or(usize::MAX))
                {
                    let kind = match change.kind {
                        ChangeKind::Created => "created",
                        ChangeKind::DataSet => "set",
                        ChangeKind::AclSet => "acl_set",
                        ChangeKind::Deleted => "deleted",
                    };
                    print_change(output, zxid.0, kind, &change.path, &change.data)?;
                    remaining = remaining.saturating_sub(1);
                }
            }
        }
    }
    Ok(())
}

fn print_change(
    output: Output,
    zxid: i64,
    kind: &str,
    path: &str,
    data: &[u8],
) -> anyhow::Result<()> {
    if output.json {
        let data = data_json(data);
        return output.value(&json!({ "zxid": zxid, "kind": kind, "path": path, "data": data }));
    }
    output.line(format_args!("{zxid:>8} {kind:<8} {path} {}", String::from_utf8_lossy(data)))
}
