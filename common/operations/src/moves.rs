//! Asks the controller to drain or balance brokers, and how far it has come.

use std::time::Duration;

use ottla_client::admin::Admin;
use ottla_common::cluster_tree::{MoveWork, PlanState};
use ottla_common::kafka_client::ClientError;
use ottla_common::quantities::{count_of, count_text, size_text};
use ottla_moves::requests::{MoveReply, MoveRequest, PlanReport};
use ottla_protocol::ErrorCode;
use ottla_protocol::additions::{MOVES_TAG, json_field, json_of};
use ottla_protocol::messages::describe_cluster::DescribeClusterRequest;

use crate::OperationError;
use crate::history::within;

/// Retries while the cluster changes its controller.
pub async fn ask(admin: &Admin, request: MoveRequest) -> Result<MoveReply, OperationError> {
    let cluster = admin.cluster();
    let unknown_tagged_fields = vec![json_field(MOVES_TAG, &request)];
    let carrier = DescribeClusterRequest { unknown_tagged_fields, ..Default::default() };
    let subject = || "moving replicas".to_owned();
    let answered = cluster.retry(|| async {
        let controller = cluster.metadata().controller.ok_or_else(|| ClientError::Refused {
            subject: subject(),
            code: ErrorCode::NotController,
            message: Some("the cluster has no controller".to_owned()),
        })?;
        let sending = async { cluster.connection(controller).await?.send(&carrier).await };
        let response = cluster.while_running(controller, sending).await?;
        let code = ErrorCode::from_code(response.error_code);
        ClientError::check(subject, code, response.error_message.as_deref())?;
        Ok(json_of::<MoveReply>(&response.unknown_tagged_fields, MOVES_TAG))
    });
    match answered.await {
        Ok(Some(MoveReply { refusal: Some(reason), .. })) => {
            Err(OperationError::MoveRefused(reason))
        }
        Ok(Some(reply)) => Ok(reply),
        Ok(None) | Err(ClientError::UnsupportedVersion { .. }) => Err(OperationError::NoMover),
        Err(error) => Err(error.into()),
    }
}

/// `None` if the controller makes no plans.
pub async fn status(
    admin: &Admin,
    time_limit: Duration,
) -> Result<Option<MoveReply>, OperationError> {
    let asking = async { Ok(ask(admin, MoveRequest::Status).await) };
    match within(time_limit, "DescribeCluster", asking).await? {
        Err(OperationError::NoMover) => Ok(None),
        reply => reply.map(Some),
    }
}

/// What a plan has moved so far; `None` if that is not known. Partitions may have grown since the
/// plan began.
pub fn done(report: &PlanReport) -> Option<MoveWork> {
    let total = report.plan.total;
    if report.plan.state == PlanState::Done {
        return Some(total);
    }
    let left = report.progress.as_ref().filter(|progress| progress.unmeasured == 0)?.left;
    let partitions = total.partitions.saturating_sub(left.partitions);
    Some(MoveWork { partitions, bytes: (total.bytes - left.bytes).max(0) })
}

/// `2 MB of 9 MB, 1 of 4 partitions`.
pub fn progress_text(report: &PlanReport) -> String {
    let Some(done) = done(report) else {
        let left = count_of(report.left().partitions, "partition");
        return match report.progress {
            Some(_) => format!("{left} left, of unknown size"),
            None => "not measured yet".to_owned(),
        };
    };
    format!(
        "{} of {}, {} of {}",
        size_text(done.bytes as f64),
        size_text(report.plan.total.bytes as f64),
        count_text(done.partitions as u64),
        count_of(report.plan.total.partitions, "partition"),
    )
}
