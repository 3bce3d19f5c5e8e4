//! The simulated network: decides whether and when a message arrives. Messages between members may
//! be lost, duplicated and reordered. Connections of clients deliver in order until they break;
//! `world.rs` keeps that order, and takes only latencies and cut links from here.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;

/// One end of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum End {
    Member(u64),
    Client(usize),
}

/// The quality of the network. Rates are per 1,000 messages.
#[derive(Clone, Copy, Debug)]
pub struct NetworkConditions {
    /// The shortest latency, in microseconds.
    pub delay_min_us: u64,
    /// The largest addition to it, in microseconds.
    pub jitter_us: u64,
    /// Messages between members that are lost.
    pub lost: u32,
    /// Messages between members that arrive twice.
    pub doubled: u32,
    /// Messages with up to 100 times the latency.
    pub late: u32,
    /// Whether each link between members delivers in order. Duplicates may still be overtaken.
    pub is_ordered: bool,
}

#[derive(Debug)]
pub struct Network {
    pub conditions: NetworkConditions,
    random: Rng,
    /// Links, from sender to receiver, that deliver nothing.
    cut: BTreeSet<(End, End)>,
    /// When the last message of each link arrives.
    busy_until: BTreeMap<(End, End), u64>,
}

impl Network {
    pub fn new(conditions: NetworkConditions, seed: u64) -> Self {
        let random = Rng::with_seed(seed);
        Self { conditions, random, cut: BTreeSet::new(), busy_until: BTreeMap::new() }
    }

    /// The arrival times, in microseconds, of a message between members that is sent now: none, one
    /// or two.
    pub fn arrivals(&mut self, from: End, to: End, now_us: u64) -> [Option<u64>; 2] {
        if !self.reaches(from, to) || self.random.u32(..1000) < self.conditions.lost {
            return [None, None];
        }
        let mut at_us = now_us + self.delay_us();
        if self.conditions.is_ordered {
            let busy_until = self.busy_until.entry((from, to)).or_default();
            at_us = at_us.max(*busy_until);
            *busy_until = at_us;
        }
        let is_doubled = self.random.u32(..1000) < self.conditions.doubled;
        let again = is_doubled.then(|| at_us + self.delay_us());
        [Some(at_us), again]
    }

    /// Draws the latency of a message.
    pub fn delay_us(&mut self) -> u64 {
        let NetworkConditions { delay_min_us, jitter_us, late, .. } = self.conditions;
        let usual = delay_min_us + self.random.u64(..=jitter_us);
        let is_late = self.random.u32(..1000) < late;
        if is_late { usual * self.random.u64(1..=100) } else { usual }
    }

    pub fn reaches(&self, from: End, to: End) -> bool {
        !self.cut.contains(&(from, to))
    }

    /// Cuts the link in this direction.
    pub fn cut(&mut self, from: End, to: End) {
        self.cut.insert((from, to));
    }

    /// Repairs all links.
    pub fn heal(&mut self) {
        self.cut.clear();
    }

    pub fn is_cut(&self) -> bool {
        !self.cut.is_empty()
    }
}
