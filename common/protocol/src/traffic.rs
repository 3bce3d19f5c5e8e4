//! Ottla's addition to DescribeCluster: the bytes that a broker has exchanged for each topic and
//! client ID. `ottla top` asks for them.
//!
//! A request asks with the empty tagged field 10001. The response has a [`TrafficReport`] as JSON
//! in the field of the same number. Kafka skips tagged fields that it does not know.

use std::collections::BTreeMap;
use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

use super::additions::{TRAFFIC_TAG, data_of, json_field, json_of, tagged_field};
use super::messages::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};

/// Counters that only grow while their topic or client is active.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Traffic {
    pub produced_bytes: u64,
    pub produced_records: u64,
    pub consumed_bytes: u64,
}

impl Traffic {
    /// What was added since `earlier`. A counter that is smaller has started again from 0.
    pub fn since(self, earlier: Self) -> Self {
        let added = |now: u64, then| now.checked_sub(then).unwrap_or(now);
        Self {
            produced_bytes: added(self.produced_bytes, earlier.produced_bytes),
            produced_records: added(self.produced_records, earlier.produced_records),
            consumed_bytes: added(self.consumed_bytes, earlier.consumed_bytes),
        }
    }
}

impl AddAssign for Traffic {
    fn add_assign(&mut self, more: Self) {
        self.produced_bytes = self.produced_bytes.wrapping_add(more.produced_bytes);
        self.produced_records = self.produced_records.wrapping_add(more.produced_records);
        self.consumed_bytes = self.consumed_bytes.wrapping_add(more.consumed_bytes);
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TrafficReport {
    pub total: Traffic,
    pub topics: BTreeMap<String, Traffic>,
    /// By client ID.
    pub clients: BTreeMap<String, Traffic>,
}

/// A request for the report.
pub fn request() -> DescribeClusterRequest {
    let field = tagged_field(TRAFFIC_TAG, &[]);
    DescribeClusterRequest { unknown_tagged_fields: vec![field], ..Default::default() }
}

pub fn is_requested(request: &DescribeClusterRequest) -> bool {
    data_of(&request.unknown_tagged_fields, TRAFFIC_TAG).is_some()
}

/// Appends the report. Tagged fields must be in ascending order, so call this last.
pub fn add(response: &mut DescribeClusterResponse, report: &TrafficReport) {
    response.unknown_tagged_fields.push(json_field(TRAFFIC_TAG, report));
}

/// `None` if the broker does not report its traffic, or not to this client.
pub fn get(response: &DescribeClusterResponse) -> Option<TrafficReport> {
    json_of(&response.unknown_tagged_fields, TRAFFIC_TAG)
}
