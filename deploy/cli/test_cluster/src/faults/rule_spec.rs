//! A rule as a test writes it, and its checks. A rule that could never fire as meant is refused,
//! with the valid choices.

use std::fmt;
use std::time::Duration;

use ottla_broker::handlers::APIS;
use ottla_common::types::BrokerId;
use ottla_protocol::{ApiKey, ErrorCode};
use serde::Deserialize;

use super::errors::{APIS_WITH_ERRORS, ERRORS_OF_EVICTION, errors_of};
use super::facts::{APIS_WITH_GROUPS, APIS_WITH_TOPICS, RequestFacts};

const ACTIONS: [&str; 6] = ["error", "delay", "disconnect", "lose_response", "hold", "evict"];

const COMMITS: [ApiKey; 2] = [ApiKey::OffsetCommit, ApiKey::TxnOffsetCommit];

/// The arguments of `add_fault`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewRule {
    api: String,
    action: String,
    error: Option<String>,
    delay_ms: Option<u32>,
    topic: Option<String>,
    group: Option<String>,
    client_id: Option<String>,
    pub broker: Option<i32>,
    #[serde(default)]
    skip: u32,
    /// `null` has no limit.
    #[serde(default = "once")]
    times: Option<u32>,
}

fn once() -> Option<u32> {
    Some(1)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Error(ErrorCode),
    Delay(Duration),
    Disconnect,
    LoseResponse,
    Hold,
    Evict,
}

#[derive(Debug)]
pub(crate) struct RuleSpec {
    api: ApiKey,
    pub action: Action,
    pub topic: Option<String>,
    group: Option<String>,
    client_id: Option<String>,
    broker: Option<BrokerId>,
    pub skip: u32,
    pub times: Option<u32>,
}

impl NewRule {
    pub(crate) fn check(self) -> Result<RuleSpec, String> {
        let apis: Vec<_> = APIS.iter().map(|api| api.key).collect();
        let api = find(&self.api, &apis, ApiKey::name)
            .ok_or_else(|| format!("there is no API {:?}; choose {}", self.api, list(&apis)))?;
        let action = self.action(api)?;
        if self.error.is_some() && !matches!(action, Action::Error(_)) {
            return Err("only the action \"error\" takes an error".to_owned());
        }
        if self.delay_ms.is_some() && !matches!(action, Action::Delay(_)) {
            return Err("only the action \"delay\" takes a delay".to_owned());
        }
        if self.topic.is_some() {
            require("selecting by topic", api, &APIS_WITH_TOPICS)?;
        }
        if self.group.is_some() {
            require("selecting by group", api, &APIS_WITH_GROUPS)?;
        }
        if self.times == Some(0) {
            return Err("times must be at least 1".to_owned());
        }
        let Self { topic, group, client_id, broker, skip, times, .. } = self;
        let broker = broker.map(BrokerId);
        Ok(RuleSpec { api, action, topic, group, client_id, broker, skip, times })
    }

    fn action(&self, api: ApiKey) -> Result<Action, String> {
        Ok(match find(&self.action, &ACTIONS, |name| name) {
            Some("error") => Action::Error(self.error(api)?),
            Some("delay") => {
                let delay_ms = self.delay_ms.ok_or("the action \"delay\" needs a delay")?;
                Action::Delay(Duration::from_millis(delay_ms.into()))
            }
            Some("disconnect") => Action::Disconnect,
            Some("lose_response") => Action::LoseResponse,
            Some("hold") => Action::Hold,
            Some("evict") => {
                require("the action \"evict\"", api, &COMMITS).map(|()| Action::Evict)?
            }
            _ => {
                let (name, choices) = (&self.action, ACTIONS.join(", "));
                return Err(format!("there is no action {name:?}; choose {choices}"));
            }
        })
    }

    fn error(&self, api: ApiKey) -> Result<ErrorCode, String> {
        require("the action \"error\"", api, &APIS_WITH_ERRORS)?;
        let (errors, name) = (errors_of(api), self.error.as_deref());
        let choices = errors.iter().map(|error| error.name()).collect::<Vec<_>>().join(", ");
        let name = name.ok_or(format!("the action \"error\" needs an error; choose {choices}"))?;
        match find(name, ErrorCode::ALL, ErrorCode::name) {
            Some(error) if errors.contains(&error) => Ok(error),
            Some(error) if COMMITS.contains(&api) && ERRORS_OF_EVICTION.contains(&error) => {
                Err(format!(
                    "a forged {error} would stall the group; the action \"evict\" causes a real one"
                ))
            }
            Some(error) => Err(format!("{} cannot be given {error}; choose {choices}", api.name())),
            None => {
                Err(format!("there is no error {name:?}; for {}, choose {choices}", api.name()))
            }
        }
    }
}

/// Ignores letter case and separators, which differ among client libraries.
fn find<T: Copy>(name: &str, known: &[T], name_of: impl Fn(T) -> &'static str) -> Option<T> {
    let plain = |name: &str| name.replace(['_', '-', ' '], "").to_ascii_lowercase();
    known.iter().copied().find(|choice| plain(name_of(*choice)) == plain(name))
}

fn list(apis: &[ApiKey]) -> String {
    apis.iter().map(|api| api.name()).collect::<Vec<_>>().join(", ")
}

fn require(what: &str, api: ApiKey, apis: &[ApiKey]) -> Result<(), String> {
    if apis.contains(&api) {
        return Ok(());
    }
    Err(format!("{what} does not work with {}, only with {}", api.name(), list(apis)))
}

impl RuleSpec {
    pub(super) fn matches(&self, facts: &RequestFacts) -> bool {
        self.api == facts.api
            && self
                .topic
                .as_ref()
                .is_none_or(|topic| facts.topics.iter().any(|name| **name == **topic))
            && self.group.as_ref().is_none_or(|group| facts.groups.contains(group))
            && self.client_id.as_ref().is_none_or(|client_id| *client_id == facts.client_id)
            && self.broker.is_none_or(|broker| broker == facts.broker)
            && (self.action != Action::Evict || facts.member.is_some())
    }
}

impl fmt::Display for RuleSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ", self.api.name())?;
        match self.action {
            Action::Error(error) => write!(f, "error {error}"),
            Action::Delay(delay) => write!(f, "delay {} ms", delay.as_millis()),
            Action::Disconnect => f.write_str("disconnect"),
            Action::LoseResponse => f.write_str("lose_response"),
            Action::Hold => f.write_str("hold"),
            Action::Evict => f.write_str("evict"),
        }?;
        let names = [("topic", &self.topic), ("group", &self.group), ("client", &self.client_id)];
        for (kind, name) in names {
            name.iter().try_for_each(|name| write!(f, ", {kind} {name:?}"))?;
        }
        self.broker.iter().try_for_each(|broker| write!(f, ", broker {broker}"))?;
        if self.skip > 0 { write!(f, ", skip {}", self.skip) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn check(rule: Value) -> Result<RuleSpec, String> {
        serde_json::from_value::<NewRule>(rule).unwrap().check()
    }

    #[test]
    fn names_are_taken_in_any_spelling() {
        let rule = json!({"api": "offset_commit", "action": "Error", "error": "NotCoordinator"});
        assert_eq!(check(rule).unwrap().to_string(), "OffsetCommit error NOT_COORDINATOR");
    }

    #[test]
    fn bad_rules_are_refused_with_the_valid_choices() {
        let cases = [
            (json!({"api": "Send", "action": "hold"}), "choose Produce, Fetch, "),
            (json!({"api": "Fetch", "action": "drop"}), "choose error, delay, "),
            (json!({"api": "Fetch", "action": "error"}), "OFFSET_OUT_OF_RANGE"),
            (json!({"api": "Fetch", "action": "error", "error": "OOPS"}), "OFFSET_OUT_OF_RANGE"),
            (
                json!({"api": "Fetch", "action": "error", "error": "NOT_COORDINATOR"}),
                "Fetch cannot be given NOT_COORDINATOR; choose NOT_LEADER_OR_FOLLOWER",
            ),
            (json!({"api": "Fetch", "action": "error", "error": "NONE"}), "cannot be given NONE"),
            (
                json!({"api": "OffsetCommit", "action": "error", "error": "UNKNOWN_MEMBER_ID"}),
                "\"evict\" causes a real one",
            ),
            (json!({"api": "Metadata", "action": "error"}), "only with Produce, Fetch, "),
            (json!({"api": "Produce", "action": "evict"}), "only with OffsetCommit, "),
            (json!({"api": "Produce", "action": "hold", "group": "g"}), "only with OffsetCommit"),
            (json!({"api": "EndTxn", "action": "hold", "topic": "t"}), "only with Produce, "),
            (json!({"api": "Produce", "action": "delay"}), "needs a delay"),
            (json!({"api": "Produce", "action": "hold", "delay_ms": 5}), "takes a delay"),
            (json!({"api": "Produce", "action": "hold", "error": "X"}), "takes an error"),
            (json!({"api": "Produce", "action": "hold", "times": 0}), "at least 1"),
        ];
        for (rule, expected) in cases {
            let refusal = check(rule.clone()).unwrap_err();
            assert!(refusal.contains(expected), "{rule}: {refusal}");
        }
    }
}
