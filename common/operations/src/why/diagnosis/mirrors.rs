//! Topics that get no records because their mirror does not copy, and groups that have not moved.

use ottla_common::mirror::status::{LinkStatus, MirrorTopicStatus};

use super::FACTS_MAX;
use crate::mirror::{self, Phase, Progress};
use crate::why::answer::{Cause, Finding, Subject};
use crate::why::evidence::Evidence;
use crate::why::words::{command, duration, list};

pub(super) fn halted(evidence: &Evidence) -> Option<Finding> {
    evidence.mirrors.iter().find_map(|link| halted_link(evidence, link))
}

fn halted_link(evidence: &Evidence, link: &LinkStatus) -> Option<Finding> {
    let is_cluster = evidence.subject == Subject::Cluster;
    let matters = |topic: &&MirrorTopicStatus| {
        is_cluster || evidence.partitions.iter().any(|it| it.topic == topic.name)
    };
    let topics = link.topics.iter().filter(matters).cloned().collect();
    let link = LinkStatus { topics, ..link.clone() };
    let phase = link.topics.iter().map(|it| Progress::of_topic(&link, it).phase).min()?;
    let state = match phase {
        Phase::Stopped => "has stopped, and waits for a decision".to_owned(),
        // A pause is on purpose. It explains a topic that stands still, and harms no cluster.
        Phase::Paused if !is_cluster => "is paused".to_owned(),
        Phase::Unreachable => {
            format!("has had no answer from its source for {}", duration(link.source_silence_ms))
        }
        _ => return troubled(&link),
    };
    let affected = link.topics.iter().filter(|it| Progress::of_topic(&link, it).phase == phase);
    let names = list(&affected.map(|topic| topic.name.clone()).collect::<Vec<_>>());
    let sentence = format!("Records of {names} are not copied: mirror {} {state}.", link.name);
    let mut finding = Finding::of(Cause::Mirror, sentence);
    let facts = link.topics.iter().flat_map(mirror::stop_sentences).chain(link.problems.clone());
    facts.take(FACTS_MAX).for_each(|fact| finding.now(fact));
    let next_step = "The mirror's status names the command that continues it.";
    Some(finding.advise(next_step, command("mirror status {}", &[&link.name])))
}

/// Topics that look as if they were copied, although the brokers report problems with them.
fn troubled(link: &LinkStatus) -> Option<Finding> {
    let copied = link.topics.iter().filter(|topic| !topic.state.is_open());
    let troubled = copied.filter(|topic| mirror::problems_of(link, &topic.name).next().is_some());
    let names: Vec<String> = troubled.map(|topic| topic.name.clone()).collect();
    if names.is_empty() {
        return None;
    }
    let sentence = format!("Mirror {} has problems with copying {}.", link.name, list(&names));
    let mut finding = Finding::of(Cause::Mirror, sentence);
    let facts = names.iter().flat_map(|name| mirror::problems_of(link, name));
    facts.take(FACTS_MAX).for_each(|fact| finding.now(fact.clone()));
    let next_step = "The mirror's status lists all its problems.";
    Some(finding.advise(next_step, command("mirror status {}", &[&link.name])))
}

pub(super) fn group_at_source(evidence: &Evidence) -> Option<Finding> {
    let Subject::Group(group) = &evidence.subject else { return None };
    let link = evidence.mirrors.iter().find(|link| {
        let mut groups = link.groups.iter();
        groups.any(|it| it.name == *group && it.has_members_at_source && !it.has_members_here)
    })?;
    let sentence = format!(
        "Group {group} still has members or an open transaction at the source of mirror {}, so no \
         member can join it here.",
        link.name
    );
    let next_step = "Stop its members at the source, and wait until their transactions have ended \
                     or timed out. Those here then continue at their offsets.";
    let finding = Finding::of(Cause::Mirror, sentence);
    Some(finding.advise(next_step, command("mirror status {}", &[&link.name])))
}

/// Says of a mirrored topic that it is one, whatever else was found.
pub(super) fn mention(evidence: &Evidence, finding: &mut Finding) {
    if let Subject::Topic(name) = &evidence.subject
        && let Some((link, topic)) = mirror::find_topic(&evidence.mirrors, name)
    {
        finding.now(mirror::topic_sentence(link, topic));
    }
}
