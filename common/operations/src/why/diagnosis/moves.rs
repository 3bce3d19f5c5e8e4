//! Plans that cannot continue, what healing may not or cannot do, and throttles that a
//! reassignment has left behind.

use ottla_common::healing::HealingMode;
use ottla_common::quantities::size_text;
use ottla_common::types::BrokerId;

use super::FACTS_MAX;
use crate::healing::{self, TURN_ON};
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

/// What healing would do if it were on, or cannot do although it is.
pub(super) fn unhealed(evidence: &Evidence) -> Option<Finding> {
    let report = &evidence.moves.healing;
    let is_on = report.mode == HealingMode::On;
    let mut proposals = report.due_proposals().filter(|_| evidence.subject == Subject::Cluster);
    let goal = proposals.find(|proposal| proposal.can_start != is_on)?.goal;
    let (sentence, next_step, words) = if is_on {
        let next_step = "Remove the cause, and healing continues by itself.";
        (format!("Healing cannot begin {goal}."), next_step, "cluster moves")
    } else {
        let next_step = "Turn healing on, unless you want to move replicas yourself.";
        (capital(&format!("{goal} is due, but healing only plans.")), next_step, TURN_ON)
    };
    Some(Finding::of(Cause::Moves, sentence).advise(next_step, command(words, &[])))
}

/// How else the partitions of these brokers regain their replicas.
pub(super) fn instead_of_starting(evidence: &Evidence, down: &[i32]) -> &'static str {
    let is_moving = |id: &i32| {
        let mut moving = evidence.moves.plans.iter().filter(|report| report.moving > 0);
        moving.any(|report| {
            report.plan.is_running() && report.plan.goal.emptied_broker() == Some(BrokerId(*id))
        })
    };
    let healing = &evidence.moves.healing;
    if down.iter().all(is_moving) {
        "wait until the replicas have moved"
    } else if healing.mode == HealingMode::On && healing.pause_left_ms.is_some() {
        "end the pause of healing with \"ottla cluster resume\""
    } else {
        "move the replicas elsewhere"
    }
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
    let on_absent_brokers = evidence.select(&|partition| {
        partition.replicas.iter().any(|id| !evidence.brokers.contains_key(id))
    });
    if evidence.subject != Subject::Cluster && on_absent_brokers.is_empty() {
        return;
    }
    let plans = evidence.moves.plans.iter();
    for report in plans.filter(|report| report.plan.is_running()).take(FACTS_MAX) {
        let text = format!("{} is in progress: {}.", report.plan.goal, progress_text(report));
        finding.now(capital(&text));
    }
    let details = healing::details(&evidence.moves.healing);
    if !details.is_empty() || evidence.moves.healing.pause_left_ms.is_some() {
        finding.now(format!("Healing: {}.", healing::summary(&evidence.moves)));
    }
    for detail in details.iter().take(FACTS_MAX) {
        finding.now(capital(&format!("{detail}.")));
    }
}
