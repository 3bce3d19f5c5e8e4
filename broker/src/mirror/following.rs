//! Keeps everything besides records up to date with the source. The controller's broker polls for
//! [`topics`], their [`configs`], and [`access`] rules; each group coordinator for [`offsets`].

mod access;
mod configs;
pub(super) mod offsets;
mod topics;

use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::wire::KafkaString;
use tokio::time::{sleep, timeout};

use super::link::Link;
use crate::controller::internal_topics::InternalTopic;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Configs, ACLs and quotas change rarely and are large, so not every poll reads them.
const SLOW_POLLS: u64 = 4;

/// How long the creation of a topic on demand waits for a source.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(1);

/// For how long the last answer of a source stands in for one that is late.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(30);

/// Those of these topics that the link selects and its source has.
pub(super) async fn wanted(link: &Link, names: &[KafkaString]) -> Vec<Arc<str>> {
    let (Some(value), Ok(source)) = (link.value().filter(|value| !value.is_paused), link.source())
    else {
        return Vec::new();
    };
    let [selection, _] = link.selections(&value);
    let mut names: Vec<Arc<str>> = names.iter().map(|name| name.as_str().into()).collect();
    names.retain(|name| selection.has(name));
    if !names.is_empty() {
        let _ = timeout(QUESTION_TIMEOUT, source.refresh(&names)).await;
    }
    let is_known = source.cluster.refreshed_at().is_some_and(|at| at.elapsed() < ANSWER_AGE_MAX);
    names.retain(|name| is_known && source.topic(name).is_some());
    names
}

pub(super) async fn run(link: Arc<Link>) {
    for count in 0_u64.. {
        poll(&link, count % SLOW_POLLS == 0).await;
        sleep(POLL_INTERVAL).await;
    }
}

async fn poll(link: &Link, is_slow: bool) {
    let is_controller = link.local.is_controller();
    if is_controller {
        topics::stop_outdated(link).await;
    }
    let value = link.value().filter(|value| is_controller && !value.is_paused);
    let (Some(value), Ok(source)) = (value, link.source()) else {
        return ["topics", "configs", "access"].into_iter().for_each(|duty| link.report(duty, []));
    };
    // The leaders' poll reports a source that does not answer.
    let Ok(at_source) = source.refresh_all().await else { return };
    let mut problems = topics::follow(link, &value, &source, &at_source).await;
    if !value.settings.groups.include.is_empty()
        && let Err(error) = link.local.admin.ensure_internal_topic(InternalTopic::Offsets).await
    {
        problems.push(format!("cannot store the offsets of groups: {error}"));
    }
    link.report("topics", problems);
    if is_slow {
        link.report("configs", configs::follow(link, &value, &source).await);
        link.report("access", access::follow(link, &value, &source).await);
    }
}
