//! `ottla dev --test`: a throwaway cluster for the tests of an application.

use std::cell::RefCell;
use std::time::Instant;

use clap::Args;
use ottla_test_cluster::{ChaosOptions, TestAddresses, TestOptions};

use super::{DevArguments, Ready, member_count};
use crate::commands::console::DevCluster;
use crate::output::{Output, misuse, refuse};

#[derive(Args, Debug)]
pub(super) struct TestArguments {
    /// Run a throwaway cluster for an application's tests: temporary data, short timers, and a
    /// control port for records and faults. Its defaults are three brokers and free ports. It
    /// prints one line of JSON.
    #[arg(long, conflicts_with_all = ["dir", "bucket", "restore", "secure", "demo"])]
    pub test: bool,
    /// With --test, end when standard input closes, as it does when the parent process dies.
    #[arg(long, requires = "test")]
    until_stdin_closes: bool,
    /// With --test, the port of the control API. By default a free one.
    #[arg(long, value_name = "PORT", requires = "test")]
    control_port: Option<u16>,
    /// With --test, inject the faults that a real cluster may cause. By default the seed is random.
    #[arg(long, value_name = "SEED", requires = "test", require_equals = true)]
    chaos: Option<Option<u32>>,
    /// Limit chaos to the clients whose whole ID matches this regular expression.
    #[arg(long, value_name = "PATTERN", requires = "chaos")]
    chaos_clients: Option<String>,
}

impl TestArguments {
    /// clap does not require `--test` beside a flag that conflicts with it, such as `--dir`.
    pub(super) fn refuse_without_test(&self) -> anyhow::Result<()> {
        let advice = "it needs --test, which takes no --dir, --bucket, --secure or --demo";
        refuse("--until-stdin-closes", self.until_stdin_closes, advice)?;
        refuse("--control-port", self.control_port.is_some(), advice)?;
        refuse("--chaos", self.chaos.is_some(), advice)
    }
}

/// What a test cluster adds to the line that says that it is ready.
#[derive(serde::Serialize)]
pub(super) struct TestReady {
    bootstrap_servers: String,
    control: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    chaos_seed: Option<u32>,
}

pub(super) fn run(arguments: DevArguments) -> anyhow::Result<()> {
    let began = Instant::now();
    let testing = arguments.testing;
    let chaos_seed = testing.chaos.map(|seed| seed.unwrap_or_else(|| fastrand::u32(..1_000_000)));
    let options = TestOptions {
        port: arguments.port,
        coordinator_port: arguments.coordinator_port,
        http_port: arguments.http_port,
        control_port: testing.control_port.unwrap_or(0),
        registry_port: (!arguments.no_registry).then(|| arguments.registry_port.unwrap_or(0)),
        coordinators: member_count(&arguments.coordinators).map_err(misuse)?,
        brokers: arguments.brokers,
        config: arguments.config,
        ends_with_stdin: testing.until_stdin_closes,
        chaos: chaos_seed.map(|seed| ChaosOptions { seed, clients: testing.chaos_clients }),
    };
    let console = RefCell::new(None);
    ottla_test_cluster::run(&options, &|TestAddresses { servers, control, dir }| {
        let bootstrap: Vec<String> = servers.brokers.values().cloned().collect();
        let test = TestReady { bootstrap_servers: bootstrap.join(","), control, chaos_seed };
        console.replace(arguments.console.start(DevCluster {
            brokers: bootstrap,
            coordinators: &servers.coordinator,
            command_config: None,
            has_fixed_ports: false,
            is_demo: false,
        })?);
        let ready = Ready {
            console: console.borrow().as_ref().map(|console| console.url.clone()),
            coordinator: servers.coordinator,
            metrics: servers.metrics,
            brokers: servers.brokers,
            broker_metrics: servers.broker_metrics,
            registry: servers.registry,
            dir,
            startup_ms: u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX),
            command_config: None,
            test: Some(test),
        };
        ready.print(Output { json: true }, None, false)
    })
}
