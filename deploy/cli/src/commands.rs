//! The commands of `ottla`, one file for each. Those that handle records are in
//! `ottla_cli_records`.

pub(crate) mod acls;
mod adopt;
mod apply;
pub(crate) mod broker;
mod bucket;
pub(crate) mod cluster;
pub(crate) mod completions;
pub(crate) mod configs;
mod connectors;
pub(crate) mod console;
pub(crate) mod coordinator;
pub(crate) mod dev;
mod examples;
mod export;
pub(crate) mod groups;
mod headings;
mod help;
pub(crate) mod kafka_links;
mod login;
pub(crate) mod man;
mod mirror;
mod profiles;
pub(crate) mod quotas;
mod roles;
mod schemas;
pub(crate) mod secure;
pub(crate) mod slips;
mod tokens;
pub(crate) mod top;
pub(crate) mod topics;
pub(crate) mod transactions;
pub(crate) mod users;
pub(crate) mod why;

use std::ffi::OsString;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use ottla_cli_records::commands as records;

use crate::context::{Context, GlobalArguments, block_on};
use crate::output::warn_of;

/// Ottla: a Kafka-compatible broker with its own coordinator.
#[derive(Debug, Parser)]
#[command(name = "ottla", version, disable_help_subcommand = true, max_term_width = 100)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub global: GlobalArguments,
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a whole cluster in one process, to try things out.
    Dev(dev::DevArguments),
    /// Serve the web console for a cluster.
    Console(console::ConsoleArguments),
    /// Run a broker.
    Broker(Box<broker::BrokerArguments>),
    /// Run a coordinator member, manage the ensemble, read and write znodes.
    #[command(subcommand)]
    Coordinator(coordinator::CoordinatorCommand),
    /// Take over the data directories of a stopped Kafka cluster, or give them back.
    Adopt(adopt::AdoptArguments),
    /// Write records to a topic.
    Produce(records::ProduceArguments),
    /// Read records from topics.
    Consume(records::ConsumeArguments),
    /// Find records by key, text, header, field or time.
    Search(records::SearchArguments),
    /// Query topics with SQL, or export them to Parquet or CSV.
    Sql(records::SqlArguments),
    /// Create, list, describe, change and delete topics.
    #[command(subcommand)]
    Topics(topics::TopicsCommand),
    /// List, register, check, compare, delete and import schemas.
    Schemas(schemas::SchemasArguments),
    /// Show, create, pause, resume, restart and delete the connectors of Kafka Connect.
    Connectors(connectors::ConnectorsArguments),
    /// Show and change configs of topics, brokers, loggers, groups and client metrics.
    #[command(subcommand)]
    Configs(configs::ConfigsCommand),
    /// Show and change client quotas.
    #[command(subcommand)]
    Quotas(quotas::QuotasCommand),
    /// Create and change topics, configs, roles, ACLs and quotas as a file describes them.
    Apply(apply::ApplyArguments),
    /// Print the topics, configs, roles, ACLs and quotas as a file for "ottla apply".
    Export,
    /// Create the certificates and config files of a secure cluster.
    #[command(subcommand)]
    Secure(secure::SecureCommand),
    /// List, create and delete users, and change their passwords.
    #[command(subcommand)]
    Users(users::UsersCommand),
    /// List, add and remove ACLs, and explain decisions.
    #[command(subcommand)]
    Acls(acls::AclsCommand),
    /// List, create and delete roles, and change their members.
    #[command(subcommand)]
    Roles(roles::RolesCommand),
    /// Create, list, renew and expire delegation tokens.
    #[command(subcommand)]
    Tokens(tokens::TokensCommand),
    /// Show consumer, share and streams groups, reset and delete their offsets.
    #[command(subcommand)]
    Groups(groups::GroupsCommand),
    /// Show the lag of groups, and the records that they have lost to retention.
    Lag(groups::LagArguments),
    /// Diagnose a lagging group, a slow topic, a failing client or the cluster.
    Why(why::WhyArguments),
    /// Show transactions, find and abort hanging ones.
    #[command(subcommand)]
    Transactions(transactions::TransactionsCommand),
    /// Check the cluster's health; balance, drain and remove brokers.
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Replicate a running Kafka or Ottla cluster, for a migration or a failover.
    #[command(subcommand)]
    Mirror(Box<mirror::MirrorCommand>),
    /// Inspect tiered storage and the backup; restore from them (disaster recovery).
    #[command(subcommand)]
    Bucket(bucket::BucketCommand),
    /// Watch throughput, lag, unhealthy partitions, and the busiest topics and clients.
    Top(top::ClusterTopArguments),
    /// Measure throughput and latency.
    #[command(subcommand)]
    Bench(records::BenchCommand),
    /// Print log segments, indexes and snapshots.
    #[command(subcommand)]
    Log(records::LogCommand),
    /// Save the addresses and credentials of several clusters, and switch between them.
    #[command(subcommand)]
    Profiles(profiles::ProfilesCommand),
    /// Sign in to the profile's cluster with single sign-on.
    Login,
    /// Delete the tokens of "ottla login", and revoke the refresh token.
    Logout,
    /// Print shell completions, which also complete topics, groups and profiles.
    Completions(completions::CompletionsArguments),
    /// Write the manual pages.
    Man(man::ManArguments),
    /// Create links with the names of Kafka's tools, which take Kafka's flags.
    KafkaLinks(kafka_links::KafkaLinksArguments),
    /// Print the help of a command.
    Help(help::HelpArguments),
    /// Print the version.
    Version,
}

/// Hidden aliases of the commands that have these names with an `s`.
const SINGULARS: [&str; 13] = [
    "acl",
    "completion",
    "config",
    "connector",
    "group",
    "profile",
    "quota",
    "role",
    "schema",
    "token",
    "topic",
    "transaction",
    "user",
];

fn singular(command: &clap::Command) -> Option<&'static str> {
    SINGULARS.into_iter().find(|singular| command.get_name().strip_suffix('s') == Some(singular))
}

/// All commands and flags, with their examples.
fn definition() -> clap::Command {
    let with_singular = |command: clap::Command| {
        let alias = singular(&command);
        command.aliases(alias)
    };
    headings::add(examples::add(Arguments::command()).mut_subcommands(with_singular))
}

/// Parses the command line. Exits after printing the help, or a mistake.
pub(crate) fn parse(line: Vec<OsString>) -> Arguments {
    let line = slips::with_comment_hidden(topics::with_short_config(line));
    let matches = definition().try_get_matches_from(&line);
    let mut matches = matches.unwrap_or_else(|it| slips::explain(it, definition(), &line).exit());
    let parsed = Arguments::from_arg_matches_mut(&mut matches);
    parsed.unwrap_or_else(|error| error.format(&mut definition()).exit())
}

/// Runs a command.
pub(crate) fn run(arguments: Arguments) -> anyhow::Result<()> {
    let Arguments { global, command } = arguments;
    // Only clients read the profile: a mistake in it must not keep a server from starting.
    let context = || Context::new(&global);
    let local_output = || global.check_without_client().map(|()| global.output());
    match command {
        Command::Dev(arguments) => dev::run(local_output()?, arguments),
        Command::Console(arguments) => block_on(console::run(&context()?, arguments)),
        Command::Broker(arguments) => broker::run(&global, &arguments),
        Command::Coordinator(coordinator::CoordinatorCommand::Serve(arguments)) => {
            global.check_for_coordinator()?;
            ottla_coordinator::serve::run(&arguments)
        }
        Command::Coordinator(command) => block_on(coordinator::run(&context()?, command)),
        Command::Adopt(arguments) => {
            block_on(adopt::run(&context()?, global.coordinators.as_deref(), arguments))
        }
        Command::Produce(arguments) => records::run_produce(&context()?, &arguments),
        Command::Consume(arguments) => records::run_consume(&context()?, &arguments),
        Command::Search(arguments) => records::run_search(&context()?, &arguments),
        Command::Sql(arguments) => records::run_sql(&context()?, &arguments),
        Command::Schemas(arguments) => block_on(schemas::run(&context()?, arguments)),
        Command::Connectors(arguments) => block_on(connectors::run(&context()?, arguments)),
        Command::Topics(command) => block_on(topics::run(&context()?, command)),
        Command::Configs(command) => block_on(configs::run(&context()?, command)),
        Command::Quotas(command) => block_on(quotas::run(&context()?, command)),
        Command::Apply(arguments) => block_on(apply::run(&context()?, &arguments)),
        Command::Export => block_on(export::run(&context()?)),
        Command::Secure(command) => {
            warn_of(
                "--coordinators",
                global.coordinators.is_some(),
                "this command is not a client",
            );
            secure::run(local_output()?, &command)
        }
        Command::Users(command) => block_on(users::run(&context()?, command)),
        Command::Acls(command) => block_on(acls::run(&context()?, command)),
        Command::Roles(command) => block_on(roles::run(&context()?, command)),
        Command::Tokens(command) => block_on(tokens::run(&context()?, command)),
        Command::Groups(command) => block_on(groups::run(&context()?, command)),
        Command::Lag(arguments) => block_on(groups::lag(&context()?, &arguments)),
        Command::Why(arguments) => block_on(why::run(&context()?, arguments)),
        Command::Transactions(command) => block_on(transactions::run(&context()?, command)),
        Command::Cluster(command) => block_on(cluster::run(&context()?, command)),
        Command::Mirror(command) => block_on(mirror::run(&context()?, *command)),
        Command::Bucket(command) => block_on(bucket::run(&global, command)),
        Command::Top(arguments) => block_on(top::run(&context()?, &arguments)),
        Command::Bench(command) => records::run_bench(&context()?, command),
        Command::Log(command) => records::run_log(global.local_output(), &command),
        Command::Completions(arguments) => completions::run(global.local_output(), &arguments),
        Command::Man(arguments) => man::run(global.local_output(), definition(), &arguments),
        Command::KafkaLinks(arguments) => kafka_links::run(global.local_output(), &arguments),
        Command::Profiles(command) => profiles::run(&global, command),
        Command::Login => block_on(login::log_in(&context()?)),
        Command::Logout => block_on(login::log_out(&context()?)),
        Command::Help(arguments) => help::run(global.local_output(), definition(), &arguments),
        Command::Version => help::version(global.local_output()),
    }
}
