//! Sentences about a mirror, and the operator's next step. Pure.
//!
//! The names of links and topics have only letters, digits and `._-`, so commands need no quotes.

use ottla_common::mirror::status::{LinkStatus, MirrorTopicStatus};
use ottla_common::mirror::{MirrorState, StopReason};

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
        Phase::CaughtUp | Phase::Promoted if !link.problems.is_empty() && progress.missing == 0 => {
            watch("Resolve the mirror's problems: it may not copy all that you need.")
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
             records again.",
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
            "Topics appear within seconds. If none does, check the patterns, and that the login \
             may read the source's topics.",
        ),
    }
}

fn after_stop(link: &LinkStatus) -> NextStep {
    let mut stops = link.topics.iter().filter(|topic| !topic.state.is_open());
    let first = stops.find_map(|topic| Some((&topic.name, topic.stopped.first()?.reason)));
    let name = &link.name;
    let (text, command) = match first {
        Some((topic, StopReason::Outdated)) => (
            "Copy the topic again. If no key was deleted and no transaction ended meanwhile, \
             \"ottla mirror resume\" is enough.",
            format!("mirror recopy {name} {topic} --from-start"),
        ),
        Some((topic, StopReason::Truncated { .. } | StopReason::Recreated)) => (
            "The copy has records that the source lacks. Keep them with \"ottla mirror failover\", \
             or give them up and follow the source.",
            format!("mirror recopy {name} {topic}"),
        ),
        Some((topic, StopReason::Gap { .. })) => (
            "Save what you need of the copy, then let it start over where the source starts.",
            format!("mirror recopy {name} {topic}"),
        ),
        Some((_, StopReason::InvalidBatch { .. })) | None => (
            "Let another replica lead that partition at the source, then try again.",
            format!("mirror resume {name}"),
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

/// The brokers' problems, and the plain names among the patterns that are no topic of the link.
pub fn problem_sentences(link: &LinkStatus) -> Vec<String> {
    let is_absent = |name: &&String| {
        name.chars().all(is_of_name)
            && link.topics.iter().all(|topic| topic.name != **name)
            && problems_of(link, name).next().is_none()
    };
    let absent = link.settings.topics.include.iter().filter(is_absent);
    let absent = absent.map(|name| format!("no topic {name} was found at the source so far"));
    link.problems.iter().cloned().chain(absent).collect()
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
    fn problems_come_before_a_promotion_and_are_found_by_topic() {
        let mut link = link();
        assert_eq!(next_step(&link).command, "mirror promote old");
        link.problems =
            ["topic late is not mirrored", "cannot copy orders-1: why"].map(str::to_owned).to_vec();
        assert_eq!(next_step(&link).command, "mirror status old --watch");
        let counts = ["late", "orders", "orders-1", "is"].map(|it| problems_of(&link, it).count());
        assert_eq!(counts, [1, 1, 0, 0]);
        link.settings.topics.include =
            ["orders", "late", "odrers", "x.*"].map(str::to_owned).into();
        assert_eq!(
            problem_sentences(&link)[2..],
            ["no topic odrers was found at the source so far"]
        );
    }
}
