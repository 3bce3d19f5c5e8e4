//! Finds the offsets that a search has to cover in each partition.

use std::collections::BTreeMap;
use std::ops::Range;

use futures_util::future::join_all;
use ottla_common::kafka_client::ClientError;
use ottla_common::types::TopicPartition;

use super::{Order, SearchOptions};
use ottla_client::cluster::{Cluster, EARLIEST_TIMESTAMP, Isolation, LATEST_TIMESTAMP};

/// A page of hits waits for a scan of up to this many newer offsets of a partition.
const SCANNED_ANYWAY_MAX: i64 = 50_000;

pub(super) struct Located {
    /// Those that exist or will exist, within the filter's times.
    pub offsets: Range<i64>,
    pub end: i64,
    /// Beyond `end` if an open transaction ends the partition early.
    pub high_watermark: i64,
}

pub(super) async fn locate(
    cluster: &Cluster,
    options: &SearchOptions,
    partitions: &[i32],
) -> BTreeMap<i32, Result<Located, ClientError>> {
    // Timestamps need not rise with offsets, so a late record may stand anywhere. But a page of the
    // newest hits cannot wait for a scan of all newer records, and a live search needs an end.
    let is_page = options.order == Order::NewestFirst && options.limit.is_some();
    let until = options.filter.until().filter(|_| is_page || options.order == Order::Live);
    let since = options.filter.since();
    let ask_as = |timestamp: i64, isolation: Isolation| async move {
        let named = |partition: &i32| TopicPartition::new(options.topic.as_str(), *partition);
        let wanted: Vec<_> = partitions.iter().map(|it| (named(it), timestamp)).collect();
        let listed = cluster.list_offsets(&wanted, isolation).await;
        let offsets = listed.into_iter().map(|(name, it)| (name.partition, it.map(|it| it.offset)));
        offsets.collect::<BTreeMap<_, _>>()
    };
    let ask = |timestamp: i64| ask_as(timestamp, options.isolation);
    // Before the end, so that records which arrive in between do not count as held back.
    let mut high_watermarks = match (options.isolation, options.order) {
        (Isolation::ReadCommitted, Order::OldestFirst) => {
            ask_as(LATEST_TIMESTAMP, Isolation::ReadUncommitted).await
        }
        _ => BTreeMap::new(),
    };
    // The end is asked for first: what is appended after that is not searched, whatever its time.
    let ends = ask(LATEST_TIMESTAMP).await;
    let timestamps = [Some(since.unwrap_or(EARLIEST_TIMESTAMP)), until];
    let bounds = join_all(timestamps.into_iter().flatten().map(ask)).await;
    let located = ends.into_iter().map(|(partition, end)| {
        let bound = |index: usize| {
            bounds
                .get(index)
                .and_then(|offsets| offsets.get(&partition))
                .cloned()
                .unwrap_or(Ok(None))
        };
        let located = end.and_then(|end| {
            let end = end.unwrap_or(0);
            let high_watermark = high_watermarks.remove(&partition).transpose()?.flatten();
            let beyond = bound(1)?.unwrap_or(i64::MAX);
            let ends_early = is_page && end.saturating_sub(beyond) > SCANNED_ANYWAY_MAX;
            let offsets =
                bound(0)?.unwrap_or(end)..if ends_early { beyond } else { beyond.max(end) };
            Ok(Located { offsets, end, high_watermark: high_watermark.unwrap_or(end) })
        });
        (partition, located)
    });
    located.collect()
}
