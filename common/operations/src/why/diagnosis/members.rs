//! Groups whose members are missing, or keep leaving and joining.

use ottla_diagnostics::report::{GroupChange, GroupEvent};

use super::progress::behind;
use super::{FACTS_MAX, OFTEN, RECENT_MS, RECURRING_MS};
use crate::why::answer::{Cause, Finding};
use crate::why::evidence::{Evidence, is_same, names};
use crate::why::words::{self, capital, command, count, duration, times};

/// How late after its poll interval a member's departure may reach the broker: it notices at its
/// next heartbeat.
const POLL_SLACK_MS: u64 = 10_000;

fn describe_group(evidence: &Evidence) -> Option<String> {
    command("groups describe {}", &[evidence.group_name()?])
}

fn is_departure(event: &GroupEvent) -> bool {
    use GroupChange::{Left, MissedRebalance, SessionExpired};
    matches!(event.change, Left | SessionExpired | MissedRebalance)
}

/// Adds the latest of these events, which are sorted by age.
fn add_events(evidence: &Evidence, events: &[&GroupEvent], finding: &mut Finding) {
    for event in events.iter().rev().take(FACTS_MAX) {
        let what = match event.change {
            GroupChange::Joined => "joined",
            GroupChange::Rejoined => "started a rebalance",
            GroupChange::Left => "left",
            GroupChange::SessionExpired => "was removed: it sent no more heartbeats",
            GroupChange::MissedRebalance => "was removed: it missed a rebalance",
            _ => continue,
        };
        let reason = event.reason.trim_end_matches('.');
        let reason = if reason.is_empty() { String::new() } else { format!(": \"{reason}\"") };
        let text = capital(&format!("{} {what}{reason}.", words::client(&event.client)));
        finding.evidence.push(evidence.fact(event.ago_ms, text));
    }
}

pub(super) fn poll_interval(evidence: &Evidence) -> Option<Finding> {
    let events = &evidence.group.history.events;
    let says_so = |event: &GroupEvent| match event.change {
        // The words of Kafka's consumer. A member that sends heartbeats and misses a rebalance has
        // not polled for as long.
        GroupChange::Left => event.reason.contains("poll"),
        change => change == GroupChange::MissedRebalance,
    };
    // Other clients, and those of the consumer protocol, give no reason.
    let looks_so = |event: &GroupEvent| {
        let mut earlier = events.iter().rev().filter(|it| it.ago_ms > event.ago_ms);
        let joined =
            earlier.find(|it| it.change == GroupChange::Joined && it.client == event.client);
        let stayed_ms = joined.map_or(0, |joined| joined.ago_ms - event.ago_ms);
        let late_ms = stayed_ms.checked_sub(event.poll_interval_ms.max(1));
        event.change == GroupChange::Left
            && event.reason.is_empty()
            && late_ms.is_some_and(|late_ms| late_ms <= POLL_SLACK_MS)
    };
    let found: Vec<&GroupEvent> = events.iter().filter(|it| says_so(it) || looks_so(it)).collect();
    let last = *found.last()?;
    let is_pattern = found.len() > 1;
    let is_behind = !evidence.overdue().is_empty();
    let is_current =
        last.ago_ms <= last.poll_interval_ms.saturating_mul(2).saturating_add(RECENT_MS);
    if !is_current || !(is_pattern || says_so(last) && is_behind) {
        return None;
    }
    let sentence = capital(&format!(
        "{} takes longer than its max.poll.interval.ms of {} between two polls, so it drops out \
         of {}.",
        words::client(&last.client),
        duration(last.poll_interval_ms),
        evidence.subject
    ));
    let mut finding = Finding::of(Cause::PollInterval, sentence);
    add_events(evidence, &found, &mut finding);
    if !says_so(last) {
        finding.now("It gave no reason, but it left one poll interval after it joined.".to_owned());
    }
    finding.evidence.extend(behind(evidence));
    let next_step = "Lower max.poll.records, speed up the handling of a record, or raise \
                     max.poll.interval.ms.";
    Some(finding.advise(next_step, describe_group(evidence)))
}

pub(super) fn rebalances(evidence: &Evidence) -> Option<Finding> {
    stuck_rebalance(evidence).or_else(|| frequent_rebalances(evidence))
}

fn stuck_rebalance(evidence: &Evidence) -> Option<Finding> {
    let (group, subject) = (&evidence.group, &evidence.subject);
    let since = match group.history.state_ms {
        _ if !group.is_rebalancing => return None,
        Some(ms) if ms >= evidence.patience_ms / 2 => format!("for {}", duration(ms)),
        None if !evidence.overdue().is_empty() => "throughout this check".to_owned(),
        _ => return None,
    };
    let awaited: Vec<String> = group.history.awaited.iter().map(words::client).collect();
    let waits = match awaited.is_empty() {
        true => String::new(),
        false => format!(", and waits for {}", words::list(&awaited)),
    };
    let sentence = capital(&format!("{subject} has been rebalancing {since}{waits}."));
    let mut finding = Finding::of(Cause::Rebalances, sentence);
    add_events(evidence, &Vec::from_iter(&group.history.events), &mut finding);
    finding.evidence.extend(behind(evidence));
    let next_step = "Look at the member that is late: it takes part only when it polls. Restart it \
                     if it is stuck.";
    Some(finding.advise(next_step, describe_group(evidence)))
}

fn frequent_rebalances(evidence: &Evidence) -> Option<Finding> {
    let recent = evidence.group.history.events.iter().filter(|it| it.ago_ms <= RECURRING_MS);
    let recent: Vec<&GroupEvent> = recent.collect();
    let upsets = recent.iter().filter(|it| is_departure(it) || it.change == GroupChange::Rejoined);
    let upsets: Vec<&&GroupEvent> = upsets.collect();
    let (first, last) = (upsets.first()?, upsets.last()?);
    let expired = upsets.iter().filter(|it| it.change == GroupChange::SessionExpired).count();
    // Three members that stop together, or one after the other in a deploy, are routine.
    let returns = recent.windows(2).filter(|pair| {
        matches!(pair, [left, joined] if is_departure(left)
            && joined.change == GroupChange::Joined
            && is_same(&left.client, &last.client)
            && joined.client.host == left.client.host)
    });
    let has_joins =
        recent.iter().any(|it| it.change == GroupChange::Joined && it.ago_ms < first.ago_ms);
    let is_active = has_joins || last.change == GroupChange::Rejoined;
    let is_harmful = returns.count() as u64 >= OFTEN || is_active && !evidence.overdue().is_empty();
    if (upsets.len() as u64) < OFTEN || last.ago_ms > 2 * RECENT_MS || !is_harmful {
        return None;
    }
    let (how, next_step) = match expired * 2 > upsets.len() {
        true => (
            "members stop sending heartbeats",
            "Look for crashes, long pauses and network trouble on that host, or raise \
             session.timeout.ms.",
        ),
        false => (
            "members keep leaving and joining",
            "Find out why that application restarts. With group.instance.id, or \
             group.protocol=consumer, a restart does not stop the other members.",
        ),
    };
    let sentence = capital(&format!(
        "{} has had to rebalance {} in {}: {how}, the last one on {}.",
        evidence.subject,
        times(upsets.len() as u64),
        duration(first.ago_ms),
        last.client.host
    ));
    let mut finding = Finding::of(Cause::Rebalances, sentence);
    add_events(evidence, &recent, &mut finding);
    finding.evidence.extend(behind(evidence));
    Some(finding.advise(next_step, describe_group(evidence)))
}

pub(super) fn nobody(evidence: &Evidence) -> Option<Finding> {
    let (group, subject) = (&evidence.group, &evidence.subject);
    let departure = group.history.events.iter().rev().find(|event| is_departure(event));
    // Consumers that choose their own partitions commit without being members.
    let is_used = |still_ms: Option<u64>| departure.is_none_or(|it| still_ms < Some(it.ago_ms));
    let unread = match group.members.is_empty() {
        true if evidence
            .partitions
            .iter()
            .any(|it| evidence.is_moving(it) && is_used(it.still_ms())) =>
        {
            return None;
        }
        true => evidence.select(&|partition| evidence.lag(partition) > 0),
        false if group.is_rebalancing => return None,
        false => evidence.overdue().into_iter().filter(|it| it.owner.is_none()).collect(),
    };
    let lag: i64 = unread.iter().map(|partition| evidence.lag(partition)).sum();
    let (lag, partitions) = (count(lag, "offset"), names(&unread));
    let (sentence, next_step) = match group.members.is_empty() {
        _ if unread.is_empty() => return None,
        true => (
            capital(&format!("{subject} has no active consumers, and is {lag} behind.")),
            "Start its consumers, or delete the group if it is no longer needed.",
        ),
        false => (
            format!("No member of {subject} is assigned {partitions}, where it is {lag} behind."),
            "Check the members' subscriptions. If they no longer read that topic, delete the \
             group's offsets for it.",
        ),
    };
    let mut finding = Finding::of(Cause::NobodyConsumes, sentence);
    match (departure, group.history.state_ms) {
        _ if !group.members.is_empty() => {}
        (Some(departure), _) => add_events(evidence, &[departure], &mut finding),
        (None, Some(ago_ms)) => {
            finding.evidence.push(evidence.fact(ago_ms, "The group had no members.".to_owned()));
        }
        (None, None) => {}
    }
    let still_ms = unread.iter().filter_map(|partition| partition.still_ms()).min();
    let text = format!("Its offsets in {partitions} have not moved since then.");
    finding.evidence.extend(still_ms.map(|ago_ms| evidence.fact(ago_ms, text)));
    finding.evidence.extend(behind(evidence));
    Some(finding.advise(next_step, describe_group(evidence)))
}
