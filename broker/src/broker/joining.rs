//! A phase of the start: gives up what the logs have lost, registers this broker, takes up
//! its duties in the cluster, and waits until the cluster shows it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock::wall_time_ms;
use ottla_common::cluster_tree::{BrokerRegistration, Endpoint, RESTORED_PATH, RegisteredLogDirs};
use ottla_common::coordination::client::Client;
use ottla_common::protected_mode::ProtectedMode;
use ottla_common::shutdown::Shutdown;
use ottla_common::types::{BrokerEpoch, BrokerId};
use ottla_metadata::config::broker::BrokerConfig;
use ottla_metadata::config::topic::AcksAllDurability;
use ottla_metadata::features;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::registration::Registrar;
use ottla_metadata::watcher::{ImageHandle, Newest};
use tokio::sync::watch;
use tracing::warn;

use super::coordination::{previous_registration, refuse_taken_id};
use super::deletions;
use super::waiting::CoordinatorWait;
use crate::controller::campaign::Campaign;
use crate::controller::config_markers::mark_configs;
use crate::error::Error;
use crate::handlers::shared::context::Parts;
use crate::peers::Purpose;
use crate::replication::background::clocks::ClockComparison;
use crate::replication::background::directories::DirectoryRecord;
use crate::replication::background::disk_watch::DiskWatch;
use crate::replication::background::impairment_watch::ImpairmentWatch;
use crate::replication::background::isr_changes::IsrKeeper;
use crate::replication::background::log_audit::{AuditInputs, LogAudit};
use crate::replication::background::losses::LossKeeper;
use crate::replication::background::redirection::Redirection;
use crate::replication::background::repairs::Repairs;
use crate::replication::background::resignation::{KeptLogs, Resignation};
use crate::replication::background::scrub::Scrubber;

/// How long a start waits for the comparison of logs, which normally takes a few round trips.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(2);

/// How long it waits for its image to show the mark of a restore.
const MARK_TIMEOUT: Duration = Duration::from_secs(10);

/// Leaves the ISRs of logs that lost records, corrects what the tree has lost, then starts to
/// record the generations of the log directories. This precedes the registration: otherwise this
/// broker could be elected, and the other replicas would truncate to its logs.
pub(crate) async fn give_up_lost(
    parts: &Parts,
    kept: &KeptLogs,
    endpoints: Vec<Endpoint>,
    broker_epoch: &watch::Receiver<Option<BrokerEpoch>>,
    coordinator: &CoordinatorWait<'_>,
    background: &Shutdown,
) -> Result<DirectoryRecord, Error> {
    let (client, broker_id) = (coordinator.client, parts.broker_id);
    let resignation = Resignation { client: client.clone(), broker_id };
    let image = parts.image.load();
    let is_acked_from_memory = |topic: &str| {
        parts.dynamic.topic(&image, topic).acks_all_durability == AcksAllDurability::PageCache
    };
    let peers = parts.peers.for_purpose(Purpose::Repairs);
    let leave = async || resignation.leave_lost(kept, &image, &peers, is_acked_from_memory).await;
    let at_start = coordinator.until_answered(leave).await?;
    // The audit's first round depends on the mark that this start may just have made.
    if let Some(mark) =
        coordinator.until_answered(async || client.exists(RESTORED_PATH).await).await?
    {
        parts.image.reached(mark.mzxid, MARK_TIMEOUT).await;
    }
    let inputs = AuditInputs {
        client: client.clone(),
        broker_id,
        broker_epoch: broker_epoch.clone(),
        image: parts.image.clone(),
        replicas: parts.replicas.clone(),
        problems: parts.problems.clone(),
    };
    let mut audit = LogAudit::new(inputs, at_start);
    coordinator.until_answered(async || audit.round().await).await?;
    background.spawn(audit.run(background.clone()));
    let logs = parts.replicas.logs().clone();
    let producers = logs.logs().into_iter().flat_map(|log| log.active_producers());
    parts.producer_ids.continue_above(producers.map(|producer| producer.producer_id));
    let rack = parts.config.rack.clone();
    let (client, log_dirs) = (client.clone(), registered_log_dirs(parts));
    let directories = DirectoryRecord { client, broker_id, logs, endpoints, rack, log_dirs };
    coordinator.until_answered(async || directories.advance().await).await?;
    background.spawn(directories.clone().run(background.clone()));
    Ok(directories)
}

/// The advertised endpoints of listeners that are bound to these addresses.
pub(crate) fn advertised(
    config: &BrokerConfig,
    addresses: &BTreeMap<String, SocketAddr>,
) -> Vec<Endpoint> {
    let ports = addresses.iter().map(|(name, address)| (name.clone(), address.port())).collect();
    let host_name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    config.advertised_endpoints(&ports, &host_name)
}

fn registered_log_dirs(parts: &Parts) -> RegisteredLogDirs {
    let paths = parts.config.log_dirs.iter().map(|dir| dir.to_string_lossy().into_owned());
    RegisteredLogDirs {
        paths: paths.collect(),
        cordoned: parts.config.cordon.0.clone(),
        is_incomplete: parts.replicas.logs().lacks_directory(),
    }
}

pub(crate) fn registrar(
    parts: &Parts,
    client: &Client,
    newest: &ImageHandle<Newest>,
    addresses: &BTreeMap<String, SocketAddr>,
    protected_mode: &ProtectedMode,
) -> Registrar {
    let config = &parts.config;
    let previous = previous_registration(config, client);
    Registrar {
        registration: BrokerRegistration {
            lock_files: previous.lock_files.clone(),
            endpoints: advertised(config, addresses),
            rack: config.rack.clone(),
            features: features::supported(),
            open_listeners: protected_mode.open_listeners(),
            takes_handovers: true,
            reports_logs: true,
            knows_mirrors: true,
            knows_roles: true,
            reads_groups: config.sasl.reads_groups(),
            requires_groups: config.sasl.requires_groups(),
            keeps_outcomes: true,
            watches_disks: true,
            knows_moves: true,
            knows_holds: true,
            log_dirs: registered_log_dirs(parts),
            has_bucket: config.bucket.url.is_some(),
            registered_at_ms: wall_time_ms(),
            ..BrokerRegistration::default()
        },
        previous,
        newest: newest.clone(),
        is_leaving: Arc::default(),
        awaits_keys: parts.logins.authenticator.awaits_keys(),
    }
}

/// Starts the tasks that write to the coordinator: as a leader of partitions, as a candidate for
/// the controller, and as a holder of producer IDs and of logs to delete.
pub(crate) fn take_up_duties(
    parts: &Arc<Parts>,
    client: &Client,
    newest: &ImageHandle<Newest>,
    broker_epoch: &watch::Receiver<Option<BrokerEpoch>>,
    background: &Shutdown,
) {
    let isr_keeper = IsrKeeper {
        client: client.clone(),
        broker_id: parts.broker_id,
        broker_epoch: broker_epoch.clone(),
        image: parts.image.clone(),
        replicas: parts.replicas.clone(),
        lag_time_max_ms: parts.config.replication.replica_lag_time_max_ms,
        metrics: parts.metrics.clone(),
    };
    background.spawn(isr_keeper.run(background.clone()));
    let disk_watch = DiskWatch {
        client: client.clone(),
        broker_id: parts.broker_id,
        broker_epoch: broker_epoch.clone(),
        newest: newest.clone(),
        replicas: parts.replicas.clone(),
        timeout_ms: parts.config.replication.log_dir_stall_timeout_ms,
    };
    disk_watch.start(background);
    let redirection = Redirection {
        broker_id: parts.broker_id,
        newest: newest.clone(),
        applied: parts.image.clone(),
        replicas: parts.replicas.clone(),
    };
    background.spawn(redirection.run(background.clone()));
    let impairment_watch = ImpairmentWatch {
        client: client.clone(),
        peers: parts.peers.for_purpose(Purpose::Pings),
        broker_epoch: broker_epoch.clone(),
        newest: newest.clone(),
        replicas: parts.replicas.clone(),
        applied: parts.image.clone(),
        session_timeout_ms: parts.config.coordinator.session_timeout_ms.into(),
        found: parts.impairments.clone(),
    };
    background.spawn(impairment_watch.run(background.clone()));
    let repairs = Repairs {
        peers: parts.peers.for_purpose(Purpose::Repairs),
        image: parts.image.clone(),
        replicas: parts.replicas.clone(),
        metrics: parts.metrics.clone(),
        shutdown: background.clone(),
    };
    background.spawn(Arc::new(repairs).run());
    let losses = LossKeeper {
        broker_id: parts.broker_id,
        znodes: parts.losses.clone(),
        image: parts.image.clone(),
        replicas: parts.replicas.clone(),
    };
    background.spawn(losses.run(background.clone()));
    let scrubber = Scrubber {
        logs: parts.replicas.logs().clone(),
        peers: parts.peers.for_purpose(Purpose::Repairs),
        requested: parts.scrubs.clone(),
        dynamic: parts.dynamic.clone(),
        image: parts.image.clone(),
        metrics: parts.metrics.clone(),
        problems: parts.problems.clone(),
        shutdown: background.clone(),
        next_reads: Default::default(),
    };
    Arc::new(scrubber).start();
    let clocks = ClockComparison {
        client: client.clone(),
        peers: parts.peers.for_purpose(Purpose::Pings),
        newest: newest.clone(),
        clock: parts.replicas.logs().clock().clone(),
    };
    background.spawn(clocks.run(background.clone()));
    let campaign = Campaign {
        client: client.clone(),
        newest: newest.clone(),
        config: parts.config.clone(),
        metrics: parts.metrics.clone(),
        transfers: parts.admin.transfers.clone(),
    };
    background.spawn(campaign.run(background.clone()));
    background.spawn(parts.mover.clone().run(background.clone()));
    let marking = mark_configs(client.clone(), parts.broker_id, newest.clone(), background.clone());
    background.spawn(marking);
    let producer_ids = parts.producer_ids.clone();
    background.spawn(async move { producer_ids.prepare().await });
    deletions::start(parts, background);
}

/// Waits until the cluster's metadata shows this broker and a controller, which has elected
/// leaders.
pub(crate) async fn until_ready(
    config: &BrokerConfig,
    coordinator: &CoordinatorWait<'_>,
    image: &ImageHandle,
    broker_epoch: &watch::Receiver<Option<BrokerEpoch>>,
) -> Result<(), Error> {
    let timeout = Duration::from_millis(u64::from(config.coordinator.session_timeout_ms) * 3);
    let ready = async || {
        let mut own_epoch = broker_epoch.clone();
        let registered = own_epoch.wait_for(Option::is_some).await.ok().and_then(|epoch| *epoch)?;
        let is_shown = |image: &MetadataImage| {
            let own = image.brokers.get(&config.broker_id);
            own.is_some_and(|own| own.broker_epoch >= registered) && image.controller.is_some()
        };
        image.wait_until(timeout, is_shown).await
    };
    let wait = async || match tokio::time::timeout(timeout, ready()).await.ok().flatten() {
        Some(_) => Some(true),
        // A reachable coordinator would have accepted the registration.
        // Without a session, `None` keeps waiting; with one, `false` fails the start.
        None => coordinator.client.session_id().map(|_| false),
    };
    if !coordinator.until_shown("this broker's registration", wait).await? {
        // Another process may have registered after the first check.
        refuse_taken_id(config, coordinator).await?;
        return Err(Error::Coordinator(
            "it did not show this broker's registration and a controller in time. Check the \
             coordinator's log"
                .to_owned(),
        ));
    }
    // The partitions that this broker led before its restart need a new election first. Clients
    // that connect earlier would find no leader.
    let is_settled = |image: &MetadataImage| !leads_from_before_restart(image, config.broker_id);
    if image.wait_until(timeout, is_settled).await.is_none() {
        warn!("the controller has not elected leaders for all partitions of this broker yet");
    }
    image.wait_until(COMPARISON_TIMEOUT, |image| !is_being_elected(image, config.broker_id)).await;
    Ok(())
}

/// Whether a partition of this broker has no leader although all its replicas are back.
fn is_being_elected(image: &MetadataImage, broker_id: BrokerId) -> bool {
    let mut partitions = image.topics.values().flat_map(|topic| &topic.partitions);
    partitions.any(|p| {
        p.leader.is_none()
            && p.replicas.contains(&broker_id)
            && p.replicas.iter().all(|replica| image.is_electable(*replica))
    })
}

/// Whether this broker is still the leader of a partition by an election from before it registered.
fn leads_from_before_restart(image: &MetadataImage, broker_id: BrokerId) -> bool {
    let Some(own) = image.brokers.get(&broker_id) else { return false };
    let mut partitions = image.topics.values().flat_map(|topic| &topic.partitions);
    partitions.any(|p| p.leader == Some(broker_id) && !own.broker_epoch.began_by(p.state_mzxid))
}
