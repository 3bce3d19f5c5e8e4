//! Reads the traffic counters of all brokers, and turns two readings into rates.
//! Each broker sends its counters as a `TrafficReport`, in a tagged field that Ottla adds to
//! DescribeCluster.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ottla_common::kafka_client::ClientError;
use ottla_common::types::BrokerId;
use ottla_protocol::traffic;
use ottla_protocol::traffic::{Traffic, TrafficReport};
use serde::Serialize;

use ottla_client::admin::Admin;

/// How long a broker may take, so that one that hangs does not freeze the screen.
const BROKER_TIMEOUT: Duration = Duration::from_secs(2);

pub struct TrafficReading {
    read_at: Instant,
    /// `None` for a broker that did not answer, or without a report.
    brokers: BTreeMap<i32, Option<TrafficReport>>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Rate {
    pub name: String,
    pub produced_bytes_per_second: u64,
    pub produced_records_per_second: u64,
    pub consumed_bytes_per_second: u64,
}

#[derive(Serialize)]
pub struct Rates {
    pub total: Rate,
    pub brokers: Vec<Rate>,
    /// Brokers without a report in the later reading.
    pub silent_brokers: Vec<i32>,
    /// The busiest first.
    pub topics: Vec<Rate>,
    /// By client ID, the busiest first.
    pub clients: Vec<Rate>,
}

impl TrafficReading {
    pub async fn read(admin: &Admin) -> Result<Self, ClientError> {
        let ids = admin.describe_cluster(false).await?.brokers.into_iter().map(|b| b.broker_id);
        let request = traffic::request();
        let report_of = async |id: i32| {
            let sending = admin.cluster().send_to(BrokerId(id), &request);
            let response = tokio::time::timeout(BROKER_TIMEOUT, sending).await;
            (id, response.ok().and_then(Result::ok).and_then(|response| traffic::get(&response)))
        };
        // Before the wait: healthy brokers answer at once, however long another one hangs.
        let read_at = Instant::now();
        let brokers = futures_util::future::join_all(ids.map(report_of)).await;
        Ok(Self { read_at, brokers: brokers.into_iter().collect() })
    }

    /// Whether any broker reported. That takes Ottla's brokers, and Describe on the cluster.
    pub fn has_report(&self) -> bool {
        self.brokers.values().any(Option::is_some)
    }

    /// A broker counts only if it answered both times. Keeps the `limit` busiest topics and
    /// clients. A counter that has decreased, as after a restart, counts from 0.
    pub fn rates_since(&self, earlier: &Self, limit: usize) -> Rates {
        let elapsed = self.read_at.duration_since(earlier.read_at);
        let mut added = TrafficReport::default();
        let (mut brokers, mut silent_brokers) = (Vec::new(), Vec::new());
        for (id, report) in &self.brokers {
            let Some(now) = report else {
                silent_brokers.push(*id);
                continue;
            };
            let Some(Some(then)) = earlier.brokers.get(id) else { continue };
            let total = now.total.since(then.total);
            brokers.push(Rate::new(id.to_string(), total, elapsed));
            added.total += total;
            add_differences(&mut added.topics, &now.topics, &then.topics);
            add_differences(&mut added.clients, &now.clients, &then.clients);
        }
        Rates {
            total: Rate::new("cluster".to_owned(), added.total, elapsed),
            brokers,
            silent_brokers,
            topics: busiest(added.topics, elapsed, limit),
            clients: busiest(added.clients, elapsed, limit),
        }
    }
}

impl Rate {
    fn new(name: String, added: Traffic, elapsed: Duration) -> Self {
        // Rounds up, so that light traffic does not show as 0.
        let per_second = |count: u64| {
            let rate = (u128::from(count) * 1_000_000_000).div_ceil(elapsed.as_nanos().max(1));
            u64::try_from(rate).unwrap_or(u64::MAX)
        };
        Self {
            name,
            produced_bytes_per_second: per_second(added.produced_bytes),
            produced_records_per_second: per_second(added.produced_records),
            consumed_bytes_per_second: per_second(added.consumed_bytes),
        }
    }
}

type ByName = BTreeMap<String, Traffic>;

fn add_differences(sums: &mut ByName, now: &ByName, then: &ByName) {
    for (name, traffic) in now {
        let added = traffic.since(then.get(name).copied().unwrap_or_default());
        if added != Traffic::default() {
            *sums.entry(name.clone()).or_default() += added;
        }
    }
}

fn busiest(added: ByName, elapsed: Duration, limit: usize) -> Vec<Rate> {
    let mut all: Vec<_> = added.into_iter().collect();
    all.sort_unstable_by_key(|(_, added)| {
        std::cmp::Reverse(added.produced_bytes.saturating_add(added.consumed_bytes))
    });
    all.into_iter().take(limit).map(|(name, added)| Rate::new(name, added, elapsed)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(topics: &[(&str, u64)]) -> Option<TrafficReport> {
        let mut report = TrafficReport::default();
        for (name, produced_bytes) in topics {
            let traffic = Traffic { produced_bytes: *produced_bytes, ..Traffic::default() };
            report.topics.insert((*name).to_owned(), traffic);
            report.total += traffic;
        }
        Some(report)
    }

    #[test]
    fn rates_add_up_over_brokers_that_answered_twice_and_survive_a_restart() {
        let read_at = Instant::now();
        let brokers = [(1, report(&[("a", 100), ("idle", 7)])), (2, report(&[("b", 900)]))];
        let earlier = TrafficReading { read_at, brokers: brokers.into() };
        let brokers = [
            (1, report(&[("a", 300), ("b", 400), ("idle", 7)])),
            (2, report(&[("b", 200)])),
            (3, report(&[("a", 1_000_000)])),
            (4, None),
        ];
        let now =
            TrafficReading { read_at: read_at + Duration::from_secs(2), brokers: brokers.into() };
        let rates = now.rates_since(&earlier, 5);
        let topics = rates.topics.iter().map(|rate| (&*rate.name, rate.produced_bytes_per_second));
        assert_eq!(topics.collect::<Vec<_>>(), [("b", 300), ("a", 100)]);
        assert_eq!((rates.total.produced_bytes_per_second, rates.silent_brokers), (400, vec![4]));
    }
}
