//! Makes the tokens of Amazon MSK's IAM login. A token is a URL that is signed with an access key
//! (Signature Version 4), in base64. Only the broker looks at it: nothing here opens the URL, and
//! nothing looks for keys in the environment, in files or at a metadata service. Pure.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ring::digest::{SHA256, digest};

use crate::config::Secret;
use crate::mac::hmac_sha256;

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const SERVICE: &str = "kafka-cluster";
const LIFETIME_S: &str = "900";
const DAY_S: i64 = 86_400;

/// All but the unreserved characters of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

#[derive(Debug, PartialEq, Eq)]
pub(super) struct IamSigner {
    pub region: String,
    /// Comes with a temporary access key.
    pub session_token: Option<Secret>,
}

impl IamSigner {
    /// `time_s` is Unix time. The token is valid for 15 minutes from then.
    pub(super) fn token(&self, key_id: &str, secret_key: &Secret, time_s: i64) -> Secret {
        let (region, date, in_day_s) = (&self.region, date(time_s), time_s.rem_euclid(DAY_S));
        let (hour, minute, second) = (in_day_s / 3600, in_day_s / 60 % 60, in_day_s % 60);
        let time = format!("{date}T{hour:02}{minute:02}{second:02}Z");
        let host = format!("kafka.{region}.amazonaws.com");
        let scope = format!("{date}/{region}/{SERVICE}/aws4_request");
        let credential = format!("{key_id}/{scope}");
        let mut parameters = vec![
            ("Action", "kafka-cluster:Connect"),
            ("X-Amz-Algorithm", ALGORITHM),
            ("X-Amz-Credential", credential.as_str()),
            ("X-Amz-Date", time.as_str()),
            ("X-Amz-Expires", LIFETIME_S),
            ("X-Amz-SignedHeaders", "host"),
        ];
        parameters
            .extend(self.session_token.iter().map(|it| ("X-Amz-Security-Token", it.expose())));
        let sent = query(&parameters);
        parameters.sort_unstable();
        let (signed, no_body) = (query(&parameters), sha256(""));
        let request = format!("GET\n/\n{signed}\nhost:{host}\n\nhost\n{no_body}");
        let statement = format!("{ALGORITHM}\n{time}\n{scope}\n{}", sha256(&request));
        // Each part of the scope narrows the key, and the last key signs.
        let mut key = format!("AWS4{}", secret_key.expose()).into_bytes();
        for part in scope.split('/').chain([statement.as_str()]) {
            key = hmac_sha256(&key, &[part.as_bytes()]).to_vec();
        }
        let url = format!("https://{host}/?{sent}&X-Amz-Signature={}&User-Agent=ottla", hex(&key));
        Secret::new(BASE64_URL_SAFE_NO_PAD.encode(url))
    }
}

fn query(parameters: &[(&str, &str)]) -> String {
    let pairs = parameters
        .iter()
        .map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, ESCAPED)));
    pairs.collect::<Vec<_>>().join("&")
}

fn sha256(text: &str) -> String {
    hex(digest(&SHA256, text.as_bytes()).as_ref())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat()
}

/// As `YYYYMMDD`, in UTC.
fn date(time_s: i64) -> String {
    let (mut year, mut month, mut days) = (1970, 1, time_s.max(0) / DAY_S);
    loop {
        let length = match month {
            2 if year % 4 == 0 && (year % 100 != 0 || year % 400 == 0) => 29,
            2 => 28,
            4 | 6 | 9 | 11 => 30,
            _ => 31,
        };
        if days < length {
            return format!("{year}{month:02}{:02}", days + 1);
        }
        days -= length;
        (year, month) = if month == 12 { (year + 1, 1) } else { (year, month + 1) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_those_of_amazons_signer() {
        let lines = include_str!("iam/tokens.txt").lines().filter(|line| !line.starts_with('#'));
        let cases: Vec<Vec<&str>> = lines.map(|line| line.split(' ').collect()).collect();
        assert_eq!(cases.len(), 3);
        for case in cases {
            let case: [&str; 6] = case.try_into().unwrap();
            let [region, key_id, secret_key, session, time_s, expected] = case;
            let session_token = (session != "-").then(|| Secret::new(session.to_owned()));
            let signer = IamSigner { region: region.to_owned(), session_token };
            let secret_key = Secret::new(secret_key.to_owned());
            let token = signer.token(key_id, &secret_key, time_s.parse().unwrap());
            assert_eq!(token.expose(), expected, "{region}");
        }
    }
}
