//! Counts traffic by name: one table for topics, one for client IDs. Clients choose both kinds of
//! names, so a table is bounded, and forgets names that are no longer used.

use std::collections::BTreeMap;

use dashmap::DashMap;
use ottla_metadata::limits::{METRICS_NAME_SIZE_MAX, METRICS_NAMES_MAX};
use ottla_protocol::traffic::Traffic;

/// Takes the traffic of names that do not fit into the table. No topic can have this name.
const OTHERS: &str = "(others)";

#[derive(Debug, Default)]
pub struct TrafficTable(DashMap<Box<str>, Entry>);

#[derive(Debug, Default)]
struct Entry {
    traffic: Traffic,
    /// Whether anything was added since the last [`TrafficTable::forget_idle`].
    is_active: bool,
}

impl Entry {
    fn add(&mut self, traffic: Traffic) {
        self.traffic += traffic;
        self.is_active = true;
    }
}

impl TrafficTable {
    pub fn add(&self, name: &str, traffic: Traffic) {
        if let Some(mut entry) = self.0.get_mut(name) {
            return entry.add(traffic);
        }
        let fits = name.len() <= METRICS_NAME_SIZE_MAX && self.0.len() < METRICS_NAMES_MAX;
        self.0.entry(if fits { name } else { OTHERS }.into()).or_default().add(traffic);
    }

    /// Removes the names without traffic since the last call.
    pub(crate) fn forget_idle(&self) {
        self.0.retain(|_, entry| std::mem::take(&mut entry.is_active));
    }

    pub fn all(&self) -> BTreeMap<String, Traffic> {
        self.0.iter().map(|entry| (entry.key().to_string(), entry.traffic)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTE: Traffic = Traffic { produced_bytes: 1, produced_records: 0, consumed_bytes: 0 };

    #[test]
    fn names_beyond_the_limit_are_counted_together() {
        let table = TrafficTable::default();
        (0..METRICS_NAMES_MAX + 5).for_each(|number| table.add(&number.to_string(), BYTE));
        table.add("0", BYTE);
        let all = table.all();
        assert_eq!(all.len(), METRICS_NAMES_MAX + 1);
        assert_eq!((all["0"].produced_bytes, all[OTHERS].produced_bytes), (2, 5));
    }

    #[test]
    fn a_name_is_forgotten_after_a_whole_period_without_traffic() {
        let table = TrafficTable::default();
        table.add("idle", BYTE);
        table.add("busy", BYTE);
        table.forget_idle();
        table.add("busy", BYTE);
        table.forget_idle();
        assert_eq!(table.all().into_keys().collect::<Vec<_>>(), ["busy"]);
    }
}
