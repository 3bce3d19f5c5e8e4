//! Tells whether this broker's registration is certainly valid. Leaders check this before they
//! acknowledge records; if it may have expired, followers have to confirm that they still lead.
//!
//! The registration is an ephemeral node of the broker's coordinator session. The client's *lease*
//! is the time after the session's last renewal during which it cannot have expired.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_common::coordination::client::Client;
use ottla_common::types::BrokerEpoch;
use tokio::sync::watch;

/// This broker's epoch and whether its session is certainly alive.
#[derive(Clone, Debug)]
pub struct RegistrationLease {
    client: Client,
    broker_epoch: watch::Receiver<Option<BrokerEpoch>>,
    /// The client's count of expired sessions when the current registration was created.
    expired_before: Arc<AtomicU64>,
}

/// The sending side, for the task that registers this broker.
#[derive(Debug)]
pub struct RegistrationSender {
    pub(super) broker_epoch: watch::Sender<Option<BrokerEpoch>>,
    pub(super) expired_before: Arc<AtomicU64>,
}

impl RegistrationLease {
    pub fn new(client: &Client) -> (RegistrationSender, Self) {
        let (sender, broker_epoch) = watch::channel(None);
        let expired_before = Arc::new(AtomicU64::new(0));
        let registered = RegistrationSender {
            broker_epoch: sender,
            expired_before: Arc::clone(&expired_before),
        };
        (registered, Self { client: client.clone(), broker_epoch, expired_before })
    }

    /// The current broker epoch, or `None` while this broker is not registered.
    pub fn broker_epoch(&self) -> watch::Receiver<Option<BrokerEpoch>> {
        self.broker_epoch.clone()
    }

    /// Whether this broker epoch is certainly still valid. A valid lease of a later session proves
    /// nothing about it: that session can begin before the expiry of the earlier one is noticed
    /// here.
    pub fn is_valid(&self, broker_epoch: BrokerEpoch) -> bool {
        // Check the lease first: by the time a later session has one, the expiry of the earlier
        // session has been counted.
        self.client.lease().is_valid()
            && self.client.expired_sessions() == self.expired_before.load(Ordering::Acquire)
            && *self.broker_epoch.borrow() == Some(broker_epoch)
    }
}
