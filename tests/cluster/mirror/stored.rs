//! The znodes of mirroring, as each version has stored them, lose nothing when they are read.

use std::collections::BTreeMap;

use ottla_common::cluster_tree::{
    CopiedAccess, MirrorLink, MirroredTopic, OwnedTopics, ProducerIdRange, TreePath,
};
use serde_json::Value;

#[test]
fn released_znodes_can_be_read() {
    let nodes: BTreeMap<String, Value> =
        serde_json::from_str(include_str!("../../released/mirror-znodes.json")).unwrap();
    for (path, value) in nodes {
        let data = serde_json::to_vec(&value).unwrap();
        let encoded = match TreePath::parse(&path) {
            Some(TreePath::ProducerIdRange) => ProducerIdRange::decode(&data).unwrap().encode(),
            Some(TreePath::MirrorLink(_)) => MirrorLink::decode(&data).unwrap().encode(),
            Some(TreePath::MirroredTopic(_)) => MirroredTopic::decode(&data).unwrap().encode(),
            _ if path.ends_with("/owned") => OwnedTopics::decode(&data).unwrap().encode(),
            _ => CopiedAccess::decode(&data).unwrap().encode(),
        };
        assert_eq!(serde_json::from_slice::<Value>(&encoded).unwrap(), value, "{path}");
    }
}
