//! Ottla's addition to the DescribeCluster response: the age of the broker's metadata while it
//! cannot reach the coordinators. Set by brokers, read by the CLI.
//!
//! It is tagged field 10000: the age in milliseconds, 8 bytes, big-endian. Kafka defines no field
//! with this number, and clients skip tagged fields that they do not know.

use std::time::Duration;

use super::additions::{METADATA_AGE_TAG, array_of, tagged_field};
use super::messages::describe_cluster::DescribeClusterResponse;

/// Sets the age: the time since the broker last renewed its session with the coordinators, or
/// `None` if the metadata is up to date. Replaces all unknown tagged fields of the response, so add
/// other fields afterwards.
pub fn set(response: &mut DescribeClusterResponse, age: Option<Duration>) {
    let field = |age: Duration| {
        let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
        tagged_field(METADATA_AGE_TAG, &age_ms.to_be_bytes())
    };
    response.unknown_tagged_fields = age.into_iter().map(field).collect();
}

/// The age; `None` if the metadata is up to date or the broker does not report it.
pub fn get(response: &DescribeClusterResponse) -> Option<Duration> {
    let age_ms = array_of(&response.unknown_tagged_fields, METADATA_AGE_TAG)?;
    Some(Duration::from_millis(u64::from_be_bytes(age_ms)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_age_survives_a_round_trip() {
        let mut response = DescribeClusterResponse::default();
        for age in [Some(Duration::from_millis(75_001)), None] {
            set(&mut response, age);
            assert_eq!(get(&response), age);
        }
    }
}
