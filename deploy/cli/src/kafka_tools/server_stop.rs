//! `kafka-server-stop` and `zookeeper-server-stop` stop the servers that were started with the
//! links in the same folder, and no others.
//!
//! The links are those to this program that `ottla kafka-links` creates. There are no PID files:
//! `server_start.rs` makes the absolute path of its link the `argv[0]` of the server.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::Parser;
use rustix::process::{Pid, Signal, kill_process};

use super::AlreadyPrinted;
use crate::output::misuse;

/// A broker moves its leaderships to others before it ends.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_PAUSE: Duration = Duration::from_millis(50);

/// Stop the brokers that were started with kafka-server-start.sh from the same directory.
/// SIGNAL=KILL in the environment ends them at once.
#[derive(Debug, Parser)]
#[command(name = "kafka-server-stop", version)]
pub(crate) struct BrokerStop {}

/// Stop the coordinator members that were started with zookeeper-server-start.sh from the same
/// directory. SIGNAL=KILL in the environment ends them at once.
#[derive(Debug, Parser)]
#[command(name = "zookeeper-server-stop", version)]
pub(crate) struct CoordinatorStop {}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Server {
    Broker,
    Coordinator,
}

impl Server {
    /// The name in Kafka's scripts.
    fn name(self) -> &'static str {
        match self {
            Self::Broker => "kafka",
            Self::Coordinator => "zookeeper",
        }
    }

    /// The file for the output of a background server, as in Kafka's scripts.
    pub(crate) fn output_file(self) -> &'static str {
        match self {
            Self::Broker => "kafkaServer.out",
            Self::Coordinator => "zookeeper.out",
        }
    }
}

/// The absolute path of the link by which this program was called.
pub(crate) fn link_path(program: &Path) -> anyhow::Result<PathBuf> {
    let name = program.file_name().context("the binary has no name")?;
    let parent = program.parent().filter(|parent| !parent.as_os_str().is_empty());
    let folder = match parent {
        Some(folder) => folder.to_owned(),
        None => {
            let path = std::env::var_os("PATH").unwrap_or_default();
            let found = std::env::split_paths(&path).find(|folder| folder.join(name).is_file());
            found.with_context(|| format!("cannot find {} in $PATH", program.display()))?
        }
    };
    // Only the folder is resolved: resolving the link would give the path of `ottla` itself.
    let folder = folder.canonicalize().with_context(|| folder.display().to_string())?;
    Ok(folder.join(name))
}

/// Stops the servers and waits until they have ended.
pub(crate) fn stop(server: Server, program: &Path) -> anyhow::Result<()> {
    let signal = signal(&std::env::var("SIGNAL").unwrap_or_default())?;
    let link = link_path(program)?;
    let folder = link.parent().unwrap_or(Path::new("/"));
    let start = folder.join(format!("{}-server-start", server.name()));
    let pids = processes_of(&start)?;
    if pids.is_empty() {
        println!("No {} server to stop", server.name());
        eprintln!("(only those that {}.sh started are stopped)", start.display());
        return Err(AlreadyPrinted.into());
    }
    for pid in &pids {
        kill_process(*pid, signal)
            .with_context(|| format!("cannot stop process {}", pid.as_raw_nonzero()))?;
    }
    let deadline = Instant::now() + STOP_TIMEOUT;
    while processes_of(&start)?.iter().any(|pid| pids.contains(pid)) {
        if Instant::now() > deadline {
            let pids: Vec<String> =
                pids.iter().map(|pid| pid.as_raw_nonzero().to_string()).collect();
            bail!(
                "still running after {} s: process {}; SIGNAL=KILL ends it at once",
                STOP_TIMEOUT.as_secs(),
                pids.join(", ")
            );
        }
        std::thread::sleep(POLL_PAUSE);
    }
    Ok(())
}

/// Parses `$SIGNAL`, as Kafka's scripts do.
fn signal(name: &str) -> anyhow::Result<Signal> {
    match name.strip_prefix("SIG").unwrap_or(name) {
        "" | "TERM" => Ok(Signal::TERM),
        "INT" => Ok(Signal::INT),
        "KILL" => Ok(Signal::KILL),
        _ => Err(misuse(format!("SIGNAL={name}: expected TERM, INT or KILL"))),
    }
}

/// The processes that were started by this link, with or without `.sh`.
fn processes_of(start: &Path) -> anyhow::Result<Vec<Pid>> {
    let start = start.as_os_str().as_encoded_bytes();
    let lines = command_lines()?.into_iter();
    Ok(lines.filter(|(_, line)| is_called(line, start)).map(|(pid, _)| pid).collect())
}

/// Whether a command line begins with the path of a link, and not with a longer path.
fn is_called(line: &[u8], start: &[u8]) -> bool {
    let Some(rest) = line.strip_prefix(start) else { return false };
    let rest = rest.strip_prefix(b".sh").unwrap_or(rest);
    matches!(rest.first(), None | Some(b'\0' | b' '))
}

/// The command lines of all processes, their arguments separated by zero bytes or blanks.
fn command_lines() -> anyhow::Result<Vec<(Pid, Vec<u8>)>> {
    let pid_of = |text: &str| text.parse().ok().and_then(Pid::from_raw);
    if Path::new("/proc/self/cmdline").exists() {
        let entries = std::fs::read_dir("/proc").context("cannot list the processes")?.flatten();
        // Skip processes that end meanwhile.
        let lines = entries.filter_map(|entry| {
            let pid = pid_of(entry.file_name().to_str()?)?;
            Some((pid, std::fs::read(entry.path().join("cmdline")).ok()?))
        });
        return Ok(lines.collect());
    }
    let listed = Command::new("ps").args(["-A", "-o", "pid=,args="]).output();
    let listed = listed.context("cannot list the processes with ps")?.stdout;
    let lines = String::from_utf8_lossy(&listed).into_owned();
    let lines = lines.lines().filter_map(|line| {
        let (pid, command) = line.trim_start().split_once(' ')?;
        Some((pid_of(pid)?, command.trim_start().as_bytes().to_vec()))
    });
    Ok(lines.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_processes_called_by_the_link_are_found() {
        let is_called = |line: &str| is_called(line.as_bytes(), b"/k/bin/kafka-server-start");
        assert!(is_called("/k/bin/kafka-server-start.sh\0server.properties\0"));
        assert!(is_called("/k/bin/kafka-server-start server.properties"));
        for other in [
            "/other/bin/kafka-server-start.sh\0server.properties",
            "/bin/bash\0/k/bin/kafka-server-start.sh\0server.properties",
            "vi /k/bin/kafka-server-start.sh",
            "/k/bin/kafka-server-start.sh.old\0server.properties",
            "/k/bin/kafka-server-starter\0",
            "",
        ] {
            assert!(!is_called(other), "{other:?}");
        }
    }

    #[test]
    fn signals_have_the_names_of_kill() {
        assert_eq!(signal("").unwrap(), Signal::TERM);
        assert_eq!(signal("SIGKILL").unwrap(), Signal::KILL);
        assert!(signal("9x").is_err());
    }
}
