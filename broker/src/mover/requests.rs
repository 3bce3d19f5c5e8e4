//! Serves operators' requests: starts, shows and cancels plans.

use ottla_common::cluster_tree::{Goal, MovePlan, MovePlans, MoveWork, PlanState};
use ottla_common::coordination::protocol::Op;
use ottla_common::tasks;
use ottla_common::types::BrokerId;
use ottla_metadata::features::MetadataKind;
use ottla_metadata::image::MetadataImage;
use ottla_moves::balance::{self, Balance};
use ottla_moves::drain::{self, NewDrain};
use ottla_moves::requests::{BalanceSummary, MoveReply, MoveRequest, PlanReport};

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

impl Mover {
    /// # Errors
    /// NOT_CONTROLLER on other brokers; REQUEST_TIMED_OUT if a write has lost a race or its answer.
    pub(crate) async fn serve(&self, request: MoveRequest) -> Result<MoveReply, AdminError> {
        match self.execute(request).await {
            Ok(balance) => Ok(MoveReply { balance, ..self.status()? }),
            Err(Failure::Refused(why)) => Ok(MoveReply { refusal: Some(why), ..self.status()? }),
            Err(Failure::Failed(error)) => Err(error),
        }
    }

    fn status(&self) -> Result<MoveReply, AdminError> {
        let image = self.store.image_as_controller()?;
        let (plans, progress) = (plans_of(&image), self.progress.lock().clone());
        let report = |plan: &MovePlan| PlanReport {
            plan: plan.clone(),
            moving: plans.moves.iter().filter(|moved| moved.goal == plan.goal).count(),
            progress: progress.get(&plan.goal).filter(|_| plan.is_running()).cloned(),
        };
        let configured = self.dynamic.at(&image).config.throttles.planned_rate;
        Ok(MoveReply {
            plans: plans.plans.iter().map(report).collect(),
            bytes_per_second: plans.bytes_per_second().unwrap_or(configured),
            leftover_throttles: leftovers::throttles(&image),
            ..MoveReply::default()
        })
    }

    async fn execute(&self, request: MoveRequest) -> Result<Option<BalanceSummary>, Failure> {
        if request == MoveRequest::Status {
            return Ok(None);
        }
        let mut memory = self.memory.lock().await;
        let image = self.store.image_as_controller()?;
        let before = plans_of(&image);
        let (mut plans, mut cordon, mut summary) = (MovePlans::clone(&before), None, None);
        match request {
            MoveRequest::Status => {}
            MoveRequest::Drain { bytes_per_second: Some(0), .. }
            | MoveRequest::Balance { bytes_per_second: Some(0) } => {
                return Err("at this rate the moves would never end".to_owned().into());
            }
            MoveRequest::Drain { broker, bytes_per_second } => {
                (plans, cordon) = self.plan_drain(&image, broker, bytes_per_second).await?;
            }
            MoveRequest::Undrain { broker } => {
                plans.cancel(Goal::Drain(broker), "the broker was undrained");
                cordon = cordon_op(&image, broker, false)?;
            }
            MoveRequest::PlanBalance => summary = Some(self.plan_balance(&image).await?.summary),
            MoveRequest::Balance { bytes_per_second } => match before.running_for(Goal::Balance) {
                Some(running) => {
                    let bytes_per_second = bytes_per_second.or(running.bytes_per_second);
                    plans.insert(MovePlan { bytes_per_second, ..running.clone() });
                }
                None => {
                    let balance = self.plan_balance(&image).await?;
                    if !balance.summary.is_empty() {
                        memory.is_tree_clean = false;
                        plans.insert(self.store_balance(&image, &balance, bytes_per_second).await?);
                    }
                    summary = Some(balance.summary);
                }
            },
            MoveRequest::Cancel { goal } => {
                let goals = before.running().map(|plan| plan.goal);
                for found in goals.filter(|found| goal.is_none_or(|goal| goal == *found)) {
                    plans.cancel(found, "an operator asked for it");
                }
            }
        }
        // A new plan must not show the progress of an earlier one.
        self.progress.lock().retain(|goal, _| before.running_for(*goal).is_some());
        self.store.write(&image, &plans, cordon.into_iter().collect()).await?;
        log_plans(&before, &plans);
        Ok(summary)
    }

    /// The plans with the drain, and the write of its cordon. A broker that is down gets none.
    async fn plan_drain(
        &self,
        image: &MetadataImage,
        broker: BrokerId,
        bytes_per_second: Option<u64>,
    ) -> Result<(MovePlans, Option<Op>), Failure> {
        let has_cordon = image.brokers.contains_key(&broker);
        let mut cordon = None;
        if has_cordon {
            image.features.allows(MetadataKind::Cordons)?;
            cordon = cordon_op(image, broker, true)?;
        }
        let survey = self.surveyor.survey(image).await?;
        let new = NewDrain { broker, bytes_per_second, has_cordon, now_ms: self.admin.time_ms() };
        let begun = tasks::block_in_place(|| drain::begin(&survey, &plans_of(image), new));
        Ok((begun.map_err(|reason| format!("cannot drain broker {broker}: {reason}"))?, cordon))
    }

    async fn plan_balance(&self, image: &MetadataImage) -> Result<Balance, Failure> {
        let survey = self.surveyor.survey(image).await?;
        Ok(tasks::block_in_place(|| balance::plan(&survey, &plans_of(image)))?)
    }

    /// Writes the pages, and returns the plan that refers to them.
    async fn store_balance(
        &self,
        image: &MetadataImage,
        balance: &Balance,
        bytes_per_second: Option<u64>,
    ) -> Result<MovePlan, AdminError> {
        let Balance { summary, partitions } = balance;
        let started_at_ms = self.admin.time_ms();
        self.store.write_pages(image, started_at_ms, partitions).await?;
        Ok(MovePlan {
            goal: Goal::Balance,
            state: PlanState::Running,
            started_at_ms,
            total: MoveWork { partitions: partitions.len(), bytes: summary.moved_bytes },
            bytes_per_second,
            has_cordon: false,
        })
    }
}
