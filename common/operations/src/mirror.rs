//! What the status of a mirror means: how far it is, whether it is safe to move, what to do next,
//! and whether each record equals the source's ([`verify`]). The command line, the console and
//! `why` share it.

mod advice;
mod comparison;
mod progress;
pub mod verify;

use std::time::Duration;

use ottla_common::kafka_client::ClientError;
use ottla_common::mirror::status::{LinkStatus, MirrorTopicStatus};
use ottla_protocol::error_code::ErrorCode;

pub use advice::{NextStep, next_step, problems_of, stop_sentences, topic_sentence};
pub use comparison::LinkComparison;
pub use progress::{Phase, Progress};

use super::history::within;
use ottla_client::admin::Admin;

/// All links, without their partitions. A cluster that knows no mirrors has none.
pub async fn links(admin: &Admin, time_limit: Duration) -> Result<Vec<LinkStatus>, ClientError> {
    match within(time_limit, "DescribeCluster", admin.describe_mirrors(None, false)).await {
        Err(ClientError::UnsupportedVersion { .. }) => Ok(Vec::new()),
        Err(error) if error.code() == Some(ErrorCode::UnsupportedVersion) => Ok(Vec::new()),
        described => described,
    }
}

/// The link that copies a topic or has copied it, and the topic's status.
pub fn find_topic<'a>(
    links: &'a [LinkStatus],
    name: &str,
) -> Option<(&'a LinkStatus, &'a MirrorTopicStatus)> {
    links.iter().find_map(|link| {
        let index = link.topics.binary_search_by(|topic| topic.name.as_str().cmp(name)).ok()?;
        Some((link, link.topics.get(index)?))
    })
}
