//! Notes in the tree which records clients delete during the hold after an adoption, so that
//! `ottla adopt confirm` does not report them as lost. Called by DeleteRecords.

use std::time::Duration;

use futures_util::future::join_all;
use ottla_common::cluster_tree::{AdoptionPhase, RequestedStart};
use ottla_common::coordination::client::CoordinationClientError;
use ottla_common::coordination::protocol::{CoordinationError, CreateMode};
use ottla_common::types::TopicPartition;
use tracing::warn;

use super::ClusterAdmin;

/// Records can be deleted while the coordinators are away.
const NOTE_TIMEOUT: Duration = Duration::from_secs(5);

impl ClusterAdmin {
    pub(crate) fn is_adoption_held(&self) -> bool {
        self.image.load().flaws.concern(AdoptionPhase::PATH)
    }

    /// Must come before the deletion, so that a comparison never sees one without its note.
    pub(crate) async fn note_requested_starts(&self, starts: &[(TopicPartition, i64)]) {
        let noting = async {
            self.client.ensure(RequestedStart::PARENT).await?;
            let notes = starts.iter().map(|(name, offset)| self.note_start(name, *offset));
            join_all(notes.collect::<Vec<_>>()).await.into_iter().collect::<Result<(), _>>()
        };
        if !matches!(tokio::time::timeout(NOTE_TIMEOUT, noting).await, Ok(Ok(()))) {
            warn!(
                "cannot note a deletion of records with the coordinators; \"ottla adopt confirm\" \
                 may report them as missing"
            );
        }
    }

    /// The note never goes back.
    async fn note_start(
        &self,
        name: &TopicPartition,
        offset: i64,
    ) -> Result<(), CoordinationClientError> {
        use CoordinationError::{BadVersion, NodeExists};
        let path = RequestedStart::path(&name.topic, name.partition);
        let covers = |data: &[u8]| RequestedStart::decode(data).is_ok_and(|it| it.offset >= offset);
        loop {
            let value = RequestedStart { offset }.encode();
            let written = match self.client.get(&path).await? {
                Some((data, _)) if covers(&data) => return Ok(()),
                Some((_, stat)) => {
                    self.client.set(&path, value, Some(stat.version)).await.map(drop)
                }
                None => self.client.create(&path, value, CreateMode::Persistent).await.map(drop),
            };
            let refusal = written.as_ref().err().and_then(CoordinationClientError::refusal);
            if !matches!(refusal, Some(BadVersion { .. } | NodeExists { .. })) {
                return written;
            }
        }
    }
}
