//! Counts for how long brokers are down, and tells an outage from the loss of a broker.

use std::collections::{BTreeMap, BTreeSet};

use ottla_common::types::BrokerId;

use super::HealingInput;
use crate::survey::{Availability, Survey};

#[derive(Debug, Default)]
pub(super) struct Absences {
    /// The brokers that are down and have replicas.
    pub brokers: BTreeSet<BrokerId>,
    /// Set if so many are down that they probably share a cause and will return together, or if the
    /// racks do not show that.
    pub outage: Option<String>,
}

impl Absences {
    pub(super) fn of(survey: &Survey) -> Self {
        let is_down = |id: &BrokerId| survey.broker(*id).availability == Availability::Down;
        let brokers: BTreeSet<_> = survey.members.iter().copied().filter(is_down).collect();
        let mut is_rack_down: BTreeMap<Result<&str, BrokerId>, bool> = BTreeMap::new();
        for id in &survey.members {
            *is_rack_down.entry(survey.rack(*id).ok_or(*id)).or_insert(true) &= is_down(id);
        }
        let racks = is_rack_down.iter().filter(|(_, is_down)| **is_down);
        let racks: Vec<&str> = racks.filter_map(|(rack, _)| rack.ok()).collect();
        let (down, all) = (brokers.len(), survey.members.len());
        let looping = brokers.iter().find(|id| survey.broker(**id).crash_loop.is_some());
        let is_outage =
            down * 3 > all || (!racks.is_empty() && racks.len() * 3 >= is_rack_down.len());
        let outage = if let Some(id) = looping.filter(|_| is_outage) {
            Some(format!(
                "too many brokers or racks are down, counting broker {id}, which keeps \
                 restarting; its log shows why"
            ))
        } else if down * 3 > all {
            Some(format!(
                "over a third of the brokers are down ({down} of {all}); start them, or if they \
                 are lost, add brokers or drain them"
            ))
        } else if is_outage {
            let racks = racks.join(" and rack ");
            Some(format!("no broker of rack {racks} is running; start one, or add one there"))
        } else {
            lacking_rack(survey)
                .map(|id| format!("broker {id} has no broker.rack, and others have"))
        };
        Self { brokers, outage }
    }

    /// Brings `absent_ms` up to date. Returns up to when it counts each absence.
    ///
    /// The times stand still during an outage: otherwise the last broker to return
    /// would be overdue as soon as the others are back.
    pub(super) fn count(
        &self,
        input: &HealingInput,
        absent_ms: &mut BTreeMap<BrokerId, u64>,
    ) -> BTreeMap<BrokerId, u64> {
        absent_ms.retain(|id, _| self.brokers.contains(id));
        if input.suspension.is_some() || self.outage.is_some() {
            return BTreeMap::new();
        }
        let (now_ms, interval_ms) = (input.monotonic_ms, input.config.check_interval_ms());
        let count = |&id: &BrokerId| {
            let until = input.timers.counted_until.get(&id).copied().unwrap_or(now_ms);
            let elapsed_ms = now_ms.saturating_sub(until);
            if elapsed_ms < interval_ms / 2 {
                return (id, until);
            }
            let total_ms = absent_ms.entry(id).or_default();
            // Counting ends at the delay, since each step is a write.
            if *total_ms < input.config.replace_delay_ms {
                // After a longer gap the coordinators had no quorum, and no broker could register.
                *total_ms += elapsed_ms.min(2 * interval_ms);
            }
            (id, now_ms)
        };
        self.brokers.iter().map(count).collect()
    }
}

/// A broker that takes replicas and could be in any of the others' racks.
fn lacking_rack(survey: &Survey) -> Option<BrokerId> {
    let mut members = survey.members.iter().copied();
    let has_racks = members.clone().any(|id| survey.rack(id).is_some());
    members
        .find(|id| has_racks && survey.rack(*id).is_none() && survey.broker(*id).takes_replicas())
}
