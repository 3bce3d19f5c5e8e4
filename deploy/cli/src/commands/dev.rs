//! `ottla dev`: a whole cluster in one process, to try things out and for tests.

mod demo;
mod test_mode;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Instant;

use clap::Args;
use ottla_cli_servers::{DevAddresses, DevOptions, DevRegistry, SecurityProperties};
use ottla_common::container::{self, ServerKind, data_dirs};

use super::console::{DevCluster, DevConsoleArguments};
use super::secure::{Addresses, LocalSecurity};
use crate::output::{Output, misuse};
use test_mode::{TestArguments, TestReady};

/// The servers listen on loopback, which a published port does not reach.
const IN_A_CONTAINER: &str = "\
Only this container can reach these addresses, unless it uses the host's network.
Published ports do not work with \"ottla dev\". For clients on the host, run this instead:
  docker run -p 127.0.0.1:9092:9092 -e KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9092 ottla";

/// Flags of `ottla dev`.
#[derive(Args, Debug)]
pub(crate) struct DevArguments {
    /// The data directory [default: ottla-data; with --demo, ottla-data/demo if your topics' names
    /// clash with the demo's]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// The port of the first broker; further brokers use the following ports. 0 chooses free ports.
    #[arg(long, default_value_t = 9092, default_value_if("test", "true", "0"))]
    port: u16,
    /// The port of the first coordinator member; further members use the following ports. 0 chooses
    /// free ports.
    #[arg(long, default_value_t = 2181, default_value_if("test", "true", "0"))]
    coordinator_port: u16,
    /// The number of coordinator members. An existing data directory keeps its number.
    // Text, not a number: clap stores this flag and the global one of the same name in one place.
    #[arg(long, default_value = "1", value_parser = member_count_text)]
    coordinators: String,
    /// The port of the coordinator's /metrics, /health and /ready. 0 chooses a free one.
    #[arg(long, default_value_t = 0)]
    http_port: u16,
    /// The port of the schema registry. 0 chooses a free one. By default 8081, or a free one if
    /// that is taken or with --port 0.
    #[arg(long, value_name = "PORT")]
    registry_port: Option<u16>,
    /// Serve no schema registry.
    #[arg(long, conflicts_with = "registry_port")]
    no_registry: bool,
    /// The number of brokers. An existing data directory with more brokers starts all of them.
    #[arg(long, default_value_t = 1, default_value_if("test", "true", "3"))]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=100))]
    brokers: u16,
    /// A property of all brokers, with Kafka's name; can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = crate::key_values::without_unit)]
    config: Vec<String>,
    /// Require TLS, authentication and ACLs, as "ottla secure init" does. The data directory stays
    /// secure.
    #[arg(long)]
    secure: bool,
    /// Run a small shop on the cluster: topics with schemas, producers, and groups, some of which
    /// lag. Its data stays in the data directory.
    #[arg(long, conflicts_with = "no_registry")]
    demo: bool,
    /// Tier and back up to this directory, or to s3://BUCKET/PREFIX (bucket.url).
    #[arg(long, value_name = "URL")]
    bucket: Option<String>,
    /// Restore the cluster from the bucket into a new data directory.
    #[arg(long, requires = "bucket")]
    restore: bool,
    #[command(flatten)]
    console: DevConsoleArguments,
    #[command(flatten)]
    testing: TestArguments,
}

/// Runs the cluster until SIGINT or SIGTERM, or until the coordinator fails.
pub(crate) fn run(output: Output, arguments: DevArguments) -> anyhow::Result<()> {
    if arguments.testing.test {
        return test_mode::run(arguments);
    }
    arguments.testing.refuse_without_test()?;
    let began = Instant::now();
    let usual = PathBuf::from("ottla-data");
    let dir = match arguments.dir {
        Some(dir) => dir,
        None if arguments.demo => demo::folder(usual),
        None => usual,
    };
    data_dirs::check(ServerKind::Broker, std::slice::from_ref(&dir), "--dir", None)?;
    let is_secure = arguments.secure || LocalSecurity::exists(&dir);
    let security = is_secure.then(|| LocalSecurity::open(&dir)).transpose()?;
    let security = security.as_ref();
    let options = DevOptions {
        dir,
        port: arguments.port,
        coordinator_port: arguments.coordinator_port,
        http_port: arguments.http_port,
        registry: match arguments.registry_port {
            _ if arguments.no_registry => DevRegistry::Off,
            Some(port) => DevRegistry::Port(port),
            None if arguments.port == 0 => DevRegistry::Port(0),
            None => DevRegistry::Usual,
        },
        coordinators: member_count(&arguments.coordinators).map_err(misuse)?,
        brokers: arguments.brokers,
        config: arguments.config,
        bucket: arguments.bucket,
        restores: arguments.restore,
        security: security.map(properties_of).transpose()?,
    };
    let console = RefCell::new(None);
    ottla_cli_servers::run(&options, &|addresses| {
        let DevAddresses {
            coordinator,
            metrics,
            brokers,
            secure_brokers,
            broker_metrics,
            registry,
            restored,
        } = addresses;
        if let Some(restored) = restored.filter(|_| !output.json) {
            super::bucket::report::restoration(output, &restored, false)?;
            output.line("")?;
        }
        let for_clients =
            Addresses { brokers: secure_brokers.join(","), coordinators: coordinator.clone() };
        let written = security.map(|security| security.write_client_files(&for_clients));
        let command_config = written.transpose()?;
        let bootstrap: Vec<String> =
            if is_secure { secure_brokers } else { brokers.values().cloned().collect() };
        if arguments.demo {
            demo::start(bootstrap.clone(), command_config.as_deref())?;
        }
        console.replace(arguments.console.start(DevCluster {
            brokers: bootstrap,
            coordinators: &coordinator,
            command_config: command_config.as_deref(),
            has_fixed_ports: options.port != 0,
            is_demo: arguments.demo,
        })?);
        let ready = Ready {
            console: console.borrow().as_ref().map(|console| console.url.clone()),
            coordinator,
            metrics,
            brokers,
            broker_metrics,
            registry,
            dir: std::path::absolute(&options.dir)?,
            startup_ms: u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX),
            command_config,
            test: None,
        };
        ready.print(output, security, arguments.demo)
    })
}

fn properties_of(security: &LocalSecurity) -> anyhow::Result<SecurityProperties> {
    let coordinator = security.coordinator_properties()?;
    Ok(SecurityProperties { coordinator, broker: security.broker_properties()? })
}

fn member_count(text: &str) -> Result<u16, String> {
    let count = text.parse().ok().filter(|count| (1..=7).contains(count));
    count.ok_or_else(|| format!("{text:?} is not a number from 1 to 7"))
}

fn member_count_text(text: &str) -> Result<String, String> {
    member_count(text).map(|_| text.to_owned())
}

/// What is printed when the cluster is ready.
#[derive(serde::Serialize)]
struct Ready {
    #[serde(skip_serializing_if = "Option::is_none")]
    console: Option<String>,
    coordinator: String,
    metrics: Option<String>,
    brokers: BTreeMap<i32, String>,
    broker_metrics: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    registry: Option<String>,
    dir: PathBuf,
    startup_ms: u64,
    /// The administrator's client properties, with `--secure`.
    #[serde(skip_serializing_if = "Option::is_none")]
    command_config: Option<PathBuf>,
    #[serde(flatten)]
    test: Option<TestReady>,
}

impl Ready {
    fn print(
        &self,
        output: Output,
        security: Option<&LocalSecurity>,
        has_demo: bool,
    ) -> anyhow::Result<()> {
        if output.json {
            if container::is_inside() {
                eprintln!("{IN_A_CONTAINER}");
            }
            return output.value(self);
        }
        let print = |line: String| output.line(line);
        print(format!("coordinator  {}", self.coordinator))?;
        for (id, address) in &self.brokers {
            print(format!("broker {id}     {address}"))?;
        }
        if let Some(registry) = &self.registry {
            print(format!("registry     {registry}"))?;
        }
        if let Some(metrics) = &self.metrics {
            print(format!("metrics      {metrics} (coordinator)"))?;
        }
        for (id, metrics) in self.brokers.keys().zip(&self.broker_metrics) {
            print(format!("             {metrics} (broker {id})"))?;
        }
        if let Some(url) = &self.console {
            let login = if security.is_some() { " (sign in as admin)" } else { "" };
            print(format!("console      {url}{login}"))?;
        }
        print(format!("data         {}", self.dir.display()))?;
        print(match security {
            Some(_) => "security     TLS, SCRAM authentication and ACLs".to_owned(),
            None => "security     none, for this machine only (--secure turns it on)".to_owned(),
        })?;
        print(format!("ready in {} ms, stop it with Ctrl-C\n", self.startup_ms))?;
        let mut place = "another terminal";
        if container::is_inside() {
            print(format!("{IN_A_CONTAINER}\n"))?;
            place = "this container (docker exec -it CONTAINER bash)";
        }
        // The examples below carry no credentials, so a secure cluster would refuse them.
        if let Some(security) = security {
            return print(security.first_steps());
        }
        let bootstrap = self.brokers.values().next().cloned().unwrap_or_default();
        // Also for the default address: a profile or a variable may name another cluster.
        let flag = format!(" -b {bootstrap}");
        print(format!("Try in {place}:"))?;
        if has_demo {
            print(format!("  ottla{flag} lag"))?;
            return print(format!("  ottla{flag} why group fraud-check"));
        }
        print(format!("  ottla{flag} topics create greetings --partitions 3"))?;
        print(format!("  echo 'hello, world' | ottla{flag} produce greetings"))?;
        print(format!("  ottla{flag} consume greetings --from-beginning"))
    }
}
