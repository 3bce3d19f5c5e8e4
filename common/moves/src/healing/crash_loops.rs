//! Notices the brokers that keep restarting. None of their absences lasts, so `absences` would
//! never have them replaced.

use std::collections::BTreeMap;

use ottla_common::healing::{HealingConfig, HealingMode};
use ottla_common::types::{BrokerEpoch, BrokerId};

use crate::limits::{CRASH_LOOP_STARTS_MIN, LASTING_RUN_MS};
use crate::survey::{Availability, CrashLoop, Survey};

/// The starts of a broker since its last lasting run. Times are monotonic.
#[derive(Clone, Copy, Debug)]
struct Starts {
    epoch: BrokerEpoch,
    count: u32,
    first_ms: u64,
    last_ms: u64,
}

/// Only in the controller's memory: the next controller counts again.
#[derive(Clone, Debug, Default)]
pub struct CrashLoops {
    brokers: BTreeMap<BrokerId, Starts>,
}

impl CrashLoops {
    /// Marks the brokers in a crash loop. One that is due for replacement then counts as down.
    pub fn observe(&mut self, survey: &mut Survey, config: HealingConfig, now_ms: u64) {
        self.brokers.retain(|id, _| survey.brokers.contains_key(id));
        let lasting_ms = LASTING_RUN_MS.min(config.replace_delay_ms);
        for (id, broker) in &mut survey.brokers {
            if let Some(epoch) = broker.epoch {
                let new = Starts { epoch, count: 0, first_ms: now_ms, last_ms: now_ms };
                let starts = self.brokers.entry(*id).or_insert(new);
                if starts.epoch != epoch {
                    let first_ms = if starts.count == 0 { now_ms } else { starts.first_ms };
                    *starts = Starts { count: starts.count + 1, first_ms, ..new };
                } else if now_ms.saturating_sub(starts.last_ms) >= lasting_ms {
                    starts.count = 0;
                }
            }
            let is_looping =
                |it: &&Starts| it.count >= CRASH_LOOP_STARTS_MIN && config.mode != HealingMode::Off;
            let Some(starts) = self.brokers.get(id).filter(is_looping) else { continue };
            let looped_ms = now_ms.saturating_sub(starts.first_ms);
            let left_ms = config.replace_delay_ms.saturating_sub(looped_ms);
            broker.crash_loop = Some(CrashLoop { starts: starts.count, left_ms });
            if left_ms == 0 {
                (broker.availability, broker.disks) = (Availability::Down, Vec::new());
                let mut placed = survey.partitions.iter();
                if !placed.any(|it| it.replicas.contains(id) || it.removing.contains(id)) {
                    survey.members.remove(id);
                }
            }
        }
    }
}
