//! Where a transaction's commit or abort marker is sent, and whether it is sent again. No I/O.

use ottla_common::types::{BrokerId, TopicId, TopicPartition};
use ottla_metadata::image::MetadataImage;
use ottla_protocol::error_code::ErrorCode;

/// The delay before the second attempt. It doubles with each further one.
const RETRY_DELAY_MIN_MS: u64 = 20;
const RETRY_DELAY_MAX_MS: u64 = 500;

/// Where the marker for a partition is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Destination {
    Leader(BrokerId),
    /// There is no leader, or its broker is not registered.
    NoLeader,
    /// The topic is deleted or missing. The shard decides whether the marker stays owed.
    Absent,
}

impl Destination {
    pub(crate) fn of(partition: &TopicPartition, topic_id: TopicId, image: &MetadataImage) -> Self {
        let topic = image.topic(&partition.topic).filter(|topic| topic.id == topic_id);
        let Some(found) = topic.and_then(|topic| topic.partition(partition.partition)) else {
            return Self::Absent;
        };
        let live = found.leader.filter(|leader| image.brokers.contains_key(leader));
        live.map_or(Self::NoLeader, Self::Leader)
    }
}

/// What a leader's error code means for the marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MarkerResult {
    Written,
    /// To be repeated, at the leader that the partition has then. There is no limit: a transaction
    /// without its marker holds up all consumers that read committed records.
    Failed,
    /// There is a newer coordinator, or a newer producer. Not repeated.
    Refused,
}

impl MarkerResult {
    pub(crate) fn of(code: ErrorCode) -> Self {
        match code {
            // Brokers that cannot store a marker cannot have stored a transaction either.
            ErrorCode::None
            | ErrorCode::UnsupportedForMessageFormat
            | ErrorCode::UnsupportedVersion => Self::Written,
            ErrorCode::InvalidProducerEpoch | ErrorCode::TransactionCoordinatorFenced => {
                Self::Refused
            }
            _ => Self::Failed,
        }
    }
}

/// The delay after a failed attempt, if `attempts` have failed before it.
pub(crate) fn retry_delay_ms(attempts: u32) -> u64 {
    (RETRY_DELAY_MIN_MS << attempts.min(16)).min(RETRY_DELAY_MAX_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marker_is_done_refused_or_repeated() {
        let expected = [
            (0, MarkerResult::Written),
            (43, MarkerResult::Written),
            (35, MarkerResult::Written),
            (3, MarkerResult::Failed),
            (6, MarkerResult::Failed),
            (19, MarkerResult::Failed),
            (20, MarkerResult::Failed),
            (7, MarkerResult::Failed),
            (56, MarkerResult::Failed),
            (47, MarkerResult::Refused),
            (52, MarkerResult::Refused),
        ];
        for (code, result) in expected {
            assert_eq!(MarkerResult::of(ErrorCode::from_code(code)), result, "error {code}");
        }
    }

    #[test]
    fn a_lost_connection_and_unexpected_errors_are_repeated() {
        for code in [ErrorCode::NetworkException, ErrorCode::UnknownServerError] {
            assert_eq!(MarkerResult::of(code), MarkerResult::Failed);
        }
    }

    #[test]
    fn delays_double_up_to_a_limit() {
        let delays = [0, 1, 2, 3, 4, 5, u32::MAX].map(retry_delay_ms);
        assert_eq!(delays, [20, 40, 80, 160, 320, 500, 500]);
    }
}
