//! Decides which plans the controller makes by itself, and when it must make none.
//!
//! It replaces a broker that has been down for long (`absences`) or keeps restarting
//! (`crash_loops`) as a drain would, takes replicas off a disk above the limit (`relief`), takes
//! partitions into more racks (`spread`), and gives a broker with few replicas its share (`fill`).
//! Every round works out all of these. One becomes a stored plan only when its first move can
//! start.

mod absences;
mod crash_loops;
mod fill;
mod notes;
mod relief;
mod spread;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use ottla_common::cluster_tree::{Goal, MovePlan, MovePlans, PlanState, PlannedPartition};
use ottla_common::healing::{HealingConfig, HealingMode};
use ottla_common::quantities::duration_text;
use ottla_common::types::BrokerId;

use self::absences::Absences;
pub use self::crash_loops::CrashLoops;
use crate::drain;
use crate::limits::CANCELLATION_PAUSE_MS;
use crate::load::Loads;
use crate::obstacles::names;
use crate::queue::Queue;
use crate::requests::{HealingCheck, Proposal};
use crate::survey::{Availability, Survey};

/// What healing depends on, besides the survey and the plans.
#[derive(Clone, Debug, Default)]
pub struct HealingInput {
    pub config: HealingConfig,
    /// A reason to start no moves that the survey does not show.
    pub suspension: Option<String>,
    pub monotonic_ms: u64,
    /// Milliseconds since 1970.
    pub wall_ms: i64,
    /// Those of the last round that was written.
    pub timers: Timers,
}

/// Monotonic times in the controller's memory. The next controller starts without them.
#[derive(Clone, Debug, Default)]
pub struct Timers {
    /// Up to when [`MovePlans::absent_ms`] counts each broker's absence.
    counted_until: BTreeMap<BrokerId, u64>,
    /// Since when each broker could be filled.
    fillable_since: BTreeMap<BrokerId, u64>,
    /// Since when some partition could span more racks.
    crowded_since: Option<u64>,
}

/// Cancels a plan for an operator, so that healing does not make the same moves at once: it pauses
/// after a plan of its own, and after a drain the broker's time starts again.
pub fn overrule(plans: &mut MovePlans, goal: Goal, reason: &str, wall_ms: i64) {
    if plans.running_for(goal).is_none() {
        return;
    }
    plans.cancel(goal, reason);
    if let Goal::Drain(id) = goal {
        plans.absent_ms.remove(&id);
    } else if goal.is_healing() {
        pause(plans, CANCELLATION_PAUSE_MS, wall_ms);
    }
}

/// Replaces any earlier pause.
pub fn pause(plans: &mut MovePlans, for_ms: u64, wall_ms: i64) {
    plans.paused_until_ms = Some(wall_ms.saturating_add_unsigned(for_ms));
    for goal in running_goals(plans) {
        plans.cancel(goal, "healing was paused");
    }
}

fn running_goals(plans: &MovePlans) -> Vec<Goal> {
    plans.running().map(|plan| plan.goal).filter(|goal| goal.is_healing()).collect()
}

/// Healing's part in one round.
pub(crate) struct Healing<'a> {
    survey: &'a Survey,
    input: &'a HealingInput,
    absences: Absences,
    /// Whether its moves start, or are only reported.
    pub is_active: bool,
    /// The goals that are due, with or without a plan.
    goals: BTreeSet<Goal>,
    pub timers: Timers,
    pub check: HealingCheck,
}

impl<'a> Healing<'a> {
    /// Counts the brokers' absences, and cancels the plans that have lost their reason.
    pub(crate) fn review(
        survey: &'a Survey,
        input: &'a HealingInput,
        plans: &mut MovePlans,
    ) -> Self {
        let is_off = input.config.mode == HealingMode::Off;
        let absences = if is_off { Absences::default() } else { Absences::of(survey) };
        let counted_until = absences.count(input, &mut plans.absent_ms);
        let suspension = input.suspension.clone().or(absences.outage.clone());
        let suspension = suspension.filter(|_| !is_off);
        let is_paused = plans.pause_left_ms(input.wall_ms).is_some();
        if !is_paused {
            plans.paused_until_ms = None;
        }
        let is_on = input.config.mode == HealingMode::On;
        for goal in running_goals(plans) {
            let reason = if is_on { lost_reason(survey, goal) } else { Some("healing is not on") };
            if let Some(reason) = reason {
                plans.cancel(goal, reason);
            }
        }
        Self {
            survey,
            input,
            absences,
            is_active: is_on && !is_paused && suspension.is_none(),
            goals: running_goals(plans).into_iter().collect(),
            timers: Timers { counted_until, ..Timers::default() },
            check: HealingCheck { suspension, ..HealingCheck::default() },
        }
    }

    /// The brokers whose replicas are to be made again, unless an operator is draining them.
    pub(crate) fn replaced_brokers(&mut self, plans: &MovePlans) -> BTreeSet<BrokerId> {
        let looping =
            self.survey.brokers.iter().filter(|(id, broker)| {
                broker.crash_loop.is_some() && self.survey.members.contains(id)
            });
        let mut troubled: BTreeSet<BrokerId> = looping.map(|(id, _)| *id).collect();
        troubled.extend(&self.absences.brokers);
        let mut replaced = BTreeSet::new();
        for &id in troubled.difference(&drain::drained_brokers(plans)) {
            let absent_ms = plans.absent_ms.get(&id).copied().unwrap_or(0);
            let crash_loop = self.survey.broker(id).crash_loop;
            let left_ms = self.input.config.replace_delay_ms.saturating_sub(absent_ms);
            let left_ms = crash_loop.map_or(left_ms, |found| found.left_ms.min(left_ms));
            let is_due = left_ms == 0 || self.goals.contains(&Goal::Replace(id));
            let state = match crash_loop {
                Some(found) => format!("keeps restarting ({} times so far)", found.starts),
                None => "is down".to_owned(),
            };
            if is_due && self.absences.brokers.contains(&id) {
                self.goals.insert(Goal::Replace(id));
                replaced.insert(id);
                self.check.notes.extend(crash_loop.map(|_| format!("broker {id} {state}")));
            } else if self.check.suspension.is_none() {
                let due = due_text(self.input.config, "replaced", left_ms);
                self.check.notes.push(format!("broker {id} {state}, and {due}"));
            }
        }
        replaced
    }

    /// Adds the moves that relieve disks, then those that gain racks, then those that fill brokers.
    pub(crate) fn enqueue(
        &mut self,
        plans: &MovePlans,
        balance: &[PlannedPartition],
        loads: &mut Loads<'a>,
        queue: &mut Queue<'a>,
    ) {
        if self.input.config.mode == HealingMode::Off {
            return;
        }
        for moved in plans.moves.iter().filter(|moved| moved.goal.emptied_broker().is_none()) {
            if let Some(partition) = self.survey.partition(moved.partition)
                && moved.goal.is_healing()
            {
                queue.of(moved.goal).add(partition, partition.missing_on(moved.to));
            }
        }
        queue.exclude(balance.iter().map(|planned| planned.partition));
        self.goals.extend(relief::enqueue(self.survey, plans, loads, queue));
        self.enqueue_spreads(plans, loads, queue);
        self.enqueue_fills(plans, loads, queue);
        queue.put_reliefs_first();
        self.check.notes.extend(notes::of_brokers(self.survey, plans));
    }

    /// They have the delay of a filling: an operator may be adding the rest of a new rack.
    fn enqueue_spreads(&mut self, plans: &MovePlans, loads: &mut Loads<'a>, queue: &mut Queue<'a>) {
        let spreads = spread::Spreads::new(self.survey, plans, loads, queue);
        if spreads.crowded.is_empty() {
            return;
        }
        let HealingInput { config, monotonic_ms, timers, .. } = self.input;
        let since_ms = timers.crowded_since.unwrap_or(*monotonic_ms);
        self.timers.crowded_since = Some(since_ms);
        let left_ms = config.fill_delay_ms.saturating_sub(monotonic_ms.saturating_sub(since_ms));
        if left_ms == 0 || plans.running_for(Goal::Spread).is_some() {
            self.goals.insert(Goal::Spread);
            spreads.enqueue(loads, queue);
        } else {
            let (names, due) = (names(&spreads.crowded), due_text(*config, "spread", left_ms));
            let each = if spreads.crowded.len() > 1 { "each of " } else { "" };
            self.check.notes.push(format!("{each}{names} could span more racks, and {due}"));
        }
    }

    fn enqueue_fills(&mut self, plans: &MovePlans, loads: &mut Loads<'a>, queue: &mut Queue<'a>) {
        let is_awaited = |id: &BrokerId| {
            let is_replaced = self.goals.contains(&Goal::Replace(*id))
                || plans.running_for(Goal::Drain(*id)).is_some();
            self.survey.broker(*id).availability == Availability::Silent
                || (self.absences.brokers.contains(id) && !is_replaced)
        };
        let mut known = self.absences.brokers.iter().chain(self.survey.brokers.keys()).copied();
        let fills = fill::Fills::new(self.survey, plans, loads, known.find(is_awaited));
        let (HealingInput { config, monotonic_ms, timers, .. }, notes) =
            (self.input, &mut self.check.notes);
        let since = |id| timers.fillable_since.get(&id).copied().unwrap_or(*monotonic_ms);
        let left_ms = |id| match plans.running_for(Goal::Fill(id)) {
            Some(_) => 0,
            None => config.fill_delay_ms.saturating_sub(monotonic_ms.saturating_sub(since(id))),
        };
        notes.extend_from_slice(&fills.notes);
        let mut receivers = fills.receivers.clone();
        receivers.sort_by_key(|receiver| left_ms(receiver.id));
        for receiver in receivers {
            let id = receiver.id;
            let is_running = plans.running_for(Goal::Fill(id)).is_some();
            if !is_running && queue.of(Goal::Relieve(id)).work.partitions > 0 {
                continue;
            }
            let choice = fills.choose(receiver, loads, queue);
            if !is_running && choice.moves.is_empty() {
                notes.push(format!("{receiver}, but {}", choice.why_none(loads)));
                continue;
            }
            self.timers.fillable_since.extend((!is_running).then(|| (id, since(id))));
            if left_ms(id) > 0 {
                notes.push(format!("{receiver}, and {}", due_text(*config, "filled", left_ms(id))));
            } else {
                self.goals.insert(Goal::Fill(id));
                choice.enqueue(Goal::Fill(id), queue);
            }
        }
    }

    /// Makes plans of the goals whose moves can start, and proposals of the others.
    pub(crate) fn begin(
        &mut self,
        plans: &mut MovePlans,
        queue: &mut Queue<'_>,
        loads: &Loads<'_>,
    ) {
        let ready: BTreeSet<Goal> = queue.ready.iter().map(|ready| ready.goal).collect();
        let running = running_goals(plans);
        for &goal in self.goals.iter().filter(|goal| !running.contains(goal)) {
            let (progress, can_start) = (queue.of(goal).progress(loads), ready.contains(&goal));
            if can_start && self.is_active {
                plans.insert(MovePlan {
                    goal,
                    state: PlanState::Running,
                    started_at_ms: self.input.wall_ms,
                    total: progress.left,
                    bytes_per_second: None,
                    has_cordon: false,
                });
                plans.supersede_healing(goal);
                if let Goal::Replace(id) = goal {
                    plans.cancel(Goal::Balance, format!("broker {id} is being replaced"));
                }
            } else if can_start || !progress.obstacles.is_empty() {
                self.check.proposals.push(Proposal { goal, can_start, progress });
            }
        }
    }
}

/// Such as `is due to be filled in 8 min`. Healing that only plans promises nothing.
fn due_text(config: HealingConfig, participle: &str, left_ms: u64) -> String {
    let left = duration_text(left_ms);
    if config.mode == HealingMode::On {
        format!("is due to be {participle} in {left}")
    } else {
        format!("would be {participle} in {left} with cluster.healing=on")
    }
}

/// Why a plan of healing is no longer needed, or no longer possible.
fn lost_reason(survey: &Survey, goal: Goal) -> Option<&'static str> {
    let is_down = |id| survey.broker(id).availability == Availability::Down;
    match goal {
        Goal::Replace(id) if !is_down(id) => Some("the broker is back"),
        Goal::Fill(id) if survey.broker(id).is_cordoned => Some("the broker is cordoned"),
        Goal::Fill(id) | Goal::Relieve(id) if !survey.members.contains(&id) => {
            Some("the broker is down")
        }
        _ => None,
    }
}
