//! Ottla's additions to DeleteTopics, for the trash of deleted topics. Both are tagged fields with
//! numbers that Kafka does not use.
//!
//! - 10000 holds a [`TrashRequest`] or a [`TrashReply`] as JSON. The request names no topics, so a
//!   broker without a trash does nothing, and answers without the field. A refusal is the error of
//!   the response's only topic.
//! - 10001, empty, deletes the request's topics without the trash.

use std::collections::BTreeMap;

use ottla_protocol::additions::{PURGE_TAG, TRASH_TAG, data_of, json_field, json_of, tagged_field};
use ottla_protocol::messages::delete_topics::{DeleteTopicsRequest, DeleteTopicsResponse};
use serde::{Deserialize, Serialize};

use crate::types::TopicId;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TrashRequest {
    /// The deleted topics that the client may describe; with a name, only those that had it.
    List {
        name: Option<String>,
    },
    Restore {
        id: TopicId,
        options: RestoreOptions,
    },
    /// Removes a deleted topic from the trash.
    Purge {
        id: TopicId,
    },
    /// Between brokers: which logs of these topics the receiver has in its trash. With `pin` it
    /// keeps them for the restore that follows.
    Holdings {
        ids: Vec<TopicId>,
        pin: bool,
    },
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreOptions {
    /// Deletes a topic that has taken the name, in the same step.
    pub replace: bool,
    /// Restores partitions from the best copy, or empty, if no complete one is at hand.
    pub allow_loss: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TrashReply {
    /// For `List`, oldest first; for `Restore`, the restored topic.
    pub topics: Vec<TopicInTrash>,
    /// For `Holdings`.
    pub holdings: BTreeMap<TopicId, Vec<HeldLog>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicInTrash {
    pub name: String,
    pub id: TopicId,
    pub partitions: usize,
    /// Of one replica of each partition.
    pub size_bytes: u64,
    pub deleted_at_ms: i64,
    pub expires_at_ms: i64,
    /// The partitions of which no running broker has a complete copy.
    pub incomplete: Vec<i32>,
}

/// A log in the trash of a broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldLog {
    pub partition: i32,
    pub high_watermark: i64,
    pub end_offset: i64,
    pub size_bytes: u64,
    /// It has lost no records, before or after its deletion.
    pub is_whole: bool,
}

impl TrashRequest {
    pub fn wrap(&self) -> DeleteTopicsRequest {
        let unknown_tagged_fields = vec![json_field(TRASH_TAG, self)];
        DeleteTopicsRequest { unknown_tagged_fields, ..Default::default() }
    }

    /// `None` for an ordinary request.
    pub fn of(request: &DeleteTopicsRequest) -> Option<serde_json::Result<Self>> {
        Some(serde_json::from_slice(data_of(&request.unknown_tagged_fields, TRASH_TAG)?))
    }
}

impl TrashReply {
    pub fn wrap(&self) -> DeleteTopicsResponse {
        let unknown_tagged_fields = vec![json_field(TRASH_TAG, self)];
        DeleteTopicsResponse { unknown_tagged_fields, ..Default::default() }
    }

    /// `None` if the broker has refused the request, or has no trash.
    pub fn of(response: &DeleteTopicsResponse) -> Option<Self> {
        json_of(&response.unknown_tagged_fields, TRASH_TAG)
    }
}

pub fn set_purge(request: &mut DeleteTopicsRequest) {
    request.unknown_tagged_fields = vec![tagged_field(PURGE_TAG, &[])];
}
