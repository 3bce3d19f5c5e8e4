//! Detects a login that is sent a second time (RFC 4120, 3.2.3). A client shows its ticket many
//! times, but each time with a new authenticator, so a server remembers those. Pure.
//!
//! They are kept in memory, as in Java. The library's own cache is a file: the environment can
//! switch it off, and a full or read-only disk would stop all logins.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};

use parking_lot::Mutex;

/// The logins of one period, which is ten minutes by default: 3,000 a second. Two periods are kept,
/// in 19 MB each at most.
const PER_PERIOD_MAX: usize = 1_800_000;

/// The OID of Kerberos 5, and the ID of a token that holds an AP-REQ (RFC 4121, 4.1).
const TOKEN_HEAD: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01\x00";

/// The authenticators that a server has accepted. All its listeners share one.
#[derive(Default)]
pub struct SeenAuthenticators {
    hasher: RandomState,
    periods: Mutex<Periods>,
}

#[derive(Default)]
struct Periods {
    began_ms: i64,
    current: HashSet<u64>,
    previous: HashSet<u64>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Sighting {
    First,
    Replay,
    /// Forgetting an authenticator would allow its replay, so the login must be refused.
    NoRoom,
}

impl SeenAuthenticators {
    /// Remembers an authenticator for at least `period_ms`. The time is wall time, by which the
    /// library judges an authenticator's age.
    pub(super) fn note(&self, authenticator: &[u8], now_ms: i64, period_ms: i64) -> Sighting {
        let hash = self.hasher.hash_one(authenticator);
        let mut periods = self.periods.lock();
        if now_ms.saturating_sub(periods.began_ms) > period_ms {
            periods.previous = std::mem::take(&mut periods.current);
            periods.began_ms = now_ms;
        }
        if periods.previous.contains(&hash) || periods.current.contains(&hash) {
            Sighting::Replay
        } else if periods.current.len() >= PER_PERIOD_MAX {
            Sighting::NoRoom
        } else {
            periods.current.insert(hash);
            Sighting::First
        }
    }
}

/// The encrypted authenticator in a client's first token. All else in a token can be changed
/// without a key, so only this identifies a login.
///
/// `None` unless the token has exactly the fields of an AP-REQ. With an additional one, the library
/// might take other bytes for the authenticator than we do.
pub(super) fn authenticator_of(token: &[u8]) -> Option<&[u8]> {
    let request = only(only(token, 0x60)?.strip_prefix(TOKEN_HEAD)?, 0x6e)?;
    let mut fields = only(request, 0x30)?;
    // Version, type, options and ticket.
    for tag in 0xa0..=0xa3 {
        (_, fields) = first(fields, tag)?;
    }
    let encrypted = only(only(fields, 0xa4)?, 0x30)?;
    // The type of encryption, and perhaps the version of the key.
    let (_, rest) = first(encrypted, 0xa0)?;
    let rest = first(rest, 0xa1).map_or(rest, |(_, rest)| rest);
    only(only(rest, 0xa2)?, 0x04)
}

/// The content of the DER value with this tag that fills `bytes`.
fn only(bytes: &[u8], tag: u8) -> Option<&[u8]> {
    first(bytes, tag).filter(|(_, rest)| rest.is_empty()).map(|(content, _)| content)
}

/// The content of the first DER value, which must have this tag, and the bytes after it.
fn first(bytes: &[u8], tag: u8) -> Option<(&[u8], &[u8])> {
    let (&head, rest) = bytes.strip_prefix(&[tag])?.split_first()?;
    let (length, rest) = match head {
        0..=0x7f => (usize::from(head), rest),
        0x81..=0x84 => {
            let (digits, rest) = rest.split_at_checked(usize::from(head & 0x7f))?;
            (digits.iter().fold(0, |length, digit| (length << 8) | usize::from(*digit)), rest)
        }
        _ => return None,
    };
    rest.split_at_checked(length)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
        let content = parts.concat();
        [&[tag, 0x81, u8::try_from(content.len()).unwrap()], &content[..]].concat()
    }

    fn token(options: &[u8], more: &[u8]) -> Vec<u8> {
        let cipher = value(0xa2, &[&value(0x04, &[b"cipher"])]);
        let encrypted = value(0xa4, &[&value(0x30, &[&value(0xa0, &[b"18"]), &cipher])]);
        let head = [0xa0, 0xa1, 0xa2, 0xa3].map(|tag| value(tag, &[options])).concat();
        let request = value(0x6e, &[&value(0x30, &[&head, &encrypted, more])]);
        value(0x60, &[TOKEN_HEAD, &request])
    }

    #[test]
    fn only_the_authenticator_identifies_a_login() {
        for options in [&b"a"[..], b"other"] {
            assert_eq!(authenticator_of(&token(options, b"")), Some(&b"cipher"[..]));
        }
        assert_eq!(authenticator_of(&token(b"a", &value(0xa5, &[b"more"]))), None);
        let whole = token(b"a", b"");
        assert_eq!(authenticator_of(&[&whole[..], b"\0"].concat()), None);
        assert!((0..whole.len()).all(|length| authenticator_of(&whole[..length]).is_none()));
    }

    #[test]
    fn an_authenticator_is_remembered_for_a_whole_period() {
        let seen = SeenAuthenticators::default();
        assert_eq!(seen.note(b"early", 1000, 600), Sighting::First);
        assert_eq!(seen.note(b"late", 1600, 600), Sighting::First);
        assert_eq!(seen.note(b"late", 1601, 600), Sighting::Replay);
        assert_eq!(seen.note(b"late", 2200, 600), Sighting::Replay);
        assert_eq!(seen.note(b"late", 0, 600), Sighting::Replay, "the clock went back");
        assert_eq!(seen.note(b"early", 2202, 600), Sighting::First);
    }
}
