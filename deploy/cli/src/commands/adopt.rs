//! `ottla adopt`: its flags, its connections, and what it prints. The work is in `ottla_adopt`.

mod report;
mod verify;
mod zookeeper;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::{Args, Subcommand};
use ottla_adopt::findings::Findings;
use ottla_adopt::give_back::give_back;
use ottla_adopt::node::KafkaNode;
use ottla_adopt::take_over::{TakeOver, TakeOverOptions};
use ottla_adopt::{inspection, state};
use ottla_broker::serve;
use ottla_common::cluster_tree::{AdoptionPhase, access};
use ottla_common::config::providers;
use ottla_common::coordination::client::{Client, ClientConfig};
use ottla_common::coordination::login::CoordinatorLogin;
use serde_json::json;

use self::report::Outcome;
use super::coordinator;
use crate::context::{Context, addresses};
use crate::output::{misuse, refuse};

/// A transaction of the import has up to a thousand znodes.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Between two looks at the phase, with --wait.
const WAIT_PAUSE: Duration = Duration::from_millis(250);

const NOT_CONFIRMED: &str = "not confirmed, so the brokers still delete nothing. Start all of \
    them, and try again as a user that may read all topics. --force accepts the loss of what is \
    missing";

/// Flags of `ottla adopt`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Start the coordinators. Stop Kafka's brokers, then its controllers. Run this once on each machine, \
in any order, as the user that owns the directories. The last run imports the metadata. Then start \
\"ottla broker\" with the same files. No record is copied. A run that was interrupted can be \
repeated.

Nothing is deleted or compacted until \"ottla adopt confirm\". You can still go back then.")]
pub(crate) struct AdoptArguments {
    #[command(subcommand)]
    command: Option<AdoptCommand>,
    #[command(flatten)]
    source: SourceArguments,
    /// Give the directories back to Kafka, with everything that was written since.
    #[arg(long, conflicts_with_all = ["convert", "without", "unclean", "wait", "zookeeper"])]
    #[arg(conflicts_with = "zookeeper_kerberos")]
    back: bool,
    /// Rewrite segments with messages from before Kafka 0.11. Reads all logs.
    #[arg(long)]
    convert: bool,
    /// Do not wait for these nodes, whose machines are lost.
    #[arg(long, value_name = "ID,ID…", value_delimiter = ',')]
    without: Vec<i32>,
    /// Take the longest replica where none that was in sync is left. Records may be lost.
    #[arg(long)]
    unclean: bool,
    /// Return only when the other machines are done too, so that a broker can start.
    #[arg(long)]
    wait: bool,
}

#[derive(Args, Debug)]
struct SourceArguments {
    /// The server.properties of a broker or controller on this machine; once for each.
    #[arg(long, value_name = "FILE")]
    config: Vec<PathBuf>,
    /// Set a property; overrides the files.
    #[arg(long = "override", value_name = "KEY=VALUE")]
    overrides: Vec<String>,
    /// Kafka's ZooKeeper: HOST:PORT,HOST:PORT…/PATH [default: zookeeper.connect]
    #[arg(long, value_name = "ADDRESSES")]
    zookeeper: Option<String>,
    /// Credentials for the ZooKeeper, to read znodes with ACLs.
    #[arg(
        long,
        value_name = "USER:PASSWORD",
        env = "OTTLA_ZOOKEEPER_AUTH",
        hide_env_values = true
    )]
    zookeeper_auth: Option<String>,
    /// Authenticate to ZooKeeper with the Kerberos ticket from kinit.
    #[arg(long)]
    zookeeper_kerberos: bool,
}

#[derive(Debug, Subcommand)]
enum AdoptCommand {
    /// Report what would be taken over and what stands in the way. Only reads; Kafka may run.
    Check(SourceArguments),
    /// Show the phase of the adoption, and the nodes that it waits for.
    Status,
    /// Compare the start, the end and the last batch of each partition with what Kafka left.
    Verify,
    /// Verify, then let retention and compaction run again.
    Confirm {
        /// Also if partitions differ. Brokers may then delete the last copies of missing records.
        #[arg(long)]
        force: bool,
    },
}

/// `coordinators` is the flag of that name.
pub(crate) async fn run(
    context: &Context,
    coordinators: Option<&str>,
    arguments: AdoptArguments,
) -> anyhow::Result<()> {
    let AdoptArguments { source, back, convert, unclean, wait, without, .. } = &arguments;
    let Some(command) = &arguments.command else {
        let nodes = source.nodes()?;
        // As for a broker, the flag overrides the file.
        let named = coordinators.map(str::to_owned).or(setting(&nodes, "coordinator.connect"));
        let members = named.map_or(context.coordinators.clone(), |list| addresses(&list, 2181));
        let client = connect(&context.with_coordinators(members), &nodes).await?;
        let result = Box::pin(change(context, &client, &nodes, &arguments)).await;
        client.close().await;
        return result;
    };
    let has_source = source.config.len() + source.overrides.len() > 0 || source.zookeeper.is_some();
    if *back || *convert || *unclean || *wait || !without.is_empty() || has_source {
        return Err(misuse("flags of \"ottla adopt\" cannot stand before one of its commands"));
    }
    if let AdoptCommand::Check(source) = command {
        return check(context, source).await;
    }
    let client = connect(context, &[]).await?;
    let result = Box::pin(follow_up(context, &client, command)).await;
    client.close().await;
    result
}

async fn check(context: &Context, source: &SourceArguments) -> anyhow::Result<()> {
    let (nodes, mut findings) = (source.nodes()?, Findings::default());
    source.check_brokers(&nodes, &mut findings).await;
    let znodes = match nodes.iter().all(|node| node.metadata_dir.is_none()) {
        true => Some(source.read_zookeeper(&nodes).await?),
        false => None,
    };
    let summary = Some(inspection::check(&nodes, znodes.as_ref(), &mut findings)?);
    Outcome { summary, findings, ..Outcome::default() }.print(context.output)?;
    context.output.remark("Nothing on this machine stands in the way.")
}

async fn change(
    context: &Context,
    client: &Client,
    nodes: &[KafkaNode],
    arguments: &AdoptArguments,
) -> anyhow::Result<()> {
    let mut outcome = Outcome::default();
    let findings = &mut outcome.findings;
    if arguments.back {
        let read = async |node: &KafkaNode| {
            let address = node.settings.required("zookeeper.connect")?;
            zookeeper::read(&address, client.login(), false, &[AdoptionPhase::PATH]).await
        };
        outcome.returned = Some(give_back(client, nodes, read, findings).await?);
    } else {
        arguments.source.check_brokers(nodes, findings).await;
        let AdoptArguments { convert, unclean, .. } = *arguments;
        let without = arguments.without.iter().copied().collect();
        let adoption =
            TakeOver { client, nodes, options: TakeOverOptions { convert, without, unclean } };
        let read = async || arguments.source.read_zookeeper(nodes).await;
        outcome.summary = adoption.run(read, findings).await?;
    }
    if arguments.wait && findings.problems.is_empty() {
        wait_for_import(client).await?;
    }
    outcome.progress = state::progress(client).await?;
    outcome.print(context.output)
}

async fn wait_for_import(client: &Client) -> anyhow::Result<()> {
    let mut has_said = false;
    while let Some((data, _)) = client.get(AdoptionPhase::PATH).await?
        && AdoptionPhase::decode(&data)? == AdoptionPhase::Collecting
    {
        if !std::mem::replace(&mut has_said, true) {
            eprintln!("Waiting for the other nodes; \"ottla adopt status\" names them");
        }
        tokio::time::sleep(WAIT_PAUSE).await;
    }
    Ok(())
}

async fn follow_up(
    context: &Context,
    client: &Client,
    command: &AdoptCommand,
) -> anyhow::Result<()> {
    match command {
        AdoptCommand::Verify => {
            let result = verify::run(context, client).await?;
            if context.output.json { context.output.value(&result) } else { Ok(()) }
        }
        AdoptCommand::Confirm { force } => {
            let (output, result) = (context.output, json!({ "phase": AdoptionPhase::Confirmed }));
            let phase = state::progress(client).await?.map(|progress| progress.phase);
            if phase == Some(AdoptionPhase::Confirmed) {
                return output.unchanged(result, "Nothing was changed: the adoption is confirmed.");
            }
            if !force {
                let verified = verify::run(context, client).await;
                verified.context(NOT_CONFIRMED)?;
            }
            state::confirm(client).await?;
            output.done(result, "Confirmed the adoption. Retention and compaction run again.")
        }
        AdoptCommand::Status | AdoptCommand::Check(_) => {
            let Some(progress) = state::progress(client).await? else {
                bail!("the coordinators at {} know of no adoption", client.addresses());
            };
            Outcome { progress: Some(progress), ..Outcome::default() }.print(context.output)
        }
    }
}

impl SourceArguments {
    fn nodes(&self) -> anyhow::Result<Vec<KafkaNode>> {
        if self.config.is_empty() {
            return Err(misuse("name the server.properties of each node here with --config FILE"));
        }
        let nodes = self.config.iter().map(|file| KafkaNode::read(file, &self.overrides));
        let nodes = nodes.collect::<anyhow::Result<Vec<_>>>()?;
        let is_kraft = nodes.iter().any(|node| node.metadata_dir.is_some());
        refuse("--zookeeper", is_kraft && self.zookeeper.is_some(), "this cluster uses KRaft")?;
        refuse("--zookeeper-kerberos", is_kraft && self.zookeeper_kerberos, "it uses KRaft")?;
        Ok(nodes)
    }

    /// Reads the settings of each broker as `ottla broker` will, and tries what they name.
    async fn check_brokers(&self, nodes: &[KafkaNode], findings: &mut Findings) {
        for (file, node) in self.config.iter().zip(nodes) {
            if !node.is_broker() {
                continue;
            }
            let problems = match serve::config_of(file, &self.overrides) {
                Ok(config) => {
                    config.warnings.iter().for_each(|warning| findings.warning(warning));
                    let mut listeners = config.sasl.listeners.values();
                    if listeners
                        .any(|it| it.kerberos().is_some_and(|it| it.shared_users.is_empty()))
                    {
                        findings.warning(
                            "unlike Kafka, Ottla refuses a Kerberos principal that maps to a user \
                             of SCRAM or PLAIN; list users who authenticate both ways in \
                             sasl.kerberos.shared.users",
                        );
                    }
                    let mut problems = serve::start_problems(&config).await;
                    if config.log_dirs != node.log_dirs {
                        let dirs = &config.log_dirs;
                        problems.push(format!("it would use {dirs:?}, not Kafka's directories"));
                    }
                    problems
                }
                Err(error) => vec![error.to_string()],
            };
            for problem in problems {
                findings.problem(format!("broker {} would not start: {problem}", node.id));
            }
        }
    }

    async fn read_zookeeper(
        &self,
        nodes: &[KafkaNode],
    ) -> anyhow::Result<ottla_adopt::tree::Znodes> {
        let address = self.zookeeper.clone().or_else(|| setting(nodes, "zookeeper.connect"));
        let address =
            address.context("the file sets neither process.roles nor zookeeper.connect")?;
        let digest = self.zookeeper_auth.clone();
        let digest = digest.map(ottla_common::coordination::protocol::DigestCredential);
        let login = CoordinatorLogin { digest, ..CoordinatorLogin::default() };
        let paths = &ottla_adopt::tree::KAFKA_PATHS;
        let read = zookeeper::read(&address, &login, self.zookeeper_kerberos, paths).await;
        read.with_context(|| format!("cannot read Kafka's ZooKeeper at {address}"))
    }
}

/// The value in the first file that has one, with the placeholders of config providers filled in.
fn setting(nodes: &[KafkaNode], key: &str) -> Option<String> {
    let mut settings = nodes.iter().find(|node| node.settings.get(key).is_some())?.settings.clone();
    // The check of the broker's config reports a provider that fails.
    let _ = providers::fill_in(&mut settings);
    settings.required(key).ok()
}

/// Uses the brokers' login if their files have one: they must be able to change the znodes that
/// this creates.
async fn connect(context: &Context, nodes: &[KafkaNode]) -> anyhow::Result<Client> {
    context.require_coordinators()?;
    let mut config = ClientConfig::new(context.coordinators.clone(), "ottla adopt");
    let brokers = CoordinatorLogin::from_properties(&|key| setting(nodes, key));
    config.login = brokers.map_err(anyhow::Error::msg)?;
    if config.login.digest.is_none() && config.login.tls.is_none() {
        config.login = coordinator::login(context)?;
    }
    let is_off = setting(nodes, "coordinator.set.acl").is_some_and(|it| it.trim() == "false");
    config.node_acl = (config.login.has_identity() && !is_off).then_some(access::node_acl);
    config.request_timeout = REQUEST_TIMEOUT;
    let client = Client::start(config);
    if client.connected_within(REQUEST_TIMEOUT / 4).await.is_ok() {
        return Ok(client);
    }
    bail!(
        "cannot reach Ottla's coordinators at {}: {} (start them first; --coordinators names \
         others)",
        client.addresses(),
        client.connect_errors().as_deref().unwrap_or("no answer")
    )
}
