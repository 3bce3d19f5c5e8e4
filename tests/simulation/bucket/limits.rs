//! Work that grows, against a store that throttles, lists slowly or lies behind a slow line.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use ottla_bucket::archiver::writer::ManifestWriter;
use ottla_bucket::bucket::try_each;
use ottla_bucket::format::manifest::Manifest;
use ottla_bucket::format::piece::PieceBuilder;
use ottla_bucket::names::PartitionKey;
use ottla_bucket::recovery::assemble;
use ottla_bucket::verify::verify;
use tokio::time::sleep;

use crate::replica::{Kind, Replica};
use crate::store::Limits;
use crate::world::{KEY, World};

/// The world's leader would delete what it finds among its own objects.
const OTHER: PartitionKey = PartitionKey { partition: 1, ..KEY };

/// Uploads an object for each of so many records, and their manifest.
async fn upload(writer: &mut ManifestWriter, count: i64, cleaned: i64) -> Manifest {
    let mut log = Replica::default();
    let empty = Manifest::empty(OTHER, 0);
    let mut manifest = Manifest { cleaned_offset: cleaned, rewritten_at_ms: cleaned, ..empty };
    for offset in 0..count {
        log.append(0, Kind::Plain);
        let mut piece = PieceBuilder::new(offset);
        piece.add(log.read(offset, offset + 1), offset + 1).unwrap();
        writer.append(&mut manifest, piece, 0).await.unwrap();
    }
    writer.write(&mut manifest).await.unwrap();
    manifest
}

fn with_limits(limits: Limits) -> (World, ManifestWriter) {
    let world = World::calm(8, None);
    world.faults.lock().limits = limits;
    let writer = ManifestWriter::new(world.plain.clone(), OTHER, 0);
    (world, writer)
}

#[tokio::test(start_paused = true)]
async fn a_check_and_a_purge_take_as_long_as_a_throttled_store_needs() {
    let (requests_per_second, page_objects) = (Some(2), Some(2));
    let (world, mut writer) =
        with_limits(Limits { requests_per_second, page_objects, ..Limits::default() });
    upload(&mut writer, 300, 0).await;
    let found = verify(&world.bucket, &[], true, None).await.unwrap();
    assert_eq!((found.pieces, found.problems.len()), (300, 0));
    assert_eq!(world.bucket.delete_below(&OTHER.prefix()).await, Ok(302));
    assert_eq!(world.plain.list(&OTHER.prefix()).await.unwrap(), []);
}

#[tokio::test(start_paused = true)]
async fn fewer_requests_are_sent_to_a_store_that_throttles() {
    let (world, _) = with_limits(Limits { requests_per_second: Some(50), ..Limits::default() });
    let keys: Vec<String> = (0..3000).map(|number| number.to_string()).collect();
    world.bucket.delete_all(&keys).await.unwrap();
    let setbacks = world.faults.lock().limits.setbacks;
    assert!((1..1000).contains(&setbacks), "{setbacks} requests were throttled");
}

#[tokio::test(start_paused = true)]
async fn uploads_that_starve_each_other_on_a_slow_line_take_turns() {
    let (world, _) = with_limits(Limits { bytes_per_second: Some(10_000), ..Limits::default() });
    let keys: Vec<String> = (0..16).map(|number| number.to_string()).collect();
    let content = Bytes::from(vec![0; 1 << 20]);
    let uploads = keys.iter().map(|key| Box::pin(world.bucket.put(key, content.clone())) as _);
    try_each(uploads.collect()).await.unwrap();
    assert!(world.faults.lock().limits.setbacks > 0);
}

#[tokio::test(start_paused = true)]
async fn a_check_follows_records_that_move_to_other_objects() {
    let (world, mut writer) = with_limits(Limits::default());
    let first = upload(&mut writer, 100, 0).await;
    let moving = async {
        while world.bucket.usage.gets.load(Ordering::Relaxed) < 20 {
            sleep(Duration::from_millis(10)).await;
        }
        upload(&mut writer, 100, 0).await;
        world.plain.delete_all(&Vec::from_iter(first.objects().map(str::to_owned))).await.unwrap();
    };
    let found = tokio::join!(verify(&world.bucket, &[], true, None), moving).0.unwrap();
    assert_eq!((found.pieces, found.problems), (100, Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn a_missing_page_costs_no_record() {
    let (world, mut writer) = with_limits(Limits::default());
    let manifest = upload(&mut writer, 300, 0).await;
    world.plain.delete(&manifest.pages[0].object).await.unwrap();
    let found = assemble(&world.plain, OTHER, &[], None).await.unwrap();
    assert!(found.is_whole() && found.manifest.pages.is_empty());
    assert_eq!(found.manifest.extents, manifest.extents);
}

#[tokio::test(start_paused = true)]
async fn the_search_for_a_lost_record_looks_at_many_expired_objects_at_once() {
    let (world, mut writer) = with_limits(Limits::default());
    let mut manifest = upload(&mut writer, 200, 0).await;
    manifest.advance_start(199);
    writer.write(&mut manifest).await.unwrap();
    world.plain.delete(&manifest.extents[0].object).await.unwrap();
    let lost = assemble(&world.bucket, OTHER, &[], None).await.unwrap().lost;
    assert_eq!((lost.len(), lost.first()), (1, Some(&(199..200))));
    let at_once = world.faults.lock().limits.in_flight_max;
    assert!(at_once >= 16, "only {at_once} requests at once");
}

#[tokio::test(start_paused = true)]
async fn a_long_search_takes_the_nearest_copy_for_each_offset() {
    let (world, mut writer) = with_limits(Limits::default());
    let mut log = Replica::default();
    (0..30).for_each(|_| log.append(0, Kind::Plain));
    let mut upload = async |from, to| {
        let (mut manifest, mut piece) = (Manifest::empty(OTHER, from), PieceBuilder::new(from));
        piece.add(log.read(from, to), to).unwrap();
        writer.append(&mut manifest, piece, 0).await.unwrap();
        manifest
    };
    for from in 2..14 {
        upload(from, from + 1).await;
    }
    upload(0, 30).await;
    let nearest = [upload(1, 20).await, upload(20, 30).await];
    let mut manifest = upload(15, 30).await;
    writer.write(&mut manifest).await.unwrap();
    world.plain.delete(&manifest.extents[0].object).await.unwrap();
    let found = assemble(&world.plain, OTHER, &[], None).await.unwrap().manifest;
    let objects = Vec::from_iter(found.objects());
    assert_eq!(objects, Vec::from_iter(nearest.iter().flat_map(Manifest::objects)));
}

#[tokio::test(start_paused = true)]
async fn two_uploads_of_a_compacted_log_are_not_mixed() {
    let (world, mut writer) = with_limits(Limits::default());
    let older = upload(&mut writer, 10, 0).await;
    let newer = upload(&mut writer, 10, 8).await;
    world.plain.delete(&newer.extents[3].object).await.unwrap();
    let found = assemble(&world.plain, OTHER, &[], None).await.unwrap();
    assert!(found.is_whole());
    assert_eq!(found.manifest.extents, older.extents);
}
