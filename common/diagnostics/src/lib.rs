//! The recent history that a broker keeps in memory, so that `ottla why` can name the cause of a
//! lag or an outage.
//!
//! [`series`], [`flows`] and [`incidents`] are bounded tables without a clock of their own.
//! [`report`] is what a broker hands out, and [`wire`] carries it in DescribeCluster.

#![deny(clippy::indexing_slicing, clippy::cast_possible_truncation, clippy::cast_sign_loss)]

pub mod flows;
pub mod incidents;
pub mod limits;
pub mod losses;
pub mod lost_records;
pub mod report;
pub mod scrub;
pub mod series;
pub mod wire;

/// The time from `at_ms` to `now_ms`; 0 if the clock has gone back.
pub fn age_ms(at_ms: i64, now_ms: i64) -> u64 {
    u64::try_from(now_ms.saturating_sub(at_ms)).unwrap_or(0)
}

/// Cuts a client's text to the size that the history keeps.
pub fn clipped(text: &str) -> &str {
    let mut ends = (0..=text.len().min(limits::TEXT_SIZE_MAX)).rev();
    ends.find_map(|end| text.get(..end)).unwrap_or_default()
}
