//! Says in the log and in `/health` what is wrong with the cluster's metadata, which logs are kept
//! unserved because of it, and why partitions have no leader.

use std::collections::BTreeSet;

use ottla_common::problems::Problems;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_metadata::image::MetadataImage;
use ottla_metadata::most_complete::compare_logs;
use tracing::{info, warn};

use super::AuditInputs;

/// How many cases a warning names.
const EXAMPLES_MAX: usize = 3;

const WAITS: &str = "waits for the logs of the brokers";

pub(super) fn update(
    inputs: &AuditInputs,
    image: &MetadataImage,
    leaderless: &BTreeSet<TopicPartition>,
) {
    let problems = &inputs.problems;
    let flaws =
        "nothing that depends on these znodes is deleted or compacted until they are mended";
    report(problems, "metadata/flaws", flaws, image.flaws.sentences());
    let unserved = inputs.replicas.unserved_topics();
    let unknown = "logs of these topics are kept but not served, because /brokers/topics lacks \
                   them or gives them another ID. Do not create them again, which moves the logs \
                   to the trash. To get them back, see \
                   docs/operate/recovery.md#topics-that-the-backup-lacks; to give them up, stop \
                   the broker and remove the directories";
    report(problems, "metadata/unknown", unknown, unserved.unknown.iter().map(ToString::to_string));
    let unassigned = "logs of these topics are no longer assigned to this broker, and are kept \
                      until all assigned replicas are in sync, and while their disk is stalled";
    let names = unserved.unassigned.iter().map(ToString::to_string);
    report(problems, "metadata/unassigned", unassigned, names);
    let reasons =
        leaderless.iter().filter_map(|name| Some(format!("{name} {}", reason(image, name)?)));
    // Waiting for brokers is what every start of a whole cluster does, so it is no warning in the
    // log.
    let (waiting, stuck): (Vec<_>, Vec<_>) = reasons.partition(|case| case.contains(WAITS));
    report(problems, "metadata/leaders", "partitions have no leader", stuck.into_iter());
    if let Some(sentence) =
        set(problems, "metadata/awaited", "partitions have no leader", waiting.into_iter())
    {
        info!("{sentence}");
    }
}

fn report(problems: &Problems, key: &str, what: &str, cases: impl Iterator<Item = String>) {
    if let Some(sentence) = set(problems, key, what, cases) {
        warn!("{sentence}");
    }
}

/// Sets the problem `key`, or clears it if there are no cases. Returns its sentence if that is new.
fn set(
    problems: &Problems,
    key: &str,
    what: &str,
    mut cases: impl Iterator<Item = String>,
) -> Option<String> {
    let examples: Vec<String> = cases.by_ref().take(EXAMPLES_MAX).collect();
    if examples.is_empty() {
        problems.clear(key);
        return None;
    }
    let more = match cases.count() {
        0 => String::new(),
        count => format!("; and {count} more"),
    };
    let sentence = format!("{what}: {}{more}", examples.join("; "));
    problems.set(key, sentence.as_str()).then_some(sentence)
}

/// Why a partition has no leader; `None` if it is about to get one, or its state is the flaw.
fn reason(image: &MetadataImage, name: &TopicPartition) -> Option<String> {
    let topic = image.topic(&name.topic)?;
    let partition = topic.partition(name.partition).filter(|state| state.state_mzxid.0 != 0)?;
    let force = "or run \"ottla topics elect --unclean\"";
    if partition.isr.is_empty() && partition.elr.is_empty() {
        return Some(format!(
            "has lost the log of its last in-sync replica (put its log directory back, {force})"
        ));
    }
    let (awaited, is_stuck) = match compare_logs(image, topic, name.partition) {
        Some(found) => {
            (found.awaited.clone(), found.awaited.is_empty() && found.winners.is_empty())
        }
        None => ([partition.isr.as_slice(), &partition.elr].concat(), false),
    };
    if is_stuck {
        return Some(
            "has no replica that is known to have all records (put a whole copy in place of the \
             damaged one; \"ottla topics elect --unclean\" gives up what the damaged replica \
             lacks or, if you stop its broker first, what only it has)"
                .to_owned(),
        );
    }
    let is_down = |broker: &&BrokerId| !image.brokers.contains_key(*broker);
    let down: Vec<i32> = awaited.iter().filter(is_down).map(|broker| broker.0).collect();
    let advice = "start them; if they are gone for good, \"ottla topics elect --unclean\" gives \
                  up what only they have";
    (!down.is_empty()).then(|| format!("{WAITS} {down:?} ({advice})"))
}
