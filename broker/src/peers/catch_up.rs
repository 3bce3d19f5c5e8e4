//! Waits until the metadata images of the other brokers include a change, so that a client sees the
//! change on every broker as soon as its request is answered. The broker that handles a request to
//! change metadata waits here before it responds. This is best effort: a slow or unreachable broker
//! does not fail the request.
//!
//! An image is a broker's copy of the cluster's metadata, as of one zxid of the coordinator.
//!
//! This uses DescribeCluster with a tagged field that Kafka does not have: 10003, 8 bytes,
//! big-endian, the zxid that the broker's image must have reached before it answers. Brokers that
//! do not know the field answer immediately.

use std::time::Duration;

use futures_util::future::join_all;
use ottla_common::types::{BrokerId, Zxid};
use ottla_metadata::image::MetadataImage;
use ottla_protocol::additions::{CATCH_UP_TAG, array_of, tagged_field};
use ottla_protocol::messages::describe_cluster::DescribeClusterRequest;
use tokio::time::{Instant, timeout};
use tracing::debug;

use super::{Peers, Slot};

/// How long to wait for a broker that is behind. Normally its notification from the coordinator is
/// only moments away; a broker that needs longer is suspended or cut off.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// How long to skip a broker that did not answer in time, so that a suspended broker delays one
/// change and not all of them.
const SILENT_PEER_PAUSE: Duration = Duration::from_secs(10);

fn set_zxid(request: &mut DescribeClusterRequest, zxid: Zxid) {
    request.unknown_tagged_fields = vec![tagged_field(CATCH_UP_TAG, &zxid.0.to_be_bytes())];
}

/// The zxid that the image must reach before the request is answered.
pub(crate) fn zxid(request: &DescribeClusterRequest) -> Option<Zxid> {
    array_of(&request.unknown_tagged_fields, CATCH_UP_TAG).map(i64::from_be_bytes).map(Zxid)
}

impl Peers {
    /// Waits until all other live brokers know what this image contains. Skips brokers that cannot
    /// be reached.
    pub(crate) async fn catch_up_with(&self, image: &MetadataImage) {
        let mut request = DescribeClusterRequest::default();
        set_zxid(&mut request, image.zxid);
        let others = image.brokers.keys().filter(|peer| **peer != self.own_id());
        join_all(others.map(|peer| self.wait_for(*peer, &request))).await;
    }

    async fn wait_for(&self, peer: BrokerId, request: &DescribeClusterRequest) {
        if self.with_slot(peer, |slot| slot.skipped_until > Some(Instant::now())) {
            return;
        }
        match timeout(CATCH_UP_TIMEOUT, self.send(peer, request)).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => debug!(%peer, %error, "cannot ask for the broker's image"),
            Err(_) => {
                // Also gives up the connection: later requests would queue behind this one.
                let skipped_until = Some(Instant::now() + SILENT_PEER_PAUSE);
                self.with_slot(peer, |slot| *slot = Slot { skipped_until, ..Slot::default() });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_zxid_is_read_as_it_was_written() {
        let mut request = DescribeClusterRequest::default();
        assert_eq!(zxid(&request), None, "a client's request");
        set_zxid(&mut request, Zxid(77));
        assert_eq!(zxid(&request), Some(Zxid(77)));
        request.unknown_tagged_fields[0].data.truncate(3);
        assert_eq!(zxid(&request), None);
    }
}
