//! What must hold after every step, and at the end.

use std::collections::BTreeSet;

use ottla_bucket::archiver::writer::manifest_names;
use ottla_bucket::error::BucketError;
use ottla_bucket::format::manifest::Manifest;
use ottla_bucket::reader::{RemoteRead, RemoteReader, load_manifest};
use ottla_bucket::{recovery, tails};
use ottla_protocol::aborted::AbortedFilter;
use ottla_protocol::record_batch::batches;

use crate::replica::{Kind, Replica};
use crate::world::{KEY, World};

pub(crate) fn check(is_true: bool, otherwise: impl FnOnce() -> String) -> Result<(), String> {
    if is_true { Ok(()) } else { Err(otherwise()) }
}

pub(crate) fn text(error: BucketError) -> String {
    error.to_string()
}

pub(crate) async fn always(world: &mut World) -> Result<(), String> {
    let (view, pointer) = (world.leader.lock().clone(), world.pointer());
    // Nothing here waits, so no archiver runs in between.
    let listed = world.plain.list(&KEY.prefix()).await.map_err(text)?;
    let existing: BTreeSet<&str> = listed.iter().map(|object| object.key.as_str()).collect();
    let newest = manifest_names(&world.plain, KEY).await.map_err(text)?.pop();
    let mut last = None;
    for name in newest.iter().chain(pointer.iter().flat_map(|pointer| &pointer.manifest)) {
        let manifest = load_manifest(&world.plain, KEY, name).await.map_err(text)?;
        let missing = manifest.objects().find(|object| !existing.contains(object));
        check(missing.is_none(), || format!("manifest {name} names {missing:?}, which is gone"))?;
        last = Some(manifest);
    }
    let (Some(pointer), Some(mut manifest)) = (pointer, last) else { return Ok(()) };
    let start = pointer.start_offset;
    check(start >= world.start, || format!("the start fell from {} to {start}", world.start))?;
    world.start = start;
    let (end, local) = (manifest.end_offset, view.log.start);
    check(end >= local, || format!("no tier has the offsets from {end} to {local}"))?;
    let kept = view.log.bytes_between(start, view.log.end());
    let is_explained = start <= world.deleted
        || world.retention_bytes.is_some_and(|limit| kept >= limit || view.unclean_epoch >= 0);
    check(is_explained, || format!("records before {start} are gone, with {kept} bytes left"))?;
    if pointer.leader_epoch < view.unclean_epoch && !pointer.has_records() {
        // An unclean leader does not give up its log for deleted records, which no client reads.
        manifest.advance_start(start);
    }
    match compare(world, &manifest, &view.log).await {
        // The reader's downloads let the archivers run.
        Err(_) if world.pointer() != Some(pointer) => Ok(()),
        compared => compared,
    }
}

/// The bucket has the log's batches, and hides exactly the aborted ones from `read_committed`.
async fn compare(world: &World, manifest: &Manifest, log: &Replica) -> Result<(), String> {
    let (reader, transactions) =
        (RemoteReader::new(world.plain.clone(), 1 << 24), log.transactions());
    let mut offset = manifest.start_offset;
    while offset < manifest.end_offset {
        // Short reads begin in the middle of transactions.
        let read = RemoteRead { end_offset: offset + 4, ..RemoteRead::at(offset) };
        let chunk = reader.read(manifest, read).await.map_err(text)?;
        check(chunk.next_offset > offset, || format!("a read at {offset} finds nothing"))?;
        let mut aborted = AbortedFilter::new(chunk.aborted);
        for batch in batches(chunk.batches).map(Result::unwrap) {
            let own = log.batches.get(offset as usize).filter(|own| own.bytes == batch.bytes);
            let own = own.ok_or_else(|| format!("the bucket has another record at {offset}"))?;
            let is_hidden = aborted.hides(&batch.header);
            if let Kind::InTransaction(id) = own.kind {
                let of = transactions
                    .iter()
                    .rfind(|it| it.producer_id == id && it.first_offset <= offset);
                let outcome = of.and_then(|it| it.end).map(|(_, is_aborted)| is_aborted);
                check(outcome == Some(is_hidden), || {
                    format!("offset {offset} is hidden: {is_hidden}, but aborted: {outcome:?}")
                })?;
            }
            offset += 1;
        }
    }
    Ok(())
}

/// Without faults, everything is uploaded, and nothing else stays.
pub(crate) async fn at_rest(world: &World) -> Result<(), String> {
    let failure = world.leader.lock().failure.clone();
    failure.map_or(Ok(()), |failure| Err(format!("the leader keeps failing: {failure}")))?;
    let (pointer, end) =
        (world.pointer().ok_or("there is no pointer")?, world.leader.lock().log.end());
    check(pointer.end_offset == end, || {
        format!("uploads ended at {} of {end}", pointer.end_offset)
    })?;
    let name = pointer.manifest.clone().ok_or("there is no manifest")?;
    let manifest = load_manifest(&world.plain, KEY, &name).await.map_err(text)?;
    let listed = world.plain.list(&KEY.prefix()).await.map_err(text)?;
    // Salvaged pieces share an object.
    let needed = manifest.objects().collect::<BTreeSet<_>>().len() + 1;
    check(listed.len() == needed, || format!("{} objects are left for {needed}", listed.len()))
}

/// A restore finds all committed records, whatever older tails are around.
pub(crate) async fn restorable(world: &World) -> Result<(), String> {
    let (bucket, log) = (&world.plain, world.leader.lock().log.clone());
    let (all, _) =
        tails::load(bucket, tails::list(bucket).await.map_err(text)?).await.map_err(text)?;
    let pieces = tails::by_partition(&all).remove(&KEY).unwrap_or_default();
    let manifest = recovery::assemble(bucket, KEY, &pieces, None).await.map_err(text)?.manifest;
    let end = manifest.end_offset;
    check(end == log.end(), || format!("a restore ends at {end} of {}", log.end()))?;
    compare(world, &manifest, &log).await
}
