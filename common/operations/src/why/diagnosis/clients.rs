//! Clients that are throttled, refused, or cannot get in.

use ottla_common::acl::SUBJECT_PREFIX;
use ottla_common::net::{host_of, is_loopback_host};
use ottla_diagnostics::limits::HISTORY_MS;
use ottla_diagnostics::report::{FlowReport, IncidentKind, IncidentReport};
use ottla_protocol::ErrorCode;

use super::{FACTS_MAX, OFTEN, RECENT_MS, RECURRING_MS};
use crate::why::answer::{Cause, Fact, Finding, Subject};
use crate::why::evidence::{Evidence, is_same};
use crate::why::words::{self, capital, command, count, duration, times_in};

/// A storm is at least this many, at this rate or more.
const STORM_COUNT: u64 = 200;
const STORM_CONNECTIONS_PER_SECOND: u64 = 10;
const STORM_PRODUCER_IDS_PER_SECOND: u64 = 2;

/// How long before its expiry a certificate is a problem.
const CERTIFICATE_WARNING_MS: i64 = 3 * 86_400_000;

const CHECK_ADDRESS: &str = "Check that clients can resolve and reach that address, and correct \
                             advertised.listeners if they cannot.";

/// Whether the group is overdue, lags without members, or has no position in any partition.
fn is_held_up(evidence: &Evidence) -> bool {
    let lags = || evidence.partitions.iter().any(|partition| evidence.lag(partition) > 0);
    !evidence.overdue().is_empty()
        || evidence.group.members.is_empty() && lags()
        || evidence.partitions.iter().all(|partition| evidence.position(partition).is_none())
}

fn flows(evidence: &Evidence) -> impl Iterator<Item = &FlowReport> {
    evidence.partitions.iter().flat_map(|partition| partition.readers().chain(partition.writers()))
}

pub(super) fn throttled(evidence: &Evidence) -> Option<Finding> {
    let is_held_up = evidence.group_name().is_some() && is_held_up(evidence);
    let concerns = |incident: &IncidentReport| match &evidence.subject {
        Subject::Group(_) => is_held_up && evidence.is_member(&incident.client),
        Subject::Topic(_) => flows(evidence).any(|flow| flow.client == incident.client),
        Subject::Client(name) => incident.client.is(name),
        // Throttling protects the cluster, so it is not a problem of the cluster.
        Subject::Cluster => false,
    };
    let is_current = |it: &IncidentReport| it.last_ago_ms <= RECENT_MS.saturating_add(it.delay_ms);
    let all = evidence.incidents.iter();
    let found: Vec<_> = all
        .filter(|it| it.kind == IncidentKind::Throttled && is_current(it) && concerns(it))
        .collect();
    let first = found.first()?;
    let limit =
        if first.message.is_empty() { String::new() } else { format!(" of {}", first.message) };
    let client = words::client(&first.client);
    let sentence = capital(&format!("{client} is throttled by the quota {}{limit}.", first.what));
    let mut finding = Finding::of(Cause::Quota, sentence);
    for incident in found.iter().take(FACTS_MAX) {
        let text = capital(&format!(
            "{} was delayed by {} ({}, by {}).",
            words::client(&incident.client),
            duration(incident.delay_ms),
            times_in(incident.count, incident.first_ago_ms),
            incident.what
        ));
        finding.evidence.push(evidence.fact(incident.last_ago_ms, text));
    }
    let next_step = "Raise the quota with \"ottla quotas set\", or spread the load over more \
                     brokers: each applies the quota by itself.";
    Some(finding.advise(next_step, command("quotas list", &[])))
}

pub(super) fn refused(evidence: &Evidence) -> Option<Finding> {
    let is_held_up = evidence.group_name().is_some() && is_held_up(evidence);
    // These have causes of their own.
    let explained = [ErrorCode::NotEnoughReplicas.name(), ErrorCode::KafkaStorageError.name()];
    let found = evidence.incidents.iter().filter(|it| {
        let is_refusal = match it.kind {
            IncidentKind::Denied | IncidentKind::LoginFailed | IncidentKind::Disconnected => true,
            IncidentKind::Unreadable => true,
            IncidentKind::WriteRefused => !explained.contains(&it.what.as_str()),
            _ => false,
        };
        let is_recent = it.last_ago_ms <= RECENT_MS;
        // A client that is refused often gives up, and the question comes later.
        let is_last_word = || it.last_ago_ms <= RECURRING_MS && !has_worked_since(evidence, it);
        is_refusal
            && match &evidence.subject {
                Subject::Group(name) => {
                    let is_about_it = it.group.as_ref() == Some(name);
                    let is_own = evidence.is_member(&it.client) && it.group.is_none();
                    is_held_up && (is_about_it || is_own) && (is_recent || is_last_word())
                }
                Subject::Topic(name) => is_recent && it.topic.as_ref() == Some(name),
                Subject::Client(name) => it.client.is(name) && (is_recent || is_last_word()),
                Subject::Cluster => is_recent && it.count >= OFTEN,
            }
    });
    let mut found: Vec<&IncidentReport> = found.collect();
    // A connection is closed after its login has failed.
    found.sort_by_key(|incident| incident.kind == IncidentKind::Disconnected);
    let first = *found.first()?;
    let mut finding = Finding::of(Cause::Refused, format!("{}.", refusal(first)));
    for incident in found.iter().take(FACTS_MAX) {
        let often = times_in(incident.count, incident.first_ago_ms);
        let text = format!("{} ({often}).", refusal(incident));
        finding.evidence.push(evidence.fact(incident.last_ago_ms, text));
    }
    let (next_step, command) = remedy(first);
    Some(finding.advise(next_step, command))
}

fn has_worked_since(evidence: &Evidence, refusal: &IncidentReport) -> bool {
    let is_later = |ago_ms| ago_ms < refusal.last_ago_ms;
    let mut connections = evidence.incidents.iter().filter(|it| it.kind == IncidentKind::Worked);
    flows(evidence).any(|flow| is_same(&flow.client, &refusal.client) && is_later(flow.last_ago_ms))
        || connections.any(|it| is_same(&it.client, &refusal.client) && is_later(it.last_ago_ms))
}

fn refusal(incident: &IncidentReport) -> String {
    let IncidentReport { what, message, topic, group, .. } = incident;
    let client = capital(&words::client(&incident.client));
    let resource = match (topic, group) {
        (Some(topic), _) => match topic.strip_prefix(SUBJECT_PREFIX) {
            Some(subject) => format!("subject {subject} of the schema registry"),
            None => format!("topic {topic}"),
        },
        (_, Some(group)) => format!("group {group}"),
        _ => message.clone(),
    };
    match incident.kind {
        IncidentKind::Denied => format!("{client} is denied {what} on {resource}"),
        IncidentKind::LoginFailed => format!("{client} cannot authenticate: {what}"),
        IncidentKind::WriteRefused if topic.is_some() && !message.is_empty() => {
            format!(
                "{client} cannot write to {resource}: {what}, {}",
                message.trim_end_matches('.')
            )
        }
        IncidentKind::WriteRefused => format!("{client} cannot write to {resource}: {what}"),
        IncidentKind::Unreadable => {
            format!(
                "{client} cannot read {resource}: partition {what} is damaged at offset {message}"
            )
        }
        _ => format!("{client} is disconnected: {what}"),
    }
}

fn remedy(incident: &IncidentReport) -> (&'static str, Option<String>) {
    let IncidentReport { client, what, topic, group, .. } = incident;
    match incident.kind {
        IncidentKind::Denied => {
            let resource = topic.as_ref().map(|topic| format!("topic:{topic}"));
            let resource = resource.or_else(|| Some(format!("group:{}", group.as_ref()?)));
            let explain = resource.and_then(|resource| {
                let names = [client.principal.as_str(), what, &resource, &client.host];
                command("acls explain {} {} {} --host {}", &names)
            });
            let next_step = "If it should have that right, grant it with \"ottla acls add\".";
            (next_step, explain.or_else(|| command("acls list", &[])))
        }
        IncidentKind::LoginFailed if is_of_kerberos(what) => (
            "Check the client's mechanism, principal and ticket, the broker's keytab and its rules \
             for principals, and the clocks of both.",
            None,
        ),
        IncidentKind::LoginFailed => (
            "Check the client's user, password and mechanism, and the certificates on both sides.",
            command("users list", &[]),
        ),
        IncidentKind::WriteRefused => (
            match what == ErrorCode::MessageTooLarge.name() {
                true => "Send smaller batches, compress them, or raise max.message.bytes.",
                false => "Correct the producer, or the topic's config if the records are right.",
            },
            topic.as_ref().and_then(|topic| command("configs describe topic {} --all", &[topic])),
        ),
        IncidentKind::Unreadable => (
            super::impairments::BEYOND_REPAIR,
            topic.as_ref().and_then(|topic| command("topics scrub {}", &[topic])),
        ),
        _ => ("Check the client's port, security.protocol and request sizes.", None),
    }
}

/// Whether a broker's reason for a failed login is one of GSSAPI. Incidents name no mechanism.
fn is_of_kerberos(reason: &str) -> bool {
    // What follows a colon or a quotation mark may be the client's own text.
    let cause = reason.split([':', '"']).next().unwrap_or_default();
    cause.contains("Kerberos") || cause.contains("GSSAPI message") || cause == "the principal "
}

/// A running broker that this client cannot reach at the address that it advertises.
pub(super) fn unreachable(evidence: &Evidence) -> Option<Finding> {
    // Without its coordinator, a group's partitions are unknown.
    let matters = |id| evidence.depends_on(id) || evidence.obstacle.is_some();
    let mut brokers = evidence.brokers.iter();
    let (id, broker) = brokers.find(|(id, broker)| broker.is_unreachable && matters(**id))?;
    let sentence = format!(
        "Broker {id} is registered, but cannot be reached from here at {}, the address that it \
         advertises.",
        broker.address
    );
    let mut finding = Finding::of(Cause::Refused, sentence);
    finding.now(format!("Connecting fails: {}.", broker.failure.as_deref().unwrap_or_default()));
    let next_step = format!("If the broker has just crashed, start it again. {CHECK_ADDRESS}");
    Some(finding.advise(&next_step, command("cluster describe", &[])))
}

/// The requests for metadata of a client that has done nothing else on any broker.
fn fruitless<'a>(evidence: &'a Evidence, name: &str) -> Vec<&'a IncidentReport> {
    let own = || evidence.incidents.iter().filter(|incident| incident.client.is(name));
    let has_worked = |asked: &IncidentReport| {
        own().any(|it| it.kind == IncidentKind::Worked && it.client == asked.client)
            || flows(evidence).any(|flow| flow.client == asked.client)
    };
    own().filter(|it| it.kind == IncidentKind::Bootstrapped && !has_worked(it)).collect()
}

/// A client that learns the brokers' addresses and never connects to them.
pub(super) fn stranded(evidence: &Evidence) -> Option<Finding> {
    let Subject::Client(name) = &evidence.subject else { return None };
    let asked = fruitless(evidence, name);
    let first = asked.iter().find(|it| {
        let is_misled = is_loopback_host(host_of(&it.what)) && !is_loopback_host(&it.client.host);
        it.last_ago_ms <= RECURRING_MS && (it.count >= OFTEN || is_misled)
    })?;
    let sentence = capital(&format!(
        "{} asks for the brokers' addresses and sends nothing else, so it probably cannot reach \
         {}.",
        words::client(&first.client),
        first.what
    ));
    let mut finding = Finding::of(Cause::Refused, sentence);
    for incident in asked.iter().filter(|it| it.client == first.client).take(FACTS_MAX) {
        let (connections, address) = (count(incident.count, "connection"), &incident.what);
        let text = format!("The brokers advertised {address} to it on {connections}.");
        finding.evidence.push(evidence.fact(incident.last_ago_ms, text));
    }
    Some(finding.advise(CHECK_ADDRESS, None))
}

pub(super) fn storm(evidence: &Evidence) -> Option<Finding> {
    evidence.incidents.iter().find_map(|it| {
        let (what, rate_min) = match it.kind {
            IncidentKind::Worked | IncidentKind::Bootstrapped => {
                ("connection", STORM_CONNECTIONS_PER_SECOND)
            }
            IncidentKind::ProducerId => ("producer ID", STORM_PRODUCER_IDS_PER_SECOND),
            _ => return None,
        };
        let concerns = match &evidence.subject {
            Subject::Client(name) => it.client.is(name),
            subject => *subject == Subject::Cluster,
        };
        // Many at once are an application that starts.
        let span_ms = it.first_ago_ms.saturating_sub(it.last_ago_ms);
        let is_storm = it.count >= STORM_COUNT.max(span_ms / 1000 * rate_min)
            && span_ms >= evidence.short_patience_ms();
        if !concerns || !is_storm || it.last_ago_ms > RECENT_MS {
            return None;
        }
        let (client, number) = (words::client(&it.client), count(it.count, what));
        let sentence = capital(&format!("{client} has used {number} in {}.", duration(span_ms)));
        let mut finding = Finding::of(Cause::Refused, sentence);
        finding.evidence.push(evidence.fact(it.first_ago_ms, format!("The first {what}.")));
        finding.evidence.push(evidence.fact(it.last_ago_ms, format!("The latest {what}.")));
        let next_step = "It probably creates a Kafka client for each record or request: keep one \
                         and use it again.";
        Some(finding.advise(next_step, None))
    })
}

pub(super) fn certificate(evidence: &Evidence) -> Option<Finding> {
    let all = evidence.brokers.iter();
    let all = all.filter_map(|(id, it)| Some((it.history.as_ref()?.certificate_left_ms?, id)));
    let warning_ms = if evidence.subject == Subject::Cluster { CERTIFICATE_WARNING_MS } else { 0 };
    let (left_ms, id) = all.min().filter(|(left_ms, _)| *left_ms < warning_ms)?;
    let time = duration(left_ms.unsigned_abs());
    let state = match left_ms < 0 {
        true => format!("expired {time} ago, so clients refuse new connections"),
        false => format!("expires in {time}"),
    };
    let mut finding = Finding::of(Cause::Refused, format!("A certificate of broker {id} {state}."));
    let at_ms = Some(evidence.now_ms.saturating_add(left_ms));
    finding.evidence.push(Fact { at_ms, text: "Its validity ends.".to_owned() });
    Some(finding.advise("Replace the key store: the broker loads it without a restart.", None))
}

/// Why nothing can be said about a client, and the next step.
pub(super) fn doubt(evidence: &Evidence, name: &str) -> Option<(String, &'static str)> {
    let histories = || evidence.brokers.values().map(|broker| broker.history.as_ref());
    if histories().any(|history| history.is_none()) {
        let next_step = "Look at the client's log and at the brokers' logs.";
        return Some(("these brokers do not report on their clients".to_owned(), next_step));
    }
    let own = || evidence.incidents.iter().filter(|incident| incident.client.is(name));
    if flows(evidence).next().is_some() || own().any(|it| it.kind == IncidentKind::Worked) {
        return None;
    }
    if let Some(asked) = fruitless(evidence, name).first() {
        let address = &asked.what;
        let reason =
            format!("it has only asked for metadata: it is idle, or cannot reach {address}");
        return Some((reason, CHECK_ADDRESS));
    }
    if histories().flatten().any(|history| !history.is_privileged) {
        let reason = "you may see only your own clients, and it is not among them".to_owned();
        return Some((reason, "Ask as a user who may describe the cluster."));
    }
    let reason = format!("no broker has served it in the last {}", duration(HISTORY_MS));
    let next_step = "Ask by its IP address, since a client that fails early has no name yet. Then \
                     check its bootstrap.servers, DNS and firewalls.";
    Some((reason, next_step))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mentions_password(reason: &str) -> bool {
        let (kind, what) = (IncidentKind::LoginFailed, reason.to_owned());
        remedy(&IncidentReport { kind, what, ..IncidentReport::default() }).0.contains("password")
    }

    #[test]
    fn the_advice_after_a_kerberos_failure_names_no_password() {
        for reason in [
            "the Kerberos ticket has expired: Ticket expired",
            "the clocks of client, server and KDC differ too much for Kerberos: Clock skew",
            "the client's last GSSAPI message is not acceptable: it asks for a security layer",
            "the principal \"admin@R\" maps to \"admin\", a user of SCRAM or PLAIN",
        ] {
            assert!(!mentions_password(reason), "{reason}");
        }
        assert!(mentions_password("user \"Kerberos\": wrong password"));
    }
}
