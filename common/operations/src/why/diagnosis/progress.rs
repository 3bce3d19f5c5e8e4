//! Groups that have members and are behind all the same. Where the members fetch, and whether they
//! commit, tells the causes apart.

use ottla_diagnostics::limits::HISTORY_MS;
use ottla_diagnostics::report::{FlowReport, GroupChange};
use ottla_diagnostics::series::Growth;

use super::{FACTS_MAX, HOT_TOPIC_RECORDS_MIN, OFTEN, RECURRING_MS, append_rate};
use crate::why::answer::{Cause, Fact, Finding, Subject};
use crate::why::evidence::{Evidence, PartitionEvidence, is_same, names};
use crate::why::words::{self, capital, command, count, duration, rate, times};

/// The records from which a partition that lags may count as hot.
const HOT_RECORDS_MIN: f64 = 100.0;

const MATCHED: &str =
    "A fetch names no group: fetches were matched to members by client ID and host.";

const SKIP_RECORD: &str = "Look at the record and at the consumer's log. Fix the consumer, or stop \
                           it and skip the record with this command and --execute.";

const LOOK_AT_RECORD: &str = "Look at the record and at the consumer's log, and fix the consumer. \
                              A reset past that record would also skip those before it.";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pace {
    /// The owner makes progress.
    Working,
    /// It neither fetches nor commits, or has stopped committing while its client fetches ahead.
    Hung,
    /// It fetches at the end, and does not commit.
    Uncommitted,
    Unknown,
}

/// The connection through which a partition's owner reads it. Of several with the same client ID
/// and host, the open one that is furthest behind without being behind the group.
fn reader<'a>(evidence: &Evidence, partition: &'a PartitionEvidence) -> Option<&'a FlowReport> {
    let (owner, committed) = (partition.owner.as_ref()?, partition.committed());
    let own = || partition.readers().filter(|flow| is_same(&flow.client, owner));
    // A connection to a former leader stays open, and silent.
    let here = partition.leader.and_then(|leader| partition.reports.get(&leader));
    let open = here.into_iter().flat_map(|report| &report.readers).filter(|flow| {
        is_same(&flow.client, owner) && flow.is_connected && Some(flow.offset) >= committed
    });
    let latest = own().min_by_key(|flow| flow.last_ago_ms);
    let is_elsewhere = |flow: &&FlowReport| {
        let is_here = here.is_some_and(|it| it.readers.iter().any(|it| std::ptr::eq(it, *flow)));
        !is_here && flow.last_ago_ms < evidence.patience_ms
    };
    latest.filter(is_elsewhere).or(open.min_by_key(|flow| flow.offset)).or(latest)
}

fn pace(evidence: &Evidence, partition: &PartitionEvidence) -> Pace {
    let patience_ms = evidence.patience_ms;
    if evidence.is_moving(partition) {
        return Pace::Working;
    }
    let mut events = evidence.group.history.events.iter();
    let is_new = events.any(|it| it.change == GroupChange::Joined && it.ago_ms < patience_ms);
    let stands_still = partition.still_ms().is_none_or(|still_ms| still_ms >= patience_ms);
    match reader(evidence, partition).filter(|flow| flow.last_ago_ms < patience_ms) {
        Some(flow) if partition.visible_ms(flow.offset) >= patience_ms => Pace::Working,
        Some(flow) if stands_still && flow.first_ago_ms >= patience_ms => {
            pace_at_the_end(evidence, partition, flow)
        }
        Some(_) => Pace::Working,
        None if partition.owner.is_none() || is_new => Pace::Unknown,
        None if stands_still && evidence.sees_readers(partition) => Pace::Hung,
        None => Pace::Unknown,
    }
}

/// A fetch at the end does not prove that the application has the records: librdkafka fetches far
/// ahead of it. The owner's commits, in any of its partitions, say more.
fn pace_at_the_end(evidence: &Evidence, partition: &PartitionEvidence, flow: &FlowReport) -> Pace {
    let owned = evidence.select(&|it| it.owner == partition.owner);
    if owned.iter().any(|it| evidence.is_moving(it)) {
        return Pace::Working;
    }
    let has_stopped = |it: &&PartitionEvidence| match it.commits.as_slice() {
        // It has committed since it began to fetch, and much more often than now.
        [.., before, last] => {
            let interval_ms = before.ago_ms.saturating_sub(last.ago_ms);
            last.ago_ms < flow.first_ago_ms && interval_ms < last.ago_ms / 2
        }
        _ => false,
    };
    if owned.iter().any(has_stopped) { Pace::Hung } else { Pace::Uncommitted }
}

fn overdue_at(evidence: &Evidence, wanted: Pace) -> Vec<&PartitionEvidence> {
    evidence.overdue().into_iter().filter(|it| pace(evidence, it) == wanted).collect()
}

/// How far the group is behind, if it is.
pub(super) fn behind(evidence: &Evidence) -> Option<Fact> {
    let overdue = evidence.overdue();
    let waited_ms = overdue.iter().map(|partition| evidence.waited_ms(partition)).max()?;
    let lag = count(overdue.iter().map(|partition| evidence.lag(partition)).sum::<i64>(), "offset");
    let (names, waited) = (names(&overdue), duration(waited_ms));
    let text =
        format!("It is {lag} behind in {names}, where a record has waited at least {waited}.");
    Some(Fact { at_ms: None, text })
}

fn commit_rate(evidence: &Evidence, partitions: &[&PartitionEvidence]) -> f64 {
    let rates = partitions.iter().map(|it| Growth::of(&it.commits, evidence.rate_window_ms()));
    rates.fold(0.0, |sum, growth| sum + growth.per_second().max(0.0))
}

pub(super) fn rates(evidence: &Evidence, partitions: &[&PartitionEvidence]) -> String {
    let (appends, commits) = (append_rate(evidence, partitions), commit_rate(evidence, partitions));
    format!("Records arrive at {}, and it commits {}.", rate(appends), rate(commits))
}

fn last_commit(evidence: &Evidence, partition: &PartitionEvidence) -> Fact {
    let name = partition.name();
    match partition.committed().zip(partition.still_ms()) {
        Some((offset, ago_ms)) => {
            evidence.fact(ago_ms, format!("Its offset in {name} has been {offset} since then."))
        }
        None => Fact { at_ms: None, text: format!("It has never committed an offset in {name}.") },
    }
}

/// The times that members were sent the record at `offset`, each with its reader.
fn attempts<'a>(
    evidence: &Evidence,
    partition: &'a PartitionEvidence,
    offset: i64,
) -> Vec<(u64, u64, &'a FlowReport)> {
    let mut attempts = Vec::new();
    for flow in partition.readers().filter(|flow| evidence.is_member(&flow.client)) {
        // A reader that began at the end of the log was sent nothing then.
        let was_there =
            !partition.remembers(offset) || flow.first_ago_ms <= partition.visible_ms(offset);
        if flow.first_offset == offset && was_there && flow.first_ago_ms <= HISTORY_MS {
            attempts.push((flow.first_ago_ms, 1, flow));
        }
        if flow.repeated_offset == offset && flow.repeats > 0 {
            attempts.push((flow.repeated_ago_ms, u64::from(flow.repeats), flow));
        }
    }
    attempts.sort_by_key(|(ago_ms, ..)| *ago_ms);
    attempts
}

pub(super) fn poison(evidence: &Evidence) -> Option<Finding> {
    let limit_ms = evidence.short_patience_ms().max(1);
    evidence.partitions.iter().find_map(|partition| {
        let stands_still = partition.still_ms().is_none_or(|still_ms| still_ms >= limit_ms);
        let position = evidence.position(partition).filter(|_| stands_still)?;
        let waited_ms = evidence.waited_ms(partition);
        let attempts = attempts(evidence, partition, position);
        let total: u64 = attempts.iter().map(|(_, count, _)| count).sum();
        let is_repeated = total >= OFTEN && attempts.first().is_some_and(|it| it.0 <= RECURRING_MS);
        let sample = partition.sample.as_ref();
        let odd = sample.and_then(|sample| sample.odd.as_ref());
        let next = sample.and_then(|sample| sample.first_offset).unwrap_or(position);
        // Kafka's consumer keeps a record that it cannot decode, and does not fetch it again. Where
        // fetches are unknown, it has to be the very next one.
        let is_blocked = waited_ms >= evidence.patience_ms
            && partition.owner.is_some()
            && odd.is_some_and(|(offset, _)| match pace(evidence, partition) {
                Pace::Working => false,
                Pace::Hung => true,
                Pace::Uncommitted | Pace::Unknown => *offset == next,
            });
        if !(is_repeated && waited_ms >= limit_ms || is_blocked) {
            return None;
        }
        let (subject, name) = (&evidence.subject, partition.name());
        let offset = odd.map_or(next, |(offset, _)| *offset);
        let how = match odd {
            Some((_, flaw)) if offset == next => format!(": that record {flaw}"),
            Some((_, flaw)) => format!(", perhaps because the record at offset {offset} {flaw}"),
            None => {
                format!(": it has fetched that record {} without getting past it", times(total))
            }
        };
        let sentence = capital(&format!("{subject} is stuck at offset {next} of {name}{how}."));
        let mut finding = Finding::of(Cause::PoisonRecord, sentence);
        finding.record = partition.record(offset);
        finding.evidence.push(last_commit(evidence, partition));
        for (ago_ms, count, flow) in attempts.iter().take(FACTS_MAX) {
            let again =
                if *count > 1 { format!(" again ({})", times(*count)) } else { String::new() };
            let client = words::client(&flow.client);
            let text = capital(&format!("{client} fetched offset {position}{again}."));
            finding.evidence.push(evidence.fact(*ago_ms, text));
        }
        finding.evidence.extend(behind(evidence));
        if odd.is_none() {
            finding.now("The record at fault may also be a later one of the same poll.".to_owned());
        }
        let (topic, number) = (&*partition.topic, partition.partition.to_string());
        // A reset skips every record before its offset, so it can skip only the next one alone.
        if offset != next {
            let between = count(offset.saturating_sub(next), "offset");
            finding.now(format!("That record is {between} ahead; the next one may be at fault."));
            let names = [topic, &number, &offset.to_string()];
            let look = command("consume {} --partition {} --offset {} --max-records 1", &names);
            return Some(finding.advise(LOOK_AT_RECORD, look));
        }
        let place = format!("{topic}:{number}");
        let names = [evidence.group_name()?, &place, &next.saturating_add(1).to_string()];
        Some(finding.advise(SKIP_RECORD, command("groups reset {} --topic {} --to {}", &names)))
    })
}

/// What is left when neither the cluster nor the membership explains the lag.
pub(super) fn symptoms(evidence: &Evidence) -> Vec<Finding> {
    let working = overdue_at(evidence, Pace::Working);
    let slow = hot_partition(evidence, &working).or_else(|| too_slow(evidence, &working));
    [hung(evidence), slow, uncommitted(evidence)].into_iter().flatten().collect()
}

fn members_command(evidence: &Evidence) -> Option<String> {
    command("groups members {}", &[evidence.group_name()?])
}

fn hung(evidence: &Evidence) -> Option<Finding> {
    let mut hung = overdue_at(evidence, Pace::Hung);
    let first = *hung.first()?;
    hung.retain(|partition| partition.owner == first.owner);
    let flow = reader(evidence, first);
    let sign = match flow.is_some_and(|flow| flow.last_ago_ms < evidence.patience_ms) {
        true => "has stopped committing",
        false => "neither fetches nor commits",
    };
    let sentence = capital(&format!(
        "{} hangs: it stays a member of {}, but {sign} {}.",
        words::client(first.owner.as_ref()?),
        evidence.subject,
        names(&hung)
    ));
    let mut finding = Finding::of(Cause::HungConsumer, sentence);
    finding.record = first.record(evidence.position(first)?);
    finding.evidence.push(last_commit(evidence, first));
    match flow {
        Some(flow) => {
            let text = format!("It last fetched {}, at offset {}.", first.name(), flow.offset);
            finding.evidence.push(evidence.fact(flow.last_ago_ms, text));
        }
        None => finding.now(format!("No broker has seen it fetch {}.", first.name())),
    }
    finding.evidence.extend(behind(evidence));
    finding.now(MATCHED.to_owned());
    let next_step = "Take a thread dump to see what it waits for, or whether it has paused the \
                     partition. Then restart it.";
    Some(finding.advise(next_step, members_command(evidence)))
}

fn uncommitted(evidence: &Evidence) -> Option<Finding> {
    let partitions = overdue_at(evidence, Pace::Uncommitted);
    let first = *partitions.first()?;
    let flow = reader(evidence, first)?;
    let sentence = format!(
        "The lag of {} is only on paper: it fetches the newest records of {}, but does not commit.",
        evidence.subject,
        names(&partitions)
    );
    let mut finding = Finding::of(Cause::PaperLag, sentence);
    finding.evidence.push(last_commit(evidence, first));
    let (client, end) = (words::client(&flow.client), first.end()?);
    let text = capital(&format!("{client} fetched offset {}; the end is {end}.", flow.offset));
    finding.evidence.push(evidence.fact(flow.last_ago_ms, text));
    finding.now(MATCHED.to_owned());
    let next_step = "Check its commits: after a restart it would read everything again. If the \
                     application does not get these records, it is stuck, and its client fetches \
                     ahead.";
    Some(finding.advise(next_step, members_command(evidence)))
}

/// Only partitions with far more than their share of records lag.
fn hot_partition(evidence: &Evidence, lagging: &[&PartitionEvidence]) -> Option<Finding> {
    let share = |partition: &&PartitionEvidence| evidence.hot_share(partition, HOT_RECORDS_MIN);
    let first = lagging.first().filter(|_| lagging.iter().all(|it| share(it).is_some()))?;
    let consequence = format!("and one member of {} cannot keep up with it", evidence.subject);
    let mut finding = hot(evidence, first, share(first)?, &consequence);
    finding.now(rates(evidence, &[first]));
    finding.evidence.extend(behind(evidence));
    Some(finding)
}

pub(super) fn hot_topic(evidence: &Evidence) -> Option<Finding> {
    let Subject::Topic(_) = evidence.subject else { return None };
    let busiest = evidence.partitions.iter().max_by(|one, other| {
        append_rate(evidence, &[one]).total_cmp(&append_rate(evidence, &[other]))
    })?;
    let share = evidence.hot_share(busiest, HOT_TOPIC_RECORDS_MIN).filter(|share| *share >= 0.5)?;
    Some(hot(evidence, busiest, share, "so one broker and one consumer do most of the work"))
}

fn hot(
    evidence: &Evidence,
    partition: &PartitionEvidence,
    share: f64,
    consequence: &str,
) -> Finding {
    let (name, topic) = (partition.name(), &partition.topic);
    let sample = partition.sample.as_ref();
    let top = sample.and_then(|it| it.keys.first().filter(|(_, count)| count * 2 > it.count));
    let of_key =
        top.map(|(key, _)| format!(", most of them with the key {key}")).unwrap_or_default();
    let sentence = format!(
        "Partition {name} gets {:.0} % of its topic's records{of_key}, {consequence}.",
        share * 100.0
    );
    let mut finding = Finding::of(Cause::HotPartition, sentence);
    let all = evidence.select(&|it| it.topic == *topic);
    let (own, total) = (append_rate(evidence, &[partition]), append_rate(evidence, &all));
    let partitions = count(all.len(), "partition");
    finding.now(format!("It gets {}, and all {partitions} together {}.", rate(own), rate(total)));
    if let Some(sample) = sample {
        for (key, count) in &sample.keys {
            finding.now(format!("Of {} records there, {count} have the key {key}.", sample.count));
        }
    }
    let next_step = "More consumers do not help. Give the producers a key that spreads better, or \
                     handle that partition's records in parallel.";
    finding.advise(next_step, command("topics describe {}", &[topic]))
}

fn too_slow(evidence: &Evidence, lagging: &[&PartitionEvidence]) -> Option<Finding> {
    let subject = &evidence.subject;
    let (appends, commits) = (append_rate(evidence, lagging), commit_rate(evidence, lagging));
    if appends <= 0.0 && commits <= 0.0 {
        return None;
    }
    let lag: i64 = lagging.iter().map(|partition| evidence.lag(partition)).sum();
    let catch_up = std::time::Duration::try_from_secs_f64(lag as f64 / (commits - appends)).ok();
    let catch_up_ms = catch_up.and_then(|time| u64::try_from(time.as_millis()).ok());
    let (arrive, commits) = (rate(appends), rate(commits));
    let sentence = capital(&match catch_up_ms {
        Some(ms) => format!(
            "{subject} is working off a backlog of {}, which takes about {} at its pace.",
            count(lag, "offset"),
            duration(ms)
        ),
        None => {
            format!("{subject} is too slow: records arrive at {arrive}, and it commits {commits}.")
        }
    });
    let mut finding = Finding::of(Cause::TooSlow, sentence);
    finding.evidence.extend(behind(evidence));
    if catch_up_ms.is_some() {
        finding.now(rates(evidence, lagging));
    }
    let long: Vec<Growth> = lagging.iter().map(|it| Growth::of(&it.ends, HISTORY_MS)).collect();
    let span_ms = long.iter().map(|growth| growth.span_ms).min().unwrap_or(0);
    if span_ms >= 3 * evidence.rate_window_ms() && long.iter().any(|it| it.amount > 0.0) {
        let average = rate(long.iter().map(|growth| growth.per_second()).sum());
        let text = format!("Since then, records have arrived at {average} on average.");
        finding.evidence.push(evidence.fact(span_ms, text));
    }
    let members = evidence.group.members.len();
    let partitions = evidence.select(&|it| evidence.position(it).is_some()).len();
    finding.now(format!(
        "It has {} for {}.",
        count(members, "member"),
        count(partitions, "partition")
    ));
    let next_step = match members < partitions {
        true => {
            "Add consumers, up to one for each partition, or speed up the handling of a record."
        }
        false => "Speed up the handling of a record, or add partitions and then consumers.",
    };
    Some(finding.advise(next_step, members_command(evidence)))
}

/// Why a group without a finding may still be in trouble, and what is known about it.
pub(super) fn doubt(evidence: &Evidence) -> Option<(String, Finding)> {
    evidence.group_name()?;
    let mut finding = Finding::default();
    if let Some(first) = evidence.overdue().first() {
        finding.evidence.push(last_commit(evidence, first));
        finding.evidence.extend(behind(evidence));
        finding.record = first.record(evidence.position(first)?);
        let (why, next_step) = match evidence.sees_readers(first) {
            true => (
                "its consumers have only just begun, commit rarely, or are not members",
                "Ask again in a minute.",
            ),
            false => (
                "its fetches are unknown: a hung consumer, a poison record and missing commits \
                 look alike",
                "Look at the consumer's log, and at the record.",
            ),
        };
        let reason = format!("it stands still in {} and {why}", first.name());
        return Some((reason, finding.advise(next_step, members_command(evidence))));
    }
    let is_undated = |it: &PartitionEvidence| {
        evidence.lag(it) > 0 && evidence.position(it).is_some_and(|at| !it.remembers(at))
    };
    let undated = evidence.select(&is_undated);
    if !undated.is_empty() && undated.iter().all(|it| it.sample.is_none()) {
        let reason = format!("the age of its next records in {} is unknown", names(&undated));
        return Some((reason, finding.advise("Ask as a user who may read the topic.", None)));
    }
    if evidence.partitions.iter().all(|it| it.owner.is_none() && it.committed().is_none()) {
        let reason = "it has no offsets, and no partitions are assigned to it".to_owned();
        let next_step = "Check that its consumers run, and subscribe to topics that exist.";
        return Some((reason, finding.advise(next_step, members_command(evidence))));
    }
    let blind = evidence.select(&|it| it.owner.is_some() && it.end() > it.start);
    if !blind.is_empty() && blind.iter().all(|it| evidence.position(it).is_none()) {
        let reason = "it has committed no offsets, and its fetches are unknown".to_owned();
        return Some((reason, finding.advise("Look at the consumers' own metrics.", None)));
    }
    None
}
