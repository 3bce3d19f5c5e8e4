//! Keeps everything besides records up to date with the source, and reports what differs. The
//! controller's broker polls for [`topics`], their [`configs`] and [`access`] rules, and watches
//! the [`open_topics`]. Each group coordinator copies [`offsets`], decides on the [`admission`] of
//! members, and does the [`clamping`] of offsets that lie beyond a copy.

mod access;
pub(super) mod admission;
pub(super) mod clamping;
mod configs;
pub(super) mod offsets;
mod open_topics;
mod roles;
mod topics;

use std::sync::Arc;
use std::time::Duration;

use ottla_common::mirror::comparison::Aspect;
use ottla_common::mirror::is_brokers_own;
use ottla_protocol::wire::KafkaString;
use tokio::time::{Instant, sleep, timeout};

use super::link::{Link, Pass};
use super::ownership::Owner;
use crate::controller::internal_topics::InternalTopic;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const POLL_PAUSE: Duration = Duration::from_millis(50);

/// Configs, ACLs and quotas change rarely and are large, so not every poll reads them.
const SLOW_POLLS: u64 = 4;

/// How long the creation of a topic on demand waits for a source.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(1);

/// For how long the last answer of a source stands in for one that is late.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(30);

/// Those of these topics that the link selects, and its source has and owns.
pub(super) async fn wanted(link: &Link, names: &[KafkaString]) -> Vec<Arc<str>> {
    let (Some(value), Ok(source)) = (link.value().filter(|value| !value.is_paused), link.source())
    else {
        return Vec::new();
    };
    let [selection, _] = link.selections(&value);
    let mut names: Vec<Arc<str>> = names.iter().map(|name| name.as_str().into()).collect();
    names.retain(|name| selection.has(name) && !is_brokers_own(name));
    if !names.is_empty() {
        let _ = timeout(QUESTION_TIMEOUT, source.refresh(&names)).await;
    }
    let is_known = source.cluster.refreshed_at().is_some_and(|at| at.elapsed() < ANSWER_AGE_MAX);
    names.retain(|name| is_known && source.topic(name).is_some());
    if !names.is_empty()
        && let Ok(Ok(owners)) = timeout(QUESTION_TIMEOUT, link.local.owners(&link.name)).await
    {
        names.retain(|name| {
            source.topic(name).is_some_and(|it| owners.of_topic(name, it.id) == Owner::Source)
        });
    }
    names
}

pub(super) async fn run(link: Arc<Link>) {
    let mut is_wanted = true;
    for count in 0..=u64::MAX {
        let (started_at, is_slow) = (Some(Instant::now()), is_wanted || count % SLOW_POLLS == 0);
        let is_complete = poll(&link, is_slow).await.is_some();
        if is_slow || !is_complete {
            link.pass.send_replace(Pass { started_at, is_complete });
        }
        sleep(POLL_PAUSE).await;
        let asked = timeout(POLL_INTERVAL - POLL_PAUSE, link.pass_wanted.notified()).await;
        is_wanted = asked.is_ok() || !is_complete;
    }
}

/// Waits for a poll of everything that starts after this call.
pub(super) async fn next_pass(link: &Link) {
    let (asked_at, mut passes) = (Some(Instant::now()), link.pass.subscribe());
    link.pass_wanted.notify_one();
    // The sender lives as long as `link`.
    let _ = passes.wait_for(|pass| pass.started_at >= asked_at).await;
}

/// `None` if this broker has not compared the clusters.
async fn poll(link: &Link, is_slow: bool) -> Option<()> {
    let clear = |duties: &[&str]| duties.iter().for_each(|duty| link.report(duty, []));
    let Some(value) = link.value().filter(|_| link.local.is_controller()) else {
        clear(&["owners", "open topics", "topics", "configs", "access"]);
        return None;
    };
    topics::stop_outdated(link).await;
    if is_slow {
        let failure = link.local.store_owners(&link.name).await.err();
        let failure = failure.map(|why| format!("cannot store which topics have moved: {why}"));
        link.report("owners", failure.map(|text| Aspect::Topics.pending(text)));
    }
    if value.is_paused {
        clear(&["topics", "configs", "access"]);
    }
    // The leaders' poll reports a source that does not answer.
    let source = link.source().ok()?;
    let mut at_source = source.refresh_all().await.ok()?;
    let owners = link.local.owners(&link.name).await.ok()?;
    open_topics::leave_out_own(link, &source, &owners, &mut at_source).await;
    if is_slow {
        link.report("open topics", open_topics::late_writes(link, &source, &at_source).await);
    }
    if value.is_paused {
        return Some(());
    }
    let mut problems = topics::follow(link, &value, &source, &at_source, &owners).await;
    if !value.settings.groups.include.is_empty()
        && let Err(error) = link.local.admin.ensure_internal_topic(InternalTopic::Offsets).await
    {
        problems
            .push(Aspect::Groups.pending(format!("cannot store the offsets of groups: {error}")));
    }
    link.report("topics", problems);
    if is_slow {
        link.report("configs", configs::follow(link, &value, &source, &at_source).await);
        link.report("access", access::follow(link, &value, &source, &owners).await);
    }
    Some(())
}
