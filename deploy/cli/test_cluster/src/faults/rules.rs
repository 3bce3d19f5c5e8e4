//! A test's rules and their counts. The oldest rule that applies to a request gets it.

use std::sync::Arc;

use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::watch;

use super::facts::RequestFacts;
use super::rule_spec::{Action, RuleSpec};
use crate::error::ControlError;

/// Every request is compared with all of them.
const RULES_MAX: usize = 10_000;

/// How a rule ends, which decides about the requests that it holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    Release,
    Discard,
}

#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    skipped: u32,
    /// Requests that it has hit, or is about to hit.
    claimed: u32,
    hits: u32,
    ending: Option<Ending>,
    is_checked: bool,
}

pub(crate) struct Rule {
    id: usize,
    pub spec: RuleSpec,
    progress: watch::Sender<Progress>,
}

#[derive(Debug, Serialize)]
pub(crate) struct RuleStatus {
    pub id: usize,
    pub rule: String,
    pub hits: u32,
    /// Whether it was released, discarded, removed or checked.
    pub ended: bool,
}

/// A rule's right to one request. Unless it is [used](Claim::hit), it returns to the rule.
pub(super) struct Claim {
    pub rule: Arc<Rule>,
    is_used: bool,
}

/// Rules stay after their end, so that their hits can be read.
#[derive(Default)]
pub(crate) struct Rules(Mutex<Vec<Arc<Rule>>>);

impl Rules {
    pub(crate) fn add(&self, spec: RuleSpec) -> Result<Arc<Rule>, ControlError> {
        let mut rules = self.0.lock();
        if rules.len() == RULES_MAX {
            return Err(ControlError::Failed(format!("a cluster takes {RULES_MAX} rules at most")));
        }
        let rule = Arc::new(Rule { id: rules.len() + 1, spec, progress: watch::Sender::default() });
        rules.push(rule.clone());
        Ok(rule)
    }

    pub(crate) fn find(&self, id: usize) -> Result<Arc<Rule>, ControlError> {
        let rule = id.checked_sub(1).and_then(|index| self.0.lock().get(index).cloned());
        rule.ok_or_else(|| ControlError::Invalid(format!("there is no rule {id}")))
    }

    pub(crate) fn statuses(&self) -> Vec<RuleStatus> {
        self.0.lock().iter().map(|rule| rule.status()).collect()
    }

    /// Ends the rules that were added since the last call, and returns them.
    pub(crate) fn end_all(&self) -> Vec<RuleStatus> {
        let mut statuses = Vec::new();
        for rule in self.0.lock().iter().filter(|rule| !rule.progress.borrow().is_checked) {
            rule.end(Ending::Release);
            rule.progress.send_modify(|progress| progress.is_checked = true);
            statuses.push(rule.status());
        }
        statuses
    }

    pub(super) fn claim(&self, facts: &RequestFacts) -> Option<Claim> {
        let rules = self.0.lock();
        let rule = rules.iter().find(|rule| rule.spec.matches(facts) && rule.takes_next())?;
        Some(Claim { rule: rule.clone(), is_used: false })
    }
}

impl Rule {
    fn is_active(&self, progress: &Progress) -> bool {
        progress.ending.is_none() && self.spec.times.is_none_or(|times| progress.claimed < times)
    }

    /// Counts a matching request. Returns whether the rule claims it.
    fn takes_next(&self) -> bool {
        self.progress.send_if_modified(|progress| {
            if progress.skipped < self.spec.skip {
                progress.skipped += 1;
                return false;
            }
            let is_active = self.is_active(progress);
            progress.claimed = progress.claimed.saturating_add(is_active.into());
            is_active
        })
    }

    pub(crate) fn status(&self) -> RuleStatus {
        let progress = *self.progress.borrow();
        let ended = progress.ending.is_some();
        RuleStatus { id: self.id, rule: self.spec.to_string(), hits: progress.hits, ended }
    }

    pub(crate) fn require_hold(&self) -> Result<(), ControlError> {
        if self.spec.action == Action::Hold {
            return Ok(());
        }
        Err(ControlError::Invalid(format!("the rule ({}) holds no requests", self.spec)))
    }

    /// The first ending counts.
    pub(crate) fn end(&self, ending: Ending) {
        self.progress.send_modify(|progress| progress.ending = progress.ending.or(Some(ending)));
    }

    pub(super) async fn ended(&self) -> Ending {
        let mut progress = self.progress.subscribe();
        let ended = progress.wait_for(|progress| progress.ending.is_some()).await;
        ended.ok().and_then(|progress| progress.ending).unwrap_or(Ending::Discard)
    }
}

impl Claim {
    /// Call it before the client can see the fault, so that a test never reads too few hits.
    pub(super) fn hit(mut self) {
        self.is_used = true;
        self.rule.progress.send_modify(|progress| progress.hits = progress.hits.saturating_add(1));
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        if !self.is_used {
            self.rule.progress.send_modify(|progress| progress.claimed -= 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_common::types::BrokerId;
    use ottla_protocol::ApiKey;
    use serde_json::{Value, json};

    use super::*;
    use crate::faults::rule_spec::NewRule;

    fn add(rules: &Rules, rule: Value) -> Arc<Rule> {
        rules.add(serde_json::from_value::<NewRule>(rule).unwrap().check().unwrap()).unwrap()
    }

    fn write(topic: &str, broker: i32) -> RequestFacts {
        let facts = RequestFacts::new(ApiKey::Produce, BrokerId(broker), "app");
        RequestFacts { topics: vec![topic.into()], ..facts }
    }

    #[test]
    fn requests_count_across_brokers_and_go_to_the_oldest_rule() {
        let rules = Rules::default();
        add(
            &rules,
            json!({"api": "Produce", "action": "hold", "topic": "a", "skip": 1, "times": 2}),
        );
        add(&rules, json!({"api": "Produce", "action": "hold", "broker": 3, "times": null}));
        let requests = [("a", 1), ("b", 1), ("a", 2), ("a", 3), ("a", 1), ("a", 3), ("b", 3)];
        let hit = |(topic, broker)| {
            let claim = rules.claim(&write(topic, broker))?;
            let id = claim.rule.id;
            claim.hit();
            Some(id)
        };
        assert_eq!(requests.map(hit), [None, None, Some(1), Some(1), None, Some(2), Some(2)]);
    }

    #[test]
    fn an_unused_claim_returns_and_an_ended_rule_takes_nothing() {
        let rules = Rules::default();
        let rule = add(&rules, json!({"api": "Produce", "action": "disconnect"}));
        let claim = rules.claim(&write("a", 1));
        assert!(claim.is_some() && rules.claim(&write("a", 1)).is_none());
        drop(claim);
        assert_eq!(rule.status().hits, 0);
        assert!(rules.claim(&write("a", 1)).is_some());
        rule.end(Ending::Release);
        assert!(rules.claim(&write("a", 1)).is_none());
    }
}
