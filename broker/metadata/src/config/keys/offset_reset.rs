//! The values of `share.auto.offset.reset`.

/// Where a share group starts in a partition for which it has no start offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OffsetReset {
    #[default]
    Latest,
    Earliest,
    /// At the first record that is at most this many milliseconds old.
    ByDuration(i64),
}

impl OffsetReset {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        match text.to_ascii_lowercase().as_str() {
            "latest" => Some(Self::Latest),
            "earliest" => Some(Self::Earliest),
            other => duration_ms(other.strip_prefix("by_duration:")?).map(Self::ByDuration),
        }
    }
}

/// Parses an ISO 8601 duration of days, hours, minutes and seconds, in lower case.
fn duration_ms(text: &str) -> Option<i64> {
    let text = text.strip_prefix('p').filter(|rest| !rest.is_empty() && !rest.ends_with('t'))?;
    let (days, mut time) = text.split_once('t').unwrap_or((text, ""));
    let mut total = if days.is_empty() { 0 } else { times(days.strip_suffix('d')?, 86_400_000)? };
    for (unit, unit_ms) in [('h', 3_600_000), ('m', 60_000)] {
        if let Some((number, rest)) = time.split_once(unit) {
            total = total.checked_add(times(number, unit_ms)?)?;
            time = rest;
        }
    }
    if time.is_empty() {
        return Some(total);
    }
    let seconds = time.strip_suffix('s')?;
    let (whole, fraction) = seconds.split_once(['.', ',']).unwrap_or((seconds, ""));
    let nanoseconds = times(&format!("{fraction:0<9}"), 1).filter(|_| fraction.len() <= 9)?;
    total.checked_add(times(whole, 1000)?)?.checked_add(nanoseconds / 1_000_000)
}

fn times(digits: &str, unit_ms: i64) -> Option<i64> {
    let number: i64 = digits.parse().ok().filter(|_| digits.bytes().all(|b| b.is_ascii_digit()))?;
    number.checked_mul(unit_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_those_of_java() {
        let parse = |text: &str| OffsetReset::parse(&format!("by_duration:{text}"));
        for (text, ms) in [("PT1H", 3_600_000), ("P2DT3M", 172_980_000), ("pt1.5s", 1500)] {
            assert_eq!(parse(text), Some(OffsetReset::ByDuration(ms)), "{text}");
        }
        for text in ["", "P", "PT", "P1DT", "1H", "PT-1H", "P1M", "PT1S1H", "P999999999999999D"] {
            assert_eq!(parse(text), None, "{text}");
        }
        assert_eq!(OffsetReset::parse("Earliest"), Some(OffsetReset::Earliest));
    }
}
