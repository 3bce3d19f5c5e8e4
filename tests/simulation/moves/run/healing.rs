//! A run with healing on. First brokers restart, and nothing may move. Then one dies, one is added
//! and a disk fills; another is added, and one keeps crashing. Most seeds continue with random
//! faults, pauses and an operator's requests.

use anyhow::{Context as _, bail, ensure};
use ottla_common::cluster_tree::Goal;
use ottla_common::healing::{HealingConfig, HealingMode};
use ottla_common::types::BrokerId;
use ottla_moves::healing;
use ottla_moves::round::Round;

use super::{FAULTY_STEPS, IDLE_STEPS_MAX, Run, STEP_MS};
use crate::cluster::{index, lasting};

/// Both of healing's delays. It is below `IDLE_STEPS_MAX`.
const DELAY_STEPS: u64 = 20;

/// After this many steps with moves, they do not end.
const STEPS_MAX: usize = 3000;

impl Run<'_> {
    pub(crate) fn play_healing(mut self) -> anyhow::Result<()> {
        let (mode, delay_ms) = (HealingMode::On, DELAY_STEPS * STEP_MS);
        self.healing.config =
            HealingConfig { mode, replace_delay_ms: delay_ms, fill_delay_ms: delay_ms };
        let has_faults = std::mem::take(&mut self.has_faults);
        self.settle()?;
        self.restart_in_turn()?;
        self.stop_all()?;
        self.lose_zone()?;
        self.lose_add_and_fill()?;
        self.add_and_crash()?;
        self.has_faults = has_faults;
        if has_faults {
            for _ in 0..FAULTY_STEPS {
                self.healing_event()?;
                self.step()?;
            }
            self.settle()?;
            self.started.clear();
            self.repair();
            self.settle()?;
            ensure!(self.plans.is_idle(), "plans outlast the repairs: {:?}", self.plans);
        }
        Ok(())
    }

    fn nothing_moves(&mut self, steps: u64, during: &str) -> anyhow::Result<()> {
        for _ in 0..steps {
            let round = self.step()?;
            ensure!(round.reassignments.is_empty(), "{during} moves {:?}", round.plans.moves);
        }
        Ok(())
    }

    fn restart_in_turn(&mut self) -> anyhow::Result<()> {
        for number in 0..4 {
            self.cluster.brokers[number].is_up = false;
            self.change_controller()?;
            let steps = self.rng.u64(1..DELAY_STEPS);
            self.nothing_moves(steps, "a rolling restart")?;
            self.cluster.brokers[number].is_up = true;
            self.nothing_moves(1, "a rolling restart")?;
        }
        Ok(())
    }

    /// After a day, one broker starts long before the others, and one a little after them.
    fn stop_all(&mut self) -> anyhow::Result<()> {
        self.now_ms += 86_400_000;
        self.change_controller()?;
        let count = self.cluster.brokers.len();
        for (running, steps) in [(1, DELAY_STEPS + 2), (count - 1, 3), (count, 1)] {
            for (number, broker) in self.cluster.brokers.iter_mut().enumerate() {
                broker.is_up = number < running;
            }
            self.nothing_moves(steps, "a stop of the whole cluster")?;
        }
        Ok(())
    }

    fn lose_zone(&mut self) -> anyhow::Result<()> {
        let all = Vec::from_iter((0..).map(BrokerId).take(self.cluster.brokers.len()));
        if self.cluster.count_racks(&all) > 3 {
            return Ok(());
        }
        let zone = self.cluster.brokers[1].rack.clone();
        self.cluster.brokers.iter_mut().for_each(|broker| broker.is_up = broker.rack != zone);
        self.nothing_moves(DELAY_STEPS + 2, "the absence of a zone")?;
        self.cluster.brokers[1].is_up = true;
        self.nothing_moves(3, "the return of a zone")?;
        self.cluster.brokers.iter_mut().for_each(|broker| broker.is_up = true);
        self.nothing_moves(DELAY_STEPS + 2, "the return of a zone")
    }

    fn lose_add_and_fill(&mut self) -> anyhow::Result<()> {
        let (dead, filling) = (self.any_broker(), self.any_broker());
        self.started.clear();
        self.cluster.brokers[index(dead)].is_up = false;
        if self.rng.bool() {
            self.settle()?;
        }
        // The new broker has room for everything, so only a lost leader can hold a replica back.
        self.add_broker_like(dead);
        let all_bytes: i64 = self.cluster.partitions.values().map(|held| held.bytes).sum();
        let new = self.cluster.brokers.last_mut().context("no broker")?;
        new.has_listener = true;
        new.volumes.iter_mut().for_each(|volume| volume.total_bytes += 2 * all_bytes);
        self.settle()?;
        for held in self.cluster.partitions.values().filter(|held| held.state.leader.is_some()) {
            ensure!(
                held.state.isr.len() == held.state.replicas.len(),
                "{} lacks a copy",
                held.name
            );
        }
        self.started.clear();
        let used = self.cluster.log_bytes(lasting)[index(filling)][0];
        let volume = &mut self.cluster.brokers[index(filling)].volumes[0];
        volume.foreign_bytes = volume.total_bytes / 100 * self.rng.i64(81..99) - used;
        volume.is_disturbed = true;
        self.settle()
    }

    /// The new broker may be small, or in a new rack.
    fn add_and_crash(&mut self) -> anyhow::Result<()> {
        let (model, crashing) = (self.any_broker(), self.any_broker());
        self.started.clear();
        self.add_broker_like(model);
        let new = self.cluster.brokers.last_mut().context("no broker")?;
        if let Some(rack) = new.rack.as_mut().filter(|_| self.rng.u8(..3) == 0) {
            rack.push_str("-new");
        }
        self.settle()?;
        self.started.clear();
        let mut round = self.step()?;
        for _ in 0..2 * DELAY_STEPS {
            self.cluster.brokers[index(crashing)].epoch += 1;
            round = self.step()?;
        }
        let (goal, check) = (Goal::Replace(crashing), &round.healing);
        let mut partitions = self.cluster.partitions.values();
        ensure!(
            !partitions.any(|held| held.state.replicas.contains(&crashing))
                || round
                    .plans
                    .running_for(goal)
                    .or(round.plans.running_for(Goal::Drain(crashing)))
                    .is_some()
                || check.proposals.iter().any(|proposal| proposal.goal == goal),
            "broker {crashing} keeps crashing, and is not replaced: {round:?}"
        );
        // Its first lasting run reverts the unfinished moves, and it is filled again.
        self.has_faults = true;
        for _ in 0..=DELAY_STEPS {
            self.started.clear();
            self.step()?;
        }
        self.has_faults = false;
        self.started.clear();
        self.settle()
    }

    fn healing_event(&mut self) -> anyhow::Result<()> {
        let id = self.any_broker();
        match self.rng.u8(..30) {
            0 => healing::pause(&mut self.plans, 5 * STEP_MS, self.now_ms.cast_signed()),
            1 => self.add_broker_like(id),
            2..15 => self.event()?,
            _ => return Ok(()),
        }
        // Each of these can revert a move, or make its opposite due.
        self.started.clear();
        Ok(())
    }

    /// Runs until nothing has moved for longer than the delays.
    fn settle(&mut self) -> anyhow::Result<()> {
        let mut idle_steps = 0;
        for _ in 0..STEPS_MAX {
            let round = self.step()?;
            idle_steps = if round.reassignments.is_empty() { idle_steps + 1 } else { 0 };
            if idle_steps > IDLE_STEPS_MAX && !self.awaits_delay(&round) {
                return self.check_is_healed_or_explained(&round);
            }
        }
        bail!("the moves do not end: {:?}", self.plans)
    }

    fn awaits_delay(&self, round: &Round) -> bool {
        let is_counting = round.healing.notes.iter().any(|note| note.contains(" is due "));
        is_counting || self.plans != round.plans
    }
}
