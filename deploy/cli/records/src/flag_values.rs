//! Parsers for flags with a time that is limited, or whose plain number has its own meaning.

use ottla_client::units::{duration_ms, time_ms};
use ottla_common::clock::wall_time_ms;

/// A timeout in a request.
pub(crate) fn timeout_ms(text: &str) -> Result<i32, String> {
    let ms = i32::try_from(duration_ms(text)?).ok().filter(|ms| *ms > 0);
    ms.ok_or_else(|| "expected between 1ms and 24d".to_owned())
}

/// The time between two screens.
pub fn interval_ms(text: &str) -> Result<u64, String> {
    Some(duration_ms(text)?).filter(|ms| *ms >= 100).ok_or("expected at least 100ms".to_owned())
}

/// Whole seconds; a plain number counts seconds.
pub(crate) fn seconds(text: &str) -> Result<u64, String> {
    text.parse().or_else(|_| match duration_ms(text)? {
        ms if ms.is_multiple_of(1000) => Ok(ms / 1000),
        _ => Err("expected whole seconds".to_owned()),
    })
}

/// A point in time, in milliseconds since 1970.
pub fn time(text: &str) -> Result<i64, String> {
    time_ms(text, wall_time_ms())
}

/// Like [`time`], but a plain number counts milliseconds since 1970.
pub(crate) fn timestamp_ms(text: &str) -> Result<i64, String> {
    text.parse().or_else(|_| time(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_numbers_keep_their_meaning() {
        assert_eq!(["7", "2min"].map(timeout_ms), [Ok(7), Ok(120_000)]);
        assert_eq!(["7", "2min"].map(seconds), [Ok(7), Ok(120)]);
        assert_eq!(["7", "1970-01-01T00:00:01Z"].map(timestamp_ms), [Ok(7), Ok(1000)]);
        assert!(timeout_ms("0").is_err() && timeout_ms("30d").is_err());
        assert!(interval_ms("99").is_err() && seconds("1.5s").is_err());
    }
}
