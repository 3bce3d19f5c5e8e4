//! Keeps a client with the cluster that it has bootstrapped from. An advertised address may lead to
//! another one: behind a forwarded port, `localhost:9092` is whatever runs on the client's machine.
//! So every connection is checked before its first use.

use std::sync::OnceLock;

use ottla_common::kafka_client::{ClientError, Connection};
use ottla_protocol::messages::metadata::MetadataRequest;

/// The cluster ID: the configured one, or else the first that a server reports.
#[derive(Debug, Default)]
pub(super) struct ClusterIdentity(OnceLock<String>);

impl ClusterIdentity {
    pub(super) fn new(id: Option<String>) -> Self {
        Self(id.map(OnceLock::from).unwrap_or_default())
    }

    pub(super) fn id(&self) -> Option<&String> {
        self.0.get()
    }

    /// Fails if a new connection leads to another cluster.
    pub(super) async fn verify(&self, connection: &Connection) -> Result<(), ClientError> {
        if self.id().is_none() {
            return Ok(());
        }
        let request = MetadataRequest { topics: Some(Vec::new()), ..MetadataRequest::default() };
        self.check(connection.address(), connection.send(&request).await?.cluster_id.as_deref())
    }

    /// Compares the ID that the server at `address` has reported.
    pub(super) fn check(&self, address: &str, found: Option<&str>) -> Result<(), ClientError> {
        let Some(found) = found.filter(|found| !found.is_empty()) else {
            return self.id().map_or(Ok(()), |_| Err(without_metadata(address)));
        };
        let expected = self.0.get_or_init(|| found.to_owned());
        if expected == found {
            return Ok(());
        }
        let (address, found, expected) = (address.to_owned(), found.to_owned(), expected.clone());
        Err(ClientError::OtherCluster { address, found, expected })
    }
}

pub(super) fn without_metadata(address: &str) -> ClientError {
    let reason = "it has no metadata yet".to_owned();
    ClientError::Connect { address: address.to_owned(), reason }
}

/// Makes the error about another cluster retriable.
pub(super) fn as_outage(error: ClientError) -> ClientError {
    let ClientError::OtherCluster { address, found, expected } = error else { return error };
    let reason = format!("it belongs to cluster {found:?}, not to {expected:?}");
    ClientError::Connect { address, reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_id_counts_and_a_server_without_one_is_tried_again() {
        let identity = ClusterIdentity::default();
        assert_eq!(identity.check("a:1", None), Ok(()));
        assert_eq!(identity.check("a:1", Some("first")), Ok(()));
        assert_eq!(identity.check("b:1", Some("first")), Ok(()));
        assert!(identity.check("b:1", Some("")).unwrap_err().is_retriable());
        let other = identity.check("b:1", Some("second")).unwrap_err();
        assert!(matches!(other, ClientError::OtherCluster { .. }) && !other.is_retriable());
    }
}
