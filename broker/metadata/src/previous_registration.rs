//! Handles a registration under this broker's ID that exists before this process has registered.
//!
//! It may belong to a previous process, whose session outlives it for a while, or to a live one,
//! for instance when somebody starts a broker on a copy of its log directories. The previous owner
//! has certainly ended only if it held a lock file that this process holds now: then its
//! registration is deleted immediately. In all other cases this process waits for the session to
//! expire.

use std::fmt;
use std::time::Duration;

use ottla_common::cluster_tree::{BrokerRegistration, ControllerRegistration};
use ottla_common::coordination::client::{Client, CoordinationClientError};
use ottla_common::coordination::protocol::{CoordinationError, Op, Stat};
use ottla_common::net::host_port;
use ottla_common::types::{BrokerId, Zxid};
use tokio::time::Instant;
use tracing::warn;

/// The pause between two checks of another process's registration.
const CHECK_PAUSE: Duration = Duration::from_millis(50);

/// The process that is registered under this broker's ID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdHolder {
    broker_id: BrokerId,
    registration: BrokerRegistration,
}

impl fmt::Display for IdHolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "broker ID {} is registered by the process at ", self.broker_id)?;
        match self.registration.endpoints.first() {
            Some(endpoint) => f.write_str(&host_port(&endpoint.host, endpoint.port))?,
            None => f.write_str("an unknown address")?,
        }
        let since = jiff::Timestamp::from_second(self.registration.registered_at_ms / 1000);
        since.map_or(Ok(()), |since| write!(f, " since {since}"))
    }
}

/// Checks for registrations of other processes under this broker's ID.
#[derive(Clone, Debug)]
pub struct PreviousRegistration {
    pub client: Client,
    pub broker_id: BrokerId,
    /// The lock files of this broker's log directories, as named in its registration. A name
    /// consists of the machine's boot ID, the device and the inode, so a copy has another name.
    pub lock_files: Vec<String>,
}

impl PreviousRegistration {
    /// Waits up to `timeout` until no other process is registered. Returns the one that still is.
    ///
    /// Call this before locking the log directories. A previous process that used the same ones is
    /// not waited for, since the locks will tell whether it has ended.
    ///
    /// # Errors
    /// If the coordinator does not answer.
    pub async fn wait_for_others(
        &self,
        timeout: Duration,
    ) -> Result<Option<IdHolder>, CoordinationClientError> {
        let deadline = Instant::now() + timeout;
        let mut has_warned = false;
        while let Some((holder, _)) = self.found().await? {
            if self.held_our_locks(&holder) {
                break;
            }
            if Instant::now() >= deadline {
                return Ok(Some(holder));
            }
            if !has_warned {
                warn!("{holder}; waiting up to {timeout:?} for its session to end");
                has_warned = true;
            }
            tokio::time::sleep(CHECK_PAUSE).await;
        }
        Ok(None)
    }

    /// Deletes the registration of a previous process that used the same log directories, whose
    /// session may outlive it. Returns the registered process if it is another one.
    ///
    /// Call this while holding the locks of the log directories.
    ///
    /// # Errors
    /// If the coordinator does not answer.
    pub async fn end(&self) -> Result<Option<IdHolder>, CoordinationClientError> {
        while let Some((holder, stat)) = self.found().await? {
            if !self.held_our_locks(&holder) {
                return Ok(Some(holder));
            }
            let mut ops = removal(BrokerRegistration::path(self.broker_id), stat.czxid).to_vec();
            // It may also have been the controller. No other broker can be elected before that node
            // is gone.
            let controller = ControllerRegistration::PATH;
            let held = self.client.exists(controller).await?;
            if let Some(held) = held.filter(|held| held.ephemeral_owner == stat.ephemeral_owner) {
                ops.extend(removal(controller.to_owned(), held.czxid));
            }
            match self.client.multi(ops).await {
                // Check again: something has changed, or the outcome is unknown.
                Ok(_)
                | Err(
                    CoordinationClientError::Unknown
                    | CoordinationClientError::Refused(CoordinationError::MultiFailed { .. }),
                ) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    async fn found(&self) -> Result<Option<(IdHolder, Stat)>, CoordinationClientError> {
        let found = self.client.get(&BrokerRegistration::path(self.broker_id)).await?;
        Ok(found.map(|(data, stat)| {
            // An unreadable registration still has an owner.
            let registration = BrokerRegistration::decode(&data).unwrap_or_default();
            (IdHolder { broker_id: self.broker_id, registration }, stat)
        }))
    }

    fn held_our_locks(&self, holder: &IdHolder) -> bool {
        holder.registration.lock_files.iter().any(|file| self.lock_files.contains(file))
    }
}

/// Deletes a node if it is still the one that was read.
fn removal(path: String, czxid: Zxid) -> [Op; 2] {
    let check = Op::Check { path: path.clone(), version: None, czxid: Some(czxid) };
    [check, Op::Delete { path, version: None }]
}

#[cfg(test)]
mod tests {
    use ottla_common::cluster_tree::Endpoint;

    use super::*;

    #[test]
    fn the_owner_of_a_broker_id_is_described_by_address_and_time() {
        let endpoint = Endpoint {
            listener: "PLAINTEXT".to_owned(),
            host: "b1.example".to_owned(),
            port: 9092,
            security_protocol: "PLAINTEXT".to_owned(),
        };
        let registration = BrokerRegistration {
            endpoints: vec![endpoint],
            registered_at_ms: 1_700_000_000_123,
            ..BrokerRegistration::default()
        };
        let holder = IdHolder { broker_id: BrokerId(3), registration };
        let said = "broker ID 3 is registered by the process at b1.example:9092 \
                    since 2023-11-14T22:13:20Z";
        assert_eq!(holder.to_string(), said);
    }
}
