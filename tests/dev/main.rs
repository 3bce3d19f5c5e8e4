//! `cargo dev`: the everyday commands for working on Ottla. `.cargo/config.toml` has the alias.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::{Context, ensure};
use clap::{Parser, Subcommand};

/// Everyday commands for working on Ottla
#[derive(Parser)]
#[command(name = "cargo dev", disable_help_subcommand = true)]
struct Arguments {
    /// For up, sim, faults and accidents: build optimized programs, instead of using those of the
    /// tests
    #[arg(long)]
    release: bool,
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Check format and lints, and run the tests: what `.ci/run` does with Rust alone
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
        file: String,
    },
}

/// The programs that a task runs.
#[derive(Clone, Copy)]
enum Profile {
    /// Those of the tests, which are usually built already.
    Dev,
    Release,
    /// Optimized, with debug assertions and symbols.
    Checked,
}

impl Profile {
    /// Builds these programs, and returns their folder.
    fn build(self, programs: &[&str], features: &[&str]) -> anyhow::Result<PathBuf> {
        let (profile, folder) = match self {
            Self::Dev => ("dev", "debug"),
            Self::Release => ("release", "release"),
            Self::Checked => ("checked", "checked"),
        };
        let mut build = ottla_testing::cargo();
        // With the whole workspace selected, dependencies have the features that they have in
        // `cargo test --workspace`, and are not compiled again.
        build.args(["build", "--quiet", "--workspace", "--profile", profile]).current_dir(root());
        build.args(programs.iter().flat_map(|program| ["--bin", program]));
        build.args(features.iter().flat_map(|feature| ["--features", feature]));
        run(&mut build)?;
        // This program is target/debug/dev.
        let program = std::env::current_exe()?;
        let target = program.ancestors().nth(2).context("this program is in no target folder")?;
        Ok(target.join(folder))
    }

    /// Builds a program and runs it in the foreground, so that Ctrl-C reaches it.
    fn run(self, program: &str, arguments: &[String]) -> anyhow::Result<()> {
        run(Command::new(self.build(&[program], &[])?.join(program)).args(arguments))
    }
}

fn main() -> ExitCode {
    match perform(Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("cargo dev: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn perform(Arguments { release, task }: Arguments) -> anyhow::Result<()> {
    let has_choice = matches!(
        task,
        Task::Up { .. } | Task::Sim { .. } | Task::Faults { .. } | Task::Accidents { .. }
    );
    ensure!(has_choice || !release, "--release is for up, sim, faults and accidents");
    let profile = if release { Profile::Release } else { Profile::Dev };
    match task {
        Task::Verify => verify(),
        Task::Fix => fix(),
        Task::Docs => {
            let folder = Profile::Dev.build(&["ottla", "write-docs"], &[])?;
            run(&mut Command::new(folder.join("write-docs")))
        }
        Task::Up { arguments } => profile.run("ottla", &[vec!["dev".into()], arguments].concat()),
        Task::History { file } => Profile::Dev.run("check-history", &[file]),
        Task::Sim { arguments } => simulate(arguments, release),
        Task::Faults { arguments } => {
            let programs = ["ottla", "ottla-coordinator", "ottla-broker", "replication-load"];
            let folder = profile.build(&programs, &[])?;
            run(script("tests/faults/brokers.py").arg("--binaries").arg(folder).args(arguments))
        }
        Task::Accidents { arguments } => {
            let folder = profile.build(&["ottla"], &[])?;
            run(script("tests/faults/accidents.py").arg("--binaries").arg(folder).args(arguments))
        }
        Task::Bench { arguments } => {
            // As users build it, without the features that the tests add.
            cargo("build --quiet --release --package ottla")?;
            let ottla = ["--ottla", "target/release/ottla"];
            run(script("tests/bench/one_broker.py").args(ottla).args(arguments))
        }
        Task::Package { arguments } => {
            run(Command::new(root().join("deploy/package")).args(arguments))
        }
    }
}

/// The commands are those of `.ci/steps.toml`, so that each reuses what the other has compiled.
fn verify() -> anyhow::Result<()> {
    cargo("fmt --all --check")?;
    cargo("clippy --quiet --locked --workspace --all-targets -- -D warnings")?;
    cargo("build --quiet --locked")?;
    cargo("test --quiet --workspace")?;
    cargo("test --quiet --workspace --test cluster -- --ignored")?;
    eprintln!("all checks passed");
    Ok(())
}

fn fix() -> anyhow::Result<()> {
    cargo("clippy --fix --allow-dirty --allow-staged --workspace --all-targets")?;
    cargo("fmt --all")
}

/// `--seeded-bugs` tests whether a simulator finds deliberate bugs. One of them, unsafe raft
/// membership changes, is in the coordinator's own code and needs the feature `seeded-bugs`. That
/// build is always optimized, and leaves the programs of the tests alone.
fn simulate(mut arguments: Vec<String>, is_optimized: bool) -> anyhow::Result<()> {
    let has = |flag: &str| arguments.iter().any(|argument| argument == flag);
    let profile = if is_optimized { Profile::Checked } else { Profile::Dev };
    if has("--replication") {
        arguments.retain(|argument| argument != "--replication");
        profile.run("simulate-replication", &arguments)
    } else if has("--seeded-bugs") {
        let folder = Profile::Checked.build(&["simulate"], &["ottla-simulation/seeded-bugs"])?;
        run(Command::new(folder.join("simulate")).args(arguments))
    } else {
        profile.run("simulate", &arguments)
    }
}

fn script(path: &str) -> Command {
    let mut command = Command::new(root().join(path));
    command.current_dir(root());
    command
}

fn cargo(arguments: &str) -> anyhow::Result<()> {
    eprintln!("cargo {arguments}");
    run(ottla_testing::cargo().args(arguments.split(' ')).current_dir(root()))
}

fn run(command: &mut Command) -> anyhow::Result<()> {
    let program = command.get_program().to_string_lossy().into_owned();
    let status = command.status().with_context(|| format!("cannot run {program}"))?;
    ensure!(status.success(), "{program} failed ({status})");
    Ok(())
}

fn root() -> &'static Path {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"));
    folder.ancestors().nth(2).unwrap_or(folder)
}
