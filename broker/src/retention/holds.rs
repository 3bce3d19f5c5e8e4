//! Asks where the groups in `retention.groups` stand, for the replicas that have segments which are
//! otherwise due, and warns of groups that keep records for an unknown time.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_common::clock::monotonic_ms;
use ottla_common::types::BrokerId;
use ottla_diagnostics::losses::{HoldCause, HoldWarning};
use ottla_protocol::additions::{HOLDS_TAG, json_field, json_of};
use ottla_protocol::messages::describe_cluster::DescribeClusterRequest;
use ottla_retention::holds::{Answer, Asked};
use tokio::time::{Instant, sleep_until, timeout};
use tracing::warn;

use super::offsets::{GroupOffsets, Question};
use super::{RetentionWatch, id_of, on_thread};
use crate::peers::Peers;
use crate::replication::partition::Partition;

const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// Two rounds with a silent coordinator must be shorter than the lifetime of the others' answers.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

struct Waiting {
    partition: Arc<Partition>,
    is_leader: bool,
    due_before: i64,
}

type ByGroup<'a> = BTreeMap<String, Vec<&'a Waiting>>;

pub(super) async fn run(watch: Arc<RetentionWatch>, peers: Peers) {
    let mut is_idle = true;
    loop {
        let all = watch.next_round(&mut is_idle).await;
        let next = Instant::now() + ROUND_INTERVAL;
        let waiting = on_thread(move || all.iter().filter_map(Waiting::of).collect());
        let waiting: Vec<Waiting> = waiting.await.unwrap_or_default();
        ask_all(&watch.offsets, &peers, &waiting).await;
        publish(&watch, warnings(&waiting));
        sleep_until(next).await;
    }
}

impl Waiting {
    fn of(partition: &Arc<Partition>) -> Option<Self> {
        let (log, config) = (partition.log(), partition.log().config());
        if log.is_stalled() {
            return None;
        }
        let (groups, is_leader) = (config.named_groups(), partition.is_leader());
        let due_before =
            if groups.is_empty() { None } else { log.retention().due_before(is_leader) };
        log.retention()
            .with_holds(|holds| holds.keep_only(if due_before.is_some() { groups } else { &[] }));
        Some(Self { partition: partition.clone(), is_leader, due_before: due_before? })
    }

    fn note(&self, group: &str, answer: Answer, asked: Asked) {
        let log = self.partition.log();
        let answer = match answer {
            // The group cannot have read that far, and may continue at the start.
            Answer::Offset(offset) if self.is_leader && offset > log.log_end_offset() => {
                Answer::NoOffset
            }
            answer => answer,
        };
        log.retention().with_holds(|holds| holds.note(group, answer, asked));
    }
}

async fn ask_all(offsets: &GroupOffsets, peers: &Peers, all: &[Waiting]) {
    let mut by_group = ByGroup::new();
    for waiting in all {
        for group in waiting.partition.log().config().named_groups() {
            by_group.entry(group.clone()).or_default().push(waiting);
        }
    }
    let mut by_coordinator: HashMap<BrokerId, ByGroup<'_>> = HashMap::new();
    for (group, of_group) in by_group {
        match offsets.coordinator_of(&group) {
            Ok(broker) => _ = by_coordinator.entry(broker).or_default().insert(group, of_group),
            Err(answer) => {
                for waiting in of_group {
                    waiting.note(&group, answer, Asked::at(monotonic_ms()));
                }
            }
        }
    }
    let mut asking = Vec::new();
    for (broker, groups) in by_coordinator {
        asking.push(ask(offsets, peers, broker, groups));
    }
    join_all(asking).await;
}

async fn ask(offsets: &GroupOffsets, peers: &Peers, coordinator: BrokerId, groups: ByGroup<'_>) {
    let (questions, delay) = (questions(&groups), offsets.delay());
    let asked = Asked { at_ms: monotonic_ms(), delay_ms: delay.as_secs() * 1000 };
    let answers = if coordinator == peers.own_id() {
        offsets.answer(questions).await
    } else {
        let answers = timeout(ANSWER_TIMEOUT + delay, send(peers, coordinator, &questions)).await;
        answers.ok().flatten().unwrap_or_default()
    };
    let mut answers = answers.into_iter();
    for (group, of_group) in groups {
        let mut answers = answers.next().unwrap_or_default().into_iter();
        for waiting in of_group {
            waiting.note(&group, answers.next().unwrap_or(Answer::Unavailable), asked);
        }
    }
}

fn questions(groups: &ByGroup<'_>) -> Vec<Question> {
    let question = |(group, of_group): (&String, &Vec<&Waiting>)| Question {
        group: group.clone(),
        partitions: of_group.iter().map(|waiting| id_of(&waiting.partition)).collect(),
    };
    groups.iter().map(question).collect()
}

async fn send(peers: &Peers, to: BrokerId, questions: &[Question]) -> Option<Vec<Vec<Answer>>> {
    let unknown_tagged_fields = vec![json_field(HOLDS_TAG, &questions)];
    let request = DescribeClusterRequest { unknown_tagged_fields, ..Default::default() };
    let response = peers.send(to, &request).await.ok()?;
    json_of(&response.unknown_tagged_fields, HOLDS_TAG)
}

fn warnings(all: &[Waiting]) -> Vec<HoldWarning> {
    let mut counts: BTreeMap<_, usize> = BTreeMap::new();
    for Waiting { partition, due_before, .. } in all.iter().filter(|waiting| waiting.is_leader) {
        let has_limit = partition.log().config().retention_bytes >= 0;
        partition.log().retention().with_holds(|holds| {
            for (group, answer) in holds.answers() {
                let cause = match answer {
                    Answer::NoOffset => HoldCause::NoOffset,
                    Answer::Unavailable => HoldCause::Unavailable,
                    Answer::Offset(offset) if has_limit || offset >= *due_before => continue,
                    Answer::Offset(_) => HoldCause::NoSizeLimit,
                };
                let topic = partition.topic_partition().topic.to_string();
                *counts.entry((topic, group.to_owned(), cause)).or_default() += 1;
            }
        });
    }
    let warning =
        |((topic, group, cause), partitions)| HoldWarning { topic, group, partitions, cause };
    counts.into_iter().map(warning).collect()
}

/// Logs those that are new. Both lists are sorted.
fn publish(watch: &RetentionWatch, warnings: Vec<HoldWarning>) {
    fn key(warning: &HoldWarning) -> (&str, &str, HoldCause) {
        (&warning.topic, &warning.group, warning.cause)
    }
    let mut published = watch.hold_warnings.lock();
    for warning in &warnings {
        if published.binary_search_by_key(&key(warning), key).is_err() {
            warn!("{warning}");
        }
    }
    *published = warnings;
}
