//! Ottla's addition to DescribeCluster for mirrors: tagged field 10200 holds a [`MirrorRequest`]
//! in the request and a [`MirrorReply`] in the response, as JSON. A refusal is the response's
//! error. Kafka, and brokers that know no mirrors, do nothing and answer without the field.
//!
//! Any broker serves every request. `Describe`, `Check` and `List` need Describe on the cluster,
//! all others Alter.

use ottla_protocol::additions::{MIRROR_TAG, data_of, json_field, json_of};
use ottla_protocol::messages::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
use serde::{Deserialize, Serialize};

use super::status::{LinkStatus, OpenedTopic};
use super::{LinkSettings, NameFilter, SourceProperties};

/// Enough for a chain of certificates, or for 3,000 topics with the longest names.
const REQUEST_SIZE_MAX: usize = 768 << 10;

/// How a broker refuses a request of a later version.
pub const UNKNOWN_REQUEST: &str = "This broker does not know the request.";

/// An empty list of `topics` means all topics of the link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MirrorRequest {
    /// The status of one link or of all. Without `partitions`, topics come with their sums only.
    Describe {
        name: Option<String>,
        partitions: bool,
    },
    /// The status of a link without its partitions, after the brokers have looked at the source
    /// once more.
    Check {
        name: String,
    },
    /// The links and their topics without offsets or rates, from the broker's own metadata.
    List,
    /// Connects to the source, and stores the link if that works. With `reverse`, topics that have
    /// moved from here to the source become mirrors of it, and lose what it does not have.
    Create {
        name: String,
        settings: LinkSettings,
        reverse: bool,
    },
    Alter {
        name: String,
        change: LinkChange,
    },
    /// Stops copying. Forwarding continues.
    Pause {
        name: String,
    },
    /// Ends a pause, and has stopped partitions try again. Without a pause, it also lets topics
    /// continue that are outdated.
    Resume {
        name: String,
    },
    /// Removes a link whose topics are all promoted, failed over or deleted.
    Delete {
        name: String,
    },
    /// Waits as `Promote` does, and changes nothing. A broker finishes a request whose client has
    /// left, so a client that can be interrupted waits with this one.
    AwaitReady {
        name: String,
        topics: Vec<String>,
        limits: PromoteLimits,
    },
    /// Drains the topics and opens them for writes, all or none.
    Promote {
        name: String,
        topics: Vec<String>,
        limits: PromoteLimits,
    },
    /// Opens the topics for writes without asking the source. Without `topics` it also pauses the
    /// link.
    Failover {
        name: String,
        topics: Vec<String>,
    },
    /// Has stopped partitions give up what contradicts the source, and continue. With
    /// `from_start`, deletes the copies of the named topics and copies them again.
    Recopy {
        name: String,
        topics: Vec<String>,
        from_start: bool,
    },
}

/// `None` leaves a setting as it is. Topics that are mirrored already stay so.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LinkChange {
    pub bootstrap: Option<Vec<String>>,
    /// Replaces all properties.
    pub properties: Option<SourceProperties>,
    pub topics: Option<NameFilter>,
    pub groups: Option<NameFilter>,
    pub copies_acls: Option<bool>,
    pub copies_quotas: Option<bool>,
    pub forwards: Option<bool>,
    pub is_standby: Option<bool>,
    /// 0 removes the throttle.
    pub throttle: Option<u64>,
}

impl LinkChange {
    pub fn apply(&self, settings: &mut LinkSettings) {
        let (change, now) = (self.clone(), settings.clone());
        *settings = LinkSettings {
            bootstrap: change.bootstrap.unwrap_or(now.bootstrap),
            properties: change.properties.unwrap_or(now.properties),
            topics: change.topics.unwrap_or(now.topics),
            groups: change.groups.unwrap_or(now.groups),
            copies_acls: change.copies_acls.unwrap_or(now.copies_acls),
            copies_quotas: change.copies_quotas.unwrap_or(now.copies_quotas),
            forwards: change.forwards.unwrap_or(now.forwards),
            is_standby: change.is_standby.unwrap_or(now.is_standby),
            throttle: change.throttle.or(now.throttle).filter(|rate| *rate > 0),
            replication_factor: now.replication_factor,
        };
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PromoteLimits {
    /// How long to wait, while writes are still forwarded, for the mirror to catch up and for the
    /// source's own producers to stop.
    pub wait_ms: u32,
    /// For how long no producer may have written to the source directly.
    pub quiet_ms: u32,
    /// How long writes may be held before the promotion is rolled back.
    pub pause_ms: u32,
}

impl Default for PromoteLimits {
    fn default() -> Self {
        Self { wait_ms: 15_000, quiet_ms: 2_000, pause_ms: 5_000 }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MirrorReply {
    /// For `Describe`, `Check` and `List`.
    pub links: Vec<LinkStatus>,
    /// With `links`: the first producer ID of this cluster's range, if it has one.
    pub producer_id_range: Option<i64>,
    /// For `Promote` and `Failover`: the topics that this request has opened.
    pub opened: Vec<OpenedTopic>,
    /// For `Promote`: how long writes were held.
    pub paused_ms: u64,
    /// For `Create` with `reverse`, and for `Recopy`: the topics that are affected.
    pub topics: Vec<String>,
}

impl MirrorRequest {
    pub fn wrap(&self) -> DescribeClusterRequest {
        let unknown_tagged_fields = vec![json_field(MIRROR_TAG, self)];
        DescribeClusterRequest { unknown_tagged_fields, ..Default::default() }
    }

    /// `None` for an ordinary request. The error does not quote the request, which has secrets.
    pub fn of(request: &DescribeClusterRequest) -> Option<Result<Self, &'static str>> {
        let json = data_of(&request.unknown_tagged_fields, MIRROR_TAG)?;
        Some(match json.len() <= REQUEST_SIZE_MAX {
            true => serde_json::from_slice(json).or(Err(UNKNOWN_REQUEST)),
            false => Err("The request is larger than 768 KiB."),
        })
    }
}

impl MirrorReply {
    pub fn wrap(&self) -> DescribeClusterResponse {
        let unknown_tagged_fields = vec![json_field(MIRROR_TAG, self)];
        DescribeClusterResponse { unknown_tagged_fields, ..Default::default() }
    }

    /// `None` if the broker has refused the request, or knows no mirrors.
    pub fn of(response: &DescribeClusterResponse) -> Option<Self> {
        json_of(&response.unknown_tagged_fields, MIRROR_TAG)
    }
}
