//! Durations, sizes and points in time as people write them. Errors are texts for people, without
//! the value, which the caller names.

use std::collections::BTreeSet;

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{Span, SpanRelativeTo, Timestamp};

const DAY_MS: u64 = 86_400_000;

/// Parses a duration into milliseconds: `1500`, `30s`, `1.5h`, `1h30m`, `7d`, `2w` or `PT1H`.
pub fn duration_ms(text: &str) -> Result<u64, String> {
    let text = text.trim().to_ascii_lowercase();
    let parsed = match text.starts_with('p') {
        true => iso_duration_ms(&text),
        false => text.parse().ok().or_else(|| sum_of_durations(&text)),
    };
    parsed.ok_or_else(|| "expected a duration such as 500ms, 30s, 5min, 12h or 7d".to_owned())
}

/// Refuses `6M` where it decides what is deleted: many tools read it as months, or as millions.
fn check_not_months(text: &str) -> Result<(), String> {
    let text = text.trim().trim_start_matches('-').trim_end_matches("ago");
    match split_number(text) {
        (number, unit) if !number.is_empty() && unit.trim() == "M" => {
            Err("M could be months or minutes; write days (30d) or minutes (30min)".to_owned())
        }
        _ => Ok(()),
    }
}

fn iso_duration_ms(text: &str) -> Option<u64> {
    let span: Span = text.parse().ok()?;
    span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.as_millis().try_into().ok()
}

fn sum_of_durations(text: &str) -> Option<u64> {
    let (mut rest, mut total) = (text, 0_u64);
    loop {
        let (number, after) = split_number(rest);
        let (unit, after) = after.split_at(after.find(is_numeric).unwrap_or(after.len()));
        let factor = match unit.trim() {
            "ms" => 1,
            "s" | "sec" | "second" | "seconds" => 1000,
            "m" | "min" | "minute" | "minutes" => 60_000,
            "h" | "hour" | "hours" => 3_600_000,
            "d" | "day" | "days" => DAY_MS,
            "w" | "week" | "weeks" => 7 * DAY_MS,
            _ => return None,
        };
        total = total.checked_add(scaled(number, factor)?)?;
        if after.is_empty() {
            return Some(total);
        }
        rest = after;
    }
}

/// Parses a size or a rate into bytes: `1000`, `64k`, `2MB`, `1.5GiB` or `50MB/s`. All units are
/// powers of 1024, as in the brokers' files.
pub fn size_bytes(text: &str) -> Result<u64, String> {
    let text = text.trim().to_ascii_lowercase();
    let (number, unit) = split_number(text.strip_suffix("/s").unwrap_or(&text));
    let parsed = match unit.trim() {
        "" | "b" => number.parse().ok(),
        "k" | "kb" | "kib" => scaled(number, 1 << 10),
        "m" | "mb" | "mib" => scaled(number, 1 << 20),
        "g" | "gb" | "gib" => scaled(number, 1 << 30),
        "t" | "tb" | "tib" => scaled(number, 1 << 40),
        _ => None,
    };
    parsed.ok_or_else(|| "expected a size such as 1000, 64KB or 2MB".to_owned())
}

fn is_numeric(c: char) -> bool {
    c.is_ascii_digit() || c == '.'
}

fn split_number(text: &str) -> (&str, &str) {
    text.split_at(text.find(|c| !is_numeric(c)).unwrap_or(text.len()))
}

/// A decimal number times `factor`, rounded down.
fn scaled(number: &str, factor: u64) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let divisor = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    (digits.checked_mul(factor.into())? / divisor).try_into().ok()
}

/// Parses a point in time into milliseconds since 1970: `now`, `today`, `yesterday`, a duration ago
/// (`2h`, `-2h`, `2h ago`), `@` with a Unix time, or a date with an optional time. Without `Z` or
/// an offset, a date is in the local time zone. A bare number is refused: it could be an offset.
pub fn time_ms(text: &str, now_ms: i64) -> Result<i64, String> {
    time_in(text, now_ms, local_zone)
}

fn time_in(text: &str, now_ms: i64, zone: fn() -> Result<TimeZone, String>) -> Result<i64, String> {
    let expected = || {
        "expected a time such as 2h (ago), yesterday, 2026-01-31, 2026-01-31T12:00:00Z or \
         @MILLISECONDS"
            .to_owned()
    };
    check_not_months(text)?;
    let text = text.trim().to_ascii_lowercase();
    let ago = text.strip_prefix('-').or(text.strip_suffix("ago")).unwrap_or(&text).trim();
    let time = if text == "now" {
        Some(now_ms)
    } else if text == "today" || text == "yesterday" {
        let zone = zone()?;
        let now = Timestamp::from_millisecond(now_ms).map(|now| now.to_zoned_datetime(zone));
        let day = now.and_then(|now| if text == "today" { Ok(now) } else { now.yesterday() });
        day.and_then(|day| day.start_of_day()).ok().map(|day| day.timestamp().as_millisecond())
    } else if let Some(number) = text.strip_prefix('@') {
        number.parse().ok().map(unix_time_ms).transpose()?
    } else if ago.bytes().all(|byte| byte.is_ascii_digit()) {
        None
    } else if let Ok(duration) = duration_ms(ago) {
        Some(now_ms.saturating_sub_unsigned(duration))
    } else if let Ok(time) = text.parse::<Timestamp>() {
        Some(time.as_millisecond())
    } else if let Ok(local) = text.parse::<DateTime>() {
        local.to_zoned_datetime(zone()?).ok().map(|time| time.timestamp().as_millisecond())
    } else {
        None
    };
    // ListOffsets gives negative timestamps other meanings.
    time.map(|time| time.max(0)).ok_or_else(expected)
}

/// Nine or ten digits count seconds, from 1973 to 2286: as milliseconds they are all in early 1970.
fn unix_time_ms(number: i64) -> Result<i64, String> {
    match number {
        100_000_000..10_000_000_000 => Ok(number * 1000),
        100_000_000_000_000.. => {
            Err("too many digits: a Unix time counts seconds or milliseconds".to_owned())
        }
        _ => Ok(number),
    }
}

/// UTC on a system that has no time zone, such as a container.
fn local_zone() -> Result<TimeZone, String> {
    TimeZone::try_system().or_else(|_| {
        let name = std::env::var("TZ").unwrap_or_default();
        if name.is_empty() || name == "UTC" {
            return Ok(TimeZone::UTC);
        }
        let data = std::fs::read(format!("/usr/share/zoneinfo/{}", name.trim_start_matches(':')));
        let zone = data.ok().and_then(|data| TimeZone::tzif(&name, &data).ok());
        zone.ok_or_else(|| format!("the time zone TZ={name} is unknown; end the time with Z"))
    })
}

/// A list of groups as brokers return it: each one once, and no empty name.
fn group_list(text: &str) -> String {
    // Kafka's tools put a list in brackets, which would otherwise become part of two names.
    let list = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    let mut seen = BTreeSet::from([""]);
    list.split(',').map(str::trim).filter(|group| seen.insert(group)).collect::<Vec<_>>().join(",")
}

/// Replaces a unit in the value of a config or quota whose name shows that it is a time or a size:
/// `retention.ms=7d`, `segment.bytes=2MB`. Tidies a list of groups, and returns all other values
/// unchanged.
pub fn config_value(key: &str, value: &str) -> Result<String, String> {
    if key.ends_with("retention.groups") {
        return Ok(group_list(value));
    }
    let has_unit = value.starts_with(|c: char| c.is_ascii_digit())
        && value.ends_with(|c: char| c.is_ascii_alphabetic());
    let last = key.rsplit('.').next().unwrap_or_default();
    let is_size = key.split('.').any(|word| word == "bytes")
        || key.ends_with("_byte_rate")
        || key.ends_with(".throttled.rate")
        || key.ends_with(".buffer.size");
    let unit_ms = match last {
        _ if !has_unit => return Ok(value.to_owned()),
        "ms" => 1,
        "seconds" => 1000,
        "minutes" => 60_000,
        "hours" => 3_600_000,
        _ if is_size => return size_bytes(value).map(|bytes| bytes.to_string()),
        _ => return Ok(value.to_owned()),
    };
    check_not_months(value)?;
    match duration_ms(value)? {
        ms if ms.is_multiple_of(unit_ms) => Ok((ms / unit_ms).to_string()),
        _ => Err(format!("expected whole {last}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_units() {
        let texts = ["1500", "1.5s", "1h30m", "7D", "2 weeks", "PT1H", "P1D"];
        let expected = [1500, 1500, 5_400_000, 7 * DAY_MS, 14 * DAY_MS, 3_600_000, DAY_MS];
        assert_eq!(texts.map(duration_ms), expected.map(Ok));
        for wrong in ["", "h", "1h30", "1.5", "-1s", "1..2s", "P1M", "99999999999999999999d"] {
            assert!(duration_ms(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn sizes_have_units() {
        let texts = ["1000", "64k", "2MB", "1.5 GiB", "50MB/s"];
        assert_eq!(texts.map(size_bytes), [1000, 64 << 10, 2 << 20, 3 << 29, 50 << 20].map(Ok));
        assert_eq!(["0", "2 MB", "1TiB"].map(size_bytes), [0, 2 << 20, 1 << 40].map(Ok));
        for wrong in ["", "MB", "1.5", "1,000", "-1", "7d", "18446744073709551615k"] {
            assert!(size_bytes(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn times_are_dates_or_durations_ago() {
        // 2023-11-14T22:13:20Z, in a zone one hour ahead of UTC.
        let now = 1_700_000_000_000;
        let time = |text| time_in(text, now, || Ok(TimeZone::fixed(jiff::tz::offset(1))));
        for text in ["now", "2023-11-14T22:13:20Z", "2023-11-14 23:13:20", "@1700000000000"] {
            assert_eq!(time(text), Ok(now), "{text}");
        }
        assert_eq!(["2h", "-2h", "2 hours ago"].map(time), [now - 7_200_000; 3].map(Ok));
        assert_eq!(time("today"), time("2023-11-13T23:00:00Z"));
        assert_eq!(time("yesterday"), time("2023-11-13"));
        assert_eq!(time("9999w"), Ok(0));
        assert_eq!(["@1700000000", "@1500"].map(time), [now, 1500].map(Ok));
        assert!(time("@1700000000000000").is_err(), "microseconds");
        for wrong in ["", "17", "-17", "20231114", "01/02/2024", "soon", "6M", "-6M", "6 M ago"] {
            assert!(time(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn only_times_and_sizes_among_configs_are_converted() {
        for (key, value, expected) in [
            ("retention.ms", "7d", "604800000"),
            ("retention.ms", "-1", "-1"),
            ("retention.ms", "6m", "360000"),
            ("retention.min.ms", "6h", "21600000"),
            ("retention.groups", "1st,audit", "1st,audit"),
            ("retention.groups", "[a,b]", "a,b"),
            ("retention.groups", "b, a,,b,", "b,a"),
            ("retention.bytes", "2M", "2097152"),
            ("log.retention.hours", "2d", "48"),
            ("segment.bytes", "2MB", "2097152"),
            ("producer_byte_rate", "1MB/s", "1048576"),
            ("ssl.key.password", "7d", "7d"),
        ] {
            assert_eq!(config_value(key, value).as_deref(), Ok(expected), "{key}");
        }
        assert!(config_value("retention.ms", "2MB").is_err());
        assert!(config_value("retention.ms", "6M").is_err());
        assert!(config_value("log.retention.hours", "90min").is_err());
    }
}
