//! The configs of the transaction coordinator.

use ottla_metadata::config::broker::TransactionsConfig;

/// In the units that the state machine uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionSettings {
    /// `transaction.max.timeout.ms`.
    pub max_timeout_ms: i32,
    /// `transactional.id.expiration.ms`.
    pub id_expiration_ms: i64,
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`.
    pub abort_interval_ms: u64,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`.
    pub expiry_interval_ms: u64,
    /// `transaction.two.phase.commit.enable`.
    pub two_phase_commit: bool,
}

impl TransactionSettings {
    pub fn new(config: &TransactionsConfig) -> Self {
        // With an interval of 0, the timer would fire without a pause.
        let interval_ms = |ms: i64| u64::try_from(ms).unwrap_or(0).max(1);
        Self {
            max_timeout_ms: config.max_timeout_ms,
            id_expiration_ms: config.id_expiration_ms,
            abort_interval_ms: interval_ms(config.abort_interval_ms),
            expiry_interval_ms: interval_ms(config.expiry_interval_ms),
            two_phase_commit: config.two_phase_commit,
        }
    }

    /// Whether a client may ask for this timeout. `i32::MAX` is that of two-phase commits.
    pub(crate) fn allows_timeout(&self, timeout_ms: i32) -> bool {
        let is_endless = self.two_phase_commit && timeout_ms == i32::MAX;
        is_endless || (1..=self.max_timeout_ms).contains(&timeout_ms)
    }
}

impl Default for TransactionSettings {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            max_timeout_ms: 900_000,
            id_expiration_ms: 7 * 24 * 60 * 60 * 1000,
            abort_interval_ms: 10_000,
            expiry_interval_ms: 60 * 60 * 1000,
            two_phase_commit: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_two_phase_commits_never_time_out() {
        let settings = TransactionSettings::default();
        let allowed = [-1, 0, 1, 900_000, 900_001, i32::MAX].map(|ms| settings.allows_timeout(ms));
        assert_eq!(allowed, [false, false, true, true, false, false]);
        let settings = TransactionSettings { two_phase_commit: true, ..settings };
        assert!(settings.allows_timeout(i32::MAX) && !settings.allows_timeout(i32::MAX - 1));
    }
}
