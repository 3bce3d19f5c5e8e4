//! Single cases, mostly bugs that other systems have had, in a world without other faults.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ottla_bucket::archiver::writer::{ManifestWriter, manifest_names};
use ottla_bucket::bucket::Bucket;
use ottla_bucket::format::manifest::Manifest;
use ottla_bucket::format::piece::{Chunk, PieceBuilder};
use ottla_bucket::names::PartitionKey;
use ottla_bucket::reader::{RemoteRead, RemoteReader, load_manifest};
use ottla_bucket::recovery::assemble;
use ottla_protocol::records::{BatchBuilder, BatchOptions};
use tokio::time::{Instant, sleep};

use crate::invariants;
use crate::replica::{Kind, Replica};
use crate::world::{KEY, World};

/// Several times as long as an upload and the delay of deletions.
const SETTLING: Duration = Duration::from_secs(15);
const YEAR_MS: i64 = 365 * 24 * 3600 * 1000;

/// Lets simulated time pass, and checks the invariants meanwhile.
async fn watch(world: &mut World, time: Duration) {
    let end = Instant::now() + time;
    while Instant::now() < end {
        sleep(Duration::from_millis(250)).await;
        world.leader.lock().pointer = world.pointer();
        invariants::always(world).await.unwrap();
    }
}

/// The next leader finds what has arrived late.
async fn assert_at_rest(world: &mut World) {
    world.replace_leader(false, Duration::ZERO);
    watch(world, SETTLING).await;
    invariants::at_rest(world).await.unwrap();
}

/// Holds one request of a leader that uploads, applies retention and deletes, for each of its
/// requests in turn. Its successor gets no new record.
async fn replace_leader_at_each_request(held_for: Duration, frozen_for: Duration) {
    for requests in 0.. {
        println!("held after {requests} requests");
        let mut world = World::calm(1, Some(1500));
        world.write(20);
        watch(&mut world, SETTLING).await;
        let start = world.start;
        world.faults.lock().hold = Some((requests, held_for));
        world.write(20);
        let end = Instant::now() + SETTLING;
        while world.faults.lock().hold.is_some() {
            if Instant::now() > end {
                let has_deleted = world.pointer().unwrap().start_offset > start;
                assert!(requests >= 5 && has_deleted, "the leader has done too little");
                return;
            }
            sleep(Duration::from_millis(1)).await;
        }
        world.replace_leader(false, frozen_for);
        watch(&mut world, SETTLING).await;
        let pointer = world.pointer().unwrap();
        assert_eq!(pointer.end_offset, world.leader.lock().log.end(), "the upload is completed");
        watch(&mut world, frozen_for).await;
        assert_eq!(world.pointer(), Some(pointer), "the deposed leader commits nothing");
        assert_at_rest(&mut world).await;
    }
}

/// KAFKA-15352, Redpanda 8959 and 10099.
#[tokio::test(start_paused = true)]
async fn a_leader_that_is_killed_between_any_two_requests_leaves_no_gap_and_no_object() {
    replace_leader_at_each_request(Duration::from_secs(3600), Duration::ZERO).await;
}

/// AutoMQ 765: the successor has deleted the upload by then, as an orphan.
#[tokio::test(start_paused = true)]
async fn a_frozen_leader_that_wakes_in_any_request_commits_nothing_and_deletes_nothing_needed() {
    replace_leader_at_each_request(SETTLING + Duration::from_secs(5), SETTLING).await;
}

/// KAFKA-15168, KAFKA-16511, KAFKA-16890. Each leader cuts objects of another size.
#[tokio::test(start_paused = true)]
async fn leaders_that_alternate_upload_each_offset_once_and_all_objects_go_in_the_end() {
    let mut world = World::calm(2, None);
    for _ in 0..8 {
        world.write(10);
        watch(&mut world, Duration::from_secs(1)).await;
        world.evict().await;
        world.replace_leader(false, Duration::from_secs(1));
    }
    assert_at_rest(&mut world).await;
    let log = world.leader.lock().log.clone();
    assert_eq!(world.pointer().unwrap().bytes, log.bytes_between(0, log.end()));
    while world.deleted < log.end() {
        world.delete_records();
    }
    assert_at_rest(&mut world).await;
    assert_eq!(world.plain.list(&KEY.prefix()).await.unwrap().len(), 1, "only the manifest stays");
}

/// KAFKA-15479.
#[tokio::test(start_paused = true)]
async fn an_object_with_several_epochs_counts_once() {
    let mut world = World::calm(3, None);
    for _ in 0..12 {
        world.write(1);
        world.replace_leader(false, Duration::ZERO);
    }
    let log = world.leader.lock().log.clone();
    world.retention_bytes = Some(log.bytes_between(0, log.end()));
    assert_at_rest(&mut world).await;
    let name = world.pointer().unwrap().manifest.clone().unwrap();
    let manifest = load_manifest(&world.plain, KEY, &name).await.unwrap();
    assert!(manifest.extents.len() < manifest.epochs.len(), "{manifest:?}");
    assert_eq!((manifest.start_offset, Some(manifest.bytes())), (0, world.retention_bytes));
}

/// KAFKA-15272.
#[tokio::test(start_paused = true)]
async fn the_last_record_of_a_topic_that_falls_silent_is_uploaded() {
    let mut world = World::calm(4, None);
    for _ in 0..2 {
        world.write(1);
        watch(&mut world, SETTLING).await;
        invariants::at_rest(&world).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_newest_manifest_is_the_last_leader_s_whatever_the_clocks_say() {
    let mut world = World::calm(5, None);
    for error_ms in [10 * YEAR_MS, -10 * YEAR_MS, 0] {
        world.clock_error_ms = error_ms;
        world.replace_leader(false, Duration::ZERO);
        world.write(10);
        let end = world.leader.lock().log.end();
        let deadline = Instant::now() + SETTLING;
        while world.pointer().is_none_or(|pointer| pointer.end_offset < end) {
            assert!(Instant::now() < deadline, "nothing is uploaded");
            watch(&mut world, Duration::from_millis(1)).await;
        }
        let newest = manifest_names(&world.plain, KEY).await.unwrap().pop();
        assert_eq!(newest, world.pointer().unwrap().manifest);
    }
    assert_at_rest(&mut world).await;
}

#[tokio::test(start_paused = true)]
async fn the_read_ahead_of_large_batches_leaves_room_for_the_next_reader() {
    let (world, value) = (World::calm(6, None), vec![0; 3 << 20]);
    let (mut piece, mut manifest) = (PieceBuilder::new(0), Manifest::empty(KEY, 0));
    for base_offset in 0..3 {
        let mut batch = BatchBuilder::new(BatchOptions { base_offset, ..Default::default() });
        batch.append(0, None, Some(&value), &[]).unwrap();
        piece.add(Chunk { batches: batch.build().unwrap(), ..Chunk::default() }, 3).unwrap();
    }
    ManifestWriter::new(world.plain.clone(), KEY, 0).append(&mut manifest, piece, 0).await.unwrap();
    let reader = RemoteReader::new(world.plain.clone(), 8 << 20);
    reader.read(&manifest, RemoteRead::at(0)).await.unwrap();
    assert!(reader.cached_bytes() < 4 << 20);
}

/// One object with so many records, each a block.
async fn with_blocks(count: i64) -> (Arc<Bucket>, Manifest) {
    let (bucket, value) = (World::calm(7, None).plain.clone(), vec![0; 1_000_000]);
    // The world's leader would delete what it finds among its own objects.
    let key = PartitionKey { partition: 1, ..KEY };
    let (mut piece, mut manifest) = (PieceBuilder::new(0), Manifest::empty(key, 0));
    for base_offset in 0..count {
        let mut batch = BatchBuilder::new(BatchOptions { base_offset, ..Default::default() });
        batch.append(0, None, Some(&value), &[]).unwrap();
        piece.add(Chunk { batches: batch.build().unwrap(), ..Chunk::default() }, count).unwrap();
    }
    ManifestWriter::new(bucket.clone(), key, 0).append(&mut manifest, piece, 0).await.unwrap();
    (bucket, manifest)
}

#[tokio::test(start_paused = true)]
async fn readers_that_fill_the_cache_download_each_block_once() {
    let (bucket, manifest) = with_blocks(120).await;
    let reader = RemoteReader::new(bucket.clone(), 32 << 20);
    for offset in (0..40).flat_map(|step| [step, 40 + step, 80 + step]) {
        reader.read(&manifest, RemoteRead::at(offset)).await.unwrap();
    }
    let downloaded = bucket.usage.downloaded_bytes.load(Ordering::Relaxed);
    // The first two read ahead into what the next has had.
    assert!(downloaded < 160_000_000, "{downloaded} bytes");
}

#[tokio::test(start_paused = true)]
async fn under_a_rate_limit_little_is_read_ahead() {
    let (bucket, manifest) = with_blocks(24).await;
    bucket.set_rates(0, 1 << 20);
    let reader = RemoteReader::new(bucket, 128 << 20);
    for offset in 0..8 {
        reader.read(&manifest, RemoteRead::at(offset)).await.unwrap();
    }
    assert!(reader.cached_bytes() < 11_000_000, "{} bytes", reader.cached_bytes());
}

#[tokio::test(start_paused = true)]
async fn a_long_read_gets_several_blocks_with_a_request_and_all_that_a_short_object_has() {
    const COUNT: i64 = 48;
    let (bucket, manifest) = with_blocks(COUNT).await;
    let object = &manifest.extents[0].object;
    let whole = bucket.get(object, None).await.unwrap();
    bucket.put(object, whole.slice(..whole.len() - 1)).await.unwrap();
    let (reader, before) =
        (RemoteReader::new(bucket.clone(), 128 << 20), bucket.usage.gets.load(Ordering::Relaxed));
    for offset in 0..COUNT - 1 {
        let chunk = reader.read(&manifest, RemoteRead::at(offset)).await.unwrap();
        assert_eq!(chunk.next_offset, offset + 1);
    }
    assert!(reader.read(&manifest, RemoteRead::at(COUNT - 1)).await.unwrap_err().is_loss());
    let requests = bucket.usage.gets.load(Ordering::Relaxed) - before;
    assert!(requests < 32, "{requests} requests");
}

/// An unclean leader may have aborted a transaction that an earlier upload has as committed.
#[tokio::test(start_paused = true)]
async fn transactions_from_before_an_unclean_election_replace_no_later_object() {
    let open = Kind::InTransaction(7);
    for (kind, unclean_epoch, is_lost) in
        [(open, 1, true), (open, -1, false), (Kind::Plain, 1, false)]
    {
        let (bucket, key) =
            (World::calm(8, None).plain.clone(), PartitionKey { partition: 1, ..KEY });
        let mut log = Replica::default();
        let mut manifest = Manifest { unclean_epoch, ..Manifest::empty(key, 0) };
        (0..4).for_each(|_| log.append(0, kind));
        let mut writer = ManifestWriter::new(bucket.clone(), key, 0);
        for generation in [0, 1] {
            writer.stay_above(generation, None);
            manifest.truncate(0);
            let mut piece = PieceBuilder::new(0);
            piece.add(log.read(0, 4), 4).unwrap();
            writer.append(&mut manifest, piece, 0).await.unwrap();
        }
        writer.write(&mut manifest).await.unwrap();
        bucket.delete_all(std::slice::from_ref(&manifest.extents[0].object)).await.unwrap();
        let lost = assemble(&bucket, key, &[], None).await.unwrap().lost;
        assert_eq!(lost.first(), is_lost.then_some(&(0..4)), "{kind:?}, {unclean_epoch}");
    }
}

/// An unclean leader may have aborted a transaction that the first piece has as committed.
#[tokio::test(start_paused = true)]
async fn what_a_piece_has_behind_its_extent_replaces_no_missing_object() {
    let (bucket, key) = (World::calm(8, None).plain.clone(), PartitionKey { partition: 1, ..KEY });
    let (mut log, mut manifest) = (Replica::default(), Manifest::empty(key, 0));
    (0..6).for_each(|_| log.append(0, Kind::Plain));
    let mut writer = ManifestWriter::new(bucket.clone(), key, 0);
    for from in [0, 3] {
        manifest.truncate(from);
        let mut piece = PieceBuilder::new(from);
        piece.add(log.read(from, 6), 6).unwrap();
        writer.append(&mut manifest, piece, 0).await.unwrap();
    }
    writer.write(&mut manifest).await.unwrap();
    bucket.delete_all(std::slice::from_ref(&manifest.extents[1].object)).await.unwrap();
    let lost = assemble(&bucket, key, &[], None).await.unwrap().lost;
    assert_eq!((lost.len(), lost.first()), (1, Some(&(3..6))));
}
