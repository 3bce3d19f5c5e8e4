//! What has happened to clients: refusals, throttling, logins. Repetitions are counted in one
//! entry, so a client that retries a thousand times a second takes no more room than one attempt.

use std::collections::HashMap;

use crate::limits::{HISTORY_MS, INCIDENTS_MAX};
use crate::report::{ClientName, IncidentKind, IncidentReport};
use crate::{age_ms, clipped};

/// After a pause of this length, the count starts again.
const PAUSE_MS: u64 = 5 * 60 * 1000;

/// One occurrence. [`IncidentKind`] explains the fields.
#[derive(Clone, Copy, Debug)]
pub struct Incident<'a> {
    pub kind: IncidentKind,
    pub client: &'a ClientName,
    pub topic: Option<&'a str>,
    pub group: Option<&'a str>,
    pub what: &'a str,
    pub message: &'a str,
    pub delay_ms: u64,
}

impl<'a> Incident<'a> {
    pub fn new(kind: IncidentKind, client: &'a ClientName, what: &'a str) -> Self {
        Self { kind, client, topic: None, group: None, what, message: "", delay_ms: 0 }
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Key {
    client: ClientName,
    topic: Option<String>,
    group: Option<String>,
    what: String,
}

#[derive(Debug, Default)]
struct Tally {
    count: u64,
    first_at_ms: i64,
    last_at_ms: i64,
    message: String,
    delay_ms: u64,
}

#[derive(Debug, Default)]
pub struct Incidents(HashMap<IncidentKind, HashMap<Key, Tally>>);

impl Incidents {
    pub fn note(&mut self, incident: Incident<'_>, now_ms: i64) {
        let owned = |text: &str| clipped(text).to_owned();
        let key = Key {
            client: incident.client.clone(),
            topic: incident.topic.map(owned),
            group: incident.group.map(owned),
            what: owned(incident.what),
        };
        let table = self.0.entry(incident.kind).or_default();
        if table.len() >= INCIDENTS_MAX && !table.contains_key(&key) {
            // Drops the older half at once, so that a flood does not scan the table each time.
            let mut times: Vec<i64> = table.values().map(|tally| tally.last_at_ms).collect();
            let (_, median_ms, _) = times.select_nth_unstable(INCIDENTS_MAX / 2);
            table.retain(|_, tally| tally.last_at_ms > *median_ms);
        }
        let tally = table.entry(key).or_default();
        if tally.count == 0 || age_ms(tally.last_at_ms, now_ms) > PAUSE_MS {
            (tally.count, tally.first_at_ms) = (0, now_ms);
        }
        tally.count += 1;
        (tally.last_at_ms, tally.delay_ms) = (now_ms, incident.delay_ms);
        clipped(incident.message).clone_into(&mut tally.message);
    }

    pub fn forget_old(&mut self, now_ms: i64) {
        for table in self.0.values_mut() {
            table.retain(|_, tally| age_ms(tally.last_at_ms, now_ms) <= HISTORY_MS);
        }
    }

    pub fn report(&self, now_ms: i64) -> Vec<IncidentReport> {
        let mut reports = Vec::new();
        for (kind, table) in &self.0 {
            reports.extend(table.iter().map(|(key, tally)| IncidentReport {
                kind: *kind,
                client: key.client.clone(),
                topic: key.topic.clone(),
                group: key.group.clone(),
                what: key.what.clone(),
                message: tally.message.clone(),
                delay_ms: tally.delay_ms,
                count: tally.count,
                first_ago_ms: age_ms(tally.first_at_ms, now_ms),
                last_ago_ms: age_ms(tally.last_at_ms, now_ms),
            }));
        }
        reports
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::TEXT_SIZE_MAX;

    #[test]
    fn a_flood_of_one_kind_is_bounded_and_displaces_no_other() {
        let (mut incidents, client) = (Incidents::default(), ClientName::default());
        for at_ms in [0, 10] {
            incidents.note(Incident::new(IncidentKind::Denied, &client, "Read"), at_ms);
        }
        for at_ms in 10..5000 {
            let reason = format!("{at_ms}{}", "é".repeat(1000));
            incidents.note(Incident::new(IncidentKind::LoginFailed, &client, &reason), at_ms);
        }
        let all = incidents.report(5000);
        assert!(all.len() <= INCIDENTS_MAX + 1);
        assert!(all.iter().all(|each| each.what.len() <= TEXT_SIZE_MAX));
        let denied = all.iter().find(|each| each.kind == IncidentKind::Denied).unwrap();
        assert_eq!((denied.count, denied.first_ago_ms, denied.last_ago_ms), (2, 5000, 4990));
        incidents.forget_old(3_600_000);
        assert!(incidents.report(3_600_000).is_empty());
    }
}
