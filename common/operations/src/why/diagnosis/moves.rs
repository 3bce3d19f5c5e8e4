//! Drains and balancing that cannot continue, and throttles that a reassignment has left behind.

use ottla_common::quantities::size_text;

use super::FACTS_MAX;
use crate::moves::progress_text;
use crate::why::answer::{Cause, Finding, Subject};
use crate::why::evidence::{Evidence, names};
use crate::why::words::{capital, command};

pub(super) fn stuck(evidence: &Evidence) -> Option<Finding> {
    let mut plans = evidence.moves.plans.iter().filter(|_| evidence.subject == Subject::Cluster);
    let report = plans.find(|report| !report.obstacles().is_empty())?;
    let sentence = capital(&format!("{} cannot move some replicas now.", report.plan.goal));
    let mut finding = Finding::of(Cause::Moves, sentence);
    for obstacle in report.obstacles().iter().take(FACTS_MAX) {
        finding.now(format!("It waits because {obstacle}."));
    }
    let next_step = "Remove the cause, and the moves continue by themselves.";
    Some(finding.advise(next_step, command("cluster moves", &[])))
}

/// A leftover throttle matters once a running replica has to catch up.
pub(super) fn throttled(evidence: &Evidence) -> Option<Finding> {
    let held = evidence.select(&|partition| {
        let mut behind = partition.replicas.iter().filter(|id| !partition.in_sync.contains(id));
        evidence.moves.leftover_throttles.contains_key(&partition.topic)
            && behind.any(|id| evidence.brokers.contains_key(id))
    });
    let first = held.first().filter(|_| evidence.group_name().is_none())?;
    let sentence = format!(
        "Replicas of {} have to catch up, and their topic has a replication throttle.",
        names(&held)
    );
    let next_step = "Unless it is meant to stay, delete leader.replication.throttled.replicas and \
                     follower.replication.throttled.replicas from the topic's configs.";
    let finding = Finding::of(Cause::Moves, sentence);
    Some(finding.advise(next_step, command("topics describe {}", &[&first.topic])))
}

/// Adds what is no problem by itself.
pub(super) fn mention(evidence: &Evidence, finding: &mut Finding) {
    let concerns = |topic: &String| match &evidence.subject {
        Subject::Cluster => true,
        Subject::Topic(asked) => asked == topic,
        Subject::Group(_) | Subject::Client(_) => false,
    };
    let throttles = evidence.moves.leftover_throttles.iter();
    for (topic, rate) in throttles.filter(|(topic, _)| concerns(topic)).take(FACTS_MAX) {
        finding.now(format!(
            "Topic {topic} has a replication throttle of {}/s (*.replication.throttled.replicas), \
             although nobody is reassigning it. It slows replicas that have to catch up.",
            size_text(*rate as f64)
        ));
    }
    let plans = evidence.moves.plans.iter().filter(|_| evidence.subject == Subject::Cluster);
    for report in plans.filter(|report| report.plan.is_running()).take(FACTS_MAX) {
        let text = format!("{} is in progress: {}.", report.plan.goal, progress_text(report));
        finding.now(capital(&text));
    }
}
