//! Watches where the source's partitions begin and end, as far as fetching does not show it.

use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock::wall_time_ms;
use ottla_common::types::TopicPartition;
use tokio::time::{Instant, sleep};

use super::POLL_INTERVAL;
use crate::mirror::link::{Led, Link};
use crate::mirror::progress::Expiry;
use crate::mirror::source::Source;

/// How often the source is asked again whether records that the copy lacks have expired.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(30);

pub(in crate::mirror) async fn watch(link: Arc<Link>) {
    loop {
        sleep(POLL_INTERVAL).await;
        look(&link, POLL_INTERVAL * 3 / 4).await;
    }
}

/// Reads the source's ends that are older than `age_max`. In an open topic they show the writes of
/// a producer that was forgotten at the source.
pub(in crate::mirror) async fn look(link: &Link, age_max: Duration) {
    let Ok(source) = link.source() else { return };
    let mut led = link.local.led(&link.local.image.load(), &link.name);
    led.retain(|Led { partition, mirror, .. }| {
        let topic = source.topic(&partition.topic_partition().topic);
        topic.is_some_and(|topic| !topic.replaces(mirror.source_topic_id))
    });
    let idle = led.iter().filter(|led| {
        link.progress(&led.partition).source().is_none_or(|seen| seen.seen_at.elapsed() >= age_max)
    });
    let names: Vec<TopicPartition> =
        idle.map(|led| led.partition.topic_partition().clone()).collect();
    let ends = source.ends(&names).await;
    for Led { partition, .. } in &led {
        if let Some(end) = ends.get(partition.topic_partition()) {
            link.progress(partition).saw(None, *end);
            partition.replica().note_source_end(*end);
        }
    }
    led.retain(|led| led.mirror.state.is_copying());
    explain_starts(link, &source, &led).await;
}

/// Each side applies the topic's retention to segments of its own, so the copy may be the first to
/// delete a record that has expired on both. Finds out how much of a later start that explains.
async fn explain_starts(link: &Link, source: &Source, led: &[Led]) {
    let (image, mut asked, mut open) = (link.local.image.load(), Vec::new(), Vec::new());
    for Led { partition, mirror, .. } in led {
        let (progress, start) = (link.progress(partition), partition.log().log_start_offset());
        if progress.source().and_then(|seen| seen.start).is_none_or(|first| first >= start) {
            continue;
        }
        let name = partition.topic_partition();
        let config = link.local.dynamic.topic(&image, &name.topic);
        let retention_ms = config.retention_ms;
        let is_known = progress.expiry().is_some_and(|known| {
            (known.start, known.retention_ms) == (start, retention_ms)
                && (known.before >= start || known.seen_at.elapsed() < EXPIRY_INTERVAL)
        });
        if is_known {
            continue;
        }
        let expiry = Expiry { before: 0, start, retention_ms, seen_at: Instant::now() };
        let is_own = mirror.own_configs.iter().any(|key| key.starts_with("retention."));
        let is_full = u64::try_from(config.retention_bytes)
            .is_ok_and(|limit| partition.log().figures().size_bytes() >= limit);
        if is_own || !config.cleanup_delete || retention_ms < 0 && !is_full {
            progress.note_expiry(expiry);
        } else if is_full {
            progress.note_expiry(Expiry { before: start, ..expiry });
        } else {
            asked.push((name.clone(), wall_time_ms().saturating_sub(retention_ms).max(0)));
            open.push((name, progress, expiry));
        }
    }
    let found = source.offsets_at(&asked).await;
    for (name, progress, expiry) in open {
        if let Some(first) = found.get(name) {
            // Without a record that is young enough, all have expired.
            progress.note_expiry(Expiry { before: first.unwrap_or(expiry.start), ..expiry });
        }
    }
}
