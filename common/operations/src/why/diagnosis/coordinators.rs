//! Members of the coordinator ensemble that are down, missing or stalled, while others work.

use crate::why::answer::{Cause, Finding};
use crate::why::evidence::Evidence;
use crate::why::words::command;

pub(super) fn troubled(evidence: &Evidence) -> Option<Finding> {
    let first = evidence.coordinators.iter().min_by_key(|member| member.failure.is_none())?;
    let (state, next_step) = match first.failure {
        Some(_) => (
            "is down or out of reach",
            "Start it again, or repair the network to it. Stop no other coordinator meanwhile.",
        ),
        None if first.is_missing => (
            "is missing from its ensemble",
            "Read its log, and check that it and the other members reach each other at their \
             addresses in members. Stop no other coordinator meanwhile.",
        ),
        None => ("is stalled", "Check its disk and its load. Stop no other coordinator meanwhile."),
    };
    let sentence =
        format!("Coordinator {} {state}, so the ensemble tolerates fewer failures.", first.id);
    let mut finding = Finding::of(Cause::Coordinator, sentence);
    for member in &evidence.coordinators {
        let (id, address) = (member.id, &member.address);
        finding.now(match &member.failure {
            Some(reason) => format!("Coordinator {id} at {address} does not answer: {reason}."),
            None if member.is_missing => {
                format!("Coordinator {id} at {address} runs, but has no contact with a leader.")
            }
            None => {
                format!("Coordinator {id} at {address} does not keep up, and takes no clients.")
            }
        });
    }
    Some(finding.advise(next_step, command("coordinator status", &[])))
}
