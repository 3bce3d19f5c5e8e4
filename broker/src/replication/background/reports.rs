//! Writes the ephemeral znodes in which this broker reports its troubles to the controller.

use std::time::Duration;

use ottla_common::cluster_tree::LogReport;
use ottla_common::coordination::client::{Client, CoordinationClientError};
use ottla_common::coordination::protocol::{CoordinationError, CreateMode};
use ottla_metadata::watcher::{ImageHandle, Newest};

/// Keeps a report below the size limit of a znode.
pub(super) const LISTED_PARTITIONS_MAX: usize = 20_000;

/// The longest wait for an image that shows the report.
const IMAGE_TIMEOUT: Duration = Duration::from_millis(500);

/// Writes a report, or with `None` withdraws it.
pub(super) async fn publish(
    client: &Client,
    newest: &ImageHandle<Newest>,
    path: &str,
    report: Option<Vec<u8>>,
) -> Result<(), CoordinationClientError> {
    let Some(report) = report else { return client.delete(path, None).await.map(drop) };
    let stat = match client.set(path, report.clone(), None).await {
        Err(CoordinationClientError::Refused(CoordinationError::NoNode { .. })) => {
            client.ensure(LogReport::PARENT).await?;
            client.create(path, report, CreateMode::Ephemeral).await?.1
        }
        written => written?,
    };
    newest.reached(stat.mzxid, IMAGE_TIMEOUT).await;
    Ok(())
}
