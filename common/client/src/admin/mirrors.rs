//! Links that mirror another cluster. Only Ottla's brokers have them.

use ottla_common::kafka_client::{ClientError, ClientOptions};
use ottla_common::mirror::requests::{MirrorReply, MirrorRequest, PromoteLimits, UNKNOWN_REQUEST};
use ottla_common::mirror::status::LinkStatus;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::describe_cluster::DescribeClusterResponse;

use super::{Admin, check};

/// What a broker may need for a change, besides the limits that the request names.
const CHANGE_TIMEOUT_MS: u64 = 60_000;

/// How long one request waits for a mirror to be ready.
const WAIT_PART_MS: u32 = 15_000;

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

    /// The status of a link without its partitions, after the brokers have looked at the source
    /// once more. Brokers of a version that cannot do so answer with what they know.
    pub async fn check_mirror(&self, name: &str) -> Result<Vec<LinkStatus>, ClientError> {
        match self.change_mirror(&MirrorRequest::Check { name: name.to_owned() }).await {
            Err(error) if is_unknown(&error) => self.describe_mirrors(Some(name), false).await,
            reply => Ok(reply?.links),
        }
    }

    /// Waits until the topics can be promoted, and changes nothing. Returns `false` at once if the
    /// broker is of a version that waits only within a promotion.
    pub async fn await_promotable(
        &self,
        name: &str,
        topics: &[String],
        limits: PromoteLimits,
    ) -> Result<bool, ClientError> {
        // A broker keeps waiting after its client has left, so it gets the time in parts.
        let part_ms = limits.pause_ms.max(WAIT_PART_MS);
        let mut left_ms = limits.wait_ms;
        loop {
            let limits = PromoteLimits { wait_ms: left_ms.min(part_ms), ..limits };
            left_ms -= limits.wait_ms;
            let (name, topics) = (name.to_owned(), topics.to_vec());
            match self.change_mirror(&MirrorRequest::AwaitReady { name, topics, limits }).await {
                Err(error) if is_unknown(&error) => return Ok(false),
                Err(error) if left_ms > 0 && error.code() == Some(ErrorCode::RequestTimedOut) => {}
                reply => return reply.map(|_| true),
            }
        }
    }

    /// The links with the states of their topics, but no offsets or rates. One broker answers
    /// alone.
    pub async fn list_mirrors(&self) -> Result<Vec<LinkStatus>, ClientError> {
        let response = self.cluster.send_to_any(&MirrorRequest::List.wrap()).await?;
        Ok(reply("listing mirrors", &response)?.links)
    }

    /// Sends a request that changes a link or its topics, or takes long. It is sent once: if the
    /// answer is lost, the status shows whether it took effect.
    pub async fn change_mirror(&self, request: &MirrorRequest) -> Result<MirrorReply, ClientError> {
        let waits_ms = match request {
            MirrorRequest::Promote { limits, .. } | MirrorRequest::AwaitReady { limits, .. } => {
                u64::from(limits.wait_ms) + u64::from(limits.pause_ms)
            }
            _ => 0,
        };
        let request_timeout_ms = CHANGE_TIMEOUT_MS + waits_ms;
        let options = ClientOptions { request_timeout_ms, ..self.cluster.options().client.clone() };
        // A connection of its own, since other requests would wait behind this one.
        let connect = || async {
            let shared = self.cluster.any_connection().await?;
            self.cluster.own_connection_to(shared.address(), &options).await
        };
        let connection = self.cluster.retry(connect).await?;
        reply("mirror", &connection.send(&request.wrap()).await?)
    }
}

fn is_unknown(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused { message: Some(text), .. } if text == UNKNOWN_REQUEST)
}

fn reply(subject: &str, response: &DescribeClusterResponse) -> Result<MirrorReply, ClientError> {
    check(subject, response.error_code, response.error_message.as_ref())?;
    MirrorReply::of(response).ok_or_else(|| ClientError::Refused {
        subject: subject.to_owned(),
        code: ErrorCode::UnsupportedVersion,
        message: Some("the broker knows no mirrors; it is too old, or not Ottla".to_owned()),
    })
}
