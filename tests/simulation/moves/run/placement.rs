//! Checks a cluster in which healing has come to rest. It searches all single moves by itself: if
//! one would repair something, healing is wrong to stop, whatever reason it gives. What no move can
//! repair needs a reason.

use anyhow::{bail, ensure};
use ottla_common::cluster_tree::Goal;
use ottla_common::types::BrokerId;
use ottla_moves::round::Round;

use super::Run;
use crate::cluster::{Cluster, Partition, index, lasting};

/// More than the planner's allowance for a replica's folder and indexes, and its rounding.
const SLACK_BYTES: i64 = 100_000;

struct Placement<'a> {
    cluster: &'a Cluster,
    /// By broker and disk, with the other files, once all replicas have caught up.
    used: Vec<Vec<i64>>,
    open: Vec<BrokerId>,
    limit_percent: i64,
}

impl Placement<'_> {
    /// A broker that could take the replica of `from`, keep the partition in at least `racks`
    /// racks, and stay below this percentage.
    fn receiver(
        &self,
        held: &Partition,
        from: BrokerId,
        racks: usize,
        percent: i64,
    ) -> Option<BrokerId> {
        let (brokers, replicas) = (&self.cluster.brokers, &held.state.replicas);
        let is_in_sync = |id: &BrokerId| *id == from || held.state.isr.contains(id);
        if held.state.leader.is_none()
            || !held.state.adding.is_empty()
            || !replicas.iter().all(is_in_sync)
        {
            return None;
        }
        self.open.iter().copied().filter(|to| !replicas.contains(to)).find(|&to| {
            let after = Vec::from_iter(replicas.iter().map(|&id| if id == from { to } else { id }));
            let mut disks = brokers[index(to)].volumes.iter().zip(&self.used[index(to)]);
            let needed = held.bytes + SLACK_BYTES;
            self.cluster.count_racks(&after) >= racks
                && disks.any(|(volume, used)| used + needed <= volume.total_bytes / 100 * percent)
        })
    }

    fn racks(&self, held: &Partition) -> usize {
        self.cluster.count_racks(&held.state.replicas)
    }

    fn is_above_limit(&self, id: BrokerId, disk: usize, freed: i64) -> bool {
        let total_bytes = self.cluster.brokers[index(id)].volumes[disk].total_bytes;
        // The model lets other files overfill a disk.
        self.used[index(id)][disk].min(total_bytes) - freed
            > total_bytes / 100 * self.limit_percent + 100
    }

    /// A move that would give a partition a copy or a rack, or relieve a disk.
    fn better_move(&self, held: &Partition) -> Option<(BrokerId, BrokerId, &'static str)> {
        let (racks, margin) = (self.racks(held), self.limit_percent - 5);
        held.logs.iter().find_map(|log| {
            let from = log.broker;
            let to = |racks, percent| self.receiver(held, from, racks, percent);
            if !self.cluster.brokers[index(from)].is_up {
                return Some((
                    from,
                    to(racks.max(held.state.replicas.len()), self.limit_percent)?,
                    "a copy",
                ));
            }
            let is_relief =
                self.is_above_limit(from, log.disk, 0) && held.lasting_bytes() >= SLACK_BYTES;
            let relief =
                is_relief.then(|| to(racks, margin)).flatten().map(|to| (from, to, "room"));
            relief.or_else(|| Some((from, to(racks + 1, margin)?, "a rack")))
        })
    }
}

impl Run<'_> {
    pub(super) fn check_is_healed_or_explained(&self, round: &Round) -> anyhow::Result<()> {
        if round.healing.suspension.is_some() {
            return Ok(());
        }
        let proposed = round.healing.proposals.iter().map(|each| (&each.goal, &each.progress));
        let waiting =
            proposed.chain(&round.progress).filter(|(_, left)| !left.obstacles.is_empty());
        let waiting: Vec<Goal> = waiting.map(|(goal, _)| *goal).collect();
        let placement = self.placement();
        // An operator's plan that waits keeps its partitions, and the room for them.
        let is_operated = waiting.iter().any(|goal| !goal.is_healing());
        let mut could_gain_rack = false;
        for held in self.cluster.partitions.values().filter(|_| !is_operated) {
            if let Some((from, to, gain)) = placement.better_move(held) {
                bail!(
                    "{} would gain {gain} by moving from broker {from} to {to}: {round:?}",
                    held.name
                );
            }
            let has_all =
                held.state.isr.len() == held.state.replicas.len() && held.state.leader.is_some();
            let elsewhere = |from: &BrokerId| {
                placement.receiver(held, *from, placement.racks(held) + 1, i64::from(i16::MAX))
            };
            could_gain_rack |=
                has_all && held.state.replicas.iter().any(|from| elsewhere(from).is_some());
        }
        ensure!(
            !could_gain_rack || waiting.contains(&Goal::Spread),
            "a rack is unused, and no reason is given: {round:?}"
        );
        let (logs, expendable) = (self.cluster.log_bytes(lasting), self.cluster.expendable_bytes());
        for (id, broker) in (0..).map(BrokerId).zip(&self.cluster.brokers) {
            let is_explained =
                waiting.iter().any(|goal| *goal == Goal::Balance || goal.broker() == Some(id));
            let mut partitions = self.cluster.partitions.values();
            let is_missed =
                !broker.is_up && partitions.any(|held| held.state.replicas.contains(&id));
            let is_full = broker.volumes.iter().enumerate().any(|(disk, volume)| {
                logs[index(id)][disk] > volume.total_bytes / 1000
                    && placement.is_above_limit(id, disk, expendable[index(id)][disk])
            });
            ensure!(
                is_explained || !(is_missed || is_full),
                "broker {id} is not healed, and no reason is given: {round:?}"
            );
        }
        Ok(())
    }

    fn placement(&self) -> Placement<'_> {
        let cluster = &self.cluster;
        // A copy that is under way needs room for the segments of the bucket too.
        let mut used = cluster.log_bytes(|held, log| {
            let is_copy = held.state.adding.contains(&log.broker);
            if is_copy { held.bytes - log.evictable_bytes } else { held.lasting_bytes() }
        });
        let volumes = cluster.brokers.iter().flat_map(|broker| &broker.volumes);
        used.iter_mut()
            .flatten()
            .zip(volumes)
            .for_each(|(used, volume)| *used += volume.foreign_bytes);
        let open = (0..).map(BrokerId).zip(&cluster.brokers).filter(|(id, broker)| {
            broker.is_up
                && broker.has_listener
                && !broker.is_cordoned
                && self.plans.running_for(Goal::Drain(*id)).is_none()
        });
        Placement {
            cluster,
            used,
            open: open.map(|(id, _)| id).collect(),
            limit_percent: cluster.limit_percent(cluster.has_floor()),
        }
    }
}
