//! The server's side of SASL's DIGEST-MD5 (RFC 2831), as in ZooKeeper: the realm is `zk-sasl-md5`,
//! and users can act only as themselves.
//!
//! An unknown user is refused like a wrong password, and after the same amount of work.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;

use md5::{Digest, Md5};
use ottla_common::kerberos::KerberosAcceptor;
use ottla_common::mac::secrets_equal;

/// The realm of all users. ZooKeeper's clients also take it for the server's name.
const REALM: &str = "zk-sasl-md5";

/// The service name in the client's URI.
const SERVICE: &str = "zookeeper";

/// Maximum size of a token, in bytes.
const TOKEN_SIZE_MAX: usize = 4096;

/// Who can authenticate with SASL, and who must.
#[derive(Clone, Default)]
pub struct SaslOptions {
    /// The passwords of all users.
    pub users: BTreeMap<String, String>,
    /// Whether clients of ZooKeeper's protocol must authenticate with SASL before anything else.
    pub is_required: bool,
    /// The users that are superusers.
    pub super_users: BTreeSet<String>,
    /// Verifies tickets, if Kerberos is configured.
    pub kerberos: Option<Arc<KerberosAcceptor>>,
}

impl fmt::Debug for SaslOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SaslOptions")
            .field("users", &self.users.keys())
            .field("is_required", &self.is_required)
            .field("super_users", &self.super_users)
            .field("kerberos", &self.kerberos)
            .finish()
    }
}

/// One authentication, from challenge to response.
#[derive(Debug)]
pub(crate) struct Exchange {
    nonce: String,
    /// This and `service` are fields only so that tests can use the example of the RFC.
    realm: &'static str,
    service: &'static str,
}

/// A successful authentication.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Authenticated {
    pub user: String,
    /// The reply, which proves to the client that the server knows the password too.
    pub token: Vec<u8>,
}

/// Why a token was refused. Does not reveal whether the user or the password is wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Refused(&'static str);

impl Exchange {
    /// The nonce must be random.
    pub(crate) fn new(nonce: String) -> Self {
        Self { nonce, realm: REALM, service: SERVICE }
    }

    /// The first token, sent to the client.
    pub(crate) fn challenge(&self) -> Vec<u8> {
        format!(
            "realm=\"{}\",nonce=\"{}\",qop=\"auth\",charset=utf-8,algorithm=md5-sess",
            self.realm, self.nonce
        )
        .into_bytes()
    }

    /// Verifies the client's response to the challenge.
    pub(crate) fn verify(
        &self,
        token: &[u8],
        users: &BTreeMap<String, String>,
    ) -> Result<Authenticated, Refused> {
        let fields = fields(token)?;
        let field = |name: &str| fields.get(name).map(String::as_str);
        let required = |name, fault| field(name).ok_or(Refused(fault));
        let user = required("username", "no user name")?;
        let cnonce = required("cnonce", "no nonce of the client's")?;
        let uri = required("digest-uri", "no URI")?;
        let response = required("response", "no response")?;
        if field("nonce") != Some(&self.nonce) {
            return Err(Refused("wrong nonce"));
        }
        if field("nc") != Some("00000001") {
            return Err(Refused("the nonce count is not 1"));
        }
        if field("realm").unwrap_or_default() != self.realm {
            return Err(Refused("wrong realm"));
        }
        if !matches!(field("qop"), None | Some("auth")) {
            return Err(Refused("unsupported qop"));
        }
        if !matches!(field("charset"), None | Some("utf-8")) {
            return Err(Refused("the character set is not UTF-8"));
        }
        if uri.split('/').next() != Some(self.service) {
            return Err(Refused("wrong service in digest-uri"));
        }
        // Users cannot act for each other.
        let authzid = field("authzid");
        if authzid.is_some_and(|acting| !acting.is_empty() && acting != user) {
            return Err(Refused("authzid is another user"));
        }
        // An unknown user is checked against the empty password, so that it takes the same time,
        // and is refused even if that matches.
        let password = users.get(user);
        let parameters = DigestParameters { exchange: self, cnonce, uri, authzid };
        let secret = parameters.secret(user, password.map_or("", String::as_str));
        let is_right = secrets_equal(
            parameters.digest(&secret, "AUTHENTICATE").as_bytes(),
            response.as_bytes(),
        );
        if !is_right || password.is_none() {
            return Err(Refused("the user or the password is wrong"));
        }
        let token = format!("rspauth={}", parameters.digest(&secret, "")).into_bytes();
        Ok(Authenticated { user: user.to_owned(), token })
    }
}

/// The parameters of both sides' digests.
struct DigestParameters<'a> {
    exchange: &'a Exchange,
    cnonce: &'a str,
    uri: &'a str,
    authzid: Option<&'a str>,
}

impl DigestParameters<'_> {
    /// `HEX(H(A1))` of the RFC.
    fn secret(&self, user: &str, password: &str) -> String {
        let realm = self.exchange.realm;
        // The RFC chooses the encoding for each of them by itself.
        let key = Md5::digest([user, realm, password].map(latin1).join(&b':'));
        let mut hash = Md5::new();
        hash.update(key);
        hash.update([":", &self.exchange.nonce, ":", self.cnonce].concat());
        if let Some(authzid) = self.authzid {
            hash.update([":", authzid].concat());
        }
        hex(&hash.finalize())
    }

    /// The RFC's `response-value`. `method` is `AUTHENTICATE` in the client's response and empty in
    /// the server's.
    fn digest(&self, secret: &str, method: &str) -> String {
        let a2 = hex(&Md5::digest([method, ":", self.uri].concat()));
        let nonce = self.exchange.nonce.as_str();
        let parts = [secret, ":", nonce, ":00000001:", self.cnonce, ":auth:", &a2];
        hex(&Md5::digest(parts.concat()))
    }
}

/// Encodes text in ISO 8859-1 if that has all its characters, otherwise in UTF-8.
fn latin1(text: &str) -> Vec<u8> {
    let bytes = text.chars().map(|c| u8::try_from(u32::from(c)).ok()).collect::<Option<Vec<_>>>();
    bytes.unwrap_or_else(|| text.as_bytes().to_vec())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Parses the fields of a token: `name=value` or `name="value"`, separated by commas. Each name may
/// occur once.
fn fields(token: &[u8]) -> Result<HashMap<String, String>, Refused> {
    const MALFORMED: Refused = Refused("the token is malformed");
    let text = std::str::from_utf8(token).map_err(|_| MALFORMED)?;
    if text.len() > TOKEN_SIZE_MAX {
        return Err(Refused("the token is too long"));
    }
    let mut fields = HashMap::new();
    let mut rest = text.trim();
    while !rest.is_empty() {
        let (name, value) = rest.split_once('=').ok_or(MALFORMED)?;
        let (value, left) = match value.strip_prefix('"') {
            Some(quoted) => unquote(quoted).ok_or(MALFORMED)?,
            None => {
                let end = value.find(',').unwrap_or(value.len());
                let (value, left) = value.split_at(end);
                (value.trim().to_owned(), left)
            }
        };
        if fields.insert(name.trim().to_ascii_lowercase(), value).is_some() {
            return Err(MALFORMED);
        }
        let left = left.trim_start();
        rest = match left.strip_prefix(',') {
            Some(left) => left.trim_start(),
            None if left.is_empty() => "",
            None => return Err(MALFORMED),
        };
    }
    Ok(fields)
}

/// The text up to the closing quote, and the rest after it.
fn unquote(text: &str) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut chars = text.chars();
    loop {
        match chars.next()? {
            '"' => return Some((value, chars.as_str())),
            '\\' => value.push(chars.next()?),
            other => value.push(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn users(list: &[(&str, &str)]) -> BTreeMap<String, String> {
        list.iter().map(|(user, password)| ((*user).to_owned(), (*password).to_owned())).collect()
    }

    /// The example of RFC 2831, section 4.
    const TOKEN: &str = "charset=utf-8,username=\"chris\",realm=\"elwood.innosoft.com\",\
        nonce=\"OA6MG9tEQGm2hh\",nc=00000001,cnonce=\"OA6MHXh6VqTrRk\",\
        digest-uri=\"imap/elwood.innosoft.com\",\
        response=d388dad90d4bbd760a152321f2143af7,qop=auth";

    fn exchange() -> Exchange {
        let nonce = "OA6MG9tEQGm2hh".to_owned();
        Exchange { nonce, realm: "elwood.innosoft.com", service: "imap" }
    }

    #[test]
    fn the_example_of_the_rfc_is_proved() {
        let proved = exchange().verify(TOKEN.as_bytes(), &users(&[("chris", "secret")])).unwrap();
        assert_eq!(proved.user, "chris");
        assert_eq!(proved.token, b"rspauth=ea40f60335c427b5527b84dbabcdfffd");
    }

    #[test]
    fn a_name_in_latin_1_goes_with_a_password_beyond_it() {
        // From Java's SASL client.
        let token = TOKEN.replace("chris", "jürg");
        let token = token.replace("OA6MHXh6VqTrRk", "NcYGu27fadR/Nnk+e+FHNRzVv4Yqc+DTZnTOa8mx");
        let token =
            token.replace("d388dad90d4bbd760a152321f2143af7", "83b1b84b0d84804998df41236e7978d2");
        let proved = exchange().verify(token.as_bytes(), &users(&[("jürg", "5 €")])).unwrap();
        assert_eq!(proved.user, "jürg");
    }

    #[test]
    fn a_wrong_password_and_an_unknown_user_are_told_alike() {
        let wrong = exchange().verify(TOKEN.as_bytes(), &users(&[("chris", "Secret")]));
        let unknown = exchange().verify(TOKEN.as_bytes(), &users(&[("eve", "secret")]));
        let nobody = exchange().verify(TOKEN.as_bytes(), &users(&[]));
        assert!(wrong.is_err());
        assert_eq!(wrong, unknown);
        assert_eq!(wrong, nobody);
    }

    /// Unknown users are checked against the empty password, which must not let them in.
    #[test]
    fn an_unknown_user_with_an_empty_password_is_refused() {
        let parameters = DigestParameters {
            exchange: &exchange(),
            cnonce: "OA6MHXh6VqTrRk",
            uri: "imap/elwood.innosoft.com",
            authzid: None,
        };
        let response = parameters.digest(&parameters.secret("chris", ""), "AUTHENTICATE");
        let token = TOKEN.replace("d388dad90d4bbd760a152321f2143af7", &response);
        assert!(exchange().verify(token.as_bytes(), &users(&[])).is_err());
        assert!(exchange().verify(token.as_bytes(), &users(&[("chris", "")])).is_ok());
    }

    #[test]
    fn cve_2026_100252_authzid_must_be_the_user() {
        let verify = |authzid: &str| {
            let parameters = DigestParameters {
                exchange: &exchange(),
                cnonce: "OA6MHXh6VqTrRk",
                uri: "imap/elwood.innosoft.com",
                authzid: Some(authzid),
            };
            let response = parameters.digest(&parameters.secret("chris", "secret"), "AUTHENTICATE");
            let token = TOKEN.replace("d388dad90d4bbd760a152321f2143af7", &response);
            let token = format!("{token},authzid=\"{authzid}\"");
            exchange().verify(token.as_bytes(), &users(&[("chris", "secret"), ("admin", "other")]))
        };
        assert_eq!(verify("chris").unwrap().user, "chris");
        assert_eq!(verify("admin"), Err(Refused("authzid is another user")));
    }

    #[test]
    fn every_field_counts() {
        let users = users(&[("chris", "secret")]);
        for (from, to) in [
            ("nonce=\"OA6MG9", "nonce=\"OA6MG8"),
            ("cnonce=\"OA6MHX", "cnonce=\"OA6MHY"),
            ("nc=00000001", "nc=00000002"),
            ("nc=00000001,", ""),
            ("realm=\"elwood", "realm=\"Elwood"),
            ("digest-uri=\"imap", "digest-uri=\"smtp"),
            ("qop=auth", "qop=auth-int"),
            ("charset=utf-8", "charset=latin1"),
            ("charset=utf-8", "authzid=\"admin\""),
            ("charset=utf-8", "nc=00000001"),
            ("response=d388", "response=d389"),
            ("response=d388dad90d4bbd760a152321f2143af7", "response=d388"),
            ("qop=auth", "qop=\"auth"),
            ("qop=auth", "qop"),
        ] {
            let token = TOKEN.replacen(from, to, 1);
            assert_ne!(token, TOKEN);
            assert!(exchange().verify(token.as_bytes(), &users).is_err(), "{to}");
        }
        assert!(exchange().verify(b"", &users).is_err());
        assert!(exchange().verify(&[0xff; 5000], &users).is_err());
    }
}
