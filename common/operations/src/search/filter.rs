//! A filter whose times are written as everywhere in the command line.

use ottla_search::FilterError;

use ottla_client::units;

/// How far beyond the time of `until:` a search that cannot read to the end looks for late records.
/// Brokers by default refuse timestamps that are further ahead.
const LATENESS_MAX_MS: i64 = 60 * 60 * 1000;

/// The default matches every record.
#[derive(Clone, Debug, Default)]
pub struct Filter(pub(super) ottla_search::Filter);

impl Filter {
    /// Times such as `1h` count back from `now_ms`.
    pub fn parse(text: &str, now_ms: i64) -> Result<Self, FilterError> {
        ottla_search::Filter::parse(text, &mut |time| units::time_ms(time, now_ms)).map(Self)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// A sentence about how the filter was understood. `None` for the empty filter.
    pub fn explanation(&self) -> Option<String> {
        (!self.is_empty()).then(|| format!("The filter was read as: {}", self.0.explanation()))
    }

    /// The words to mark in a hit.
    pub fn highlights(&self) -> Vec<&str> {
        self.0.highlights()
    }

    /// The search begins at the first record with at least this timestamp.
    pub(super) fn since(&self) -> Option<i64> {
        Some(self.0.times().start).filter(|start| *start > i64::MIN).map(|start| start.max(0))
    }

    /// Only late records can match after the first one with at least this timestamp.
    pub(super) fn until(&self) -> Option<i64> {
        self.0.times().end.checked_add(LATENESS_MAX_MS).map(|end| end.max(0))
    }
}
