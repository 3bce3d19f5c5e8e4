//! Old records that retention keeps for a group in `retention.groups`, with no end in sight.

use ottla_diagnostics::losses::{HoldCause, HoldWarning};

use super::FACTS_MAX;
use crate::why::answer::{Cause, Finding, Subject};
use crate::why::evidence::Evidence;
use crate::why::words::{capital, command};

pub(super) fn held(evidence: &Evidence) -> Option<Finding> {
    let mut holds = evidence.holds.iter().filter(|hold| match &evidence.subject {
        Subject::Group(group) => hold.group == *group,
        Subject::Topic(topic) => hold.topic == *topic,
        Subject::Client(_) => false,
        Subject::Cluster => true,
    });
    let first = holds.next()?;
    let mut finding = Finding::of(Cause::RetentionHeld, sentence(first));
    for hold in holds.take(FACTS_MAX) {
        finding.now(sentence(hold));
    }
    let line = match first.cause {
        HoldCause::NoOffset => command("groups list", &[]),
        HoldCause::Unavailable => command("cluster status", &[]),
        HoldCause::NoSizeLimit => command("topics describe {}", &[&first.topic]),
    };
    Some(finding.advise(&capital(&format!("{}.", first.cause.advice())), line))
}

pub(super) fn sentence(hold: &HoldWarning) -> String {
    capital(&format!("{}.", hold.summary()))
}
