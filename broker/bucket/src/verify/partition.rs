//! Checks the objects of one partition, whose leader may be replacing them meanwhile.

use std::ops::Range;

use ottla_common::cluster_tree::RemoteLog;

use crate::archiver::writer::{manifest_names, manifests_among};
use crate::bucket::{Bucket, try_each};
use crate::error::BucketError;
use crate::format::manifest::{Extent, Manifest};
use crate::format::tail::TailEntry;
use crate::names::PartitionKey;
use crate::reader::{check_size, load_block, load_index, load_manifest};
use crate::store::{Call, Listed};
use crate::tails::{self, Promise, Tail};

pub(super) struct PartitionCheck<'a> {
    pub bucket: &'a Bucket,
    pub key: PartitionKey,
    /// The partition's objects, sorted.
    pub listed: Vec<Listed>,
    pub pieces: &'a [(&'a Tail, &'a TailEntry)],
    pub pointer: Option<&'a RemoteLog>,
    pub promise: Option<Promise>,
    pub reads_all: bool,
}

#[derive(Default)]
pub(super) struct Checked {
    pub pieces: usize,
    pub bytes: u64,
    pub problems: Vec<String>,
}

/// The newest readable manifest, continued by the tails.
struct Current {
    /// The newest of all, readable or not.
    newest: Option<String>,
    manifest: Manifest,
    problems: Vec<String>,
}

impl PartitionCheck<'_> {
    pub(super) async fn run(self) -> Result<Checked, BucketError> {
        let mut current = self.load(manifests_among(self.key, &self.listed)).await?;
        if !current.problems.is_empty() {
            self.refresh(&mut current).await?;
        }
        let mut checked = Checked::default();
        // Consecutive ones are joined, with the first cause.
        let mut losses: Vec<(Range<i64>, BucketError)> = Vec::new();
        let mut offset = current.manifest.start_offset;
        // What is written during the check is left out, or it might never end.
        let end = current.manifest.end_offset;
        while offset < end
            && let Some(extent) = current.manifest.extents_from(offset).first().cloned()
        {
            match self.check(&extent).await {
                Err(error) if error.is_loss() => {
                    self.refresh(&mut current).await?;
                    if current.manifest.extents_from(offset).first() != Some(&extent) {
                        continue;
                    }
                    match losses.last_mut() {
                        Some((lost, _)) if lost.end == offset => lost.end = extent.end_offset,
                        _ => losses.push((extent.base_offset..extent.end_offset, error)),
                    }
                }
                result => result?,
            }
            checked.pieces += 1;
            checked.bytes += extent.bytes;
            offset = extent.end_offset;
        }
        checked.problems = current.problems;
        for (lost, error) in losses {
            checked.problems.push(format!("offsets {} to {}: {error}", lost.start, lost.end - 1));
        }
        Ok(checked)
    }

    /// An object is deleted only after a manifest without it, so that one says where to look.
    async fn refresh(&self, current: &mut Current) -> Result<(), BucketError> {
        let names = manifest_names(self.bucket, self.key).await?;
        if names.last() != current.newest.as_ref() {
            *current = self.load(names).await?;
        }
        Ok(())
    }

    async fn load(&self, mut names: Vec<String>) -> Result<Current, BucketError> {
        let mut manifest = Manifest::empty(self.key, 0);
        let mut problems = Vec::new();
        for name in names.iter().rev() {
            match load_manifest(self.bucket, self.key, name).await {
                Err(error) if error.is_loss() => problems.push(error.to_string()),
                found => {
                    manifest = found?;
                    break;
                }
            }
        }
        if names.is_empty() && self.pointer.is_some_and(|pointer| pointer.manifest.is_some()) {
            problems.push("the bucket has no manifest".to_owned());
        }
        let in_tails = tails::extend(&mut manifest, self.pieces);
        let pointed = self.pointer.filter(|pointer| {
            pointer.has_records() && pointer.leader_epoch >= manifest.unclean_epoch
        });
        let promised = self.promise.map_or(0, |promise| promise.due_end(&manifest));
        let end = manifest.end_offset;
        if in_tails.max(promised).max(pointed.map_or(0, |pointer| pointer.end_offset)) > end {
            problems.push(format!("no manifest or tail has the offsets from {end} on"));
        }
        Ok(Current { newest: names.pop(), manifest, problems })
    }

    async fn check(&self, extent: &Extent) -> Result<(), BucketError> {
        if tails::size_of(self.pieces, &self.listed, &extent.object) < Some(extent.end_position()) {
            // It may be newer than the listing.
            check_size(self.bucket, extent).await?;
        }
        if self.reads_all {
            let mut jobs: Vec<Call<'_, ()>> = Vec::new();
            for block in load_index(self.bucket, extent).await?.blocks {
                let loading = load_block(self.bucket, extent, block);
                jobs.push(Box::pin(async move { loading.await.map(drop) }));
            }
            try_each(jobs).await?;
        }
        Ok(())
    }
}
