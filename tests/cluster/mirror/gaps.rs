//! The source has lost records to damage, and serves an empty batch in their place.

use std::fs::File;

use ottla_client::producer::ProducerOptions;
use ottla_common::mirror::StopReason;

use super::pair::{Side, TOPIC, pair, pause, resume, send};
use super::stops::{recopy, stop_reason};

/// Of a source with one broker.
fn segment(source: &Side) -> File {
    let path = source.brokers.folder(1).join(format!("0/{TOPIC}-0/00000000000000000000.log"));
    File::options().write(true).open(path).unwrap()
}

/// Restarts the source with only this much of its segment.
async fn restart_with(source: &mut Side, size: u64) {
    source.brokers.stop_broker(1).await.unwrap();
    segment(source).set_len(size).unwrap();
    source.brokers.start_broker(1).await.unwrap();
}

fn size(source: &Side) -> u64 {
    segment(source).metadata().unwrap().len()
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_copy_that_ends_inside_the_gap_keeps_its_records_until_an_operator_decides() {
    let (mut source, mirror) = pair(1, 1).await;
    source.write(0, 0..10).await;
    let kept = size(&source);
    source.write(0, 10..20).await;
    mirror.until_copied(&source, TOPIC).await;
    mirror.change(pause()).await;
    source.write(0, 20..30).await;
    restart_with(&mut source, kept).await;
    mirror.change(resume()).await;
    assert_eq!(stop_reason(&mirror).await, StopReason::Truncated { offset: 10 });
    assert_eq!(mirror.values(0).await, Vec::from_iter(0..20));

    mirror.change(recopy(false)).await;
    mirror.until_copied(&source, TOPIC).await;
    mirror.stop().await;
    source.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_copy_continues_behind_a_gap_in_which_a_leader_epoch_began() {
    let (mut source, mirror) = (Side::start(1).await, Side::start(1).await);
    source.create(TOPIC, 1, &[]).await;
    source.write(0, 0..10).await;
    let kept = size(&source);
    source.write(0, 10..20).await;
    let all = size(&source);
    restart_with(&mut source, all).await;
    source.write(0, 20..30).await;
    restart_with(&mut source, kept).await;
    mirror.link(source.settings()).await;
    mirror.until_copied(&source, TOPIC).await;

    // The mirror asks where its last epoch ends.
    mirror.change(pause()).await;
    let producer = source.producer_with(ProducerOptions::default()).await;
    assert_eq!(send(&producer, 0, 30).await.await.unwrap().offset, 30);
    mirror.change(resume()).await;
    mirror.until_copied(&source, TOPIC).await;
    assert_eq!(mirror.values(0).await, Vec::from_iter((0..10).chain([30])));
    mirror.stop().await;
    source.stop().await;
}
