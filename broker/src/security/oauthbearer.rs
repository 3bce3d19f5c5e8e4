//! The messages of the OAUTHBEARER mechanism (RFC 7628). The token in them is a signed
//! [`jwt`](super::jwt). Pure.
//!
//! A client with a bad token first gets [`INVALID_TOKEN`] as a challenge. The login fails when it
//! has acknowledged that.

use ottla_common::scram::unescape_name;

use super::mechanism::LoginFailure;

pub(crate) const INVALID_TOKEN: &str = r#"{"status":"invalid_token"}"#;

/// The client's first message: `n,[a=AUTHZID],^Aauth=Bearer TOKEN^A[key=value^A…]^A`.
pub(crate) struct BearerMessage<'a> {
    pub authzid: Option<String>,
    pub token: &'a str,
}

impl<'a> BearerMessage<'a> {
    /// Ignores extensions (KIP-342): nothing here would read them.
    pub(crate) fn parse(message: &'a [u8]) -> Result<Self, LoginFailure> {
        let parse = || {
            let text = str::from_utf8(message).ok()?.strip_prefix("n,")?;
            let (authzid, pairs) = text.strip_suffix("\x01\x01")?.split_once(",\x01")?;
            let authzid = match authzid {
                "" | "a=" => None,
                named => Some(unescape_name(named.strip_prefix("a=")?)?),
            };
            let auth = pairs.split('\x01').find_map(|pair| pair.strip_prefix("auth="))?;
            let (scheme, token) = auth.split_once(' ')?;
            let token = token.trim_start_matches(' ');
            scheme.eq_ignore_ascii_case("bearer").then_some(Self { authzid, token })
        };
        parse().ok_or_else(|| LoginFailure::open("malformed OAUTHBEARER message"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_token_and_the_authzid_are_found_among_extensions() {
        let message =
            BearerMessage::parse(b"n,a=a=2Cb,\x01x=y\x01auth=bEaReR t.u.v\x01\x01").unwrap();
        assert_eq!((message.authzid.as_deref(), message.token), (Some("a,b"), "t.u.v"));
        for broken in ["", "\x01", "n,,\x01auth=Basic t\x01\x01", "n,,\x01auth=Bearer t\x01"] {
            assert!(BearerMessage::parse(broken.as_bytes()).is_err(), "{broken:?}");
        }
    }
}
