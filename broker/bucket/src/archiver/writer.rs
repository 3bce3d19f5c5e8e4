//! Names and writes the objects of one partition.

use std::sync::Arc;

use crate::bucket::Bucket;
use crate::error::BucketError;
use crate::format;
use crate::format::manifest::{Manifest, Page};
use crate::format::piece::PieceBuilder;
use crate::names::{PartitionKey, Rank};
use crate::store::{Call, Listed};

/// The highest rank last.
pub async fn manifest_names(
    bucket: &Bucket,
    key: PartitionKey,
) -> Result<Vec<String>, BucketError> {
    Ok(manifests_among(key, &bucket.list(&key.manifests()).await?))
}

/// The same from a sorted listing of the partition's objects.
pub(crate) fn manifests_among(key: PartitionKey, listed: &[Listed]) -> Vec<String> {
    let prefix = key.manifests();
    let names = listed.iter().filter_map(|object| object.key.strip_prefix(&prefix));
    names.filter(|name| Rank::of(name).is_some()).map(str::to_owned).collect()
}

pub struct ManifestWriter {
    bucket: Arc<Bucket>,
    key: PartitionKey,
    /// Of the last manifest that was begun.
    rank: Rank,
    random: fastrand::Rng,
}

impl ManifestWriter {
    pub fn new(bucket: Arc<Bucket>, key: PartitionKey, seed: u64) -> Self {
        Self { bucket, key, rank: Rank::default(), random: fastrand::Rng::with_seed(seed) }
    }

    pub(crate) fn key(&self) -> PartitionKey {
        self.key
    }

    pub(crate) fn rank(&self) -> Rank {
        self.rank
    }

    pub(crate) fn nonce(&mut self) -> u64 {
        self.random.u64(..)
    }

    pub fn stay_above(&mut self, generation: i32, found: Option<Rank>) {
        let first = Rank { generation, sequence: 0 };
        self.rank = self.rank.max(first).max(found.unwrap_or_default());
    }

    /// Makes a leader's next manifest outrank the `highest` one that it has found.
    pub(crate) async fn succeed<'a>(
        &mut self,
        highest: Rank,
        leader_epoch: i32,
        confirm_leader: impl Fn() -> Call<'a, ()>,
    ) -> Result<(), BucketError> {
        let mut generation = leader_epoch.max(self.rank.generation);
        if highest.generation > generation {
            // A successor's manifests must stay the newest. Without one, epochs have gone back.
            confirm_leader().await?;
            generation = highest.generation.saturating_add(1);
        }
        self.stay_above(generation, Some(highest));
        Ok(())
    }

    pub(crate) fn piece_key(&mut self, base_offset: i64) -> String {
        self.key.object(self.rank.generation, base_offset, self.random.u64(..), "log")
    }

    /// Uploads a piece that continues the manifest.
    pub async fn append(
        &mut self,
        manifest: &mut Manifest,
        piece: PieceBuilder,
        now_ms: i64,
    ) -> Result<(), BucketError> {
        if piece.end_offset() > manifest.end_offset {
            let (object, (summary, content)) =
                (self.piece_key(manifest.end_offset), piece.finish());
            self.bucket.put(&object, content).await?;
            manifest.push(&object, 0, &summary, now_ms);
        }
        Ok(())
    }

    /// Writes the pages that are due, then the manifest. Returns its name.
    pub async fn write(&mut self, manifest: &mut Manifest) -> Result<String, BucketError> {
        while let Some(extents @ [.., last]) = manifest.next_page() {
            let (end_offset, content) = (last.end_offset, format::wrap(&extents));
            let object =
                self.key.object(self.rank.generation, end_offset, self.random.u64(..), "page");
            self.bucket.put(&object, content.into()).await?;
            manifest.pages.push(Page { object, end_offset });
        }
        self.rank.sequence = self.rank.sequence.checked_add(1).ok_or_else(|| {
            BucketError::Refused(format!(
                "an object in {} has the highest sequence number, so no manifest can follow it in \
                 this leader epoch: restart the partition's leader",
                self.key.manifests()
            ))
        })?;
        let name = self.rank.name(self.random.u64(..));
        self.bucket.put(&self.key.manifest(&name), format::wrap(&manifest.stored()).into()).await?;
        Ok(name)
    }
}

#[cfg(test)]
mod tests {
    use ottla_common::types::TopicId;

    use super::*;
    use crate::store::folder::FolderStore;

    #[tokio::test]
    async fn only_a_later_generation_follows_the_highest_sequence() {
        let folder = ottla_testing::folder();
        std::fs::create_dir(folder.path().join("owners")).unwrap();
        let bucket = Bucket::new(Arc::new(FolderStore::new(folder.path().to_owned())), "cluster");
        let key = PartitionKey { topic_id: TopicId::default(), partition: 0 };
        let mut writer = ManifestWriter::new(bucket, key, 0);
        let mut manifest = Manifest::empty(key, 0);
        let found = Some(Rank { generation: 2, sequence: u64::MAX });
        writer.stay_above(2, found);
        assert!(matches!(writer.write(&mut manifest).await, Err(BucketError::Refused(_))));
        writer.stay_above(3, found);
        assert!(Rank::of(&writer.write(&mut manifest).await.unwrap()) > found);
    }
}
