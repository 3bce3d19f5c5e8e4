//! The changes of the cluster that clients ask for: topics, configs, ACLs, users and more.
//!
//! Any broker writes to the tree itself; nothing is forwarded to the controller. A method returns
//! once this broker's image shows the change, so that the client's next request to this broker sees
//! it.
//!
//! The tree is the coordinator's znode tree; the image is this broker's snapshot of it, which may
//! lag.

pub mod acls;
mod adoption;
pub mod configs;
mod controlled_shutdown;
pub(crate) mod credentials;
pub(crate) mod deletion;
mod error;
mod features;
mod internal_topics;
pub(crate) mod known_brokers;
pub(crate) mod partition_admin;
mod quotas;
pub(crate) mod restoration;
mod retention;
mod roles;
mod schemas;
mod topics;
mod unregistration;

use std::sync::Arc;
use std::time::Duration;

use ottla_common::coordination::client::{Client, CoordinationClientError};
use ottla_common::coordination::login::CoordinatorLogin;
use ottla_common::coordination::protocol::{CoordinationError, Stat};
use ottla_common::types::Zxid;
use ottla_metadata::config::broker::BrokerConfig;
use ottla_metadata::dynamic_config::DynamicConfig;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::watcher::ImageHandle;
use ottla_protocol::error_code::ErrorCode;
use ottla_storage::trusted_clock::TrustedClock;
use tracing::warn;

use crate::transfers::Transfers;

pub use error::AdminError;
pub use topics::{CreatedTopic, TopicSpec};

/// How long to wait for this broker's own image to show a completed write.
const IMAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Writes cluster changes on behalf of clients.
pub struct ClusterAdmin {
    client: Client,
    image: ImageHandle,
    config: Arc<BrokerConfig>,
    dynamic: DynamicConfig,
    clock: Arc<TrustedClock>,
    pub(crate) transfers: Transfers,
}

impl ClusterAdmin {
    pub fn new(
        client: Client,
        image: ImageHandle,
        dynamic: DynamicConfig,
        clock: Arc<TrustedClock>,
        transfers: Transfers,
    ) -> Self {
        Self { client, image, config: dynamic.started_with().clone(), dynamic, clock, transfers }
    }

    /// The wall time for what other brokers judge by their own clocks.
    pub(crate) fn time_ms(&self) -> i64 {
        self.clock.time_ms()
    }

    /// The time since this broker last heard from the coordinators.
    pub(crate) fn since_contact(&self) -> Duration {
        self.client.since_renewal()
    }

    /// `since_contact`, if it is so long that this broker's metadata may be stale.
    pub fn silence(&self) -> Option<Duration> {
        self.client.silence()
    }

    pub fn coordinator_login(&self) -> &CoordinatorLogin {
        self.client.login()
    }

    /// Includes members that have joined since `coordinator.connect` was written.
    pub fn coordinator_addresses(&self) -> Vec<String> {
        self.client.known_addresses()
    }

    /// Waits until the image satisfies `condition`. A timeout is no error: the write has succeeded.
    async fn shown(&self, condition: impl Fn(&MetadataImage) -> bool) {
        if self.image.wait_until(IMAGE_TIMEOUT, condition).await.is_none() {
            warn!(
                zxid = %self.image.load().zxid,
                "the metadata image does not show a completed write after {IMAGE_TIMEOUT:?}"
            );
        }
    }

    /// Waits until the image includes the write at `zxid`, or `IMAGE_TIMEOUT` has passed.
    async fn shown_at(&self, zxid: Zxid) {
        self.image.reached(zxid, IMAGE_TIMEOUT).await;
    }

    /// Waits until the image has the newest content of those of these nodes that exist.
    async fn catch_up_with_nodes(&self, paths: Vec<String>) -> Result<(), AdminError> {
        self.client.sync().await.map_err(|error| AdminError::from_client(&error))?;
        let mut newest = None;
        for path in paths {
            let found = self.client.exists(&path).await;
            let stat = found.map_err(|error| AdminError::from_client(&error))?;
            newest = newest.max(stat.map(|stat| stat.mzxid));
        }
        if let Some(zxid) = newest {
            self.shown_at(zxid).await;
        }
        Ok(())
    }

    /// `shown_at` for a node that has the wanted content already: an earlier attempt, whose outcome
    /// was unknown, may have just written it.
    async fn shown_as_found(&self, found: Option<&Stat>) {
        if let Some(stat) = found {
            self.shown_at(stat.mzxid).await;
        }
    }
}

fn kept_changing() -> AdminError {
    let text = "Another writer has changed the topic, and this broker has not received the change \
                yet. Try again.";
    AdminError::new(ErrorCode::RequestTimedOut, text)
}

fn unknown_topic() -> AdminError {
    let text = "This server does not host this topic-partition.";
    AdminError::new(ErrorCode::UnknownTopicOrPartition, text)
}

/// Whether the first operation failed the multi: the one that checks the topic's identity or
/// existence.
fn is_refused_first(error: &CoordinationClientError) -> bool {
    matches!(error.refusal(), Some(CoordinationError::MultiFailed { index: 0, .. }))
}

/// Keeps a client's mere use of a name from replacing a topic whose znode was lost.
fn refuse_if_missing(name: &str, image: &MetadataImage) -> Result<(), AdminError> {
    if image.topic(name).is_some() || !image.is_topic_missing(name) {
        return Ok(());
    }
    let text = format!(
        "The znode of topic '{name}' is missing or unreadable, but the topic was not deleted. Put \
         the znode back, or create the topic explicitly."
    );
    Err(AdminError::new(ErrorCode::LeaderNotAvailable, text))
}
