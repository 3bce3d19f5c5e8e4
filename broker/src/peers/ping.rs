//! Finds out whether another broker can be reached, and what its clock shows.
//!
//! This uses DescribeCluster with a tagged field that Kafka does not have: 10004. In the request
//! and in the response, it has the sender's wall time in milliseconds (8 bytes, big-endian) and
//! then padding.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_common::clock::wall_time_ms;
use ottla_common::types::BrokerId;
use ottla_protocol::additions::{PING_TAG, data_of, tagged_field};
use ottla_protocol::messages::describe_cluster::DescribeClusterRequest;
use ottla_protocol::wire::UnknownTaggedField;

use super::{Peers, Slot};

/// More than an Ethernet frame: a link with a wrong MTU passes small packets, but no records.
const PING_BYTES: usize = 2048;

pub(crate) fn ping_field() -> UnknownTaggedField {
    let mut data = wall_time_ms().to_be_bytes().to_vec();
    data.resize(PING_BYTES, 0);
    tagged_field(PING_TAG, &data)
}

impl Peers {
    /// Returns the broker's wall time, unless it is of a version that does not tell it.
    ///
    /// # Errors
    /// Why there was no answer.
    pub(crate) async fn ping(
        &self,
        peer: BrokerId,
        timeout: Duration,
    ) -> Result<Option<i64>, String> {
        let unknown_tagged_fields = vec![ping_field()];
        let request = DescribeClusterRequest { unknown_tagged_fields, ..Default::default() };
        let Ok(answered) = tokio::time::timeout(timeout, self.send(peer, &request)).await else {
            // A new connection may work, and does not wait for TCP's next retransmission.
            self.with_slot(peer, |slot| *slot = Slot::default());
            return Err("it does not answer".to_owned());
        };
        let response = answered.map_err(|error| error.to_string())?;
        self.note_answer(peer);
        let data = data_of(&response.unknown_tagged_fields, PING_TAG);
        Ok(data.and_then(|data| data.first_chunk().copied()).map(i64::from_be_bytes))
    }

    pub(crate) fn note_answer(&self, peer: BrokerId) {
        self.pool.answered.lock().insert(peer);
    }

    /// The brokers that have answered a ping or a fetch since the last call.
    pub(crate) fn take_answered(&self) -> BTreeSet<BrokerId> {
        std::mem::take(&mut *self.pool.answered.lock())
    }
}
