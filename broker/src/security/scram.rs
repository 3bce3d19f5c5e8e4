//! The server's side of SCRAM (RFC 5802), for users and for delegation tokens. Pure.
//!
//! ```text
//! client   n,,n=USER,r=NONCE[,tokenauth=true]
//! server   r=NONCE+OWN,s=SALT,i=ITERATIONS
//! client   c=biws,r=NONCE+OWN,p=PROOF
//! server   v=SIGNATURE
//! ```
//!
//! An unknown user gets a challenge like any other and fails at the proof, so the exchange does not
//! tell who exists. Both signatures cover the messages as they were received, with the extensions
//! that this file ignores.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_common::scram::{ScramCredential, ScramMechanism, unescape_name};

use super::mechanism::{Login, LoginFailure, Step};

/// The longest first message. The broker keeps it until the proof arrives.
const FIRST_SIZE_MAX: usize = 8 * 1024;

/// The client's first message.
#[derive(Debug)]
pub(crate) struct ClientFirst {
    /// A user's name, or the ID of a token.
    pub name: String,
    pub is_token: bool,
    nonce: String,
    /// The RFC's `gs2-header`: the message up to and including the second comma.
    header: String,
    /// The RFC's `client-first-message-bare`: the rest.
    bare: String,
}

/// What a name in a first message stands for.
#[derive(Debug)]
pub struct ScramAccount {
    pub credential: ScramCredential,
    /// The login that a valid proof grants. An error, with the cause, if the credential is a decoy:
    /// one made up for a name that has none.
    pub login: Result<Login, &'static str>,
}

/// An exchange that waits for the client's proof.
#[derive(Debug)]
pub(crate) struct ScramChallenge {
    mechanism: ScramMechanism,
    first: ClientFirst,
    account: ScramAccount,
    /// The client's part and the server's.
    nonce: String,
    message: String,
}

fn malformed() -> LoginFailure {
    LoginFailure::open("malformed SCRAM message")
}

impl ClientFirst {
    pub(crate) fn parse(message: &[u8]) -> Result<Self, LoginFailure> {
        let text = str::from_utf8(message).ok().filter(|text| text.len() <= FIRST_SIZE_MAX);
        let (flag, rest) = text.and_then(|text| text.split_once(',')).ok_or_else(malformed)?;
        // `y` is a client that could bind the channel and sees that this server cannot.
        if flag != "n" && flag != "y" {
            return Err(LoginFailure::open("SCRAM channel binding is not offered"));
        }
        let (authzid, bare) = rest.split_once(',').ok_or_else(malformed)?;
        let mut fields = bare.split(',');
        let mut field = |prefix: &str| {
            let value = fields.next().and_then(|field| field.strip_prefix(prefix));
            value.filter(|value| !value.is_empty()).ok_or_else(malformed)
        };
        let (escaped, nonce) = (field("n=")?, field("r=")?);
        if !authzid.is_empty() && authzid.strip_prefix("a=") != Some(escaped) {
            return Err(LoginFailure::other_authzid());
        }
        Ok(Self {
            name: unescape_name(escaped).ok_or_else(malformed)?,
            is_token: fields.any(|field| field.eq_ignore_ascii_case("tokenauth=true")),
            nonce: nonce.to_owned(),
            header: format!("{flag},{authzid},"),
            bare: bare.to_owned(),
        })
    }
}

impl ScramChallenge {
    pub(crate) fn new(
        mechanism: ScramMechanism,
        first: ClientFirst,
        account: ScramAccount,
        own_nonce: &str,
    ) -> Self {
        let nonce = format!("{}{own_nonce}", first.nonce);
        let ScramCredential { salt, iterations, .. } = &account.credential;
        let message = format!("r={nonce},s={},i={iterations}", STANDARD.encode(salt));
        Self { mechanism, first, account, nonce, message }
    }

    /// The server's first message.
    pub(crate) fn message(&self) -> Vec<u8> {
        self.message.clone().into_bytes()
    }

    /// Verifies the client's final message.
    pub(crate) fn verify(self, message: &[u8]) -> Result<Step, LoginFailure> {
        let text = str::from_utf8(message).map_err(|_| malformed())?;
        let (unproven, proof) = text.rsplit_once(",p=").ok_or_else(malformed)?;
        let proof = STANDARD.decode(proof).map_err(|_| malformed())?;
        let mut fields = unproven.split(',');
        let mut field = |prefix: &str| {
            fields.next().and_then(|field| field.strip_prefix(prefix)).ok_or_else(malformed)
        };
        // The proof covers the header only through `c=`, so this detects a header changed in
        // transit.
        if field("c=")? != STANDARD.encode(&self.first.header) {
            return Err(LoginFailure::open("c= does not repeat the header of the first message"));
        }
        let nonce = field("r=")?;
        // librdkafka before 2.6.1 puts its own part in front once more.
        if nonce != self.nonce && nonce.strip_prefix(&self.first.nonce) != Some(&self.nonce) {
            return Err(LoginFailure::open("the SCRAM nonce is not that of this exchange"));
        }
        let auth_message = format!("{},{},{unproven}", self.first.bare, self.message).into_bytes();
        let ScramAccount { credential, login } = self.account;
        let is_proven = credential.verifies(self.mechanism, &auth_message, &proof);
        let login = login.and_then(|login| is_proven.then_some(login).ok_or("wrong password"));
        let login = login.map_err(|cause| LoginFailure::credentials(&self.first.name, cause))?;
        let signature = self.mechanism.hmac(&credential.server_key, &auth_message);
        Ok(Step::Done { reply: format!("v={}", STANDARD.encode(signature)).into_bytes(), login })
    }
}

#[cfg(test)]
mod tests {
    use ottla_common::principal::Principal;

    use super::super::mechanism::LoginSource;
    use super::*;

    const SHA: ScramMechanism = ScramMechanism::Sha256;

    /// An exchange in which the client knows the password and signs `unproven`, whatever it says.
    fn exchange(first: &str, unproven: &str) -> Result<Step, LoginFailure> {
        let salted = [7; 32];
        let credential = ScramCredential::from_salted_password(SHA, &salted, vec![1], 4096);
        let stored_key = credential.stored_key.clone();
        let (principal, source) =
            (Principal::user("alice"), LoginSource::Scram(SHA, String::new()));
        let login =
            Ok(Login { principal, source, expires_at_ms: None, groups: Default::default() });
        let first = ClientFirst::parse(first.as_bytes())?;
        let signed = format!("{},r=abcXYZ,s=AQ==,i=4096,{unproven}", first.bare);
        let challenge = ScramChallenge::new(SHA, first, ScramAccount { credential, login }, "XYZ");
        let signature = SHA.hmac(&stored_key, signed.as_bytes());
        let key = SHA.hmac(&salted, b"Client Key");
        let proof: Vec<u8> = key.iter().zip(signature).map(|(key, byte)| key ^ byte).collect();
        challenge.verify(format!("{unproven},p={}", STANDARD.encode(proof)).as_bytes())
    }

    #[test]
    fn unknown_extensions_are_signed_and_ignored() {
        let first = "n,,n=alice,r=abc,tokenauth=false,x=y";
        assert!(!ClientFirst::parse(first.as_bytes()).unwrap().is_token);
        assert!(matches!(exchange(first, "c=biws,r=abcXYZ,z=1"), Ok(Step::Done { .. })));
    }

    #[test]
    fn cve_2024_56128_the_final_nonce_must_be_the_servers() {
        let with = |nonce: &str| exchange("n,,n=alice,r=abc", &format!("c=biws,r={nonce}")).is_ok();
        assert!(with("abcXYZ"));
        assert!(with("abcabcXYZ"), "as old versions of librdkafka send it");
        for wrong in ["", "abc", "XYZ", "xabcXYZ", "abcXYZx", "abcabcabcXYZ"] {
            assert!(!with(wrong), "{wrong}");
        }
    }

    #[test]
    fn cve_2017_12610_the_scram_authzid_must_equal_the_user() {
        let unproven = format!("c={},r=abcXYZ", STANDARD.encode("n,a=alice,"));
        assert!(exchange("n,a=alice,n=alice,r=abc", &unproven).is_ok());
        assert!(exchange("n,a=alice,n=alice,r=abc", "c=biws,r=abcXYZ").is_err());
        let other = exchange("n,a=admin,n=alice,r=abc", &unproven);
        assert_eq!(other.unwrap_err(), LoginFailure::other_authzid());
    }

    #[test]
    fn a_client_may_say_that_it_could_bind_the_channel() {
        // `eSws` is `y,,` in base64.
        assert!(exchange("y,,n=alice,r=abc", "c=eSws,r=abcXYZ").is_ok());
        assert!(exchange("y,,n=alice,r=abc", "c=biws,r=abcXYZ").is_err());
    }

    #[test]
    fn malformed_first_messages_are_refused() {
        for first in
            ["", "x,,n=a,r=b", "p=x,,n=a,r=b", "n,,m=x,n=a,r=b", "n,,n=,r=b", "n,,n=a=,r=b"]
        {
            assert!(ClientFirst::parse(first.as_bytes()).is_err(), "{first}");
        }
    }
}
