//! The part of the image that describes the cluster's bucket.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use ottla_common::cluster_tree::{BucketOwner, InvalidValue, RemoteLog, RestoredSettings};
use ottla_common::types::{BrokerId, TopicId};

#[derive(Clone, Debug, Default)]
pub struct RemoteImage {
    pub owner: Option<BucketOwner>,
    pub restored_settings: Option<Arc<RestoredSettings>>,
    pub logs: OrdMap<(TopicId, i32), PointerNode>,
    /// The topics whose objects are to be deleted.
    pub purged: OrdSet<TopicId>,
    /// The registered brokers without a bucket, such as those of earlier versions.
    pub brokers_without: BTreeSet<BrokerId>,
}

/// The znode of a pointer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PointerNode {
    /// `None` if it is unreadable. The leader then finds the manifest in the bucket.
    pub value: Option<Arc<RemoteLog>>,
    pub node_version: i32,
}

impl RemoteImage {
    pub fn log(&self, topic_id: TopicId, partition: i32) -> Option<&Arc<RemoteLog>> {
        self.logs.get(&(topic_id, partition))?.value.as_ref()
    }

    pub(super) fn set_log(
        &mut self,
        topic_id: TopicId,
        partition: i32,
        data: &[u8],
        node_version: i32,
    ) -> Result<(), InvalidValue> {
        let decoded = RemoteLog::decode(topic_id, partition, data).map(Arc::new);
        let key = (topic_id, partition);
        self.logs.insert(key, PointerNode { value: decoded.as_ref().ok().cloned(), node_version });
        decoded.map(drop)
    }
}
