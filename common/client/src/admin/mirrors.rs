//! Links that mirror another cluster. Only Ottla's brokers have them.

use ottla_common::kafka_client::{ClientError, ClientOptions, Connection};
use ottla_common::mirror::requests::{MirrorReply, MirrorRequest};
use ottla_common::mirror::status::LinkStatus;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::describe_cluster::DescribeClusterResponse;

use super::{Admin, check};

/// What a broker may need for a change, besides the limits that the request names.
const CHANGE_TIMEOUT_MS: u64 = 60_000;

impl Admin {
    /// The status of one link or of all, with or without that of each partition.
    pub async fn describe_mirrors(
        &self,
        name: Option<&str>,
        partitions: bool,
    ) -> Result<Vec<LinkStatus>, ClientError> {
        let request = MirrorRequest::Describe { name: name.map(str::to_owned), partitions };
        let response = self.cluster.send_to_any(&request.wrap()).await?;
        Ok(reply("describing mirrors", &response)?.links)
    }

    /// The links with the states of their topics, but no offsets or rates. One broker answers
    /// alone.
    pub async fn list_mirrors(&self) -> Result<Vec<LinkStatus>, ClientError> {
        let response = self.cluster.send_to_any(&MirrorRequest::List.wrap()).await?;
        Ok(reply("listing mirrors", &response)?.links)
    }

    /// Sends a request that changes a link or its topics. It is sent once: if the answer is lost,
    /// the status shows whether it took effect.
    pub async fn change_mirror(&self, request: &MirrorRequest) -> Result<MirrorReply, ClientError> {
        let waits_ms = match request {
            MirrorRequest::Promote { limits, .. } => {
                u64::from(limits.wait_ms) + u64::from(limits.pause_ms)
            }
            _ => 0,
        };
        let request_timeout_ms = CHANGE_TIMEOUT_MS + waits_ms;
        let options = ClientOptions { request_timeout_ms, ..self.cluster.options().client.clone() };
        // A connection of its own, since other requests would wait behind this one.
        let connect = || async {
            let shared = self.cluster.any_connection().await?;
            Connection::connect(shared.address(), &options).await
        };
        let connection = self.cluster.retry(connect).await?;
        reply("mirror", &connection.send(&request.wrap()).await?)
    }
}

fn reply(subject: &str, response: &DescribeClusterResponse) -> Result<MirrorReply, ClientError> {
    check(subject, response.error_code, response.error_message.as_ref())?;
    MirrorReply::of(response).ok_or_else(|| ClientError::Refused {
        subject: subject.to_owned(),
        code: ErrorCode::UnsupportedVersion,
        message: Some("the broker knows no mirrors; it is too old, or not Ottla".to_owned()),
    })
}
