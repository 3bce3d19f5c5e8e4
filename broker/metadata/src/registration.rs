//! Keeps this broker registered in the coordinator's tree: the ephemeral node `/brokers/ids/<id>`,
//! whose czxid (the zxid that created it) is the broker epoch.
//!
//! The node disappears with the session, and with it this broker's leaderships. After its session
//! has expired or somebody has deleted the node, the broker registers again and gets a new broker
//! epoch.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_common::cluster_tree::BrokerRegistration;
use ottla_common::coordination::client::{Client, CoordinationClientError};
use ottla_common::coordination::protocol::{CoordinationError, CreateMode, Op, Stat};
use ottla_common::shutdown::Shutdown;
use ottla_common::types::{BrokerEpoch, BrokerId, Zxid};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{error, info, warn};

use super::image::MetadataImage;
use super::previous_registration::PreviousRegistration;
use super::registration_lease::RegistrationSender;
use super::watcher::{ImageHandle, Newest};

/// How long to wait before checking again whether another registration is gone.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// How often to log that another process has this broker's ID.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub struct Registrar {
    pub registration: BrokerRegistration,
    /// Handles registrations of other processes. Its client's session owns the node.
    pub previous: PreviousRegistration,
    pub newest: ImageHandle<Newest>,
    /// To be set before [`announce_shutdown`]. Until then such a mark in the node is a mistake.
    pub is_leaving: Arc<AtomicBool>,
    /// The current value of [`BrokerRegistration::awaits_keys`].
    pub awaits_keys: watch::Receiver<bool>,
}

impl Registrar {
    /// Registers, and registers again after each lost session or deleted node, until shutdown.
    pub async fn run(self, sender: RegistrationSender, shutdown: Shutdown) {
        let RegistrationSender { broker_epoch, expired_before } = sender;
        let PreviousRegistration { client, broker_id, .. } = &self.previous;
        loop {
            let expired_sessions = client.expired_sessions();
            let Some(registered) = shutdown.run_until_stopped(self.register()).await else {
                return;
            };
            match registered {
                Ok(stat) => {
                    info!(%broker_id, broker_epoch = stat.czxid.0, "registered broker");
                    // Lets `RegistrationLease` tell whether the node's session has expired since.
                    expired_before.store(expired_sessions, Ordering::Release);
                    broker_epoch.send_replace(Some(BrokerEpoch(stat.czxid.0)));
                    tokio::select! {
                        () = shutdown.stopped() => return,
                        () = client.session_lost(expired_sessions) => {
                            warn!(%broker_id, "lost the coordinator session; registering again");
                        }
                        () = self.removed(stat.czxid) => {
                            let path = BrokerRegistration::path(*broker_id);
                            warn!("{path} was deleted from the tree; registering again");
                        }
                    }
                    broker_epoch.send_replace(None);
                }
                Err(error) => {
                    warn!(%error, "cannot register with the coordinator; retrying");
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    fn current(&self) -> BrokerRegistration {
        BrokerRegistration { awaits_keys: *self.awaits_keys.borrow(), ..self.registration.clone() }
    }

    /// Creates the node once no other process is registered under this broker's ID.
    async fn register(&self) -> Result<Stat, CoordinationClientError> {
        let PreviousRegistration { client, broker_id, .. } = &self.previous;
        let path = BrokerRegistration::path(*broker_id);
        let data = self.current().encode();
        let mut log_at = Instant::now();
        loop {
            // If the coordinator lost changes (a rewind, such as a restore from a backup), wait for
            // `controller::repair` in `ottla-broker`: once registered, this broker could be elected
            // from stale state.
            let is_repaired = |image: &MetadataImage| image.rewinds >= client.rewinds();
            if self.newest.wait_until(RETRY_PAUSE, is_repaired).await.is_none() {
                continue;
            }
            match client.create(&path, data.clone(), CreateMode::Ephemeral).await {
                Ok((_, stat)) => return Ok(stat),
                Err(CoordinationClientError::Refused(CoordinationError::NodeExists { .. })) => {}
                Err(error) => return Err(error),
            }
            // Check this first: our own node names our lock files, so `end` would delete it as a
            // previous process's registration.
            if let Some(stat) = self.own_registration(&path).await? {
                return Ok(stat);
            }
            // Deletes the node of a dead predecessor; returns the owner if it may still be alive.
            let Some(holder) = self.previous.end().await? else { continue };
            if Instant::now() >= log_at {
                error!("cannot register: {holder}. Stop one of the two processes");
                log_at = Instant::now() + LOG_INTERVAL;
            }
            // The change stream reports the deletion; the timeout covers a stream that lags.
            let is_free = |image: &MetadataImage| !image.brokers.contains_key(broker_id);
            if is_free(&self.newest.load()) {
                // The image does not show the other process, so it cannot show its end.
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            self.newest.wait_until(RETRY_PAUSE, is_free).await;
        }
    }

    /// The node if this session created it, in an earlier attempt whose outcome was unknown.
    async fn own_registration(&self, path: &str) -> Result<Option<Stat>, CoordinationClientError> {
        let client = &self.previous.client;
        let session_id = client.session_id();
        let found = client.get(path).await?;
        Ok(found.map(|(_, stat)| stat).filter(|stat| Some(stat.ephemeral_owner) == session_id))
    }

    /// Completes when the node created at `czxid` is gone although the session is alive.
    async fn removed(&self, czxid: Zxid) {
        let PreviousRegistration { client, broker_id, .. } = &self.previous;
        let path = BrokerRegistration::path(*broker_id);
        let mut changed = self.newest.changed();
        let mut awaits_keys = self.awaits_keys.clone();
        loop {
            let image = self.newest.load();
            let shown = image.brokers.get(broker_id).map(|own| own.broker_epoch);
            if shown != Some(BrokerEpoch(czxid.0)) {
                // Ask the coordinator to be sure: the image may be older than the node.
                match client.exists(&path).await {
                    Ok(Some(stat)) if stat.czxid == czxid => {}
                    Ok(_) => return,
                    Err(_) => {
                        tokio::time::sleep(RETRY_PAUSE).await;
                        continue;
                    }
                }
            }
            let mended = self.mend(&image, czxid).await;
            if let Err(error) = &mended {
                warn!(%error, "cannot correct {path}");
            }
            tokio::select! {
                Ok(()) = changed.changed() => {}
                Ok(()) = awaits_keys.changed() => {}
                () = tokio::time::sleep(LOG_INTERVAL), if mended.is_err() => {}
                else => return std::future::pending().await,
            }
        }
    }

    /// Writes the node created at `czxid` again if it is outdated, or somebody has changed it.
    async fn mend(
        &self,
        image: &MetadataImage,
        czxid: Zxid,
    ) -> Result<(), CoordinationClientError> {
        let PreviousRegistration { client, broker_id, .. } = &self.previous;
        let own = image.brokers.get(broker_id).filter(|own| own.broker_epoch.0 == czxid.0);
        let Some(own) = own else { return Ok(()) };
        let path = BrokerRegistration::path(*broker_id);
        let is_leaving = || self.is_leaving.load(Ordering::Acquire);
        let is_right =
            own.listeners == self.registration.endpoints && (!own.shutting_down || is_leaving());
        let is_overwritten = !is_right || image.flaws.concern(&path);
        if !is_overwritten && own.awaits_keys == *self.awaits_keys.borrow() {
            return Ok(());
        }
        let Some((found, stat)) = client.get(&path).await? else { return Ok(()) };
        // Read after the node: an announcement that comes later changes the node's version.
        let shutting_down = is_leaving();
        let data = BrokerRegistration { shutting_down, ..self.current() }.encode();
        if stat.czxid == czxid && *found != *data {
            if is_overwritten {
                warn!("{path} was overwritten; writing this broker's registration again");
            }
            client.set(&path, data, Some(stat.version)).await?;
        }
        Ok(())
    }
}

/// Marks a broker's registration as shutting down if the broker epoch still matches.
///
/// # Errors
/// A refusal if the broker is no longer registered at that epoch.
pub async fn announce_shutdown(
    client: &Client,
    broker_id: BrokerId,
    broker_epoch: BrokerEpoch,
) -> Result<(), CoordinationClientError> {
    let path = BrokerRegistration::path(broker_id);
    loop {
        let Some((data, stat)) = client.get(&path).await? else {
            return Err(CoordinationError::NoNode { path }.into());
        };
        let registration = BrokerRegistration::decode(&data);
        let mut registration = registration.map_err(|_| CoordinationClientError::WrongAnswer)?;
        if registration.shutting_down && stat.czxid.0 == broker_epoch.0 {
            return Ok(());
        }
        registration.shutting_down = true;
        let epoch = Some(Zxid(broker_epoch.0));
        let guard = Op::Check { path: path.clone(), version: None, czxid: epoch };
        let data = registration.encode();
        let set = Op::SetData { path: path.clone(), data, version: Some(stat.version) };
        match client.multi(vec![guard, set]).await {
            Ok(_) => return Ok(()),
            Err(CoordinationClientError::Unknown) => {}
            Err(error) if error.is_lost_race_behind(1) => {}
            Err(error) => return Err(error),
        }
    }
}
