//! The pipeline between a leader and a follower, with which a commit takes one round trip.
//!
//! The follower keeps several fetches at the leader, as [`credits`]. The leader answers the oldest
//! when it has records and its [`window`] is open. It continues each partition from what it has
//! sent, without waiting for the follower's position. Each response names the offset that it
//! continues, so a [`stream`] that has lost a response breaks instead of leaving a gap.
//!
//! With a broker that does not know the pipeline, the depth is 1 and there are no streams.

pub mod credits;
pub mod stream;
pub mod window;

use std::time::Duration;

/// The most fetches that a leader holds for one connection.
pub(crate) const DEPTH_MAX: usize = 16;

/// The round trip from which a follower is distant. A busy machine alone adds a few milliseconds,
/// and on a shorter link, a timer would delay records more than the wait for a credit does.
pub(crate) const DISTANT_FROM_MS: u64 = 4;

/// A response with this many bytes of records costs far more than its messages do, so neither side
/// waits to save one.
const LARGE_RESPONSE_BYTES: usize = 128 * 1024;

/// Adapts a limit on the bytes under way, after some of them took a time to be confirmed. Over one
/// round trip it approaches what passes in the `allowed` time, and at most doubles.
pub(crate) fn adapted(limit: usize, bytes: usize, took: Duration, allowed: Duration) -> usize {
    let earned = bytes as u128 * allowed.as_micros() / took.as_micros().max(1);
    let earned = usize::try_from(earned).unwrap_or(usize::MAX).min(bytes.saturating_mul(2));
    limit.saturating_add(earned).saturating_sub(bytes)
}
