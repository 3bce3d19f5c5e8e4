//! Replicas on brokers while the planner moves them, with the sums that it looks at for each move.
//!
//! Brokers, racks and topics are numbered from 0 here.

use crate::limits::REPLICA_OVERHEAD_BYTES;

/// A partition, and where its replicas are.
#[derive(Debug)]
pub(super) struct Entry {
    pub topic: usize,
    /// The size of one replica.
    pub bytes: i64,
    /// The replicas before the plan.
    pub before: Vec<usize>,
    /// The preferred leader first.
    pub replicas: Vec<usize>,
}

impl Entry {
    /// How many more replicas the plan copies if it also makes this move: -1, 0 or 1.
    pub(super) fn cost(&self, from: usize, to: usize) -> i64 {
        i64::from(self.before.contains(&from)) - i64::from(self.before.contains(&to))
    }
}

/// The spread of replicas, or of preferred leaders.
#[derive(Debug)]
pub(super) struct Tally {
    pub by_broker: Vec<i64>,
    /// By topic, then by broker.
    pub by_topic: Vec<Vec<i64>>,
    /// `[from][to]`: how many can pass from one broker to another.
    pub movable: Vec<Vec<i64>>,
}

impl Tally {
    fn new(brokers: usize, topics: usize) -> Self {
        let row = vec![0; brokers];
        let (by_topic, movable) = (vec![row.clone(); topics], vec![row.clone(); brokers]);
        Self { by_broker: row, by_topic, movable }
    }

    fn add(&mut self, topic: usize, broker: usize, amount: i64) {
        self.by_broker[broker] += amount;
        self.by_topic[topic][broker] += amount;
    }

    /// How many more of a topic one broker has than another.
    pub(super) fn surplus(&self, topic: usize, from: usize, to: usize) -> i64 {
        self.by_topic[topic][from] - self.by_topic[topic][to]
    }
}

/// Only [`Layout::set`] changes the replicas and their sums.
#[derive(Debug)]
pub(super) struct Layout {
    /// The rack of each broker.
    racks: Vec<usize>,
    /// The brokers below this number take replicas. The others must give theirs away.
    pub targets: usize,
    pub entries: Vec<Entry>,
    pub replicas: Tally,
    pub leaders: Tally,
    /// By broker.
    pub bytes: Vec<i64>,
    /// How many replicas are on a broker that did not have them before.
    pub copies: i64,
    /// By entry: whether it has such a replica.
    pub is_moved: Vec<bool>,
    /// By entry: its preferred leader. Searching this is faster than reading the entries.
    pub leader_of: Vec<usize>,
    /// The entries with a replica on each broker, in no order.
    pub held: Vec<Vec<usize>>,
    /// By target: the room on each of its disks before the plan.
    rooms: Vec<Vec<i64>>,
    /// By broker: the space of its new replicas. Those that leave free nothing, since they may be
    /// the last to move.
    received: Vec<i64>,
    /// By broker: the largest replica that it has received.
    largest_received: Vec<i64>,
}

impl Layout {
    pub(super) fn new(racks: Vec<usize>, rooms: Vec<Vec<i64>>, entries: Vec<Entry>) -> Self {
        let brokers = racks.len();
        let topics = entries.iter().map(|entry| entry.topic + 1).max().unwrap_or(0);
        let mut layout = Self {
            racks,
            targets: rooms.len(),
            rooms,
            received: vec![0; brokers],
            largest_received: vec![0; brokers],
            is_moved: vec![false; entries.len()],
            leader_of: vec![0; entries.len()],
            entries,
            replicas: Tally::new(brokers, topics),
            leaders: Tally::new(brokers, topics),
            bytes: vec![0; brokers],
            copies: 0,
            held: vec![Vec::new(); brokers],
        };
        // Mixed, so that any stretch of `held` is a fair sample of topics and sizes.
        let mut order: Vec<usize> = (0..layout.entries.len()).collect();
        fastrand::Rng::with_seed(0).shuffle(&mut order);
        for index in order {
            layout.count(index, 1);
            for &broker in &layout.entries[index].replicas {
                layout.held[broker].push(index);
            }
        }
        layout
    }

    /// Whether one of these brokers, other than `except`, is in the rack of `broker`. Brokers that
    /// give their replicas away do not count.
    pub(super) fn shares_rack(&self, replicas: &[usize], except: usize, broker: usize) -> bool {
        let counts = |other: usize| other != except && other < self.targets;
        replicas.iter().any(|&other| counts(other) && self.racks[other] == self.racks[broker])
    }

    /// Whether a replica can move without leaving its partition in fewer racks.
    pub(super) fn can_move(&self, index: usize, from: usize, to: usize) -> bool {
        let replicas = &self.entries[index].replicas;
        !replicas.contains(&to)
            && (!self.shares_rack(replicas, from, to) || self.shares_rack(replicas, from, from))
    }

    /// Whether a target has room for a replica, or has it before the plan.
    pub(super) fn fits(&self, index: usize, to: usize) -> bool {
        let entry = &self.entries[index];
        self.has_room_for(to, entry.bytes) || entry.before.contains(&to)
    }

    /// Whether an empty replica fits.
    pub(super) fn has_room(&self, to: usize) -> bool {
        self.has_room_for(to, 0)
    }

    /// Each of a target's disks but one may keep a rest that is too small for a replica.
    fn has_room_for(&self, to: usize, bytes: i64) -> bool {
        let bytes = bytes + REPLICA_OVERHEAD_BYTES;
        let largest = self.largest_received[to].max(bytes);
        let usable = self.rooms[to].iter().filter(|room| **room >= largest);
        let certain = usable.map(|room| room - largest).reduce(|sum, room| sum + room);
        certain.is_some_and(|room| self.received[to] + bytes - largest <= room)
    }

    /// The replicas after a move. The new one takes the place of the old one in the order.
    pub(super) fn shifted(&self, index: usize, from: usize, to: usize) -> Vec<usize> {
        let moved = |&broker: &usize| if broker == from { to } else { broker };
        self.entries[index].replicas.iter().map(moved).collect()
    }

    pub(super) fn shift(&mut self, index: usize, from: usize, to: usize) {
        self.set(index, self.shifted(index, from, to));
    }

    pub(super) fn set(&mut self, index: usize, replicas: Vec<usize>) {
        if self.entries[index].replicas == replicas {
            return;
        }
        self.count(index, -1);
        let old = std::mem::replace(&mut self.entries[index].replicas, replicas);
        let Entry { before, replicas: new, .. } = &self.entries[index];
        self.is_moved[index] = new.iter().any(|broker| !before.contains(broker));
        for &broker in old.iter().filter(|broker| !new.contains(broker)) {
            if let Some(at) = self.held[broker].iter().position(|&held| held == index) {
                self.held[broker].swap_remove(at);
            }
        }
        for &broker in new.iter().filter(|broker| !old.contains(broker)) {
            self.held[broker].push(index);
        }
        self.count(index, 1);
    }

    /// Becomes the layout from which the next plan starts.
    pub(super) fn carry_out(&mut self) {
        for Entry { bytes, before, replicas, .. } in &mut self.entries {
            for &left in before.iter().filter(|broker| !replicas.contains(broker)) {
                self.received[left] -= *bytes + REPLICA_OVERHEAD_BYTES;
            }
            before.clone_from(replicas);
        }
        // It is not known which of a broker's disks change.
        for (rooms, received) in self.rooms.iter_mut().zip(&self.received) {
            let part = received / (rooms.len() as i64).max(1);
            rooms.iter_mut().for_each(|room| *room = room.saturating_sub(part));
        }
        self.received.fill(0);
        self.largest_received.fill(0);
        self.is_moved.fill(false);
        self.copies = 0;
    }

    /// Lets every replica fit.
    pub(super) fn ignore_disks(&mut self) {
        self.rooms.fill(vec![i64::MAX]);
    }

    /// Adds an entry to the sums (1), or takes it out (-1).
    fn count(&mut self, index: usize, amount: i64) {
        let Entry { topic, bytes, ref before, ref replicas } = self.entries[index];
        for &from in replicas {
            self.replicas.add(topic, from, amount);
            self.bytes[from] += amount * bytes;
            if !before.contains(&from) {
                let space = bytes + REPLICA_OVERHEAD_BYTES;
                self.copies += amount;
                self.received[from] += amount * space;
                self.largest_received[from] = self.largest_received[from].max(space);
            }
            for to in 0..self.targets {
                if self.can_move(index, from, to) {
                    self.replicas.movable[from][to] += amount;
                }
            }
        }
        if let Some((&leader, followers)) = replicas.split_first() {
            self.leader_of[index] = leader;
            self.leaders.add(topic, leader, amount);
            for &follower in followers {
                self.leaders.movable[leader][follower] += amount;
            }
        }
    }
}
