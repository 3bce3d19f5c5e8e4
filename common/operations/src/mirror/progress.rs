//! Sums up the status of a link or of a topic. Pure.

use ottla_common::mirror::MirrorState;
use ottla_common::mirror::comparison::MirrorVerdict;
use ottla_common::mirror::status::{LinkStatus, MirrorTopicStatus};
use serde::Serialize;

use super::comparison::verdict;

/// A source that has not answered for this long counts as unreachable. An election there takes
/// less.
pub(super) const SILENCE_MAX_MS: u64 = 20_000;

/// The most urgent first. A link is in the first phase that one of its topics is in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// At least one partition waits for an operator.
    Stopped,
    Paused,
    Unreachable,
    /// A promotion or a failover is under way.
    Draining,
    /// Also while the lag of a partition is not known.
    Copying,
    /// The records are behind by at most what the source takes in a second. Whether it is safe to
    /// move is a matter of the verdict.
    CaughtUp,
    FailedOver,
    Promoted,
    /// Of a link without topics.
    Empty,
}

impl Phase {
    pub fn word(self) -> &'static str {
        match self {
            Self::Stopped => "stopped",
            Self::Paused => "paused",
            Self::Unreachable => "unreachable",
            Self::Draining => "draining",
            Self::Copying => "copying",
            Self::CaughtUp => "caught up",
            Self::FailedOver => "failed over",
            Self::Promoted => "promoted",
            Self::Empty => "no topics",
        }
    }

    fn of(link: &LinkStatus, topic: &MirrorTopicStatus) -> Self {
        let is_close =
            topic.unknown_partitions == 0 && topic.lag <= topic.source_records_per_second;
        match topic.state {
            MirrorState::Promoted => Self::Promoted,
            MirrorState::FailedOver => Self::FailedOver,
            MirrorState::Draining | MirrorState::Sealed => Self::Draining,
            MirrorState::Mirroring if !topic.stopped.is_empty() => Self::Stopped,
            MirrorState::Mirroring if link.is_paused => Self::Paused,
            MirrorState::Mirroring if link.source_silence_ms > SILENCE_MAX_MS => Self::Unreachable,
            MirrorState::Mirroring if is_close => Self::CaughtUp,
            MirrorState::Mirroring => Self::Copying,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Progress {
    #[serde(rename = "state")]
    pub phase: Phase,
    pub verdict: MirrorVerdict,
    pub partitions: usize,
    /// Partitions whose lag is not known, and not in the sums.
    pub unknown_partitions: usize,
    /// The offsets that are still to be copied.
    pub lag: u64,
    /// The offsets that the source has in topics that are open here. They are not copied.
    pub missing: u64,
    /// The share of the source's offsets that is here, from 0 to 1.
    pub share: f64,
    pub bytes_per_second: u64,
    pub records_per_second: u64,
    /// `None` unless the mirror is copying and the lag shrinks.
    pub time_left_ms: Option<u64>,
}

impl Progress {
    pub fn of_link(link: &LinkStatus) -> Self {
        Self::of(link, &link.topics, verdict(link, None))
    }

    pub fn of_topic(link: &LinkStatus, topic: &MirrorTopicStatus) -> Self {
        Self::of(link, std::slice::from_ref(topic), verdict(link, Some(&topic.name)))
    }

    fn of(link: &LinkStatus, topics: &[MirrorTopicStatus], verdict: MirrorVerdict) -> Self {
        let sum = |is_open: bool, figure: fn(&MirrorTopicStatus) -> u64| {
            let chosen = topics.iter().filter(|topic| topic.state.is_open() == is_open);
            chosen.map(figure).fold(0, u64::saturating_add)
        };
        let empty = if link.is_paused { Phase::Paused } else { Phase::Empty };
        let phase = topics.iter().map(|topic| Phase::of(link, topic)).min().unwrap_or(empty);
        let (lag, missing) = (sum(false, |it| it.lag), sum(true, |it| it.lag));
        let total = topics.iter().map(|it| it.source_records).fold(0, u64::saturating_add);
        let copied = topics.iter().filter(|topic| !topic.state.is_open());
        let unknown_partitions = copied.map(|topic| topic.unknown_partitions).sum();
        let records_per_second = sum(false, |it| it.records_per_second);
        let gain = records_per_second.saturating_sub(sum(false, |it| it.source_records_per_second));
        let lacking =
            lag.saturating_add(missing).saturating_add(sum(false, |it| it.deleted_offsets));
        let share = match total {
            0 if unknown_partitions > 0 || topics.is_empty() => 0.0,
            0 => 1.0,
            _ => total.saturating_sub(lacking) as f64 / total as f64,
        };
        let time_left_ms = lag.saturating_mul(1000).checked_div(gain);
        Self {
            phase,
            verdict,
            partitions: topics.iter().map(|topic| topic.partition_count).sum(),
            unknown_partitions,
            lag,
            missing,
            share,
            bytes_per_second: sum(false, |it| it.bytes_per_second),
            records_per_second,
            time_left_ms: time_left_ms.filter(|_| phase == Phase::Copying && lag > 0),
        }
    }

    /// Rounded down, and 100 only if nothing is left, different or unknown.
    pub fn percent(&self) -> f64 {
        let is_whole = self.unknown_partitions == 0
            && self.lag == 0
            && self.missing == 0
            && self.verdict == MirrorVerdict::Equal;
        (self.share * 100.0).floor().min(if is_whole { 100.0 } else { 99.0 })
    }
}

#[cfg(test)]
mod tests {
    use ottla_common::mirror::comparison::Aspect;

    use super::*;

    fn link(topics: &[MirrorTopicStatus]) -> LinkStatus {
        LinkStatus { topics: topics.to_vec(), ..LinkStatus::default() }
    }

    fn behind(lag: u64, records_per_second: u64) -> MirrorTopicStatus {
        MirrorTopicStatus {
            lag,
            records_per_second,
            source_records: 1000,
            source_records_per_second: 10,
            ..MirrorTopicStatus::default()
        }
    }

    #[test]
    fn the_time_left_allows_for_what_the_source_takes_meanwhile() {
        let progress = Progress::of_link(&link(&[behind(500, 60)]));
        assert_eq!((progress.percent(), progress.time_left_ms), (50.0, Some(10_000)));
        assert_eq!(Progress::of_link(&link(&[behind(500, 10)])).time_left_ms, None);
    }

    #[test]
    fn a_link_has_caught_up_only_if_every_partition_is_known_to_be_close() {
        assert_eq!(Progress::of_link(&link(&[behind(10, 10)])).phase, Phase::CaughtUp);
        let unknown = MirrorTopicStatus { unknown_partitions: 1, ..behind(0, 0) };
        let progress = Progress::of_link(&link(&[behind(0, 10), unknown]));
        assert_eq!((progress.phase, progress.percent()), (Phase::Copying, 99.0));
    }

    #[test]
    fn a_link_is_whole_only_if_everything_is_equal() {
        let mut link = LinkStatus { mismatches: Some(Vec::new()), ..link(&[behind(0, 0)]) };
        assert_eq!(Progress::of_link(&link).percent(), 100.0);
        link.mismatches = Some(vec![Aspect::Groups.unknown("refused")]);
        assert_eq!(Progress::of_link(&link).percent(), 99.0);
        link.topics[0].deleted_offsets = 500;
        assert_eq!(Progress::of_link(&link).percent(), 50.0);
    }

    #[test]
    fn the_lag_of_an_open_topic_is_missing_for_good() {
        let promoted = MirrorTopicStatus { state: MirrorState::Promoted, ..behind(3, 0) };
        let progress = Progress::of_link(&link(&[promoted]));
        assert_eq!((progress.phase, progress.lag, progress.missing), (Phase::Promoted, 0, 3));
    }
}
