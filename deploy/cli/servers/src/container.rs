//! The servers of a container: a broker, and beside it a coordinator member unless the broker has
//! coordinators elsewhere. The image's entry point has made their configs.

use std::pin::pin;

use anyhow::Context as _;
use ottla_broker::broker::Broker;
use ottla_broker::serve::{block_on, until_stopped};
use ottla_common::container::health::HealthSocket;
use ottla_common::container::{ServerKind, data_dirs};
use ottla_common::logging;
use ottla_common::logging::LogFormat;
use ottla_common::process::freed_memory;
use ottla_common::process::optimization::warn_if_unoptimized;
use ottla_common::shutdown::{Shutdown, signalled};
use ottla_coordinator::server::{Config as CoordinatorConfig, Server};
use ottla_metadata::config::broker::BrokerConfig;

use crate::STOP_TIMEOUT;

/// Words of Kafka's log that Testcontainers and scripts wait for.
const READY_IN_KAFKA: &str = "Transitioning from RECOVERY to RUNNING; Kafka Server started";

/// Runs the servers until SIGINT or SIGTERM, or until one fails.
pub fn run(
    broker: BrokerConfig,
    coordinator: Option<CoordinatorConfig>,
    health: &HealthSocket,
) -> anyhow::Result<()> {
    freed_memory::keep_returning();
    logging::start(LogFormat::Text, "info")?;
    warn_if_unoptimized();
    data_dirs::log(ServerKind::Broker, &broker.log_dirs);
    block_on(Box::pin(async {
        let signalled = signalled();
        let shutdown = Shutdown::new();
        let mut member = None;
        if let Some(config) = coordinator {
            if !broker.log_dirs.iter().any(|dir| config.data_dir.starts_with(dir)) {
                let dirs = std::slice::from_ref(&config.data_dir);
                data_dirs::check(
                    ServerKind::Coordinator,
                    dirs,
                    "OTTLA_COORDINATOR_DATA_DIR",
                    None,
                )?;
                data_dirs::log(ServerKind::Coordinator, dirs);
            }
            let dir = config.data_dir.display().to_string();
            let started = Server::start(config, shutdown.clone()).await;
            member =
                Some(started.with_context(|| format!("cannot start the coordinator in {dir}"))?);
        }
        let stopped = async {
            tokio::select! {
                signal = signalled => anyhow::Ok(signal?),
                // Before `finish` below, only a failed member gives this signal.
                () = shutdown.stopped() => anyhow::bail!("the coordinator has failed; see above"),
            }
        };
        let served = serve(broker, health, stopped).await;
        // After the broker, which needs the coordinator to hand over its leaderships.
        shutdown.finish(STOP_TIMEOUT).await;
        if let Some(member) = member {
            member.flush_audit_log().await;
        }
        served?;
        Ok(shutdown.panics().check()?)
    }))
}

async fn serve(
    config: BrokerConfig,
    health: &HealthSocket,
    stopped: impl Future<Output = anyhow::Result<()>> + Send,
) -> anyhow::Result<()> {
    let (mut stopped, shutdown) = (pin!(stopped), Shutdown::new());
    // The start waits for the coordinators without a limit, so a signal must end it.
    let broker = tokio::select! {
        started = Broker::start(config, shutdown.clone()) => started?,
        reason = &mut stopped => {
            shutdown.stop();
            return reason;
        }
    };
    broker.report_health(health);
    for (listener, address) in &broker.addresses {
        println!("broker {} listens on {listener}://{address}", broker.broker_id);
    }
    let id = broker.broker_id;
    let words = format!("[KafkaServer id={id}] started; {READY_IN_KAFKA}");
    println!("broker {id} is ready (in Kafka's words: {words})");
    until_stopped(vec![broker], Box::pin(stopped)).await
}
