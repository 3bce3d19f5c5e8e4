//! What to read and when to stop, for `ottla consume` and for Kafka's tools.

use std::time::Duration;

use ottla_client::cluster::Isolation;
use ottla_client::consumer::Position;
use regex::Regex;

use crate::flag_values::time;
use crate::output::misuse;

#[derive(Clone, Debug)]
pub(crate) enum Topics {
    Named(Vec<String>),
    /// Internal topics do not match.
    Matching(Regex),
}

impl Topics {
    /// The topics whose whole name matches.
    pub(crate) fn matching(pattern: &str) -> anyhow::Result<Self> {
        let invalid = |error| misuse(format!("{pattern:?} is not a regular expression: {error}"));
        Regex::new(&format!("^(?:{pattern})$")).map(Self::Matching).map_err(invalid)
    }
}

/// Where to start in each partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    At(Position),
    /// This many records before the end.
    Last(i64),
    /// Only at a committed offset (`auto.offset.reset=none`).
    Committed,
}

impl Start {
    /// All records of a partition that appears later are new.
    pub(super) fn for_new_partition(self) -> Self {
        match self {
            Self::At(Position::Latest) | Self::Last(_) => Self::At(Position::Earliest),
            start => start,
        }
    }
}

impl std::str::FromStr for Start {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match (text, text.parse::<i64>()) {
            ("earliest" | "beginning" | "start", _) => Ok(Self::At(Position::Earliest)),
            ("latest" | "end", _) => Ok(Self::At(Position::Latest)),
            (_, Ok(last @ ..0)) => Ok(Self::Last(last.saturating_neg())),
            (_, Ok(offset)) => Ok(Self::At(Position::Offset(offset))),
            _ => match time(text) {
                Ok(time) => Ok(Self::At(Position::Timestamp(time))),
                Err(reason) => Err(format!("not earliest, latest, an offset or -N, so {reason}")),
            },
        }
    }
}

/// Where to continue if a partition does not have the offset that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reset {
    /// At the start or the end of the partition, whichever is nearer.
    Nearest,
    To(Position),
    Fail,
}

#[derive(Clone, Debug)]
pub(crate) struct Reading {
    pub topics: Topics,
    /// Only these partitions; all if empty.
    pub partitions: Vec<i32>,
    pub start: Start,
    pub reset: Reset,
    pub records_max: Option<u64>,
    /// Stop at the offset that ListOffsets gives for this timestamp, at the latest at the present
    /// end. Topics and partitions that appear later are not read then.
    pub end: Option<i64>,
    /// Stop when no record has arrived for this time.
    pub idle_timeout: Option<Duration>,
    pub isolation: Isolation,
    /// The largest part of a partition in a fetch response.
    pub partition_fetch_bytes: i32,
    /// How often to look for new topics and partitions.
    pub metadata_max_age: Duration,
}

impl Reading {
    /// Reads all partitions, without an end.
    pub(crate) fn new(topics: Topics, start: Start) -> Self {
        Self {
            topics,
            partitions: Vec::new(),
            start,
            reset: Reset::Nearest,
            records_max: None,
            end: None,
            idle_timeout: None,
            isolation: Isolation::ReadUncommitted,
            // The default of Kafka's consumer.
            partition_fetch_bytes: 1 << 20,
            metadata_max_age: Duration::from_secs(2),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_is_a_word_an_offset_a_count_or_a_time() {
        let parse = |text: &str| text.parse::<Start>();
        assert_eq!(parse("beginning"), Ok(Start::At(Position::Earliest)));
        assert_eq!(parse("17"), Ok(Start::At(Position::Offset(17))));
        assert_eq!(parse("-5"), Ok(Start::Last(5)));
        assert_eq!(parse("@1700000000000"), Ok(Start::At(Position::Timestamp(1_700_000_000_000))));
        assert!(matches!(parse("-5min"), Ok(Start::At(Position::Timestamp(_)))));
        assert!(parse("soon").is_err());
    }
}
