//! `ottla bucket`: the state of tiered storage and the backup, checks of the bucket, and restores.
//! All but `status` use the bucket and the coordinators as a broker does, with its settings.

pub(crate) mod report;
mod status;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use clap::{Args, Subcommand};
use ottla_bucket::bucket::Bucket;
use ottla_bucket::replace::replace;
use ottla_bucket::restore::cluster::{self, RestoreOptions};
use ottla_bucket::restore::find_cluster;
use ottla_bucket::restore::topic::{self, TopicRestore};
use ottla_bucket::{owners, store, verify};
use ottla_cli_records::waiting::announced;
use ottla_common::cluster_tree::RestoredSettings;
use ottla_common::coordination::client::Client;
use ottla_metadata::config::broker::BrokerConfig;
use ottla_metadata::config::restored::differences;
use serde_json::json;

use crate::context::{Context, GlobalArguments};
use crate::output::{Output, confirm, misuse, printable, refuse};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Subcommand)]
pub(crate) enum BucketCommand {
    /// Show the age of the backup, and each topic's bytes on the disks and in the bucket.
    Status,
    /// Try the bucket with a broker's settings: write, read, list and delete a small object.
    Check(Access),
    /// Check that the bucket has every object that a read or a restore needs.
    Verify {
        #[command(flatten)]
        access: Access,
        /// Download all records, and compare their checksums.
        #[arg(long)]
        deep: bool,
        /// Leave out the comparison with the coordinators, for a cluster that is gone.
        #[arg(long)]
        offline: bool,
        /// The cluster to check, if several use the bucket.
        #[arg(long, value_name = "ID", requires = "offline", allow_hyphen_values = true)]
        cluster_id: Option<String>,
    },
    /// Disaster recovery: restore a lost cluster into new coordinators. Then start its brokers.
    Restore {
        #[command(flatten)]
        access: Access,
        /// Show what would be restored, and write nothing. The cluster may be running.
        #[arg(long)]
        dry_run: bool,
        /// Restore what is left if parts of the backup are damaged, or their password is lost.
        #[arg(long)]
        allow_loss: bool,
        /// The cluster to restore, if several use the bucket.
        #[arg(long, value_name = "ID", allow_hyphen_values = true)]
        cluster_id: Option<String>,
    },
    /// Copy a topic from the bucket to a new topic of the running cluster, also as of a time.
    RestoreTopic {
        /// The name or ID of a topic that exists, or that is in the trash.
        topic: String,
        #[command(flatten)]
        access: Access,
        /// The new topic's name; by default the same.
        #[arg(long = "as", value_name = "NAME")]
        name: Option<String>,
        /// End each partition before its first batch with a later timestamp.
        #[arg(long, value_name = "TIME", value_parser = ottla_cli_records::flag_values::time)]
        until: Option<i64>,
        /// Leave out the records whose objects are missing or damaged.
        #[arg(long)]
        allow_loss: bool,
    },
    /// After a restore, let the brokers' own retention settings apply, which may delete records.
    ConfirmSettings {
        #[command(flatten)]
        access: Access,
        /// Do not ask for confirmation.
        #[arg(long, short)]
        yes: bool,
    },
    /// Put an empty bucket in the place of the running cluster's lost one, and upload all again.
    Replace {
        #[command(flatten)]
        access: Access,
        /// Give up the records of tiered topics that only the lost bucket had.
        #[arg(long)]
        allow_loss: bool,
    },
}

#[derive(Args, Debug)]
pub(crate) struct Access {
    /// A broker's configuration file, for its bucket and its coordinators.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The bucket: s3://BUCKET/PREFIX, or a directory (bucket.url).
    #[arg(long, value_name = "URL")]
    bucket: Option<String>,
    /// Set a broker's property, such as bucket.s3.endpoint; overrides the file.
    #[arg(long = "override", value_name = "KEY=VALUE")]
    overrides: Vec<String>,
}

impl Access {
    fn config(&self, global: &GlobalArguments) -> anyhow::Result<BrokerConfig> {
        let advice = "this command uses the bucket and the coordinators (--coordinators)";
        refuse("--bootstrap-server", global.bootstrap_server.is_some(), advice)?;
        global.check_without_client()?;
        let mut overrides = self.overrides.clone();
        overrides.extend(self.bucket.iter().map(|url| format!("bucket.url={url}")));
        // A broker's file names its own cluster, which the variable must not replace.
        let variable = std::env::var("OTTLA_COORDINATORS").ok();
        let variable = variable.filter(|list| !list.is_empty() && self.config.is_none());
        let coordinators = global.coordinators.clone().or(variable);
        overrides.extend(coordinators.map(|it| format!("coordinator.connect={it}")));
        let config = ottla_broker::serve::tool_config(self.config.as_deref(), overrides)?;
        match config.bucket.url {
            Some(_) => Ok(config),
            None => Err(misuse("name the bucket with --bucket, or a broker's file with --config")),
        }
    }
}

async fn connect(config: &BrokerConfig) -> anyhow::Result<Client> {
    let client = ottla_broker::broker::tool_client(config)?;
    match client.connected_within(CONNECT_TIMEOUT).await {
        Ok(()) => Ok(client),
        Err(_) => bail!(
            "cannot reach the coordinators at {}: {} (--coordinators names others)",
            client.addresses(),
            client.connect_errors().as_deref().unwrap_or("no answer")
        ),
    }
}

async fn own_id(client: &Client) -> anyhow::Result<String> {
    let id = topic::cluster_id(client).await?;
    id.with_context(|| format!("{} has no cluster", client.addresses()))
}

/// The bucket of the cluster that these coordinators have.
async fn own_bucket(config: &BrokerConfig, client: &Client) -> anyhow::Result<Arc<Bucket>> {
    let id = own_id(client).await?;
    Ok(find_cluster(store::open(&config.bucket)?, Some(&id)).await?)
}

pub(crate) async fn run(global: &GlobalArguments, command: BucketCommand) -> anyhow::Result<()> {
    let output = global.output();
    match command {
        BucketCommand::Status => status::run(&Context::new(global)?).await,
        BucketCommand::Check(access) => check(output, &access.config(global)?).await,
        BucketCommand::Verify { access, deep, offline, cluster_id } => {
            let config = access.config(global)?;
            let (bucket, (pointers, unreadable)) = if offline {
                let store = store::open(&config.bucket)?;
                (find_cluster(store, cluster_id.as_deref()).await?, Default::default())
            } else {
                let client = connect(&config).await.context("--offline needs no cluster")?;
                (own_bucket(&config, &client).await?, verify::pointers(&client).await?)
            };
            let password = config.bucket.backup_password.as_ref().map(|it| it.expose());
            let verifying = verify::verify(&bucket, &pointers, deep, password);
            let mut found = announced(|| "the bucket".to_owned(), verifying).await?;
            let describe = |path: String| format!("the znode {path} is unreadable");
            found.problems.extend(unreadable.into_iter().map(describe));
            report::verification(output, &found, deep)?;
            ensure!(found.problems.is_empty(), "the bucket is not whole");
            Ok(())
        }
        BucketCommand::Restore { access, dry_run, allow_loss, cluster_id } => {
            let config = access.config(global)?;
            let bucket = find_cluster(store::open(&config.bucket)?, cluster_id.as_deref()).await?;
            let password = config.bucket.backup_password.as_ref().map(|it| it.expose().to_owned());
            let options = RestoreOptions { password, allow_loss };
            let mut restored = if dry_run {
                announced(|| "the bucket".into(), cluster::preview(&bucket, &options)).await?
            } else {
                let client = connect(&config).await?;
                announced(|| "the restore".into(), cluster::restore(&bucket, &client, &options))
                    .await?
            };
            restored.compare_settings(&config);
            report::restoration(output, &restored, dry_run)?;
            if dry_run || output.json {
                return Ok(());
            }
            let ids: Vec<String> = restored.brokers.iter().map(ToString::to_string).collect();
            let which = match ids.is_empty() {
                true => String::new(),
                false => format!(" with these IDs (node.id): {}", ids.join(", ")),
            };
            output.line(format!(
                "\nNow start the brokers{which}. They need empty log directories and the same \
                 bucket.\nThen run \"ottla bucket verify --deep\": a restore checks the sizes of \
                 objects, not their checksums."
            ))
        }
        BucketCommand::RestoreTopic { topic: source, access, name, until, allow_loss } => {
            let config = access.config(global)?;
            let client = connect(&config).await?;
            let bucket = own_bucket(&config, &client).await?;
            let name = name.unwrap_or_else(|| source.clone());
            let object_bytes = config.bucket.object_bytes;
            let wanted = TopicRestore { source, name, until_ms: until, object_bytes, allow_loss };
            let copying = topic::restore(&bucket, &client, &wanted);
            report::topic(output, &wanted.name, &announced(|| "the copy".into(), copying).await?)
        }
        BucketCommand::ConfirmSettings { access, yes } => {
            confirm_settings(output, &access.config(global)?, yes).await
        }
        BucketCommand::Replace { access, allow_loss } => {
            let config = access.config(global)?;
            let client = connect(&config).await?;
            let store = store::open(&config.bucket)?;
            // Without a command's patience, since the settings may be wrong.
            owners::probe(&Bucket::new(store.clone(), "")).await?;
            let bucket = Bucket::for_command(store, &own_id(&client).await?);
            let replacing = replace(&bucket, &client, allow_loss);
            report::replacement(output, &announced(|| "the bucket".into(), replacing).await?)
        }
    }
}

async fn confirm_settings(output: Output, config: &BrokerConfig, yes: bool) -> anyhow::Result<()> {
    let client = connect(config).await?;
    own_id(&client).await?;
    let held = client.get(RestoredSettings::PATH).await?;
    let was_held = held.is_some();
    if let Some((data, _)) = held {
        if !yes {
            let files = RestoredSettings::decode(&data).unwrap_or_default().files;
            for difference in differences(files.iter(), config) {
                eprintln!("The lost brokers: {}", printable(&difference));
            }
            confirm("Delete what only the lost brokers' settings keep, also from the bucket?")?;
        }
        client.delete(RestoredSettings::PATH, None).await?;
    }
    if output.json {
        output.value(&json!({ "confirmed": was_held }))
    } else if was_held {
        output.line("The brokers' own settings apply from now on.")
    } else {
        output.line("There is nothing to confirm: the brokers' own settings apply already.")
    }
}

async fn check(output: Output, config: &BrokerConfig) -> anyhow::Result<()> {
    let (store, url) = (store::open(&config.bucket)?, config.bucket.url.as_deref().unwrap_or(""));
    let (bucket, unusable) =
        (Bucket::new(store.clone(), ""), || format!("cannot use the bucket {url}"));
    owners::probe(&bucket).await.with_context(unusable)?;
    owners::probe_paging(&bucket).await.with_context(unusable)?;
    let clusters = owners::clusters(&store).await?;
    if output.json {
        return output.value(&json!({ "url": url, "clusters": clusters }));
    }
    output.line(format!("The bucket {url} takes writes, reads, listings and deletions."))?;
    clusters.iter().try_for_each(|id| output.line(format!("Cluster {id} has used it.")))
}
