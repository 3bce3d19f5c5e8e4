//! `ottla kafka-links DIR`: creates links to this program with the names of Kafka's tools, so that
//! commands from books and scripts work unchanged.

use std::io::ErrorKind;
use std::path::PathBuf;

use anyhow::{Context, bail};
use clap::Args;
use serde_json::json;

use crate::output::Output;

/// Called by one of these names, this program takes the flags of that tool.
pub(crate) const KAFKA_TOOLS: [&str; 30] = [
    "kafka-acls",
    "kafka-broker-api-versions",
    "kafka-cluster",
    "kafka-configs",
    "kafka-console-consumer",
    "kafka-console-producer",
    "kafka-console-share-consumer",
    "kafka-consumer-groups",
    "kafka-consumer-perf-test",
    "kafka-delegation-tokens",
    "kafka-delete-records",
    "kafka-dump-log",
    "kafka-features",
    "kafka-get-offsets",
    "kafka-groups",
    "kafka-leader-election",
    "kafka-log-dirs",
    "kafka-metadata-quorum",
    "kafka-producer-perf-test",
    "kafka-reassign-partitions",
    "kafka-server-start",
    "kafka-server-stop",
    "kafka-share-groups",
    "kafka-storage",
    "kafka-streams-groups",
    "kafka-topics",
    "kafka-transactions",
    "zookeeper-server-start",
    "zookeeper-server-stop",
    "zookeeper-shell",
];

/// Flags of `ottla kafka-links`.
#[derive(Args, Debug)]
pub(crate) struct KafkaLinksArguments {
    /// The directory for the links; created if it does not exist.
    directory: PathBuf,
}

/// Creates the links, in place of older ones. Files that are not links stay, and are an error.
pub(crate) fn run(output: Output, arguments: &KafkaLinksArguments) -> anyhow::Result<()> {
    let directory = &arguments.directory;
    let program = std::env::current_exe().context("cannot find the path of this binary")?;
    std::fs::create_dir_all(directory)
        .with_context(|| format!("cannot create the directory {}", directory.display()))?;
    for name in KAFKA_TOOLS {
        let link = directory.join(format!("{name}.sh"));
        let result = json!({ "link": link.display().to_string() });
        match std::fs::read_link(&link) {
            Ok(target) if target == program => {
                output.unchanged(result, link.display())?;
                continue;
            }
            Ok(_) => std::fs::remove_file(&link)?,
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(_) => bail!("{} exists and is not a link; move it away first", link.display()),
        }
        std::os::unix::fs::symlink(&program, &link)
            .with_context(|| format!("cannot create the link {}", link.display()))?;
        output.done(result, link.display())?;
    }
    Ok(())
}
