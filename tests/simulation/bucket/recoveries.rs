//! The invariant of recoveries: no acknowledged record that some object still has is given up. To
//! know which those are, it searches the objects for the bytes of each batch.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_bucket::bucket::Bucket;
use ottla_bucket::error::BucketError;
use ottla_bucket::names::{Rank, TailName};
use ottla_bucket::reader::{RemoteRead, RemoteReader};
use ottla_bucket::recovery::assemble;
use ottla_bucket::recovery::salvage::{Elected, Salvaged, salvage};
use ottla_bucket::tails::{self, Promise, Tail};
use ottla_common::cluster_tree::RemoteLog;
use ottla_protocol::record_batch::batches;
use parking_lot::Mutex;

use crate::invariants::{check, text};
use crate::replica::Replica;
use crate::store::MemoryStore;
use crate::world::{KEY, View, World};

/// An object that has the record. What a leader from before the last unclean election has written
/// does not count: it may have arrived after that, and nothing tells it from what was given up.
fn holder<'a>(objects: &'a BTreeMap<String, Bytes>, of: &View, offset: i64) -> Option<&'a String> {
    let batch = &of.log.batches.get(offset as usize)?.bytes;
    let has_batch = |(key, content): &(&String, &Bytes)| {
        let of_piece = Rank::of(key).filter(|_| key.ends_with(".log")).map(|rank| rank.generation);
        let epoch = TailName::of(key).map(|name| name.broker_id).or(of_piece);
        epoch >= Some(of.unclean_epoch) && content.windows(batch.len()).any(|part| part == batch)
    };
    objects.iter().find(has_batch).map(|(key, _)| key)
}

async fn load_tails(bucket: &Bucket) -> Result<Vec<Tail>, BucketError> {
    Ok(tails::load(bucket, tails::list(bucket).await?).await?.0)
}

/// The faults grow rarer with each attempt, since one has many requests.
pub(crate) async fn salvage_until_done(
    world: &World,
    elected: &Elected<'_>,
    uses_tails: bool,
) -> Result<Salvaged, String> {
    let percent = world.faults.lock().percent;
    let all = load_tails(&world.plain).await.map_err(text)?;
    let pieces = tails::by_partition(&all).remove(&KEY).filter(|_| uses_tails).unwrap_or_default();
    for _ in 0..20 {
        match salvage(&world.bucket, elected, pieces.clone(), None).await {
            Err(BucketError::Unavailable(_)) => world.faults.lock().percent /= 2,
            done => {
                world.faults.lock().percent = percent;
                return done.map_err(text);
            }
        }
    }
    Err("the new leader waits for ever".to_owned())
}

/// `log` is that of the leader after an unclean election.
pub(crate) fn are_kept(
    objects: &BTreeMap<String, Bytes>,
    before: &View,
    pointer: &RemoteLog,
    log: &Replica,
) -> Result<(), String> {
    let kept = log.common_end(&before.log).max(pointer.end_offset);
    // An upload that has overtaken one that never arrived continues nothing in the bucket, and no
    // common record shows that it continues this log.
    if (pointer.end_offset..kept).any(|offset| holder(objects, before, offset).is_none()) {
        return Ok(());
    }
    let holder = holder(objects, before, kept);
    check(holder.is_none(), || format!("offset {kept} is given up, although {holder:?} has it"))
}

/// Restores from a copy of the bucket that lacks a third of its objects, or parts of them.
pub(crate) async fn from_partial_copy(world: &World) -> Result<(), String> {
    let view = world.leader.lock().clone();
    if world.pointer().is_none_or(|pointer| pointer.leader_epoch < view.unclean_epoch) {
        return Ok(());
    }
    let mut objects = world.objects.lock().clone();
    // Without the manifests since an unclean election, the copy is one from before it.
    let must_stay = |key: &str| view.unclean_epoch >= 0 && key.contains("/manifests/");
    objects.retain(|key, _| must_stay(key) || fastrand::u8(..3) > 0);
    for (_, content) in objects.iter_mut().filter(|(key, _)| !must_stay(key)) {
        content.truncate(if fastrand::u8(..20) == 0 { 40 } else { usize::MAX });
    }
    let store = MemoryStore { objects: Arc::new(Mutex::new(objects.clone())), faults: None };
    let copy = Bucket::new(Arc::new(store), "c");
    let all = load_tails(&copy).await.map_err(text)?;
    let pieces = tails::by_partition(&all).remove(&KEY).unwrap_or_default();
    let (leader_epoch, end_offset) = (view.leader_epoch, view.log.end());
    let promise = Promise { leader_epoch, round_at_ms: 0, end_offset, behind: None };
    let mut found = assemble(&copy, KEY, &pieces, Some(&promise)).await.map_err(text)?;
    let (start, end) = (found.manifest.start_offset, found.manifest.end_offset);
    found.give_up_lost(&copy).await.map_err(text)?;

    let reader = RemoteReader::new(copy, 1 << 24);
    for offset in start..end_offset.max(end) {
        if offset >= end || found.lost.iter().any(|lost| lost.contains(&offset)) {
            let holder = holder(&objects, &view, offset);
            check(holder.is_none(), || format!("a restore lacks {offset}, which {holder:?} has"))?;
            continue;
        }
        let chunk = reader.read(&found.manifest, RemoteRead::at(offset)).await.map_err(text)?;
        let first = batches(chunk.batches).flatten().next().map(|batch| batch.bytes);
        let own = view.log.batches.get(offset as usize).map(|own| own.bytes.clone());
        check(first == own, || format!("a restore has another record at {offset}"))?;
    }
    Ok(())
}
