//! Counts the connections of listeners, in total and per address, enforces their limits, and logs
//! which configuration key to raise when one is refused.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::log_throttle::LogThrottle;

/// The interval between warnings about refused connections, since refused clients retry
/// immediately.
const REFUSALS_LOGGED_EVERY: Duration = Duration::from_secs(10);

/// For how long `/health` names a refusal.
const REFUSAL_SHOWN_FOR: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// In total.
    pub connections_max: usize,
    /// From one address.
    pub connections_per_ip_max: usize,
    /// Connections from the loopback address that are accepted after `connections_max` is reached.
    pub loopback_reserve: usize,
}

impl ConnectionLimits {
    /// No limits but those of the operating system.
    pub const NONE: Self = Self {
        connections_max: usize::MAX,
        connections_per_ip_max: usize::MAX,
        loopback_reserve: 0,
    };
}

/// The configuration keys that a refusal names, so that an operator knows which limit to raise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LimitKeys {
    /// The key of [`ConnectionLimits::connections_max`].
    pub connections_max: &'static str,
    /// The key of [`ConnectionLimits::connections_per_ip_max`].
    pub connections_per_ip_max: &'static str,
    /// The key of the limits for single addresses.
    pub overrides: &'static str,
}

impl LimitKeys {
    /// For limits that cannot be configured.
    pub const NONE: Self = Self {
        connections_max: "none, the limit is fixed",
        connections_per_ip_max: "none, the limit is fixed",
        overrides: "none, the limit is fixed",
    };
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConnectionCounts {
    pub open: usize,
    /// Connections closed because of a limit since the start.
    pub refused: u64,
}

/// The limit that a connection would have exceeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Refusal {
    reason: &'static str,
    key: &'static str,
    limit: usize,
}

#[derive(Debug)]
struct Counted {
    limits: ConnectionLimits,
    /// Limits for single addresses, in place of `connections_per_ip_max`.
    overrides: BTreeMap<IpAddr, usize>,
    counts: ConnectionCounts,
    open_per_ip: HashMap<IpAddr, usize>,
    last_refusal: Option<(Instant, Refusal)>,
}

#[derive(Debug)]
struct Shared {
    counted: Mutex<Counted>,
    keys: LimitKeys,
    refusals: LogThrottle,
}

/// The limits of one or more listeners and the connections counted against them. Clones share both.
#[derive(Clone, Debug)]
pub struct SharedLimits(Arc<Shared>);

impl SharedLimits {
    pub fn new(limits: ConnectionLimits, keys: LimitKeys) -> Self {
        let counted = Mutex::new(Counted {
            limits,
            overrides: BTreeMap::new(),
            counts: ConnectionCounts::default(),
            open_per_ip: HashMap::new(),
            last_refusal: None,
        });
        let refusals = LogThrottle::new(REFUSALS_LOGGED_EVERY);
        Self(Arc::new(Shared { counted, keys, refusals }))
    }

    /// Sets the limits for new connections, and those of single addresses.
    pub fn set(&self, limits: ConnectionLimits, overrides: BTreeMap<IpAddr, usize>) {
        let mut counted = self.0.counted.lock();
        counted.limits = limits;
        let overrides = overrides.into_iter().map(|(ip, most)| (ip.to_canonical(), most));
        counted.overrides = overrides.collect();
    }

    pub fn counts(&self) -> ConnectionCounts {
        self.0.counted.lock().counts
    }

    pub fn open_from(&self, ip: IpAddr) -> usize {
        self.0.counted.lock().open_per_ip.get(&ip.to_canonical()).copied().unwrap_or(0)
    }

    /// A sentence for `/health`, if a connection was refused lately.
    pub fn recent_refusal(&self) -> Option<String> {
        let (at, Refusal { reason, key, limit }) = self.0.counted.lock().last_refusal?;
        (at.elapsed() < REFUSAL_SHOWN_FOR)
            .then(|| format!("connections are being refused: {reason} ({limit}, by {key})"))
    }

    /// Counts a connection, or logs the limit that refuses it.
    pub fn place_for(&self, peer: SocketAddr) -> Option<ConnectionPermit> {
        self.admit(peer.ip()).map_err(|refusal| self.log_refusal(peer, refusal)).ok()
    }

    /// Counts a connection from `ip`, or refuses it if a limit is reached.
    fn admit(&self, ip: IpAddr) -> Result<ConnectionPermit, Refusal> {
        // `::ffff:a.b.c.d` and `a.b.c.d` count as one address.
        let ip = ip.to_canonical();
        let mut guard = self.0.counted.lock();
        let counted = &mut *guard;
        let open_from_ip = counted.open_per_ip.get(&ip).copied().unwrap_or(0);
        if let Some(refusal) = counted.refusal(ip, open_from_ip, &self.0.keys) {
            counted.counts.refused += 1;
            counted.last_refusal = Some((Instant::now(), refusal));
            return Err(refusal);
        }
        counted.counts.open += 1;
        counted.open_per_ip.insert(ip, open_from_ip + 1);
        Ok(ConnectionPermit { limits: self.clone(), ip, _other: None })
    }

    /// Logs a refused connection: as a warning at most every [`REFUSALS_LOGGED_EVERY`], else for
    /// debugging.
    fn log_refusal(&self, peer: SocketAddr, refusal: Refusal) {
        let Refusal { reason, key, limit } = refusal;
        match self.0.refusals.count() {
            Some(refused) => {
                tracing::warn!(%peer, limit, key, refused, "connection refused: {reason}");
            }
            None => tracing::debug!(%peer, limit, key, "connection refused: {reason}"),
        }
    }
}

impl Counted {
    fn refusal(&self, ip: IpAddr, open_from_ip: usize, keys: &LimitKeys) -> Option<Refusal> {
        let reserve = if ip.is_loopback() { self.limits.loopback_reserve } else { 0 };
        let limit = self.limits.connections_max;
        if self.counts.open >= limit.saturating_add(reserve) {
            let reason = "too many connections are open";
            return Some(Refusal { reason, key: keys.connections_max, limit });
        }
        let (limit, key) = match self.overrides.get(&ip) {
            Some(limit) => (*limit, keys.overrides),
            None => (self.limits.connections_per_ip_max, keys.connections_per_ip_max),
        };
        let reason = "too many connections from this address are open";
        (open_from_ip >= limit).then_some(Refusal { reason, key, limit })
    }
}

/// One connection's place within the limits, freed when dropped.
#[derive(Debug)]
pub struct ConnectionPermit {
    limits: SharedLimits,
    ip: IpAddr,
    /// The place that the same connection takes in a second set of limits.
    _other: Option<Box<ConnectionPermit>>,
}

impl ConnectionPermit {
    /// Joins the places that one connection takes in two sets of limits: those that its listener
    /// shares with others, and the listener's own. Dropping the result frees both.
    pub(super) fn with(mut self, other: Self) -> Self {
        self._other = Some(Box::new(other));
        self
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut counted = self.limits.0.counted.lock();
        counted.counts.open -= 1;
        if let Some(open) = counted.open_per_ip.get_mut(&self.ip) {
            *open -= 1;
            if *open == 0 {
                counted.open_per_ip.remove(&self.ip);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEYS: LimitKeys =
        LimitKeys { connections_max: "all", connections_per_ip_max: "per.ip", overrides: "own" };

    fn refused_by(limits: &SharedLimits, ip: IpAddr) -> Option<(&'static str, usize)> {
        limits.admit(ip).err().map(|refusal| (refusal.key, refusal.limit))
    }

    #[test]
    fn places_are_reserved_for_the_loopback_address() {
        let limits = SharedLimits::new(
            ConnectionLimits { connections_max: 1, loopback_reserve: 1, ..ConnectionLimits::NONE },
            KEYS,
        );
        let stranger = IpAddr::from([192, 0, 2, 1]);
        let held = limits.admit(stranger).unwrap();
        assert_eq!(refused_by(&limits, stranger), Some(("all", 1)));
        let local = limits.admit(IpAddr::from([127, 0, 0, 1])).unwrap();
        assert!(limits.admit("::ffff:127.0.0.1".parse().unwrap()).is_err());
        drop((held, local));
        assert_eq!(limits.counts(), ConnectionCounts { open: 0, refused: 2 });
        assert!(limits.0.counted.lock().open_per_ip.is_empty());
    }

    #[test]
    fn limits_can_change_with_open_connections_and_refusals_name_the_key() {
        let limits = SharedLimits::new(ConnectionLimits::NONE, KEYS);
        let (one, other) = (IpAddr::from([192, 0, 2, 1]), IpAddr::from([192, 0, 2, 2]));
        let held = [limits.admit(one).unwrap(), limits.admit(one).unwrap()];
        let two = ConnectionLimits { connections_per_ip_max: 2, ..ConnectionLimits::NONE };
        limits.set(two, BTreeMap::from([(other, 0)]));
        assert_eq!(refused_by(&limits, one), Some(("per.ip", 2)));
        assert_eq!(refused_by(&limits, other), Some(("own", 0)));
        limits.set(two, BTreeMap::from([(one, 3)]));
        let third = limits.admit(one).unwrap();
        assert_eq!(refused_by(&limits, one), Some(("own", 3)));
        limits.set(ConnectionLimits { connections_max: 2, ..two }, BTreeMap::new());
        assert_eq!(refused_by(&limits, other), Some(("all", 2)), "more are open than allowed");
        drop((held, third));
        assert!(limits.admit(other).is_ok());
    }
}
