//! Turns evidence into an answer, without I/O or a clock.
//!
//! Causes in the cluster come first, because they also make applications look slow or stuck. An
//! application's pace is blamed only if nothing else explains the lag.

mod bucket;
mod clients;
mod coordinators;
mod disks;
mod holds;
mod impairments;
mod members;
mod mirrors;
mod moves;
mod position;
mod progress;
mod queues;
mod replicas;
#[cfg(test)]
mod tests;
mod topology;
mod transactions;

use ottla_diagnostics::report::{FlowReport, IncidentKind};
use ottla_diagnostics::series::Growth;

use super::answer::{Answer, Cause, Finding, Subject, Verdict};
use super::evidence::{Evidence, PartitionEvidence, names};
use super::words::{self, capital, command, count, duration};

/// A refusal or a delay that is older than this is over.
const RECENT_MS: u64 = 60_000;

/// The time in which a repeated failure comes again: a container that keeps crashing is restarted
/// after five minutes at most.
const RECURRING_MS: u64 = 6 * 60_000;

/// How many repetitions count as a pattern.
const OFTEN: u64 = 3;

/// How many facts of one kind a finding lists.
const FACTS_MAX: usize = 5;

/// Producers without keys fill one partition at a time, so few records are always uneven.
pub(super) const HOT_TOPIC_RECORDS_MIN: f64 = 2000.0;

pub(super) fn diagnose(evidence: &Evidence) -> Answer {
    let mut findings = problems(evidence).into_iter();
    let (verdict, mut finding) = match (findings.next(), doubt(evidence)) {
        (Some(first), _) => (Verdict::Problem, first),
        (None, Some(doubt)) => (Verdict::CannotTell, doubt),
        (None, None) => (Verdict::NothingWrong, all_is_well(evidence)),
    };
    mirrors::mention(evidence, &mut finding);
    moves::mention(evidence, &mut finding);
    queues::add_warnings(evidence, &mut finding);
    for setting in evidence.ineffective.iter().filter(|setting| !setting.drops_dead_letters) {
        finding.now(format!("Warning: {}.", setting.sentence));
    }
    let mut also: Vec<Finding> = findings.collect();
    for finding in also.iter_mut().chain([&mut finding]) {
        finding.evidence.sort_by_key(|fact| fact.at_ms.unwrap_or(i64::MAX));
    }
    let (subject, at_ms) = (evidence.subject.clone(), evidence.now_ms);
    Answer { subject, at_ms, verdict, finding, also, blind_spots: blind_spots(evidence) }
}

/// The most important first.
fn problems(evidence: &Evidence) -> Vec<Finding> {
    let in_cluster = [
        disks::failed,
        disks::hung,
        impairments::broken_link,
        replicas::unavailable,
        clients::unreachable,
        impairments::unusable,
        impairments::wrong_clock,
        mirrors::halted,
        bucket::unreadable,
        mirrors::group_at_source,
        replicas::slow,
        position::lost,
        transactions::open,
    ];
    let mut found: Vec<Finding> = in_cluster.iter().filter_map(|rule| rule(evidence)).collect();
    let of_clients = [clients::refused, clients::throttled].map(|rule| rule(evidence));
    let of_servers =
        [moves::throttled, replicas::degraded, replicas::backlogged, coordinators::troubled]
            .map(|rule| rule(evidence));
    let (of_clients, mut of_servers) =
        (of_clients.into_iter().flatten(), Vec::from_iter(of_servers.into_iter().flatten()));
    if evidence.subject == Subject::Cluster {
        // A server that is down matters more than anything that still works, however badly.
        let is_outage = |it: &Finding| {
            matches!(
                it.cause,
                Some(Cause::DiskFull | Cause::DiskHung | Cause::BrokenLink | Cause::Unavailable)
            )
        };
        found.append(&mut of_servers);
        found.sort_by_key(|it| (!is_outage(it), it.cause != Some(Cause::Coordinator)));
    }
    found.extend(of_clients);
    if evidence.group.queue.is_some() && evidence.obstacle.is_none() {
        found.extend(members::nobody(evidence));
        if found.is_empty() {
            found.extend(queues::problem(evidence));
        }
        found.extend(queues::dead_letters(evidence));
    } else if evidence.group_name().is_some() && evidence.obstacle.is_none() {
        // Each of these also produces the signs of the later ones.
        let in_group = [
            topology::not_ready,
            members::poll_interval,
            progress::poison,
            members::rebalances,
            members::nobody,
        ];
        found.extend(in_group.iter().find_map(|rule| rule(evidence)));
        if found.is_empty() {
            found = progress::symptoms(evidence);
        }
    }
    found.extend(position::at_risk(evidence));
    if found.iter().all(|finding| finding.cause != Some(Cause::PositionLost)) {
        found.extend(position::reported(evidence));
    }
    found.extend(of_servers);
    let warnings = [
        bucket::failing,
        disks::filling,
        holds::held,
        moves::stuck,
        moves::unhealed,
        clients::storm,
        clients::stranded,
        clients::certificate,
        progress::hot_topic,
    ];
    found.extend(warnings.iter().filter_map(|rule| rule(evidence)));
    found
}

/// Why "nothing is wrong" would claim too much.
fn doubt(evidence: &Evidence) -> Option<Finding> {
    let subject = &evidence.subject;
    let because = |reason: &str| {
        Finding::plain(format!("Cannot tell what is wrong with {subject}, because {reason}."))
    };
    if let Some(obstacle) = &evidence.obstacle {
        let list = match subject {
            Subject::Group(_) => "groups list",
            Subject::Topic(_) => "topics list",
            Subject::Client(_) | Subject::Cluster => "cluster status",
        };
        let next_step = "Check the name, your permissions, and that this is the right cluster.";
        return Some(because(obstacle).advise(next_step, command(list, &[])));
    }
    let mut brokers = evidence.brokers.iter();
    let is_client = matches!(subject, Subject::Client(_));
    let matters = |id: i32| is_client || evidence.depends_on(id);
    if let Some((id, _)) = brokers.find(|(id, it)| it.failure.is_some() && matters(**id)) {
        let next_step = "Look at that broker's log and load, then ask again.";
        let finding = because(&format!("broker {id} does not answer"));
        return Some(finding.advise(next_step, command("cluster status", &[])));
    }
    if let Subject::Client(name) = subject {
        return clients::doubt(evidence, name)
            .map(|(reason, next)| because(&reason).advise(next, None));
    }
    let is_read = |it: &PartitionEvidence| it.committed().is_some() || it.owner.is_some();
    let unknown = evidence
        .select(&|it| it.end().is_none() && (evidence.group_name().is_none() || is_read(it)));
    if !unknown.is_empty() {
        let finding = because(&format!("the offsets of {} cannot be read", names(&unknown)));
        return Some(finding.advise("A leader may be changing: ask again in a moment.", None));
    }
    let is_queue = evidence.group.queue.is_some();
    let doubt = if is_queue { queues::doubt(evidence) } else { progress::doubt(evidence) };
    doubt.map(|(reason, mut finding)| {
        finding.sentence = because(&reason).sentence;
        finding
    })
}

fn all_is_well(evidence: &Evidence) -> Finding {
    let subject = &evidence.subject;
    let partitions = count(evidence.partitions.len(), "partition");
    let summary = match subject {
        Subject::Group(_) => {
            return queues::delayed(evidence).unwrap_or_else(|| group_is_well(evidence));
        }
        Subject::Topic(_) => format!("it has {partitions}, each with a leader"),
        Subject::Client(_) => "the brokers neither refuse nor throttle it".to_owned(),
        Subject::Cluster => {
            let brokers = count(evidence.brokers.len(), "broker");
            format!("it has {brokers} and {partitions}, each with a leader")
        }
    };
    let mut finding = Finding::plain(format!("Nothing is wrong with {subject}: {summary}."));
    if matches!(subject, Subject::Topic(_)) {
        let all = evidence.select(&|_| true);
        finding.now(format!("Records arrive at {}.", words::rate(append_rate(evidence, &all))));
    }
    let all = || evidence.partitions.iter();
    let writers = all().flat_map(|it| it.writers().map(move |flow| (it, flow, "wrote")));
    let readers = all().flat_map(|it| it.readers().map(move |flow| (it, flow, "read")));
    let mut uses: Vec<(&PartitionEvidence, &FlowReport, &str)> = writers.chain(readers).collect();
    uses.sort_by_key(|(_, flow, _)| flow.last_ago_ms);
    let mut said = Vec::new();
    for (partition, flow, verb) in uses {
        let text = capital(&format!("{} {verb} {}.", words::client(&flow.client), partition.topic));
        if said.len() < FACTS_MAX && !said.contains(&text) {
            said.push(text.clone());
            finding.evidence.push(evidence.fact(flow.last_ago_ms, text));
        }
    }
    if let Subject::Client(name) = subject {
        let mut incidents = evidence.incidents.iter();
        if let Some(last) =
            incidents.find(|it| it.kind == IncidentKind::Worked && it.client.is(name))
        {
            let text = capital(&format!("{} connected.", words::client(&last.client)));
            finding.evidence.push(evidence.fact(last.last_ago_ms, text));
        }
        return finding;
    }
    if *subject == Subject::Cluster {
        disks::add_warnings(evidence, &|_| true, &mut finding);
    }
    finding.advise("If a consumer is behind, ask why about its group.", command("lag", &[]))
}

fn group_is_well(evidence: &Evidence) -> Finding {
    let subject = &evidence.subject;
    let lag: i64 = evidence.partitions.iter().map(|it| evidence.lag(it)).sum();
    let markers = evidence.select(&|it| it.has_only_markers);
    let summary = match (lag, markers.is_empty()) {
        (0, true) => "it has nothing left to read".to_owned(),
        (0, false) => format!(
            "its lag in {} is only on paper, since nothing but transaction markers and aborted \
             records follow its offsets",
            names(&markers)
        ),
        _ => format!(
            "it is {} behind, and none has waited for {}",
            count(lag, "offset"),
            duration(evidence.patience_ms)
        ),
    };
    let mut finding = Finding::plain(format!("Nothing is wrong with {subject}: {summary}."));
    finding.cause = (lag == 0 && !markers.is_empty()).then_some(Cause::PaperLag);
    let read = evidence.select(&|it| evidence.position(it).is_some());
    let (members, partitions) = (evidence.group.members.len(), read.len());
    finding.now(format!(
        "It has {} for {}.",
        count(members, "member"),
        count(partitions, "partition")
    ));
    if evidence.group.queue.is_none() && read.iter().any(|it| it.ends.len() > 1) {
        finding.now(progress::rates(evidence, &read));
    }
    finding
}

/// In offsets a second.
fn append_rate(evidence: &Evidence, partitions: &[&PartitionEvidence]) -> f64 {
    let rates = partitions.iter().map(|it| Growth::of(&it.ends, evidence.rate_window_ms()));
    rates.fold(0.0, |sum, growth| sum + growth.per_second())
}

fn blind_spots(evidence: &Evidence) -> Vec<String> {
    let mut spots = Vec::new();
    let (mut forgetful, mut is_restricted) = (Vec::new(), false);
    for (id, broker) in &evidence.brokers {
        match (&broker.failure, &broker.history) {
            (Some(failure), _) => spots.push(format!("Broker {id} did not answer ({failure}).")),
            (None, None) => forgetful.push(*id),
            (None, Some(history)) => is_restricted |= !history.is_privileged,
        }
    }
    if !forgetful.is_empty() {
        spots.push(format!(
            "No history is kept by {} (Kafka, or an older Ottla): fetch positions, the reasons for \
             which members left, throttling, refusals and fsync times are unknown.",
            words::brokers(&forgetful)
        ));
    }
    if is_restricted {
        let text = "Disks, failed authentications and other users' clients were not checked: that \
                    takes Describe on the cluster.";
        spots.push(text.to_owned());
    }
    spots.extend(evidence.blind_spots.iter().cloned());
    spots
}
