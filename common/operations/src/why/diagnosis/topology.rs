//! Streams groups that assign no tasks. The broker tells only the members why, so the cause is
//! derived from the topology and the topics that exist.

use crate::why::answer::{Cause, Finding};
use crate::why::evidence::{Evidence, TopologyEvidence};
use crate::why::words::{self, capital, command, count};
use ottla_client::admin::Subtopology;

pub(super) fn not_ready(evidence: &Evidence) -> Option<Finding> {
    let known = evidence.group.not_ready.as_ref()?;
    let is_missing = |topic: &String| !known.partition_counts.contains_key(topic);
    let sources: Vec<String> =
        known.topology.source_topics().into_iter().filter(is_missing).collect();
    let internal: Vec<String> =
        known.topology.internal_topics().into_iter().filter(is_missing).collect();
    let uneven = known.topology.subtopologies.iter().find_map(|part| uneven_topics(known, part));
    let (reason, next_step) = if !sources.is_empty() {
        (
            format!("it reads {}, which the cluster does not have", words::list(&sources)),
            "Create its source topics, or correct their names in the application.",
        )
    } else if let Some(uneven) = uneven {
        (
            format!("its topics differ in their partition counts: {uneven}"),
            "Give joined topics equal counts. If a source topic has grown, reset the application \
             and delete its internal topics.",
        )
    } else if !internal.is_empty() {
        (
            format!("the broker has not created {} for it", words::list(&internal)),
            "Give the application Create on its internal topics, and check that its \
             replication.factor does not exceed the number of brokers. Its log names the error.",
        )
    } else {
        (
            "the topics do not fit its topology".to_owned(),
            "Look at the application's log, which names the topics.",
        )
    };
    let sentence = capital(&format!("{} gets no tasks, because {reason}.", evidence.subject));
    let mut finding = Finding::of(Cause::TopologyNotReady, sentence);
    let members = count(evidence.group.members.len(), "member");
    finding.now(format!("Its state is NotReady, and it has {members}."));
    if !internal.is_empty() {
        finding.now(format!("Missing internal topics: {}.", words::list(&internal)));
    }
    Some(finding.advise(next_step, command("topics list", &[])))
}

/// The existing topics of a subtopology with their partition counts, unless these are all equal.
fn uneven_topics(known: &TopologyEvidence, part: &Subtopology) -> Option<String> {
    let topics = part.inputs().chain(&part.changelog_topics);
    let mut counts: Vec<(usize, &String)> =
        topics.filter_map(|topic| Some((*known.partition_counts.get(topic)?, topic))).collect();
    counts.sort();
    counts.dedup_by_key(|(count, _)| *count);
    let texts: Vec<String> =
        counts.iter().map(|(count, topic)| format!("{topic} has {count}")).collect();
    (texts.len() > 1).then(|| words::list(&texts))
}
