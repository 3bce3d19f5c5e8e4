//! Serves operators' requests: starts, shows and cancels plans, and pauses healing.

use ottla_common::cluster_tree::{Goal, MovePlan, MovePlans, MoveWork, PlanState};
use ottla_common::coordination::protocol::Op;
use ottla_common::quantities::duration_text;
use ottla_common::tasks;
use ottla_common::types::BrokerId;
use ottla_metadata::features::MetadataKind;
use ottla_metadata::image::MetadataImage;
use ottla_moves::balance::{self, Balance};
use ottla_moves::drain::{self, NewDrain};
use ottla_moves::healing;
use ottla_moves::limits::PAUSE_MS_MAX;
use ottla_moves::requests::{HealingReport, MoveReply, MoveRequest, PlanReport};

use super::checks::Triggers;
use super::store::{cordon_op, plans_of};
use super::{Mover, leftovers, log_plans};
use crate::admin::AdminError;

enum Failure {
    /// The state of the cluster does not allow the request.
    Refused(String),
    Failed(AdminError),
}

impl From<String> for Failure {
    fn from(reason: String) -> Self {
        Self::Refused(reason)
    }
}

impl From<AdminError> for Failure {
    fn from(error: AdminError) -> Self {
        Self::Failed(error)
    }
}

/// What a request writes, and the parts of its reply that only it knows.
struct Change {
    plans: MovePlans,
    cordon: Option<Op>,
    reply: MoveReply,
}

impl Mover {
    /// # Errors
    /// NOT_CONTROLLER on other brokers; REQUEST_TIMED_OUT if a write has lost a race or its answer.
    pub(crate) async fn serve(&self, request: MoveRequest) -> Result<MoveReply, AdminError> {
        let result = match request {
            MoveRequest::Status => {
                self.store.image_as_controller()?;
                self.checks
                    .wait_for(|| Triggers::of(&self.newest_image(), self.admin.time_ms()))
                    .await;
                Ok(MoveReply::default())
            }
            MoveRequest::PlanBalance => self.preview().await,
            _ => self.change(request).await,
        };
        match result {
            Ok(reply) => self.with_status(reply),
            Err(Failure::Refused(reason)) => {
                self.with_status(MoveReply { refusal: Some(reason), ..MoveReply::default() })
            }
            Err(Failure::Failed(error)) => Err(error),
        }
    }

    /// # Errors
    /// NOT_CONTROLLER on other brokers.
    pub(crate) fn status(&self) -> Result<MoveReply, AdminError> {
        self.with_status(MoveReply::default())
    }

    fn with_status(&self, reply: MoveReply) -> Result<MoveReply, AdminError> {
        let image = self.store.image_as_controller()?;
        let (plans, progress) = (plans_of(&image), self.progress.lock().clone());
        let report = |plan: &MovePlan| PlanReport {
            plan: plan.clone(),
            moving: plans.moves.iter().filter(|moved| moved.goal == plan.goal).count(),
            progress: progress.get(&plan.goal).filter(|_| plan.is_running()).cloned(),
            failure: self.failure.lock().clone().filter(|_| plan.is_running()),
        };
        let (config, wall_ms) = (&self.dynamic.at(&image).config, self.admin.time_ms());
        Ok(MoveReply {
            plans: plans.plans.iter().map(report).collect(),
            bytes_per_second: plans.bytes_per_second().unwrap_or(config.throttles.planned_rate),
            leftover_throttles: leftovers::throttles(&image),
            healing: HealingReport {
                mode: config.healing.mode,
                pause_left_ms: plans.pause_left_ms(wall_ms),
                check: self.checks.result(&Triggers::of(&image, wall_ms)),
                failure: self.failure.lock().clone(),
            },
            ..reply
        })
    }

    async fn preview(&self) -> Result<MoveReply, Failure> {
        let _one_at_a_time = self.previewing.lock().await;
        let balance = self.plan_balance(&*self.store.image_as_controller()?).await?;
        Ok(MoveReply { balance: Some(balance.summary), ..MoveReply::default() })
    }

    async fn change(&self, request: MoveRequest) -> Result<MoveReply, Failure> {
        let mut memory = self.memory.lock().await;
        let image = self.store.image_as_controller()?;
        let (before, wall_ms) = (plans_of(&image), self.admin.time_ms());
        let mut change =
            Change { plans: MovePlans::clone(&before), cordon: None, reply: MoveReply::default() };
        match request {
            MoveRequest::Status | MoveRequest::PlanBalance => {}
            MoveRequest::Drain { broker, bytes_per_second } => {
                self.drain(&image, broker, bytes_per_second, &mut change).await?;
            }
            MoveRequest::Undrain { broker } => {
                let reason = "the broker was undrained";
                healing::overrule(&mut change.plans, Goal::Drain(broker), reason, wall_ms);
                change.cordon = cordon_op(&image, broker, false)?;
            }
            MoveRequest::Balance { bytes_per_second } => {
                memory.is_tree_clean = false;
                self.balance(&image, bytes_per_second, &mut change).await?;
            }
            MoveRequest::Cancel { goal } => {
                let goals = before.running().map(|plan| plan.goal);
                for found in goals.filter(|found| goal.is_none_or(|goal| goal == *found)) {
                    healing::overrule(
                        &mut change.plans,
                        found,
                        "an operator asked for it",
                        wall_ms,
                    );
                }
            }
            MoveRequest::Pause { for_ms } if for_ms > PAUSE_MS_MAX => {
                return Err(Failure::Refused(format!(
                    "a pause lasts at most {}; for longer, set cluster.healing=plan",
                    duration_text(PAUSE_MS_MAX)
                )));
            }
            MoveRequest::Pause { for_ms } => healing::pause(&mut change.plans, for_ms, wall_ms),
            MoveRequest::Resume => change.plans.paused_until_ms = None,
        }
        // A new plan must not show the progress of an earlier one.
        self.progress.lock().retain(|goal, _| before.running_for(*goal).is_some());
        self.store.write(&image, &change.plans, change.cordon.into_iter().collect()).await?;
        log_plans(&before, &change.plans);
        Ok(change.reply)
    }

    /// A broker that is down gets no cordon.
    async fn drain(
        &self,
        image: &MetadataImage,
        broker: BrokerId,
        bytes_per_second: Option<u64>,
        change: &mut Change,
    ) -> Result<(), Failure> {
        let has_cordon = image.brokers.contains_key(&broker);
        if has_cordon {
            image.features.allows(MetadataKind::Cordons)?;
            change.cordon = cordon_op(image, broker, true)?;
        }
        let survey = self.surveyor.survey(image).await?;
        let new = NewDrain { broker, bytes_per_second, has_cordon, now_ms: self.admin.time_ms() };
        let begun = tasks::block_in_place(|| drain::begin(&survey, &change.plans, new));
        let begun = begun.map_err(|reason| format!("cannot drain broker {broker}: {reason}"))?;
        if begun.plans.running_for(Goal::Drain(broker)).is_some() {
            check_rate(image, bytes_per_second)?;
        }
        (change.plans, change.reply.warning) = (begun.plans, begun.warning);
        Ok(())
    }

    async fn plan_balance(&self, image: &MetadataImage) -> Result<Balance, Failure> {
        let survey = self.surveyor.survey(image).await?;
        Ok(tasks::block_in_place(|| balance::plan(&survey, &plans_of(image)))?)
    }

    /// Also writes the pages that a new plan refers to.
    async fn balance(
        &self,
        image: &MetadataImage,
        bytes_per_second: Option<u64>,
        change: &mut Change,
    ) -> Result<(), Failure> {
        check_rate(image, bytes_per_second)?;
        if let Some(running) = change.plans.running_for(Goal::Balance).cloned() {
            let bytes_per_second = bytes_per_second.or(running.bytes_per_second);
            change.plans.insert(MovePlan { bytes_per_second, ..running });
            return Ok(());
        }
        let Balance { summary, partitions } = self.plan_balance(image).await?;
        if !summary.is_empty() {
            let started_at_ms = self.admin.time_ms();
            self.store.write_pages(image, started_at_ms, &partitions).await?;
            change.plans.insert(MovePlan {
                goal: Goal::Balance,
                state: PlanState::Running,
                started_at_ms,
                total: MoveWork { partitions: partitions.len(), bytes: summary.moved_bytes },
                bytes_per_second,
                has_cordon: false,
            });
        }
        change.reply.balance = Some(summary);
        Ok(())
    }
}

/// Checks that all brokers can move replicas at this rate.
fn check_rate(image: &MetadataImage, bytes_per_second: Option<u64>) -> Result<(), String> {
    match (image.brokers_ignoring_moves.get_min(), bytes_per_second) {
        (Some(id), _) => Err(format!(
            "broker {id} is of an earlier version, which would not limit the rate; finish the \
             upgrade, or use \"ottla topics reassign\""
        )),
        (None, Some(0)) => Err("at this rate the moves would never end".to_owned()),
        (None, _) => Ok(()),
    }
}
