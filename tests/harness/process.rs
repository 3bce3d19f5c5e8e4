//! Runs `ottla dev` and coordinators as separate processes, which tests can stop, kill and restart.

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::{LazyLock, mpsc};
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use ottla_testing::{cargo, free_ports};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// How long a process may take to become ready. Generous, for busy machines.
const READY_TIMEOUT: Duration = Duration::from_secs(180);

/// The program `ottla`: `$OTTLA_BINARY`, or the one of this build.
pub fn ottla_binary() -> anyhow::Result<PathBuf> {
    match std::env::var_os("OTTLA_BINARY") {
        Some(path) => Ok(path.into()),
        None => Ok(programs()?.join("ottla")),
    }
}

/// The program `ottla-coordinator`, which is beside `ottla`.
pub fn coordinator_binary() -> anyhow::Result<PathBuf> {
    Ok(ottla_binary()?.with_file_name("ottla-coordinator"))
}

/// The program `ottla-broker`, which is beside `ottla`.
pub fn broker_binary() -> anyhow::Result<PathBuf> {
    Ok(ottla_binary()?.with_file_name("ottla-broker"))
}

/// The folder of the three programs, which the first call builds if they are outdated.
fn programs() -> anyhow::Result<&'static Path> {
    static BUILT: LazyLock<anyhow::Result<PathBuf>> = LazyLock::new(build_programs);
    BUILT.as_deref().map_err(|error| anyhow!("{error:#}"))
}

fn build_programs() -> anyhow::Result<PathBuf> {
    // The test is somewhere below target/<profile>, which has the programs and Cargo's lock.
    let test = std::env::current_exe()?;
    let profile = test.ancestors().find(|folder| folder.join(".cargo-lock").exists());
    let profile = profile.context("the test is in no target folder")?;
    let mut build = cargo();
    build.args(["build", "--quiet"]).current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(".."));
    if profile.ends_with("release") {
        build.arg("--release");
    }
    printed(&build.output().context("cannot run cargo")?).context("cannot build the programs")?;
    Ok(profile.to_owned())
}

/// Starts a server whose log becomes part of the test's output, which is shown if the test fails.
pub fn spawn_logged(command: &mut Command) -> anyhow::Result<Child> {
    let spawned = command.stderr(Stdio::piped()).spawn();
    let mut child = spawned.with_context(|| format!("cannot run {command:?}"))?;
    let log = BufReader::new(child.stderr.take().context("its log is not piped")?);
    std::thread::spawn(move || {
        for line in log.split(b'\n').map_while(Result::ok) {
            eprintln!("{}", String::from_utf8_lossy(&line));
        }
    });
    Ok(child)
}

/// A coordinator process. It is killed when this is dropped.
#[derive(Debug)]
pub struct MemberProcess {
    command: Command,
    child: Child,
}

impl MemberProcess {
    /// Runs `ottla-coordinator serve` with these arguments. Does not wait until it is ready.
    pub fn start(binary: &Path, arguments: &[&str]) -> anyhow::Result<Self> {
        let mut command = Command::new(binary);
        command.arg("serve").args(arguments).stdin(Stdio::null()).stdout(Stdio::null());
        let child = spawn_logged(&mut command)?;
        Ok(Self { command, child })
    }

    /// Sends SIGKILL.
    pub fn kill(&mut self) -> anyhow::Result<()> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// False once the process has exited.
    pub fn is_running(&mut self) -> anyhow::Result<bool> {
        Ok(self.child.try_wait()?.is_none())
    }

    /// Restarts the process, which must have ended, with the same arguments.
    pub fn restart(&mut self) -> anyhow::Result<()> {
        ensure!(self.child.try_wait()?.is_some(), "the process is still running");
        self.child = spawn_logged(&mut self.command)?;
        Ok(())
    }
}

impl Drop for MemberProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// An `ottla dev` process. It is killed when this is dropped.
#[derive(Debug)]
pub struct DevProcess {
    binary: PathBuf,
    dir: PathBuf,
    flags: Vec<String>,
    child: Child,
    /// The coordinator's address.
    pub coordinator: String,
    /// The brokers' addresses, in the order of their IDs.
    pub brokers: Vec<String>,
    /// The URL of the schema registry; empty if there is none.
    pub registry: String,
}

impl DevProcess {
    /// Starts a cluster on free ports with its data in `dir`, and waits until it is ready.
    pub fn start(dir: &Path, flags: &[&str]) -> anyhow::Result<Self> {
        Self::start_by(&ottla_binary()?, dir, flags)
    }

    /// Like [`DevProcess::start`], with another program that gets the arguments of `ottla`.
    pub fn start_by(program: &Path, dir: &Path, flags: &[&str]) -> anyhow::Result<Self> {
        let flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
        // Enough for all brokers and coordinators that the flags may ask for.
        let (port, coordinator_port) = (free_ports(8), free_ports(8));
        Self::launch(program.to_owned(), dir.to_owned(), flags, port, coordinator_port)
    }

    fn launch(
        binary: PathBuf,
        dir: PathBuf,
        flags: Vec<String>,
        port: u16,
        coordinator_port: u16,
    ) -> anyhow::Result<Self> {
        let mut command = Command::new(&binary);
        command
            .args(["dev", "--json", "--dir"])
            .arg(&dir)
            .args(["--port", &port.to_string()])
            .args(["--coordinator-port", &coordinator_port.to_string()])
            .args(&flags)
            .stdin(Stdio::null())
            .stdout(Stdio::piped());
        let mut child = spawn_logged(&mut command)?;
        let stdout = child.stdout.take().context("its output is not piped")?;
        let (ready, wait) = mpsc::channel();
        // `ottla dev --json` prints its addresses once it is ready. A thread reads them, since a
        // read from a pipe has no timeout.
        std::thread::spawn(move || {
            let mut line = String::new();
            let read = BufReader::new(stdout).read_line(&mut line);
            let _ = ready.send(read.map(|_| line));
        });
        // Built before the wait, so that an error drops it and kills the process.
        let (coordinator, brokers, registry) = Default::default();
        let mut started = Self { binary, dir, flags, child, coordinator, brokers, registry };
        let line =
            wait.recv_timeout(READY_TIMEOUT).context("ottla dev is not ready after 180 s")??;
        let addresses: Value = serde_json::from_str(&line)
            .with_context(|| format!("ottla dev printed {line:?} instead of its addresses"))?;
        let text = |value: &Value| value.as_str().map(str::to_owned).unwrap_or_default();
        started.coordinator = addresses.get("coordinator").map(text).unwrap_or_default();
        started.registry = addresses.get("registry").map(text).unwrap_or_default();
        let brokers = addresses.get("brokers").and_then(Value::as_object);
        let brokers = brokers.context("ottla dev printed no brokers")?;
        started.brokers = brokers.values().map(text).collect();
        Ok(started)
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends SIGKILL.
    pub fn kill(&mut self) -> anyhow::Result<()> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// Sends SIGTERM and waits for the process.
    pub fn stop(&mut self) -> anyhow::Result<ExitStatus> {
        // The PID of a process that has been waited for may belong to another one.
        if let Some(status) = self.child.try_wait()? {
            return Ok(status);
        }
        let pid = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw);
        kill_process(pid.context("the process has no PID")?, Signal::TERM)?;
        Ok(self.child.wait()?)
    }

    /// Restarts the process, which must have ended, with the same data and ports.
    pub fn restart(&mut self) -> anyhow::Result<()> {
        if self.child.try_wait()?.is_none() {
            bail!("the process is still running");
        }
        let port = |address: &str| -> anyhow::Result<u16> {
            let (_, port) = address.rsplit_once(':').context("the address has no port")?;
            Ok(port.parse()?)
        };
        let broker = port(self.brokers.first().context("there is no broker")?)?;
        let coordinator = port(&self.coordinator)?;
        let (binary, dir, flags) = (self.binary.clone(), self.dir.clone(), self.flags.clone());
        *self = Self::launch(binary, dir, flags, broker, coordinator)?;
        Ok(())
    }

    /// Runs an `ottla` command against this cluster.
    pub fn ottla(&self, arguments: &[&str], input: &str) -> anyhow::Result<Output> {
        let mut command = Command::new(&self.binary);
        command.args(arguments);
        command.args(["--bootstrap-server", &self.brokers.join(",")]);
        command.args(["--coordinators", &self.coordinator]);
        run(command, input)
    }
}

impl Drop for DevProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs a command with this standard input until it exits.
pub fn run(mut command: Command, input: &str) -> anyhow::Result<Output> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn()?;
    let mut stdin = child.stdin.take().context("its input is not piped")?;
    let input = input.to_owned();
    // In a thread: the command may fill its output pipe before it has read all input.
    let writer = std::thread::spawn(move || stdin.write_all(input.as_bytes()));
    let output = child.wait_with_output()?;
    // Writing fails if the command exits without reading its input.
    drop(writer.join());
    Ok(output)
}

/// The standard output of a successful command. An error with all its output if it failed.
pub fn printed(output: &Output) -> anyhow::Result<String> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    ensure!(
        output.status.success(),
        "{}: {}{}",
        output.status,
        text(&output.stdout),
        text(&output.stderr)
    );
    Ok(text(&output.stdout))
}
