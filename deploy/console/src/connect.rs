//! Kafka Connect as one user may see it. A worker knows nothing of the cluster's ACLs, so the
//! console asks the brokers for the user's rights on the cluster before it asks the worker.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_client::admin::Admin;
use ottla_common::acl::AclOperation;
use ottla_common::tasks;
use ottla_operations::connect::{
    ConnectClient, ConnectError, Connector, SinkLag, check_workers, sink_lags,
};
use ottla_protocol::messages::describe_cluster::DescribeClusterRequest;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::failure::{Failure, FailureKind, Outcome};
use crate::limits::POLL_PAUSE_FACTOR;

/// Failed tasks must show while the brokers are slow.
const BROKERS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a snapshot waits for the worker. A later answer goes into a later snapshot.
const ANSWER_WAIT: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConnectAccess {
    See,
    Change,
}

pub(crate) struct ConnectorRow {
    pub connector: Connector,
    pub lag: Option<SinkLag>,
    /// For how long the connector or one of its tasks is known to have had no worker.
    pub without_worker: Duration,
}

/// The connectors, sorted by name, or why they are unknown.
pub(crate) type ConnectView = Arc<Outcome<Vec<ConnectorRow>>>;

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        // A denial by the worker is no `Denied`: it concerns the console's login, not the user's.
        let kind = match error {
            ConnectError::UnknownConnector(_) => FailureKind::NotFound,
            _ => FailureKind::Unavailable,
        };
        Self::new(kind, &error.to_string())
    }
}

/// Fails unless the user has the rights, in the cluster that the worker belongs to.
pub(crate) async fn authorize(
    admin: &Admin,
    client: &ConnectClient,
    access: ConnectAccess,
) -> Outcome<()> {
    let request = DescribeClusterRequest {
        include_cluster_authorized_operations: true,
        ..Default::default()
    };
    let cluster = admin.cluster().send_to_any(&request).await?;
    if cluster.error_code != 0 {
        return Err(Failure::unavailable("the brokers do not report your permissions"));
    }
    // Brokers without ACLs report all operations.
    let may = |it: AclOperation| cluster.cluster_authorized_operations & (1 << it.code()) != 0;
    if !may(AclOperation::Describe) || !may(AclOperation::DescribeConfigs) {
        let reason = "viewing connectors requires Describe and DescribeConfigs on the cluster";
        return Err(Failure::new(FailureKind::Denied, reason));
    }
    if access == ConnectAccess::Change && !may(AclOperation::Alter) {
        let reason = "changing connectors requires Alter on the cluster";
        return Err(Failure::new(FailureKind::Denied, reason));
    }
    let of_worker = client.cluster_id().await?;
    if of_worker != cluster.cluster_id.as_str() {
        return Err(Failure::unavailable(&format!(
            "the Connect worker at {} belongs to another cluster, {of_worker}",
            client.url()
        )));
    }
    Ok(())
}

async fn read(admin: Admin, client: ConnectClient) -> Outcome<Vec<ConnectorRow>> {
    authorize(&admin, &client, ConnectAccess::See).await?;
    Ok(rows_of(&admin, &client, client.connectors().await?).await)
}

/// Adds what the brokers know.
pub(crate) async fn rows_of(
    admin: &Admin,
    client: &ConnectClient,
    mut connectors: Vec<Connector>,
) -> Vec<ConnectorRow> {
    check_workers(admin, client, &mut connectors, BROKERS_TIMEOUT).await;
    let lags = sink_lags(admin, &connectors, BROKERS_TIMEOUT).await;
    let row = |(connector, lag)| ConnectorRow { connector, lag, without_worker: Duration::ZERO };
    connectors.into_iter().zip(lags).map(row).collect()
}

/// Reads the connectors beside the snapshots, so that a worker that hangs delays none for long.
pub(crate) struct ConnectPoller {
    client: ConnectClient,
    /// `None` until the first reading has ended. With a silent worker it ends by a timeout.
    latest: Option<ConnectView>,
    /// Also returns when the next reading is due.
    reading: Option<JoinHandle<(Outcome<Vec<ConnectorRow>>, Instant)>>,
    due: Instant,
    without_worker_since: BTreeMap<String, Instant>,
}

impl ConnectPoller {
    pub(crate) fn new(client: ConnectClient) -> Self {
        let without_worker_since = BTreeMap::new();
        Self { client, latest: None, reading: None, due: Instant::now(), without_worker_since }
    }

    pub(crate) async fn poll(&mut self, admin: &Admin) -> Option<ConnectView> {
        let is_due = self.reading.is_none() && Instant::now() >= self.due;
        if is_due {
            let reading = read(admin.clone(), self.client.clone());
            self.reading = Some(tasks::spawn(async move {
                let (began, rows) = (Instant::now(), reading.await);
                let took = if rows.is_ok() { began.elapsed() } else { Duration::ZERO };
                (rows, began + (took * POLL_PAUSE_FACTOR).min(PAUSE_MAX))
            }));
        }
        self.latest_within(if is_due { ANSWER_WAIT } else { Duration::ZERO }).await
    }

    async fn latest_within(&mut self, wait: Duration) -> Option<ConnectView> {
        if let Some(reading) = &mut self.reading
            && let Ok(ended) = timeout(wait, reading).await
        {
            self.reading = None;
            let (mut rows, due) = ended.unwrap_or_else(|error| {
                (Err(Failure::unavailable(&error.to_string())), Instant::now())
            });
            if let Ok(rows) = &mut rows {
                self.time_lack_of_workers(rows);
            }
            (self.latest, self.due) = (Some(Arc::new(rows)), due);
        }
        self.latest.clone()
    }

    fn time_lack_of_workers(&mut self, rows: &mut [ConnectorRow]) {
        let before = std::mem::take(&mut self.without_worker_since);
        for row in rows.iter_mut().filter(|row| row.connector.lacks_worker()) {
            let since = before.get(&row.connector.name).copied().unwrap_or_else(Instant::now);
            row.without_worker = since.elapsed();
            self.without_worker_since.insert(row.connector.name.clone(), since);
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_common::tls::ConnectorOptions;
    use ottla_operations::registry::Login;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_first_reading_is_no_failure_until_it_has_failed() {
        let (login, tls) = (Login::default(), ConnectorOptions::default());
        // No request is sent.
        let client = ConnectClient::new("http://127.0.0.1:8083", &login, tls).unwrap();
        let mut poller = ConnectPoller::new(client);
        let (end, ended) = oneshot::channel::<Outcome<Vec<ConnectorRow>>>();
        let reading = async move { (ended.await.unwrap(), Instant::now()) };
        poller.reading = Some(tasks::spawn(reading));
        assert!(poller.latest_within(Duration::ZERO).await.is_none());
        assert!(end.send(Err(Failure::unavailable("no answer in time"))).is_ok());
        assert!(poller.latest_within(PAUSE_MAX).await.is_some_and(|view| view.is_err()));
    }
}
