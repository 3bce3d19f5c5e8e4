//! Chooses which requests chaos strikes, and keeps the report of what it has done.
//!
//! Short tests send few requests, so the first ones are always struck, with the faults that can
//! duplicate or lose a record. After that, the choice depends only on the seed, the API and the
//! request's number, never on time or names.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use ottla_cli_records::output::misuse;
use ottla_common::name_pattern;
use ottla_protocol::ApiKey;
use parking_lot::Mutex;
use regex::Regex;
use serde::Serialize;

use super::facts::{RequestFacts, WriteKind};
use super::strikes::{Strike, StrikeReport, choices};
use crate::ChaosOptions;

/// Request `k` of an API is struck once in `k + 1` runs, but at least once in this many.
const ODDS_MAX: u64 = 50;

/// The first shows work that is repeated, and the second work that is skipped.
const FIRST_COMMITS: [Strike; 2] = [Strike::Evict, Strike::EvictAfterCommit];

/// The report keeps the newest strikes.
const REPORTED_MAX: usize = 1_000;

pub(crate) struct Chaos {
    seed: u32,
    clients: Option<Regex>,
    history: Mutex<History>,
}

#[derive(Default)]
struct History {
    requests: BTreeMap<ApiKey, u64>,
    /// By client ID and topic. Many clients share their library's default ID, so the kind of write
    /// tells them apart too.
    writers: BTreeSet<(String, Arc<str>, WriteKind)>,
    /// By client ID and group, how many of [`FIRST_COMMITS`] were carried out.
    committers: BTreeMap<(String, String), usize>,
    strikes: VecDeque<StrikeReport>,
    count: usize,
}

#[derive(Serialize)]
pub(crate) struct ChaosStatus {
    seed: u32,
    /// Of all faults, also of those that are no longer listed.
    count: usize,
    faults: Vec<StrikeReport>,
}

impl Chaos {
    pub(crate) fn new(options: &ChaosOptions) -> anyhow::Result<Self> {
        let clients = options.clients.as_deref().map(name_pattern::compile).transpose();
        let clients = clients.map_err(|reason| {
            misuse(format!("--chaos-clients is not a regular expression: {reason}"))
        })?;
        Ok(Self { seed: options.seed, clients, history: Mutex::default() })
    }

    pub(super) fn choose(&self, facts: &RequestFacts) -> Option<Strike> {
        let choices = choices(facts);
        let is_spared =
            self.clients.as_ref().is_some_and(|clients| !clients.is_match(&facts.client_id));
        if choices.is_empty() || is_spared {
            return None;
        }
        let mut history = self.history.lock();
        let number = history.requests.entry(facts.api).or_default();
        *number += 1;
        let number = *number;
        let place = u64::from(facts.api.code().unsigned_abs()) << 48 | number;
        let scramble = |value| fastrand::Rng::with_seed(value).u64(..);
        let mut random = fastrand::Rng::with_seed(scramble(scramble(self.seed.into()) ^ place));
        if let Some(kind) = facts.write {
            let mut is_first = false;
            for name in &facts.led {
                is_first |=
                    history.writers.insert((facts.client_id.clone(), name.topic.clone(), kind));
            }
            match kind {
                _ if !is_first => {}
                WriteKind::Unacknowledged | WriteKind::Unreplicated => {
                    return Some(Strike::Discard);
                }
                _ => return random.choice([Strike::LoseResponse, Strike::TimeOut]),
            }
        }
        if let Some(committer) = committer(facts)
            && let Some(strike) =
                FIRST_COMMITS.get(*history.committers.entry(committer).or_default())
        {
            return Some(*strike);
        }
        let is_struck = random.u64(..(number + 1).min(ODDS_MAX)) == 0;
        random.choice(choices).copied().filter(|_| is_struck)
    }

    /// Notes a strike that was carried out. An eviction is not if its member has gone already.
    pub(super) fn note(&self, strike: Strike, facts: &RequestFacts) {
        let report = strike.report(facts);
        tracing::warn!("chaos (seed {}): {}. {}", self.seed, report.text, report.remedy);
        let mut history = self.history.lock();
        if let Some(committer) = committer(facts) {
            let done = history.committers.entry(committer).or_default();
            *done += usize::from(FIRST_COMMITS.get(*done) == Some(&strike));
        }
        if history.strikes.len() == REPORTED_MAX {
            history.strikes.pop_front();
        }
        history.strikes.push_back(report);
        history.count += 1;
    }

    /// Makes the next requests the first ones again, for the next test on the same cluster.
    pub(crate) fn start_over(&self) {
        let mut history = self.history.lock();
        let strikes = std::mem::take(&mut history.strikes);
        *history = History { strikes, count: history.count, ..History::default() };
    }

    pub(crate) fn status(&self) -> ChaosStatus {
        let history = self.history.lock();
        let faults = history.strikes.iter().cloned().collect();
        ChaosStatus { seed: self.seed, count: history.count, faults }
    }
}

fn committer(facts: &RequestFacts) -> Option<(String, String)> {
    facts.member.as_ref()?;
    Some((facts.client_id.clone(), facts.groups.first()?.clone()))
}

#[cfg(test)]
mod tests {
    use ottla_common::types::{BrokerId, TopicPartition};

    use super::*;

    fn chaos(seed: u32, clients: Option<&str>) -> Chaos {
        Chaos::new(&ChaosOptions { seed, clients: clients.map(str::to_owned) }).unwrap()
    }

    fn write(client_id: &str, topic: &str, kind: WriteKind) -> RequestFacts {
        let facts = RequestFacts::new(ApiKey::Produce, BrokerId(1), client_id);
        RequestFacts { led: vec![TopicPartition::new(topic, 0)], write: Some(kind), ..facts }
    }

    fn schedule(seed: u32, facts: &RequestFacts) -> Vec<Option<Strike>> {
        let chaos = chaos(seed, None);
        (0..5_000).map(|_| chaos.choose(facts)).collect()
    }

    #[test]
    fn each_first_write_can_be_duplicated_or_lost() {
        for seed in 0..50 {
            let chaos = chaos(seed, None);
            for (client_id, topic) in [("a", "orders"), ("a", "invoices"), ("b", "orders")] {
                let strike = chaos.choose(&write(client_id, topic, WriteKind::Replicated));
                assert!(matches!(strike, Some(Strike::LoseResponse | Strike::TimeOut)), "{seed}");
                let strike = chaos.choose(&write(client_id, topic, WriteKind::Unreplicated));
                assert_eq!(strike, Some(Strike::Discard), "seed {seed}");
            }
        }
    }

    #[test]
    fn the_first_commits_are_struck_until_both_evictions_have_happened() {
        let chaos = chaos(1, None);
        let facts = RequestFacts::new(ApiKey::OffsetCommit, BrokerId(1), "app");
        let commit = RequestFacts { groups: vec!["g".into()], member: Some("m".into()), ..facts };
        for strike in FIRST_COMMITS {
            assert_eq!([chaos.choose(&commit), chaos.choose(&commit)], [Some(strike); 2]);
            chaos.note(strike, &commit);
        }
        assert!((0..20).any(|_| chaos.choose(&commit).is_none()));
        assert_eq!(chaos.status().count, 2);
    }

    #[test]
    fn the_schedule_follows_from_the_seed_and_never_drops_a_replicated_write() {
        let first = schedule(7, &write("a", "orders", WriteKind::Replicated));
        assert_eq!(first, schedule(7, &write("b", "invoices", WriteKind::Replicated)));
        assert_ne!(first, schedule(8, &write("a", "orders", WriteKind::Replicated)));
        assert!(!first.contains(&Some(Strike::Discard)));
        let struck = first.iter().flatten().count();
        assert!((70..140).contains(&struck), "seed 7 strikes {struck} of 5,000");
    }

    #[test]
    fn other_clients_and_requests_that_fail_anyway_are_spared() {
        let chaos = chaos(1, Some("billing.*"));
        assert_eq!(chaos.choose(&write("test-billing", "orders", WriteKind::Replicated)), None);
        let first = write("billing-1", "orders", WriteKind::Replicated);
        assert_eq!(chaos.choose(&RequestFacts { led: Vec::new(), ..first.clone() }), None);
        assert!(chaos.choose(&first).is_some());
    }
}
