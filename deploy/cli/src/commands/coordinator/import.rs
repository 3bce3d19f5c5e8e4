//! `ottla coordinator import`: copies the tree of a running ZooKeeper or coordinator.
//!
//! A run compares both trees (`compare`), which it reads by ZooKeeper's protocol (`nodes`), and
//! writes the differences (`write`), with the versions, times and counters that clients rely on.
//! The runs keep a record on the copy (`record`), which tells what others have written there since:
//! that is replaced only with --overwrite.
//!
//! The copy is not a snapshot of one moment if clients write to the source meanwhile; another run
//! copies the rest.

mod compare;
mod nodes;
mod record;
mod report;
mod write;

use std::collections::HashSet;
use std::io::IsTerminal;
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use ottla_common::coordination::client::{Client, ClientConfig};
use ottla_common::coordination::login::CoordinatorLogin;
use ottla_coordinator::frontends::zookeeper::messages::{PathRequest, Request, Response};

use self::compare::{Comparison, Trees};
use self::record::{ImportRecord, Run};
use self::write::{Writer, Written};
use super::ensemble_client::EnsembleClient;
use super::zookeeper_client::ZooKeeperClient;
use crate::context::{Context, addresses};
use crate::output::misuse;

/// How long a write may take.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// Flags of `ottla coordinator import`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Znodes keep their data, ACLs, versions and times, and sequential znodes continue their numbering. \
Zxids are the coordinator's own. Ephemeral znodes are skipped, since their clients create them \
again, and so are ZooKeeper's own znodes below /zookeeper. ZooKeeper does not show its clients \
which znodes are containers or have a TTL: they are copied as persistent znodes. \
(\"ottla coordinator serve --zoo-cfg\" keeps them when it starts from ZooKeeper's own files.)

Run it again to copy later changes: znodes that were created, changed or deleted at the source. If \
znodes were changed on the copy meanwhile, they are listed and nothing is written, unless \
--overwrite is given. Znodes that exist only on the copy and were not imported always stay.

A ZooKeeper that has lost its majority can be read if it runs with -Dreadonlymode.enabled=true and \
has localSessionsEnabled=true in its zoo.cfg.

Exit codes: 0 if the copy equals the source, 1 if it does not or an error occurred, 2 if the flags \
are wrong.")]
pub(crate) struct ImportArguments {
    /// The ZooKeeper to copy from: HOST:PORT,HOST:PORT…
    #[arg(long, value_name = "ADDRESSES")]
    zookeeper: String,
    /// The coordinator members to copy to [default: those of --coordinators]
    #[arg(long, value_name = "ADDRESSES")]
    to: Option<String>,
    /// Copy only this znode and its descendants.
    #[arg(long, default_value = "/")]
    path: String,
    /// Also replace or delete znodes that were changed on the copy.
    #[arg(long)]
    overwrite: bool,
    /// List the differences without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// Credentials for the ZooKeeper, to read znodes with ACLs.
    #[arg(
        long,
        value_name = "USER:PASSWORD",
        env = "OTTLA_ZOOKEEPER_AUTH",
        hide_env_values = true
    )]
    zookeeper_auth: Option<String>,
    /// Credentials for the coordinator; those of super.digest may write every znode.
    #[arg(
        long,
        value_name = "USER:PASSWORD",
        env = "OTTLA_COORDINATOR_AUTH",
        hide_env_values = true
    )]
    auth: Option<String>,
}

/// Copies a tree.
pub(crate) async fn run(context: &Context, arguments: ImportArguments) -> anyhow::Result<()> {
    let top = match arguments.path.trim_end_matches('/') {
        "" => "/",
        top if !top.starts_with('/') => return Err(misuse("--path must start with a slash")),
        top if record::is_within(top, nodes::OWN) => {
            return Err(misuse(
                "--path: znodes below /zookeeper are ZooKeeper's own and are not copied",
            ));
        }
        top => top,
    };
    let (servers, anonymous) = (addresses(&arguments.zookeeper, 2181), CoordinatorLogin::default());
    let mut source = ZooKeeperClient::connect(&servers, &anonymous).await?;
    if let Some(credentials) = &arguments.zookeeper_auth {
        source.authenticate(credentials).await?;
    }
    if source.is_read_only {
        eprintln!(
            "Warning: the ZooKeeper has lost its majority; its data may lack the newest changes"
        );
    }
    let members = match &arguments.to {
        Some(list) => addresses(list, 2181),
        None => context.coordinators.clone(),
    };
    check_members(context, &members).await?;
    let mut config = ClientConfig::new(members.clone(), "ottla import");
    config.request_timeout = WRITE_TIMEOUT;
    let login = super::login(context)?;
    config.login = login.clone();
    let auth = arguments.auth.iter();
    config.auth =
        auth.map(|credentials| ("digest".to_owned(), credentials.clone().into_bytes())).collect();
    let copy = Client::connect(config).await?;
    let mut read_copy = ZooKeeperClient::connect(&members, &login).await?;
    if let Some(credentials) = &arguments.auth {
        read_copy.authenticate(credentials).await?;
    }
    let mut import = Import { source, copy, read_copy, arguments: &arguments };
    let done = import.run(context, top).await;
    import.copy.close().await;
    done
}

impl ImportArguments {
    pub(super) fn names_members(&self) -> bool {
        self.to.is_some()
    }
}

/// Fails if a member is too old to apply the log records of an import, which would stop it.
async fn check_members(context: &Context, members: &[String]) -> anyhow::Result<()> {
    let mut ensemble = EnsembleClient::open(&context.with_coordinators(members.to_vec())).await?;
    for status in ensemble.statuses().await {
        if !status.applies_imports {
            bail!(
                "member {} runs an older build ({}) that does not support imports; upgrade all \
                 members first",
                status.member_id,
                status.build_version
            );
        }
    }
    for (address, reason) in &ensemble.missing {
        eprintln!(
            "Warning: {address} does not answer ({reason}); make sure that it runs this build too"
        );
    }
    Ok(())
}

struct Import<'a> {
    source: ZooKeeperClient,
    /// Writes to the copy, with the native protocol, which can set versions and times.
    copy: Client,
    /// Reads the copy with ZooKeeper's protocol, so that the same code reads both trees.
    read_copy: ZooKeeperClient,
    arguments: &'a ImportArguments,
}

impl Import<'_> {
    async fn run(&mut self, context: &Context, top: &str) -> anyhow::Result<()> {
        let output = context.output;
        let ImportArguments { dry_run, overwrite, .. } = *self.arguments;
        // After a sync, both sides show at least the changes up to now. A server without a majority
        // refuses it.
        let sync = Request::Sync(PathRequest { path: "/".to_owned() });
        self.source.ask(std::slice::from_ref(&sync)).await?;
        let source_zxid = self.source.zxid;
        let mut record = ImportRecord::load(&self.copy, dry_run).await?;
        self.read_copy.ask(&[sync]).await?;
        let comparison = self.compare(&record, top).await?;
        if dry_run {
            report::print_differences(output, &comparison)?;
            return match (comparison.differences.len(), comparison.unreadable.len()) {
                (0, 0) => Ok(()),
                (differences, 0) => bail!("{differences} znodes differ"),
                (differences, hidden) => {
                    bail!("{differences} znodes differ, and {hidden} could not be compared")
                }
            };
        }
        let conflicts = comparison.conflicts().count();
        if conflicts > 0 && !overwrite {
            report::print_conflicts(&comparison);
            bail!(
                "{conflicts} znodes were changed on the copy since the last import; nothing was \
                 written. --dry-run lists them, --overwrite replaces them"
            );
        }
        let written = self.write(&comparison, &mut record).await?;
        let missing = comparison.unreadable.iter().chain(&written.failed);
        let missing = missing.map(|named| named.path.clone()).collect();
        record.add_run(Run { path: top.to_owned(), source_zxid, missing });
        record.write(&self.copy, &[]).await.context("cannot write the record of imports")?;
        report::print_written(output, &comparison, &written)?;
        match comparison.unreadable.len() + written.failed.len() {
            0 => Ok(()),
            count => bail!("{count} znodes could not be copied"),
        }
    }

    async fn compare(&mut self, record: &ImportRecord, top: &str) -> anyhow::Result<Comparison> {
        let path = top.to_owned();
        let count = self.source.ask(&[Request::GetAllChildrenNumber(PathRequest { path })]).await?;
        // Older versions of ZooKeeper do not know this request.
        let count = count.into_iter().next().and_then(|count| match count {
            Ok(Response::GetAllChildrenNumber(count)) => u64::try_from(count.total_number).ok(),
            _ => None,
        });
        let progress = progress_bar(count.map(|count| count + 1))?;
        let (source, copy) = (&mut self.source, &mut self.read_copy);
        let compared = Trees { source, copy, record, progress: &progress }.compare(top).await;
        progress.finish_and_clear();
        let comparison = compared?;
        if comparison.is_empty() {
            bail!("znode {top} does not exist");
        }
        Ok(comparison)
    }

    async fn write(
        &mut self,
        comparison: &Comparison,
        record: &mut ImportRecord,
    ) -> anyhow::Result<Written> {
        let progress = progress_bar(Some(comparison.differences.len() as u64))?;
        let mut writer = Writer {
            source: &mut self.source,
            copy: &self.copy,
            record,
            progress: &progress,
            written: Written::default(),
            blocked: HashSet::new(),
        };
        let done = writer.write(&comparison.differences).await;
        progress.finish_and_clear();
        done.map(|()| writer.written)
    }
}

fn progress_bar(length: Option<u64>) -> anyhow::Result<ProgressBar> {
    if !std::io::stderr().is_terminal() {
        return Ok(ProgressBar::hidden());
    }
    let style = ProgressStyle::with_template("{pos}/{len} nodes {bar:40} {per_sec} {eta}")?;
    Ok(length.map_or_else(ProgressBar::no_length, ProgressBar::new).with_style(style))
}
