//! `kafka-server-start` and `zookeeper-server-start` run a broker and a coordinator member with the
//! config files of Kafka and ZooKeeper. "The link" is the link to this program, named like Kafka's
//! script, by which it was called.

use std::ffi::OsString;
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context;
use clap::Parser;
use ottla_broker::serve as broker;
use ottla_coordinator::serve as coordinator;

use super::server_stop::{Server, link_path};
use super::{AlreadyPrinted, parse};

/// How long `-daemon` waits for the server to start.
const START_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_PAUSE: Duration = Duration::from_millis(50);

/// Start a broker.
#[derive(Debug, Parser)]
#[command(
    name = "kafka-server-start",
    version,
    override_usage = "kafka-server-start.sh [-daemon] server.properties [--override KEY=VALUE]..."
)]
struct BrokerStart {
    /// Run in the background (-daemon); the log goes to $LOG_DIR/kafkaServer.out.
    #[arg(long)]
    daemon: bool,
    /// The file with the broker's properties.
    #[arg(value_name = "server.properties")]
    file: PathBuf,
    /// Override a property of the file; can be repeated.
    #[arg(long = "override", value_name = "KEY=VALUE")]
    overrides: Vec<String>,
}

/// Start a coordinator member, which takes ZooKeeper's place.
#[derive(Debug, Parser)]
#[command(
    name = "zookeeper-server-start",
    version,
    override_usage = "zookeeper-server-start.sh [-daemon] zookeeper.properties"
)]
struct CoordinatorStart {
    /// Run in the background (-daemon); the log goes to $LOG_DIR/zookeeper.out.
    #[arg(long)]
    daemon: bool,
    /// The file with ZooKeeper's settings.
    #[arg(value_name = "zookeeper.properties")]
    file: PathBuf,
}

#[derive(Parser)]
struct BrokerFlags {
    #[command(flatten)]
    serve: broker::Serve,
}

#[derive(Parser)]
struct CoordinatorFlags {
    #[command(flatten)]
    serve: coordinator::Serve,
}

/// Runs `kafka-server-start`.
pub(crate) fn start_broker(arguments: Vec<OsString>) -> anyhow::Result<()> {
    let launch = Launch::new(Server::Broker, arguments);
    let Some(BrokerStart { daemon, file, overrides }) = parse(launch.long_flags())? else {
        return Ok(());
    };
    launch.prepare(daemon)?;
    if daemon {
        return Ok(());
    }
    let overrides = overrides.iter().map(|text| format!("--override={text}").into());
    let flags = ["kafka-server-start".into(), "--config".into(), file.into_os_string()];
    let Some(flags) = parse::<BrokerFlags>(flags.into_iter().chain(overrides).collect())? else {
        return Ok(());
    };
    broker::run(&flags.serve)
}

/// Runs `zookeeper-server-start`.
pub(crate) fn start_coordinator(arguments: Vec<OsString>) -> anyhow::Result<()> {
    let launch = Launch::new(Server::Coordinator, arguments);
    let Some(CoordinatorStart { daemon, file }) = parse(launch.long_flags())? else {
        return Ok(());
    };
    launch.prepare(daemon)?;
    if daemon {
        return Ok(());
    }
    let flags = ["zookeeper-server-start".into(), "--zoo-cfg".into(), file.into_os_string()];
    let Some(flags) = parse::<CoordinatorFlags>(flags.into())? else { return Ok(()) };
    coordinator::run(&flags.serve)
}

/// The command line by which the link was called.
struct Launch {
    server: Server,
    program: PathBuf,
    /// Without the program, and without `-daemon`.
    arguments: Vec<OsString>,
    is_daemon: bool,
}

impl Launch {
    fn new(server: Server, arguments: Vec<OsString>) -> Self {
        let mut arguments = arguments.into_iter();
        let program = arguments.next().map(PathBuf::from).unwrap_or_default();
        let mut arguments: Vec<OsString> = arguments.collect();
        // Kafka's scripts accept it as the first argument only.
        let is_daemon = arguments.first().is_some_and(|first| first == "-daemon");
        if is_daemon {
            arguments.remove(0);
        }
        Self { server, program, arguments, is_daemon }
    }

    /// The command line for clap, which cannot parse a long flag with one dash: `-daemon` becomes
    /// `--daemon`.
    fn long_flags(&self) -> Vec<OsString> {
        let daemon = self.is_daemon.then(|| "--daemon".into());
        let program = [self.program.clone().into_os_string()];
        program.into_iter().chain(daemon).chain(self.arguments.iter().cloned()).collect()
    }

    /// Makes the link's absolute path the server's `argv[0]`, by which the `-stop` link in the same
    /// folder finds it. If it is not that yet, replaces this process (`exec`), which then gets here
    /// again. With `daemon`, starts the server as another process, and the caller must not run one.
    fn prepare(&self, daemon: bool) -> anyhow::Result<()> {
        let link = link_path(&self.program)?;
        let mut command = Command::new(&link);
        command.args(self.arguments.iter().filter(|argument| *argument != "--daemon"));
        if daemon {
            return self.start_in_background(&link, command);
        }
        if link == self.program {
            return Ok(());
        }
        Err(command.exec()).with_context(|| format!("cannot run {}", link.display()))
    }

    fn start_in_background(&self, link: &Path, mut command: Command) -> anyhow::Result<()> {
        let path = log_dir(link)?.join(self.server.output_file());
        let output =
            File::create(&path).with_context(|| format!("cannot write {}", path.display()))?;
        // In its own process group, it survives Ctrl-C and the end of the terminal.
        command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output).process_group(0);
        let mut server =
            command.spawn().with_context(|| format!("cannot run {}", link.display()))?;
        let deadline = Instant::now() + START_TIMEOUT;
        while Instant::now() < deadline {
            let has_ended = server.try_wait()?.is_some();
            let log = fs::read_to_string(&path).unwrap_or_default();
            if has_ended {
                eprint!("{log}");
                return Err(AlreadyPrinted.into());
            }
            // Printed by `serve.rs` of the broker and of the coordinator.
            if log.contains(" listens on ") {
                return Ok(());
            }
            std::thread::sleep(POLL_PAUSE);
        }
        eprintln!("The server is still starting; see {}", path.display());
        Ok(())
    }
}

/// The folder for the output of background servers, as in Kafka's scripts: `$LOG_DIR`, or `logs`
/// next to the folder of the scripts.
fn log_dir(link: &Path) -> anyhow::Result<PathBuf> {
    let given = std::env::var_os("LOG_DIR").filter(|dir| !dir.is_empty());
    let dir = given.map(PathBuf::from).unwrap_or_else(|| {
        let base = link.parent().and_then(Path::parent).unwrap_or(Path::new("/"));
        base.join("logs")
    });
    fs::create_dir_all(&dir).with_context(|| {
        format!("cannot create the log directory {} (LOG_DIR names another)", dir.display())
    })?;
    Ok(dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kafkas_command_lines_are_read() {
        let launch = |flags: &str| {
            let line = format!("kafka-server-start.sh {flags}");
            Launch::new(Server::Broker, line.split(' ').map(OsString::from).collect())
        };
        let flags = launch("-daemon server.properties --override broker.id=1 --override a=b");
        let start = BrokerStart::try_parse_from(flags.long_flags()).unwrap();
        assert!(start.daemon);
        assert_eq!(start.file, Path::new("server.properties"));
        assert_eq!(start.overrides, ["broker.id=1", "a=b"]);
        let start = BrokerStart::try_parse_from(launch("server.properties").long_flags()).unwrap();
        assert!(!start.daemon);
    }
}
