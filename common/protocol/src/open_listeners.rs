//! Ottla's addition to each broker in the DescribeCluster response: its listeners that serve anyone
//! without a login. Set by brokers, read by the CLI.
//!
//! It is tagged field 10000: the names, separated by commas. Clients skip tagged fields that they
//! do not know.

use super::additions::{OPEN_LISTENERS_TAG, data_of};
use super::messages::describe_cluster::response::DescribeClusterBroker;
use super::wire::UnknownTaggedField;

/// The tagged fields of a broker with these open listeners.
pub fn fields(names: &[String]) -> impl Iterator<Item = UnknownTaggedField> {
    let field = || UnknownTaggedField { tag: OPEN_LISTENERS_TAG, data: names.join(",").into() };
    (!names.is_empty()).then(field).into_iter()
}

pub fn get(broker: &DescribeClusterBroker) -> Vec<String> {
    let data = data_of(&broker.unknown_tagged_fields, OPEN_LISTENERS_TAG);
    let text = data.map(|data| String::from_utf8_lossy(data)).unwrap_or_default();
    text.split_terminator(',').map(str::to_owned).collect()
}
