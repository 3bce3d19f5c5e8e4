//! Limits how many producer IDs a client gets. Every log that a producer writes to remembers it for
//! `producer.id.expiration.ms`, so an application that creates a producer for each record would
//! fill the brokers' memory.
//!
//! Each principal has an allowance that refills evenly over an hour. Clients without a login have
//! one for each address, since they all share one principal.

use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use ottla_common::log_throttle::KeyedLogThrottle;
use ottla_common::principal::Principal;
use ottla_metadata::limits::QUOTA_SENSORS_MAX;
use parking_lot::Mutex;
use tracing::warn;

use super::sensors::Sensors;

const HOUR_MS: u64 = 3_600_000;
const KEY: &str = "producer.ids.per.hour.max";
const LOGGED_EVERY: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Holder {
    Principal(String),
    Address(IpAddr),
}

impl Holder {
    fn of(principal: &Principal, ip: IpAddr) -> Self {
        match principal.is_anonymous() {
            true => Self::Address(ip),
            false => Self::Principal(principal.to_string()),
        }
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Principal(name) => f.write_str(name),
            Self::Address(ip) => write!(f, "the address {ip}"),
        }
    }
}

#[derive(Debug, Default)]
struct Taken {
    /// The IDs that have not been refilled yet.
    count: f64,
    at_ms: u64,
}

#[derive(Debug)]
pub(crate) struct ProducerIdQuota {
    per_hour: u32,
    taken: Mutex<Sensors<Holder, Taken>>,
    /// By holder, and by whether it is refused.
    warnings: KeyedLogThrottle<(Holder, bool)>,
}

impl ProducerIdQuota {
    pub(crate) fn new(per_hour: u32) -> Self {
        let taken = Mutex::new(Sensors::new(QUOTA_SENSORS_MAX, HOUR_MS));
        Self { per_hour, taken, warnings: KeyedLogThrottle::new(LOGGED_EVERY) }
    }

    /// Counts a new ID, unless the client has used up its allowance. Warns from half of it on.
    pub(crate) fn take(&self, principal: &Principal, ip: IpAddr, now_ms: u64) -> bool {
        let holder = Holder::of(principal, ip);
        let (limit, allowance) = (self.per_hour, f64::from(self.per_hour));
        let wanted = {
            let mut table = self.taken.lock();
            let taken = table.get(holder.clone(), now_ms);
            let refilled = allowance * now_ms.saturating_sub(taken.at_ms) as f64 / HOUR_MS as f64;
            let wanted = (taken.count - refilled).max(0.0) + 1.0;
            if wanted <= allowance {
                *taken = Taken { count: wanted, at_ms: now_ms.max(taken.at_ms) };
            }
            wanted
        };
        let is_refused = wanted > allowance;
        if wanted > allowance / 2.0 && self.warnings.count((holder.clone(), is_refused)).is_some() {
            let used = if is_refused { "all, and gets no more for now" } else { "more than half" };
            warn!(
                key = KEY,
                limit,
                "of its new producer IDs, {holder} has used {used}; its application should reuse \
                 its producers"
            );
        }
        !is_refused
    }

    /// Undoes a [`ProducerIdQuota::take`] that has led to no ID. Otherwise the retries of clients
    /// during an outage would use up their allowance.
    pub(crate) fn give_back(&self, principal: &Principal, ip: IpAddr, now_ms: u64) {
        let mut table = self.taken.lock();
        let taken = table.get(Holder::of(principal, ip), now_ms);
        taken.count = (taken.count - 1.0).max(0.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOSTS: [[u8; 4]; 2] = [[192, 0, 2, 1], [192, 0, 2, 2]];

    fn granted(quota: &ProducerIdQuota, principal: &Principal, host: usize, now_ms: u64) -> usize {
        (0..100).filter(|_| quota.take(principal, HOSTS[host].into(), now_ms)).count()
    }

    #[test]
    fn a_principal_has_one_allowance_which_refills() {
        let (quota, alice) = (ProducerIdQuota::new(10), Principal::user("alice"));
        assert_eq!(granted(&quota, &alice, 0, 0), 10);
        assert_eq!(granted(&quota, &alice, 1, 0), 0);
        assert_eq!(granted(&quota, &Principal::user("bob"), 0, 0), 10);
        assert_eq!(granted(&quota, &alice, 0, HOUR_MS / 2), 5, "refusals are not counted");
        assert_eq!(granted(&quota, &alice, 0, 9 * HOUR_MS), 10);
        quota.give_back(&alice, HOSTS[0].into(), 9 * HOUR_MS);
        assert_eq!(granted(&quota, &alice, 0, 9 * HOUR_MS), 1);
    }

    #[test]
    fn clients_without_a_login_have_an_allowance_for_each_address() {
        let (quota, anonymous) = (ProducerIdQuota::new(10), Principal::anonymous());
        assert_eq!([0, 0, 1].map(|host| granted(&quota, &anonymous, host, 0)), [10, 0, 10]);
    }
}
