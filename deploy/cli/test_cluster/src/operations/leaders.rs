//! Moves the leadership of a partition, and waits for a started broker to catch up.

use std::collections::BTreeMap;

use ottla_client::admin::ElectionType;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_metadata::image::{MetadataImage, PartitionImage};
use ottla_protocol::ErrorCode;
use serde::Deserialize;

use super::Operations;
use super::waiting::{TimeoutMs, Wait};
use crate::brokers::partitions;
use crate::error::ControlError;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct MoveLeader {
    pub topic: String,
    #[serde(default)]
    pub partition: i32,
    /// By default the next replica that is in sync.
    pub to: Option<i32>,
}

impl Operations {
    /// Returns the new leader, once every broker knows it.
    pub(crate) async fn move_leader(&self, wanted: MoveLeader) -> Result<BrokerId, ControlError> {
        let admin = self.admin().await?;
        let name = TopicPartition::new(wanted.topic.as_str(), wanted.partition);
        self.partitions(&wanted.topic).await?;
        let topic = admin.cluster().topic(&wanted.topic).await?;
        let state = topic.partition(wanted.partition)?;
        let at = state.replicas.iter().position(|id| Some(*id) == state.leader).unwrap_or(0);
        let in_turn = state.replicas.iter().cycle().skip(at + 1).take(state.replicas.len());
        let mut others = in_turn
            .filter(|id| Some(**id) != state.leader && state.in_sync_replicas.contains(id))
            .copied();
        let leader = match wanted.to.map(|id| self.brokers.find(id)).transpose()? {
            Some(id) if Some(id) == state.leader => return Ok(id),
            Some(id) => others.find(|other| *other == id).ok_or_else(|| {
                ControlError::Failed(format!("broker {id} has no in-sync replica of {name}"))
            }),
            None => others.next().ok_or_else(|| {
                ControlError::Failed(format!("{name} has no other in-sync replica"))
            }),
        }?;
        // An election chooses the first replica, so put the new leader there.
        let mut order = state.replicas.clone();
        order.sort_by_key(|id| *id != leader);
        let moves = BTreeMap::from([(name.clone(), Some(order.clone()))]);
        for (_, reordered) in admin.alter_partition_reassignments(&moves).await? {
            reordered?;
        }
        let shown = |holds: &dyn Fn(&PartitionImage) -> bool| {
            self.brokers.all_show(|image| partition(image, &name).is_some_and(holds))
        };
        let wait = Wait::new(TimeoutMs::default());
        while !shown(&|state| state.replicas == order) {
            wait.pause(format!("the replicas of {name} still have their old order")).await?;
        }
        let names = [name.clone()];
        for (_, elected) in admin.elect_leaders(ElectionType::Preferred, Some(&names)).await? {
            match elected {
                Err(error) if error.code() == Some(ErrorCode::ElectionNotNeeded) => {}
                elected => elected?,
            }
        }
        while !shown(&|state| state.leader == Some(leader)) {
            wait.pause(format!("broker {leader} does not lead {name}")).await?;
        }
        Ok(leader)
    }

    /// Waits until a broker is in sync wherever there is a leader to copy from. Another broker can
    /// then be stopped without an outage.
    pub(crate) async fn until_in_sync(&self, id: BrokerId) -> Result<(), ControlError> {
        let lags = |state: &PartitionImage| {
            state.leader.is_some() && state.replicas.contains(&id) && !state.isr.contains(&id)
        };
        let is_back =
            |image: &MetadataImage| image.brokers.contains_key(&id) && !partitions(image).any(lags);
        let wait = Wait::new(TimeoutMs::default());
        while !self.brokers.all_show(is_back) {
            wait.pause(format!("broker {id} runs, but is not in sync")).await?;
        }
        Ok(())
    }

    /// Waits until the other brokers know that a broker is gone, and have taken over from it.
    pub(crate) async fn until_replaced(&self, id: BrokerId) -> Result<(), ControlError> {
        let is_gone = |image: &MetadataImage| {
            !image.brokers.contains_key(&id)
                && partitions(image).all(|state| state.leader != Some(id))
        };
        let wait = Wait::new(TimeoutMs::default());
        while !self.brokers.all_show(is_gone) {
            wait.pause(format!("broker {id} is down, but the others still name it")).await?;
        }
        Ok(())
    }
}

fn partition<'a>(image: &'a MetadataImage, name: &TopicPartition) -> Option<&'a PartitionImage> {
    image.topic(&name.topic)?.partition(name.partition)
}
