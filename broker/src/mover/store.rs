//! The mover's reads and writes of the tree. Every write checks the controller epoch, and the
//! versions of the nodes that it replaces.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_common::cluster_tree::{
    BalancePage, ConfigKind, ConfigOverrides, ControllerEpoch, MovePlans, PartitionKey,
    PlannedPartition,
};
use ottla_common::coordination::client::Client;
use ottla_common::coordination::protocol::Op;
use ottla_common::types::BrokerId;
use ottla_metadata::config::BrokerConfig;
use ottla_metadata::config::cordon::CORDON_KEY;
use ottla_metadata::image::{MetadataImage, Overrides};
use ottla_metadata::watcher::{ImageHandle, Newest};
use ottla_protocol::ErrorCode;

use crate::admin::AdminError;
use crate::controller::leaders::rules_of;
use crate::controller::reassignment::{assignment_op, reassigned_state, reassigned_to, state_op};
use crate::controller::writes::{
    broker_epoch_check, create_node, is_lost_race, newest_zxid, put_node, topic_check,
};

/// How long to wait for the image to show a write.
const IMAGE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn plans_of(image: &MetadataImage) -> Arc<MovePlans> {
    image.move_plans.as_ref().map(|plans| plans.value.clone()).unwrap_or_default()
}

fn plans_version(image: &MetadataImage) -> Option<i32> {
    image.move_plans.as_ref().map(|plans| plans.node_version)
}

/// Clients retry after this error.
fn outdated() -> AdminError {
    AdminError::new(ErrorCode::RequestTimedOut, "The cluster has changed meanwhile. Try again.")
}

/// The write that cordons all log directories of a broker, or none; `None` if that is so already.
///
/// # Errors
/// If the broker's configs are unreadable or lost. The write would hide that.
pub(super) fn cordon_op(
    image: &MetadataImage,
    broker: BrokerId,
    is_cordoned: bool,
) -> Result<Option<Op>, String> {
    let name = broker.to_string();
    let path = ConfigOverrides::path(ConfigKind::Brokers, &name);
    let before = image.broker_overrides(broker);
    let mut configs = Overrides::clone(&before);
    configs.remove(CORDON_KEY);
    configs.extend(is_cordoned.then(|| (CORDON_KEY.to_owned(), "*".to_owned())));
    if configs == *before {
        return Ok(None);
    }
    if image.flaws.concern(&path) {
        return Err(format!("the znode {path} is missing or invalid; repair it first"));
    }
    let version = image.broker_configs.get(&name).map(|held| held.node_version);
    Ok(Some(put_node(path, ConfigOverrides::new(configs).encode(), version)))
}

pub(super) struct PlanStore {
    pub client: Client,
    pub newest: ImageHandle<Newest>,
    pub config: Arc<BrokerConfig>,
}

impl PlanStore {
    /// Fails on other brokers, and while a restored tree awaits its repair.
    pub(super) fn image_as_controller(&self) -> Result<Arc<MetadataImage>, AdminError> {
        let image = self.newest.load();
        if image.controller != Some(self.config.broker_id) || image.rewinds < self.client.rewinds()
        {
            let text = format!("Broker {} is not the controller.", self.config.broker_id);
            return Err(AdminError::new(ErrorCode::NotController, text));
        }
        Ok(image)
    }

    /// Writes the plans and `ops` atomically, and waits until the image shows them.
    pub(super) async fn write(
        &self,
        image: &MetadataImage,
        plans: &MovePlans,
        mut ops: Vec<Op>,
    ) -> Result<(), AdminError> {
        if ops.is_empty() && *plans == *plans_of(image) {
            return Ok(());
        }
        ops.push(put_node(MovePlans::PATH.to_owned(), plans.encode(), plans_version(image)));
        self.multi(image, ops).await
    }

    async fn multi(&self, image: &MetadataImage, ops: Vec<Op>) -> Result<(), AdminError> {
        if image.rewinds < self.client.rewinds() {
            return Err(outdated());
        }
        let check = |path: &str, version| Op::Check {
            path: path.to_owned(),
            version: Some(version),
            czxid: None,
        };
        let mut guarded = vec![check(ControllerEpoch::PATH, image.controller_epoch.node_version)];
        guarded.extend(plans_version(image).map(|version| check(MovePlans::PATH, version)));
        guarded.extend(ops);
        match self.client.multi(guarded).await {
            Ok(results) => {
                self.newest.reached(newest_zxid(&results), IMAGE_TIMEOUT).await;
                Ok(())
            }
            Err(error) if is_lost_race(&error) => Err(outdated()),
            Err(error) if error.refusal().is_some() => Err(AdminError::new(
                ErrorCode::UnknownServerError,
                format!("The coordinators refuse the write: {error}"),
            )),
            Err(error) => Err(error.into()),
        }
    }

    /// The writes that reassign partitions to these replicas.
    pub(super) fn reassignment_ops(
        &self,
        image: &MetadataImage,
        targets: &BTreeMap<PartitionKey, Vec<BrokerId>>,
    ) -> Result<Vec<Op>, AdminError> {
        let mut topics: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (PartitionKey(id, number), replicas) in targets {
            topics.entry(*id).or_default().push((*number, replicas));
        }
        let mut ops = Vec::new();
        for (id, targets) in topics {
            let topic = image.topic_by_id(id).ok_or_else(outdated)?;
            let eligible_below = rules_of(&self.config, image, &topic.name).eligible_below();
            let mut placed = Vec::new();
            ops.push(topic_check(topic));
            for (number, replicas) in targets {
                let partition = topic.partition(number).ok_or_else(outdated)?;
                let assignment = reassigned_to(partition, replicas);
                let epoch = image.controller_epoch.value;
                let state = reassigned_state(partition, &assignment, eligible_below, epoch, |id| {
                    image.is_electable(id)
                });
                if let Some(state) = state.map_err(|_| outdated())? {
                    // The write would hide from the election that a member has restarted.
                    let has_restarted = |id| {
                        image.brokers.get(id).is_some_and(|broker| {
                            !broker.broker_epoch.began_by(partition.state_mzxid)
                        })
                    };
                    if state.isr.iter().any(has_restarted) {
                        return Err(outdated());
                    }
                    ops.extend(
                        state.isr.iter().flat_map(|id| broker_epoch_check(image, Some(*id))),
                    );
                    ops.push(state_op(topic, number, &state));
                }
                placed.push((number, assignment));
            }
            ops.push(assignment_op(topic, &placed));
        }
        Ok(ops)
    }

    /// Replaces the pages. No balancing may run.
    pub(super) async fn write_pages(
        &self,
        image: &MetadataImage,
        started_at_ms: i64,
        partitions: &[PlannedPartition],
    ) -> Result<(), AdminError> {
        self.delete_pages(image).await?;
        self.multi(image, vec![create_node(BalancePage::PARENT.to_owned(), Vec::new())]).await?;
        for (number, part) in partitions.chunks(BalancePage::PARTITIONS_MAX).enumerate() {
            let page = BalancePage::new(started_at_ms, part.to_vec());
            self.multi(image, vec![create_node(BalancePage::path(number), page.encode())]).await?;
        }
        Ok(())
    }

    /// Stops at a page that is missing, unreadable or of another plan.
    pub(super) async fn read_pages(
        &self,
        started_at_ms: i64,
    ) -> Result<Vec<PlannedPartition>, AdminError> {
        self.client.sync().await?;
        let mut partitions = Vec::new();
        for number in 0.. {
            let found = self.client.get(&BalancePage::path(number)).await?;
            let page = found.and_then(|(data, _)| BalancePage::decode(&data).ok());
            let Some(page) = page.filter(|page| page.started_at_ms == started_at_ms) else { break };
            partitions.extend(page.partitions);
        }
        Ok(partitions)
    }

    pub(super) async fn delete_pages(&self, image: &MetadataImage) -> Result<(), AdminError> {
        if self.client.exists(BalancePage::PARENT).await?.is_none() {
            return Ok(());
        }
        let path = BalancePage::PARENT.to_owned();
        self.multi(image, vec![Op::DeleteRecursive { path, version: None }]).await
    }
}
