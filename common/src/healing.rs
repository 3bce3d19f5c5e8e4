//! The settings of healing: the moves of replicas that the controller makes without a command.

use serde::{Deserialize, Serialize};

/// `cluster.healing`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HealingMode {
    On,
    /// The controller reports what it would move.
    Plan,
    #[default]
    Off,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HealingConfig {
    pub mode: HealingMode,
    /// How long a broker is down before it is replaced.
    pub replace_delay_ms: u64,
    /// How long a broker has under half of its share before it is filled.
    pub fill_delay_ms: u64,
}

impl HealingConfig {
    /// How often the controller checks a cluster in which nothing moves.
    pub fn check_interval_ms(self) -> u64 {
        (self.replace_delay_ms.min(self.fill_delay_ms) / 20).clamp(200, 30_000)
    }
}
