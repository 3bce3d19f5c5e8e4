//! Evens out the brokers' bytes by exchanging large replicas for small ones.

use std::collections::BTreeSet;

use super::layout::Layout;

/// Brokers whose bytes differ by less than this are even, however small the cluster is.
const BYTES_GAP_MIN: i64 = 1 << 20;

/// No further round begins once this many replicas have been examined, which takes about a second.
/// The controller moves nothing while it plans, and the next plan continues.
pub(super) const EXAMINED_MAX: usize = 4_000_000;

/// Exchanges replicas as far as the plan then copies at most `copies_max`.
pub(super) fn even_out_bytes(layout: &mut Layout, copies_max: i64, examined_max: usize) {
    let mut search = Search::new(layout, copies_max);
    while search.examined < examined_max {
        let tries_all_pairs = search.failed.is_empty();
        if search.round(usize::MAX).is_none() {
            if tries_all_pairs {
                break;
            }
            search.failed.clear();
        }
    }
}

/// How even the bytes are after a plan.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Evenness {
    /// No exchange is worth its copying.
    Even,
    /// The next plan would make more exchanges.
    Unfinished,
    /// It would only if this broker had more room.
    LacksRoom(usize),
}

pub(super) fn evenness(mut layout: Layout) -> Evenness {
    layout.carry_out();
    if Search::new(&mut layout, i64::MAX).round(1).is_some() {
        return Evenness::Unfinished;
    }
    layout.ignore_disks();
    Search::new(&mut layout, i64::MAX).round(1).map_or(Evenness::Even, Evenness::LacksRoom)
}

/// A replica that can be part of an exchange. Without an entry, it stands for giving nothing back.
#[derive(Clone, Copy, Default)]
struct Offer {
    cost: i64,
    bytes: i64,
    entry: Option<usize>,
}

struct Search<'a> {
    layout: &'a mut Layout,
    copies_max: i64,
    /// The pairs of brokers that had nothing to exchange. Other exchanges rarely change that.
    failed: BTreeSet<(usize, usize)>,
    /// How many replicas it has examined.
    examined: usize,
}

impl<'a> Search<'a> {
    fn new(layout: &'a mut Layout, copies_max: i64) -> Self {
        Self { layout, copies_max, failed: BTreeSet::new(), examined: 0 }
    }

    /// How many more replicas the plan may copy.
    fn cost_max(&self) -> i64 {
        self.copies_max - self.layout.copies
    }

    /// Each broker takes part in one exchange at most. Returns the lighter broker of the last one.
    fn round(&mut self, mut exchanges_left: usize) -> Option<usize> {
        let mut brokers: Vec<usize> = (0..self.layout.targets).collect();
        brokers.sort_by_key(|&broker| self.layout.bytes[broker]);
        let mean = self.layout.bytes.iter().sum::<i64>() / (brokers.len() as i64).max(1);
        let mut last = None;
        while exchanges_left > 0
            && let Some(full) = brokers.pop()
        {
            let mut largest = None;
            for (at, &light) in brokers.iter().enumerate() {
                let gap = self.layout.bytes[full] - self.layout.bytes[light];
                if gap <= BYTES_GAP_MIN.max(mean / 10)
                    || self.layout.replicas.movable[full][light] == 0
                    || self.failed.contains(&(full, light))
                {
                    continue;
                }
                // A gap of one replica is as even as counts that differ by one, and worth no more
                // copying.
                let is_tolerated = self.cost_max() > 0
                    && gap <= *largest.get_or_insert_with(|| self.largest_on(full)) + mean / 10;
                if !is_tolerated && self.exchange(full, light) {
                    brokers.remove(at);
                    (last, exchanges_left) = (Some(light), exchanges_left - 1);
                    break;
                }
                self.failed.insert((full, light));
            }
        }
        last
    }

    fn largest_on(&mut self, broker: usize) -> i64 {
        let Layout { held, entries, .. } = &*self.layout;
        self.examined += held[broker].len();
        held[broker].iter().map(|&index| entries[index].bytes).max().unwrap_or(0)
    }

    /// Includes all that cost at most `cost_max`. Only a partition that the plan moves anyway can
    /// cost less than 1, or go back to a broker without room.
    fn offers(&mut self, from: usize, to: usize, cost_max: i64) -> Vec<Offer> {
        let (layout, mut offers) = (&*self.layout, Vec::new());
        let takes_any = cost_max > 0 && layout.has_room(to);
        for &index in layout.held[from].iter().filter(|at| takes_any || layout.is_moved[**at]) {
            self.examined += 1;
            if layout.can_move(index, from, to) && layout.fits(index, to) {
                let entry = &layout.entries[index];
                let (cost, bytes) = (entry.cost(from, to), entry.bytes);
                offers.push(Offer { cost, bytes, entry: Some(index) });
            }
        }
        offers
    }

    /// Whether only its disks keep a broker from taking a new replica from another.
    fn lacks_room(&mut self, from: usize, to: usize) -> bool {
        let (layout, mut is_refused) = (&*self.layout, false);
        for &index in &layout.held[from] {
            self.examined += 1;
            if !layout.can_move(index, from, to) {
                continue;
            }
            if !layout.fits(index, to) {
                is_refused = true;
            } else if layout.entries[index].cost(from, to) >= 0 {
                return false;
            }
        }
        is_refused
    }

    /// Makes the exchange that narrows the gap between two brokers most, if one is worth its
    /// copying.
    fn exchange(&mut self, full: usize, light: usize) -> bool {
        let cost_max = self.cost_max();
        let cheapest = |offers: &[Offer]| offers.iter().map(|offer| offer.cost).min();
        let saved = cheapest(&self.offers(light, full, -1)).unwrap_or(0).min(0);
        let given = self.offers(full, light, cost_max.saturating_sub(saved));
        let Some(cost) = cheapest(&given).filter(|cost| cost + saved <= cost_max) else {
            return false;
        };
        let mut returns = self.offers(light, full, cost_max.saturating_sub(cost));
        let counts = &self.layout.replicas.by_broker;
        // Relieving a disk that has no room matters more than even counts.
        if counts[full] > counts[light] || self.lacks_room(light, full) {
            returns.push(Offer::default());
        }
        let gap = self.layout.bytes[full] - self.layout.bytes[light];
        let Some((given, taken)) = best_pair(&given, returns, gap, cost_max) else { return false };
        for (offer, from, to) in [(given, full, light), (taken, light, full)] {
            if let Some(index) = offer.entry {
                self.layout.shift(index, from, to);
            }
        }
        true
    }
}

/// The replica that the fuller broker gives, and the one that it takes.
fn best_pair(
    offers: &[Offer],
    mut returns: Vec<Offer>,
    gap: i64,
    cost_max: i64,
) -> Option<(Offer, Offer)> {
    returns.sort_by_key(|offer| (offer.cost, offer.bytes));
    let by_cost: Vec<&[Offer]> = returns.chunk_by(|a, b| a.cost == b.cost).collect();
    let (mut best, mut best_rank) = (None, (0, 0));
    for given in offers {
        for returns in by_cost.iter().filter(|returns| given.cost + returns[0].cost <= cost_max) {
            // The two sizes around the one that would close the gap.
            let at = returns.partition_point(|offer| offer.bytes < given.bytes - gap / 2);
            for taken in returns.iter().take(at + 1).skip(at.saturating_sub(1)) {
                let gain = gap - (gap - 2 * (given.bytes - taken.bytes)).abs();
                let copied = given.cost * given.bytes + taken.cost * taken.bytes;
                let rank = (gain, -(given.cost + taken.cost));
                if gain > 0 && 4 * gain >= copied && rank > best_rank {
                    (best, best_rank) = (Some((*given, *taken)), rank);
                }
            }
        }
    }
    best
}
