//! `cargo dev`: the everyday commands for working on Ottla. `.cargo/config.toml` has the alias.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Instant;

use anyhow::{Context, bail};
use clap::{Parser, Subcommand};
use ottla_metadata::config::reference;
use ottla_tests::{cli_reference, history, process};

/// Everyday commands for working on Ottla
#[derive(Parser)]
#[command(name = "cargo dev", disable_help_subcommand = true)]
struct Arguments {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Run every check that a change must pass: format, tidiness, lints, tests. Changes no file
    Verify,
    /// Apply clippy's automatic fixes and format the code
    Fix,
    /// Write the generated pages: configuration.md and cli.md in docs/reference
    Docs,
    /// Start a development cluster. All flags go to `ottla dev`
    #[command(trailing_var_arg = true, allow_hyphen_values = true, disable_help_flag = true)]
    Up {
        /// Flags of `ottla dev`
        arguments: Vec<String>,
    },
    /// Run coordinator ensembles, or with --replication a replicated partition, in a deterministic
    /// simulator. All flags go to the simulator: see `cargo dev sim --help`
    #[command(trailing_var_arg = true, allow_hyphen_values = true, disable_help_flag = true)]
    Sim {
        /// Flags of the simulator
        arguments: Vec<String>,
    },
    /// Inject faults into three brokers under load and check every acknowledged record. All flags
    /// go to `tests/faults/brokers.py`: see `cargo dev faults --help`
    #[command(trailing_var_arg = true, allow_hyphen_values = true, disable_help_flag = true)]
    Faults {
        /// Flags of the script
        arguments: Vec<String>,
    },
    /// Damage the files and znodes of a stopped cluster and check that no record is lost. All
    /// flags go to `tests/faults/accidents.py`: see `cargo dev accidents --help`
    #[command(trailing_var_arg = true, allow_hyphen_values = true, disable_help_flag = true)]
    Accidents {
        /// Flags of the script
        arguments: Vec<String>,
    },
    /// Compare one broker with Kafka and print the README's table, in about ten minutes. All flags
    /// go to `tests/bench/one_broker.py`: see `cargo dev bench --help`
    #[command(trailing_var_arg = true, allow_hyphen_values = true, disable_help_flag = true)]
    Bench {
        /// Flags of the script
        arguments: Vec<String>,
    },
    /// Build a Debian package, and with --static an archive of static programs. All flags go to
    /// `deploy/package`: see `cargo dev package --help`
    #[command(trailing_var_arg = true, allow_hyphen_values = true, disable_help_flag = true)]
    Package {
        /// Flags of the script
        arguments: Vec<String>,
    },
    /// Check a recorded history of coordinator requests, for example for linearizability
    History {
        /// The history: one JSON object per line, as `tests/faults/ensemble.py --history` writes it
        file: PathBuf,
    },
}

fn main() -> ExitCode {
    let done = match Arguments::parse().task {
        Task::Verify => verify(),
        Task::Fix => fix(),
        Task::Docs => write_docs(),
        Task::Up { arguments } => up(&arguments),
        Task::History { file } => check_history(&file),
        Task::Sim { arguments } => simulate(&arguments),
        Task::Faults { arguments } => faults(&arguments),
        Task::Accidents { arguments } => accidents(&arguments),
        Task::Bench { arguments } => bench(&arguments),
        Task::Package { arguments } => package(&arguments),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("cargo dev: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn verify() -> anyhow::Result<()> {
    cargo("fmt --all --check")?;
    cargo("test --quiet --workspace --test tidy")?;
    cargo("clippy --quiet --workspace --all-targets -- -D warnings")?;
    cargo("test --quiet --workspace")?;
    eprintln!("all checks passed");
    Ok(())
}

fn check_history(file: &Path) -> anyhow::Result<()> {
    let text = std::fs::read_to_string(file)
        .with_context(|| format!("cannot read the history {}", file.display()))?;
    let history = history::from_json_lines(&text)?;
    let problems = history::problems(&history);
    for problem in &problems {
        println!("{problem}");
    }
    let count = history.len();
    if !problems.is_empty() {
        bail!("{} problems in a history of {count} requests", problems.len());
    }
    println!("history of {count} requests: no problem found");
    Ok(())
}

fn fix() -> anyhow::Result<()> {
    cargo("clippy --fix --allow-dirty --allow-staged --workspace --all-targets")?;
    cargo("fmt --all")
}

fn write_docs() -> anyhow::Result<()> {
    cargo("build --quiet")?;
    let commands = cli_reference::page(&std::env::current_exe()?.with_file_name("ottla"))?;
    for (page, text) in [("configuration.md", reference::page()), ("cli.md", commands)] {
        let path = root().join("docs/reference").join(page);
        std::fs::write(&path, text).with_context(|| format!("write {}", path.display()))?;
    }
    Ok(())
}

/// Runs `ottla dev` in the foreground, so that Ctrl-C reaches it.
fn up(arguments: &[String]) -> anyhow::Result<()> {
    let mut command = process::cargo();
    command.args(["run", "--quiet", "--release", "--package", "ottla", "--", "dev"]);
    command.args(arguments);
    run(command)
}

/// Builds release binaries of the servers and the load generator, then runs the fault tests.
fn faults(arguments: &[String]) -> anyhow::Result<()> {
    let mut build = process::cargo();
    build.args(["build", "--quiet", "--release", "--package", "ottla", "--package"]);
    build.args(["ottla-coordinator", "--package", "ottla-broker", "--package", "ottla-tests"]);
    for server in ["ottla", "ottla-coordinator", "ottla-broker", "replication-load"] {
        build.args(["--bin", server]);
    }
    build.current_dir(root());
    run(build)?;
    fault_script("brokers.py", arguments)
}

/// Builds a release binary of `ottla`, then runs the generator of accidents.
fn accidents(arguments: &[String]) -> anyhow::Result<()> {
    cargo("build --quiet --release --package ottla")?;
    fault_script("accidents.py", arguments)
}

fn fault_script(name: &str, arguments: &[String]) -> anyhow::Result<()> {
    let mut command = Command::new(root().join("tests/faults").join(name));
    command.args(["--binaries", "target/release"]).args(arguments).current_dir(root());
    run(command)
}

fn bench(arguments: &[String]) -> anyhow::Result<()> {
    cargo("build --quiet --release --package ottla")?;
    let mut command = Command::new(root().join("tests/bench/one_broker.py"));
    command.args(["--ottla", "target/release/ottla"]).args(arguments).current_dir(root());
    run(command)
}

fn package(arguments: &[String]) -> anyhow::Result<()> {
    let mut command = Command::new(root().join("deploy/package"));
    command.args(arguments);
    run(command)
}

/// Builds an optimized simulator and runs it. The profile `checked` keeps debug assertions on.
///
/// `--seeded-bugs` tests whether the simulator finds deliberate bugs. One of them, unsafe raft
/// membership changes, is in the coordinator's own code and needs the feature `seeded-bugs`.
fn simulate(arguments: &[String]) -> anyhow::Result<()> {
    if let Some(others) = without_replication_flag(arguments) {
        let mut command = process::cargo();
        command.args(["run", "--quiet", "--profile", "checked", "--package", "ottla-tests"]);
        command.args(["--bin", "simulate-replication", "--"]).args(others);
        command.current_dir(root());
        return run(command);
    }
    let mut command = process::cargo();
    command.args(["run", "--quiet", "--profile", "checked", "--package", "ottla-simulation"]);
    if arguments.iter().any(|argument| argument == "--seeded-bugs") {
        command.args(["--features", "seeded-bugs"]);
    }
    command.arg("--").args(arguments).current_dir(root());
    run(command)
}

/// The remaining flags if `--replication` is one of them.
fn without_replication_flag(arguments: &[String]) -> Option<Vec<&String>> {
    let (asked, others): (Vec<_>, Vec<_>) =
        arguments.iter().partition(|argument| *argument == "--replication");
    (!asked.is_empty()).then_some(others)
}

fn cargo(arguments: &str) -> anyhow::Result<()> {
    let started = Instant::now();
    eprintln!("cargo {arguments}");
    let mut command = process::cargo();
    command.args(arguments.split(' ')).current_dir(root());
    run(command)?;
    eprintln!("  in {:.1} s", started.elapsed().as_secs_f64());
    Ok(())
}

fn run(mut command: Command) -> anyhow::Result<()> {
    let status = command.status().with_context(|| format!("cannot run {command:?}"))?;
    if !status.success() {
        bail!("failed: {command:?} ({status})");
    }
    Ok(())
}

fn root() -> &'static Path {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    tests.parent().unwrap_or(tests)
}
