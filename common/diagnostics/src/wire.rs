//! Ottla's addition to DescribeCluster: tagged field 10020 holds a [`HistoryQuery`] in the request
//! and a [`HistoryReport`] in the response, as JSON. Kafka skips the field, and a response has it
//! only if the request had.

use ottla_protocol::additions::{HISTORY_TAG, data_of, json_field, json_of};
use ottla_protocol::messages::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};

use crate::report::{HistoryQuery, HistoryReport};

/// Parsed, a list of names takes up to eight times its size. This is enough for 4,000 topics with
/// the longest names.
const QUERY_SIZE_MAX: usize = 1 << 20;

pub fn request(query: &HistoryQuery) -> DescribeClusterRequest {
    let unknown_tagged_fields = vec![json_field(HISTORY_TAG, query)];
    DescribeClusterRequest { unknown_tagged_fields, ..Default::default() }
}

/// `None` if the request has no valid query.
pub fn query(request: &DescribeClusterRequest) -> Option<HistoryQuery> {
    let json = data_of(&request.unknown_tagged_fields, HISTORY_TAG)?;
    if json.len() <= QUERY_SIZE_MAX { serde_json::from_slice(json).ok() } else { None }
}

pub fn add(response: &mut DescribeClusterResponse, report: &HistoryReport) {
    let fields = &mut response.unknown_tagged_fields;
    // Tagged fields must be in ascending order.
    let place = fields.partition_point(|field| field.tag < HISTORY_TAG);
    fields.insert(place, json_field(HISTORY_TAG, report));
}

/// `None` if the broker keeps no history.
pub fn report(response: &DescribeClusterResponse) -> Option<HistoryReport> {
    json_of(&response.unknown_tagged_fields, HISTORY_TAG)
}

#[cfg(test)]
mod tests {
    use ottla_protocol::additions::tagged_field;

    use super::*;
    use crate::report::IncidentKind;

    #[test]
    fn the_report_of_a_later_version_is_readable() {
        let json = br#"{"uptime_ms":7,"new":1,"incidents":[{"kind":"new","count":2}]}"#;
        let unknown_tagged_fields = vec![tagged_field(HISTORY_TAG, json)];
        let response = DescribeClusterResponse { unknown_tagged_fields, ..Default::default() };
        let report = report(&response).unwrap();
        assert_eq!((report.uptime_ms, report.incidents[0].kind), (7, IncidentKind::Unknown));
    }
}
