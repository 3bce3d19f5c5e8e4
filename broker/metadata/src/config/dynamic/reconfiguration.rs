//! Checks whether a running broker can change from one set of dynamic configs to another. These
//! checks compare the effective values before and after. The controller runs them before it stores
//! a change. The error messages about thread counts are Kafka's.

use super::super::BrokerLayers;
use super::super::broker::BrokerConfig;
use super::super::relations::{number, violations};
use super::Refusal;

/// Thread counts. One change can at most double or halve them.
const THREADS: [&str; 5] = [
    "background.threads",
    "num.io.threads",
    "num.network.threads",
    "num.recovery.threads.per.data.dir",
    "num.replica.fetchers",
];

/// Checks that a running broker can change its configs. Ignores values that do not change. Returns
/// INVALID_REQUEST, as Kafka does.
pub fn check_reconfiguration(
    before: BrokerLayers<'_>,
    after: BrokerLayers<'_>,
) -> Result<(), Refusal> {
    let check = Check { before, after };
    THREADS.iter().try_for_each(|name| check.threads(name))?;
    check.cleaner()?;
    check.tls()?;
    check.sasl()?;
    check.prefixes()?;
    check.elections()?;
    check_relations(before, after)
}

/// Refuses changes that violate a constraint between configs, such as a minimum above its maximum.
/// A violation that existed before does not prevent other changes.
pub fn check_relations(before: BrokerLayers<'_>, after: BrokerLayers<'_>) -> Result<(), Refusal> {
    let before = violations(&before);
    match violations(&after).into_iter().find(|found| !before.contains(found)) {
        Some(violation) => refuse(violation.message),
        None => Ok(()),
    }
}

struct Check<'a> {
    before: BrokerLayers<'a>,
    after: BrokerLayers<'a>,
}

fn refuse<T>(message: String) -> Result<T, Refusal> {
    Err(Refusal::InvalidRequest(message))
}

impl Check<'_> {
    /// The value before and after, if it is a number and changes.
    fn change(&self, name: &str) -> Option<(i64, i64)> {
        let (before, after) = (number(&self.before, name), number(&self.after, name)?);
        (before != Some(after)).then_some((before.unwrap_or(after), after))
    }

    fn threads(&self, name: &str) -> Result<(), Refusal> {
        let Some((before, after)) = self.change(name) else { return Ok(()) };
        let start = format!("Dynamic thread count update validation failed for {name}={after}");
        if after > before.saturating_mul(2) {
            return refuse(format!(
                "{start}, value should not be greater than double the current value {before}"
            ));
        }
        if after < before / 2 {
            return refuse(format!(
                "{start}, value should be at least half the current value {before}"
            ));
        }
        Ok(())
    }

    fn cleaner(&self) -> Result<(), Refusal> {
        match self.change("log.cleaner.threads") {
            Some((before, after)) if after < before / 2 => refuse(format!(
                "Log cleaner threads cannot be reduced to less than half the current value {before}"
            )),
            Some((before, after)) if after > before.saturating_mul(2) => refuse(format!(
                "Log cleaner threads cannot be increased to more than double the current value \
                 {before}"
            )),
            _ => Ok(()),
        }
    }

    /// Refuses changes of a listener's TLS configs: listeners read them only at startup, so the
    /// change would be stored but have no effect.
    ///
    /// Operators make Kafka reload a key store by setting its location to the same value; that
    /// passes, and replaced files are reloaded anyway.
    fn tls(&self) -> Result<(), Refusal> {
        if BrokerConfig::differ_in_tls(&self.before, &self.after) {
            let message = "The ssl.* configs of a TLS listener cannot be updated dynamically. To \
                           change certificates, replace their files: the broker reloads them";
            return refuse(message.to_owned());
        }
        Ok(())
    }

    /// Refuses SASL configs that the running listeners would not apply.
    fn sasl(&self) -> Result<(), Refusal> {
        if BrokerConfig::changes_sasl(&self.before, &self.after) {
            let message = "The sasl.* configs of a SASL listener cannot be updated dynamically. \
                           Restart the broker with them; SCRAM users need no restart";
            return refuse(message.to_owned());
        }
        Ok(())
    }

    fn prefixes(&self) -> Result<(), Refusal> {
        match BrokerConfig::misplaced_key(&self.before, &self.after) {
            Some((name, reason)) => refuse(format!("{name} would have no effect: {reason}")),
            None => Ok(()),
        }
    }

    /// The controller elects for the whole cluster, so it reads no single broker's configs.
    fn elections(&self) -> Result<(), Refusal> {
        let key = "unclean.leader.election.enable";
        match self.after.own.get(key) {
            Some(value) if self.before.own.get(key) != Some(value) => refuse(format!(
                "{key} would have no effect on a single broker. Set it for a topic, or as the \
                 default of all brokers"
            )),
            _ => Ok(()),
        }
    }
}
