//! The value of a delay header. Brokers deliver a record at that time, and `ottla why` counts its
//! wait from then.

/// Smaller numbers are seconds. As milliseconds they would lie before 1974, and the record would be
/// delivered at once.
const MILLISECONDS_FROM: i64 = 100_000_000_000;

/// Returns milliseconds since 1970. The value is a Unix time in seconds or milliseconds, as decimal
/// text or as 8 big-endian bytes, or an RFC 3339 time with its offset.
pub fn parse(value: &[u8]) -> Option<i64> {
    let number = match <[u8; 8]>::try_from(value) {
        // Text has no zero byte.
        Ok(bytes @ [0, ..]) => i64::from_be_bytes(bytes),
        _ => {
            let is_padding = |it: char| it.is_whitespace() || matches!(it, '"' | '\u{feff}');
            let text = str::from_utf8(value).ok()?.trim_matches(is_padding);
            match text.parse() {
                Ok(number) => number,
                Err(_) => return parse_text(text),
            }
        }
    };
    Some(if number < MILLISECONDS_FROM { number.saturating_mul(1000) } else { number })
}

fn parse_text(text: &str) -> Option<i64> {
    // Python's `time.time()` has a fraction.
    if let Some((whole, fraction)) = text.split_once('.')
        && let Ok(whole) = whole.parse::<i64>()
        && fraction.bytes().all(|digit| digit.is_ascii_digit())
    {
        let thousandths: i64 = format!("{fraction:0<3.3}").parse().ok()?;
        let as_seconds = whole.saturating_mul(1000).saturating_add(thousandths);
        return Some(if whole < MILLISECONDS_FROM { as_seconds } else { whole });
    }
    text.parse::<jiff::Timestamp>().ok().map(jiff::Timestamp::as_millisecond)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_people_write_them() {
        let expected = 1_800_000_000_250_i64;
        let texts = [
            "1800000000250",
            " \"1800000000250\"\r\n",
            "1800000000.25",
            "1800000000.250123",
            "1800000000250.7",
            "2027-01-15T08:00:00.250Z",
            "2027-01-15 09:00:00.25+01:00",
        ];
        for text in texts {
            assert_eq!(parse(text.as_bytes()), Some(expected), "{text}");
        }
        assert_eq!(parse(&expected.to_be_bytes()), Some(expected));
        assert_eq!(parse(b"1800000000"), Some(expected - 250));
        for wrong in ["", "tomorrow", "2027-01-15T08:00:00", "1.2.3", "99999999999999999999"] {
            assert_eq!(parse(wrong.as_bytes()), None, "{wrong}");
        }
    }
}
