//! Sentences about a mirror, and the operator's next step. Pure.
//!
//! The names of links and topics have only letters, digits and `._-`, so commands need no quotes.

use ottla_common::mirror::status::{LinkStatus, MirrorTopicStatus};
use ottla_common::mirror::{MirrorState, StopReason};

use super::comparison::LinkComparison;
use super::progress::{Phase, Progress, SILENCE_MAX_MS};

/// A producer that has been idle for this long has probably moved.
const PRODUCER_IDLE_MS: u64 = 10_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NextStep {
    pub text: &'static str,
    /// The words after `ottla`.
    pub command: String,
}

pub fn next_step(link: &LinkStatus) -> NextStep {
    let step = |text, verb: &str, flags: &str| NextStep {
        text,
        command: format!("mirror {verb} {}{flags}", link.name),
    };
    let progress = Progress::of_link(link);
    let mut producers = link.topics.iter().flat_map(|topic| &topic.direct_producers);
    let is_written = producers.any(|producer| producer.idle_ms < PRODUCER_IDLE_MS);
    let is_read = link.groups.iter().any(|group| group.has_members_at_source);
    let has_doubts =
        !link.problems.is_empty() || LinkComparison::of(link).doubts().next().is_some();
    let watch = |text| step(text, "status", " --watch");
    match progress.phase {
        // Compacted topics stop if the source is away for long. Their copy may be the only one.
        Phase::Stopped if link.source_silence_ms <= SILENCE_MAX_MS => after_stop(link),
        Phase::Paused => step("Continue to copy.", "resume", ""),
        Phase::Stopped | Phase::Unreachable => step(
            "Check the source and the network. If the source is lost, see what a failover would \
             lack.",
            "failover",
            " --dry-run",
        ),
        Phase::Draining => watch("Wait until the topics are open."),
        Phase::Copying => watch("Wait until it has caught up."),
        Phase::CaughtUp | Phase::Promoted if has_doubts && progress.missing == 0 => {
            step("Resolve what is different or unknown, and compare again.", "check", "")
        }
        Phase::CaughtUp if link.settings.is_standby => {
            step("Nothing, while the source runs. Compare the copy now and then.", "verify", "")
        }
        Phase::CaughtUp if is_written && link.settings.forwards => {
            watch("Point the producers that still write to the source at this cluster.")
        }
        Phase::CaughtUp if is_written => watch("Stop the producers that write to the source."),
        Phase::CaughtUp => step("Open the topics for writes in this cluster.", "promote", ""),
        Phase::Promoted if progress.missing > 0 => step(
            "Stop the producers that wrote to the source after the promotion, and send their \
             records again: those from each partition's end to the source's.",
            "status",
            " --partitions",
        ),
        Phase::Promoted if is_read => {
            watch("Point the groups that still read from the source at this cluster.")
        }
        Phase::Promoted => {
            step("Once all applications have moved, remove the mirror.", "delete", "")
        }
        Phase::FailedOver => step(
            "Point the applications at this cluster. Keep the mirror if you will reverse it.",
            "status",
            " --partitions",
        ),
        Phase::Empty => watch(
            "Topics appear within seconds. If none does, check the patterns, and that the mirror's \
             user may read the source's topics.",
        ),
    }
}

fn after_stop(link: &LinkStatus) -> NextStep {
    let copies = link.topics.iter().filter(|topic| !topic.state.is_open());
    let stops = copies.flat_map(|topic| topic.stopped.iter().map(|it| (&topic.name, it.reason)));
    // A resume for a damaged batch would also accept the risk of every outdated topic.
    let first = stops.min_by_key(|(_, reason)| matches!(reason, StopReason::InvalidBatch { .. }));
    let name = &link.name;
    // A standby may be the only one to have older records, so it is never advised to give up any.
    let (text, command) = match (first, link.settings.is_standby) {
        (Some((_, StopReason::Outdated)), true) => (
            "Continue, and let \"ottla mirror verify\" find keys that the source has deleted. \
             A new copy would lose the records that only the standby has.",
            format!("mirror resume {name}"),
        ),
        (Some((topic, StopReason::Outdated)), false) => (
            "Copy the topic again. Groups that have moved here lose their offsets in it, so note \
             those first. Raise delete.retention.ms at the source if a copy takes longer.",
            format!("mirror recopy {name} {topic} --from-start"),
        ),
        (Some((_, StopReason::InvalidBatch { .. })) | None, _) => (
            "Let another replica lead that partition at the source, then try again.",
            format!("mirror resume {name}"),
        ),
        (Some((topic, StopReason::Gap { .. })), true) => (
            "The copy misses records that the source has deleted, and cannot get them. Its older \
             records may exist only here: a failover of this topic keeps them. Save them before \
             you start over with \"ottla mirror recopy\".",
            format!("mirror failover {name} {topic} --dry-run"),
        ),
        (Some((topic, StopReason::Gap { .. })), false) => (
            "The copy misses records that the source has deleted, and cannot get them. Read the \
             older records that you need first: this moves them to the trash, and starts over.",
            format!("mirror recopy {name} {topic}"),
        ),
        (Some((topic, _)), true) => (
            "The copy has records that the source lacks. A failover of this topic keeps them. Save \
             them before you follow the source with \"ottla mirror recopy\".",
            format!("mirror failover {name} {topic} --dry-run"),
        ),
        (Some((topic, _)), false) => (
            "The copy may have records that the source lacks. Read those that you need first: this \
             moves them to the trash, and follows the source. A failover of this topic keeps them.",
            format!("mirror recopy {name} {topic}"),
        ),
    };
    NextStep { text, command }
}

/// What its link means for those who use a topic.
pub fn topic_sentence(link: &LinkStatus, topic: &MirrorTopicStatus) -> String {
    let (name, source) = (&link.name, link.settings.bootstrap.join(","));
    let phase = Progress::of_topic(link, topic).phase.word();
    let writes = match topic.state {
        MirrorState::Promoted | MirrorState::FailedOver => {
            return format!("It was copied from {source} by mirror {name}, and is {phase}.");
        }
        MirrorState::Draining | MirrorState::Sealed => "wait",
        MirrorState::Mirroring if link.settings.forwards => "are forwarded to the source",
        MirrorState::Mirroring => "are refused",
    };
    format!(
        "It is copied from {source} by mirror {name} ({phase}, lag {}); writes {writes}.",
        topic.lag
    )
}

/// The problems that speak of `topic NAME`, or of one of its partitions.
pub fn problems_of<'a>(link: &'a LinkStatus, topic: &'a str) -> impl Iterator<Item = &'a String> {
    let is_partition = move |word: &str| {
        word.rsplit_once('-').is_some_and(|(name, it)| name == topic && it.parse::<u32>().is_ok())
    };
    link.problems.iter().filter(move |problem| {
        let words: Vec<&str> = problem.split(|c| !is_of_name(c)).collect();
        words.windows(2).any(|pair| match pair {
            ["topic", word] => *word == topic,
            ["copy", word] => is_partition(word),
            _ => false,
        })
    })
}

fn is_of_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || "._-".contains(c)
}

/// One for each stopped partition, or one for the whole topic.
pub fn stop_sentences(topic: &MirrorTopicStatus) -> Vec<String> {
    let sentences = topic.stopped.iter().filter(|_| !topic.state.is_open()).map(|stop| {
        let partition = stop.partition.map(|number| format!("-{number}")).unwrap_or_default();
        format!("Copying of {}{partition} has stopped: {}.", topic.name, stop.reason)
    });
    sentences.collect()
}

#[cfg(test)]
mod tests {
    use ottla_common::mirror::comparison::Aspect;
    use ottla_common::mirror::status::StoppedPartition;

    use super::*;

    fn link() -> LinkStatus {
        let topic = MirrorTopicStatus { name: "orders".to_owned(), ..Default::default() };
        LinkStatus { name: "old".to_owned(), topics: vec![topic], ..LinkStatus::default() }
    }

    #[test]
    fn nobody_is_advised_to_delete_the_copy_of_a_lost_source() {
        let mut link = link();
        let outdated = StoppedPartition { partition: None, reason: StopReason::Outdated };
        link.topics[0].stopped.push(outdated);
        assert_eq!(next_step(&link).command, "mirror recopy old orders --from-start");
        link.source_silence_ms = SILENCE_MAX_MS + 1;
        assert_eq!(next_step(&link).command, "mirror failover old --dry-run");
    }

    #[test]
    fn a_standby_is_never_advised_to_give_up_records() {
        let (gap, truncated) =
            (StopReason::Gap { source_start_offset: 9 }, StopReason::Truncated { offset: 1 });
        for reason in [StopReason::Outdated, StopReason::Recreated, gap, truncated] {
            let mut link = link();
            link.settings.is_standby = true;
            link.topics[0].stopped.push(StoppedPartition { partition: None, reason });
            let command = next_step(&link).command;
            let safe = ["mirror resume old", "mirror failover old orders --dry-run"];
            assert!(safe.contains(&command.as_str()), "{reason}: {command}");
        }
    }

    #[test]
    fn a_copy_with_a_gap_is_said_to_miss_records() {
        for is_standby in [false, true] {
            let mut link = link();
            link.settings.is_standby = is_standby;
            let reason = StopReason::Gap { source_start_offset: 9 };
            link.topics[0].stopped.push(StoppedPartition { partition: Some(0), reason });
            assert!(next_step(&link).text.starts_with("The copy misses records"));
        }
    }

    #[test]
    fn a_damaged_batch_does_not_lead_to_the_resume_of_an_outdated_topic() {
        let mut link = link();
        let reasons = [StopReason::InvalidBatch { offset: 1 }, StopReason::Outdated];
        link.topics[0].stopped =
            reasons.map(|reason| StoppedPartition { partition: None, reason }).into();
        assert_eq!(next_step(&link).command, "mirror recopy old orders --from-start");
    }

    #[test]
    fn problems_come_before_a_promotion_and_are_found_by_topic() {
        let mut link = link();
        assert_eq!(next_step(&link).command, "mirror promote old");
        link.problems =
            ["topic late is not mirrored", "cannot copy orders-1: why"].map(str::to_owned).to_vec();
        assert_eq!(next_step(&link).command, "mirror check old");
        let counts = ["late", "orders", "orders-1", "is"].map(|it| problems_of(&link, it).count());
        assert_eq!(counts, [1, 1, 0, 0]);
        link.problems.clear();
        link.mismatches = Some(vec![Aspect::Records.different("the copy starts later")]);
        assert_eq!(next_step(&link).command, "mirror check old");
    }
}
