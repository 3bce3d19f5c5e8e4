//! Counts, sizes and durations as text for people. The command line, `ottla why` and the console
//! all print them through this module, so that one figure looks the same everywhere.

use std::fmt::{Debug, UpperExp};

/// `1,234,567`.
pub fn count_text(count: impl Into<i128>) -> String {
    grouped(count.into())
}

/// `1 record`, `2,000 records`. Clamps negative values to 0: two offsets that were read at
/// different times can have a negative difference.
pub fn count_of(count: impl TryInto<i128>, noun: &str) -> String {
    counted(count.try_into().unwrap_or(i128::MAX).max(0), noun)
}

fn counted(count: i128, noun: &str) -> String {
    format!("{} {noun}{}", grouped(count), if count == 1 { "" } else { "s" })
}

fn grouped(number: i128) -> String {
    let mut digits = number.unsigned_abs().to_string();
    for place in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(place, ',');
    }
    if number < 0 { format!("-{digits}") } else { digits }
}

/// `1.5 GB`, in powers of 1000.
pub fn size_text(bytes: f64) -> String {
    if bytes < 1000.0 {
        return format!("{bytes:.0} B");
    }
    let mut value = bytes / 1000.0;
    for unit in ["kB", "MB", "GB", "TB"] {
        if value < 1000.0 {
            return format!("{value:.1} {unit}");
        }
        value /= 1000.0;
    }
    format!("{value:.1} PB")
}

/// `250 ms`, `1.5 s`, `90 min`, `7 days`. Rounds down, so that "at least" stays true.
pub fn duration_text(ms: u64) -> String {
    let (unit_ms, unit) = match ms / 1000 {
        0 => (1, "ms"),
        1..120 => (1000, "s"),
        120..7200 => (60_000, "min"),
        7200..172_800 => (3_600_000, "h"),
        _ => (86_400_000, "days"),
    };
    match (ms / unit_ms, ms % unit_ms * 10 / unit_ms) {
        (whole @ ..10, tenths @ 1..) => format!("{whole}.{tenths} {unit}"),
        (whole, _) => format!("{whole} {unit}"),
    }
}

/// `a, b, c and 4 more`, with at most `named_max` names.
pub fn some_of(names: &[String], named_max: usize) -> String {
    let named = names.get(..named_max).unwrap_or(names).join(", ");
    match names.len().saturating_sub(named_max) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

/// Formats a finite number like Java's `Double.toString`: always with a fraction, and in scientific
/// notation below 10^-3 and from 10^7. An `f32` is not widened, since that would add digits.
pub fn java_double(value: impl Into<f64> + Copy + Debug + UpperExp) -> String {
    let size = value.into().abs();
    if size == 0.0 || (1e-3..1e7).contains(&size) {
        return format!("{value:?}");
    }
    let text = format!("{value:E}");
    if text.contains('.') { text } else { text.replace('E', ".0E") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_have_separators_and_plurals() {
        assert_eq!([0, 999, 1000, 1_234_567].map(count_text), ["0", "999", "1,000", "1,234,567"]);
        assert_eq!(count_text(i64::MIN), "-9,223,372,036,854,775,808");
        let counts = [-3, 1, 999, 123_456].map(|count| count_of(count, "key"));
        assert_eq!(counts, ["0 keys", "1 key", "999 keys", "123,456 keys"]);
    }

    #[test]
    fn sizes_are_powers_of_1000() {
        assert_eq!([999.0, 1_234_567.0, 2e18].map(size_text), ["999 B", "1.2 MB", "2000.0 PB"]);
    }

    #[test]
    fn short_durations_keep_a_decimal() {
        let durations = [0, 1_590, 61_900, 300_000, 9_000_000, 604_800_000].map(duration_text);
        assert_eq!(durations, ["0 ms", "1.5 s", "61 s", "5 min", "2.5 h", "7 days"]);
    }
}
