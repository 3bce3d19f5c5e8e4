//! The bucket, on the page of the brokers: the backup's age, and both tiers of each topic.

use std::cmp::Reverse;

use maud::{Html, html};
use ottla_operations::bucket::{BucketStatus, Storage};

use crate::text;
use crate::ui::listing::{digits, table, words};
use crate::ui::{self, Tone};

/// The largest ones are shown.
const TOPICS_MAX: usize = 50;

pub(super) fn section(status: &BucketStatus) -> Html {
    let Some(url) = &status.url else { return html! {} };
    let mut topics: Vec<_> = status.topics.iter().collect();
    topics.sort_by_key(|(_, tiers)| Reverse(tiers.remote_bytes.max(tiers.local_bytes)));
    let size = |bytes: u64| ui::size(i64::try_from(bytes).ok());
    let rows = html! {
        @for (name, tiers) in topics.iter().take(TOPICS_MAX) {
            tr {
                td.data { (ui::name(name)) }
                td {
                    @match status.storage(tiers) {
                        Storage::Tiered => "Tiered",
                        Storage::Downloading => "Downloading",
                        Storage::Local => "On the disks",
                        Storage::Unknown => "Unknown",
                    }
                }
                td.num { (size(tiers.local_bytes)) }
                td.num { (size(tiers.remote_bytes)) }
                td.num { (size(tiers.upload_lag_bytes)) }
            }
        }
    };
    let columns =
        [words("Topic"), words("Storage"), digits("Local"), digits("Bucket"), digits("To upload")];
    let backup = match status.backup_age_ms.and_then(|age_ms| i64::try_from(age_ms).ok()) {
        _ if !status.backs_up => ui::status(Tone::Neutral, "No backup"),
        Some(age_ms) => html! { "Last complete backup: " (text::duration(age_ms)) " ago" },
        None => ui::status(Tone::Warning, "No complete backup is known"),
    };
    let body = html! {
        @for problem in &status.problems { (ui::note(Tone::Warning, &text::sentence(problem))) }
        @if !status.silent_brokers.is_empty() {
            (ui::note(Tone::Warning, "The partitions of brokers that did not answer are left out."))
        }
        @if status.leaderless_partitions > 0 {
            (ui::note(Tone::Warning, "Partitions without a leader are left out."))
        }
        (table("Topics in the bucket", &columns, rows))
        @if topics.len() > TOPICS_MAX { (ui::command("ottla bucket status")) }
    };
    ui::section("Bucket", html! { (ui::name(url)) " · " (backup) }, body)
}
