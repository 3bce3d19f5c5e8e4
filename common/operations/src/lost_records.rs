//! Lists and acknowledges the records that partitions have lost, and gives interrupted transactions
//! their outcomes.

use ottla_client::cluster::Cluster;
use ottla_common::kafka_client::ClientError;
pub use ottla_diagnostics::lost_records::Decision;
use ottla_diagnostics::lost_records::{
    ACKNOWLEDGED_PARTITIONS_MAX, ListedLosses, LossListing, LossRequest,
};
use ottla_protocol::ErrorCode;
use ottla_protocol::additions::{LOSSES_TAG, json_field, json_of};
use ottla_protocol::messages::describe_cluster::DescribeClusterRequest;

use crate::OperationError;

/// Of the topics that the client may describe.
pub async fn list(cluster: &Cluster) -> Result<Vec<ListedLosses>, OperationError> {
    Ok(ask(cluster, &LossRequest::List).await?.partitions)
}

pub async fn acknowledge(cluster: &Cluster, seen: &[ListedLosses]) -> Result<(), OperationError> {
    for some in seen.chunks(ACKNOWLEDGED_PARTITIONS_MAX) {
        ask(cluster, &LossRequest::Acknowledge(some.to_vec())).await?;
    }
    Ok(())
}

pub async fn decide(cluster: &Cluster, decision: Decision) -> Result<(), OperationError> {
    ask(cluster, &LossRequest::Decide(decision)).await.map(drop)
}

/// Asks one broker after the other, since some may be down or not upgraded yet.
async fn ask(cluster: &Cluster, request: &LossRequest) -> Result<LossListing, OperationError> {
    let unknown_tagged_fields = vec![json_field(LOSSES_TAG, request)];
    let carrier = DescribeClusterRequest { unknown_tagged_fields, ..Default::default() };
    let mut failure = OperationError::NoLossList;
    for broker in cluster.refresh_anywhere(&[]).await?.brokers.keys() {
        let sending = async { cluster.connection(*broker).await?.send(&carrier).await };
        match cluster.while_running(*broker, sending).await {
            Ok(response) => {
                let code = ErrorCode::from_code(response.error_code);
                let subject = || "lost records".to_owned();
                ClientError::check(subject, code, response.error_message.as_deref())?;
                if let Some(listing) = json_of(&response.unknown_tagged_fields, LOSSES_TAG) {
                    return Ok(listing);
                }
            }
            Err(ClientError::UnsupportedVersion { .. }) => {}
            Err(error) => failure = error.into(),
        }
    }
    Err(failure)
}
