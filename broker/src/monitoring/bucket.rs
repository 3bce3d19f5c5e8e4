//! The metrics of tiered storage and the backup. A broker without a bucket has none.

use std::sync::atomic::{AtomicU64, Ordering};

use ottla_common::bucket_report::TopicTiers;

use super::GaugeFigure;
use crate::handlers::shared::context::Parts;

pub(super) fn gauges(parts: &Parts) -> Vec<GaugeFigure> {
    let Some(service) = parts.tiering.service() else { return Vec::new() };
    let (report, mut all) = (parts.tiering.report(), TopicTiers::default());
    report.topics.values().for_each(|topic| all.add(*topic));
    let mut gauges = vec![
        (
            "bucket_remote_bytes",
            "Bytes of the led partitions in the bucket",
            all.remote_bytes as f64,
        ),
        ("bucket_upload_lag_bytes", "Bytes of the led partitions that no manifest has yet", {
            all.upload_lag_bytes as f64
        }),
        (
            "bucket_cache_bytes",
            "Memory of downloads from the bucket",
            service.cached_bytes() as f64,
        ),
        (
            "bucket_problems",
            "Kinds of work with the bucket that fail",
            report.problems.len() as f64,
        ),
    ];
    let seconds = |age_ms: Option<u64>| age_ms.map_or(f64::INFINITY, |ms| ms as f64 / 1000.0);
    if report.backs_up {
        let help = "Time since the bucket had all committed records of the led partitions; \
                    infinite if that is not known";
        gauges.push(("bucket_backup_age_seconds", help, seconds(report.backup_age_ms)));
    }
    if report.backs_up && report.is_controller {
        let help = "Time since the bucket had all of the cluster's metadata; infinite if that \
                    is not known";
        gauges.push(("bucket_metadata_age_seconds", help, seconds(report.metadata_age_ms)));
    }
    gauges
}

pub(super) fn counters(parts: &Parts) -> Vec<(&'static str, &'static str, u64)> {
    let Some(service) = parts.tiering.service() else { return Vec::new() };
    let (usage, get) = (&service.bucket.usage, |it: &AtomicU64| it.load(Ordering::Relaxed));
    vec![
        ("bucket_puts", "Objects sent to the bucket", get(&usage.puts)),
        ("bucket_gets", "Reads from the bucket", get(&usage.gets)),
        ("bucket_lists", "Listings of the bucket", get(&usage.lists)),
        ("bucket_deletes", "Deletions in the bucket", get(&usage.deletes)),
        ("bucket_failed_requests", "Requests to the bucket that failed", get(&usage.failures)),
        ("bucket_uploaded_bytes", "Bytes sent to the bucket", get(&usage.uploaded_bytes)),
        ("bucket_downloaded_bytes", "Bytes read from the bucket", get(&usage.downloaded_bytes)),
    ]
}
