//! Finds the credential for the name in a SCRAM exchange: a user's, a delegation token's, or a
//! decoy for a name that has none. A decoy gives the client a plausible salt and iteration count,
//! so that it cannot tell which users exist; no proof matches it.

use std::sync::Arc;

use dashmap::DashMap;
use ottla_common::acl::LoginGroups;
use ottla_common::principal::Principal;
use ottla_common::scram::{ITERATIONS, ITERATIONS_DEFAULT, SALT_SIZE};
use ottla_common::scram::{ScramCredential, ScramMechanism};
use ottla_metadata::image::MetadataImage;

use super::delegation::TokenKey;
use super::mechanism::{Login, LoginSource};
use super::scram::ScramAccount;

/// How a tool makes its salts.
#[derive(Clone, Copy)]
enum SaltFormat {
    /// [`SALT_SIZE`] random bytes, as `ottla` and franz-go do.
    Bytes,
    /// A random number of 130 bits in base 36, as Kafka's Java tools do.
    Digits,
}

/// The salt formats and iteration counts of the usual tools, the more common ones several times.
/// A name picks one for its decoy. The cluster's real users play no part: a decoy that changed when
/// one of them is added would give itself away.
const DECOY_SHAPES: [(SaltFormat, u32); 8] = [
    (SaltFormat::Bytes, 8192),
    (SaltFormat::Bytes, 8192),
    (SaltFormat::Bytes, 8192),
    (SaltFormat::Bytes, 8192),
    (SaltFormat::Bytes, 4096),
    (SaltFormat::Digits, 4096),
    (SaltFormat::Digits, 4096),
    (SaltFormat::Digits, 8192),
];

const TOKEN_ITERATIONS: u32 = 4096;

pub struct ScramAccounts {
    /// Makes the salts of decoys and tokens. It is the same on all brokers and after a restart,
    /// as the salt of a real user is.
    salt_key: Vec<u8>,
    token_key: Option<TokenKey>,
    /// Whether any login on this broker can have groups.
    reads_groups: bool,
    /// By token ID. Deriving one takes milliseconds, which a client must not be able to demand
    /// again and again.
    token_credentials: DashMap<(String, ScramMechanism), ScramCredential>,
}

impl ScramAccounts {
    pub fn new(salt_key: Vec<u8>, token_key: Option<TokenKey>, reads_groups: bool) -> Self {
        Self { salt_key, token_key, reads_groups, token_credentials: DashMap::new() }
    }

    pub fn user(
        &self,
        image: &MetadataImage,
        mechanism: ScramMechanism,
        name: &str,
    ) -> ScramAccount {
        // Made for known users too, so that the time does not tell them apart.
        let decoy = self.decoy(mechanism, name);
        match image.scram_credential(name, mechanism) {
            Some(credential) if credential.iterations >= *ITERATIONS.start() => {
                let id = image.scram_credential_id(name, mechanism).unwrap_or_default();
                let (principal, source) =
                    (Principal::user(name), LoginSource::Scram(mechanism, id.to_owned()));
                let login =
                    Ok(Login { principal, source, expires_at_ms: None, groups: Arc::default() });
                ScramAccount { credential, login }
            }
            Some(_) => ScramAccount { credential: decoy, login: Err("too few iterations") },
            None => {
                ScramAccount { credential: decoy, login: Err("no credential of this mechanism") }
            }
        }
    }

    /// Whether the token has expired is checked at the end of the exchange.
    pub fn token(
        &self,
        image: &MetadataImage,
        mechanism: ScramMechanism,
        id: &str,
    ) -> ScramAccount {
        let mut salt = self.seed("token", mechanism, id);
        salt.truncate(SALT_SIZE);
        let Some((key, token)) = self.token_key.as_ref().zip(image.delegation_tokens.get(id))
        else {
            let credential = unprovable(mechanism, salt, TOKEN_ITERATIONS);
            return ScramAccount { credential, login: Err("no such delegation token") };
        };
        let derive = || {
            let password = key.password(id);
            let salted = mechanism.salted_password(password.as_bytes(), &salt, TOKEN_ITERATIONS);
            ScramCredential::from_salted_password(mechanism, &salted, salt, TOKEN_ITERATIONS)
        };
        let entry = self.token_credentials.entry((id.to_owned(), mechanism));
        let credential = entry.or_insert_with(derive).clone();
        let is_in_doubt = self.reads_groups && !token.value.has_no_groups;
        let login = Login {
            principal: token.value.owner.clone(),
            source: LoginSource::Token(id.to_owned()),
            expires_at_ms: Some(token.value.expires_at_ms),
            groups: Arc::new(if is_in_doubt { LoginGroups::Unknown } else { LoginGroups::None }),
        };
        ScramAccount { credential, login: Ok(login) }
    }

    /// Drops the credentials of tokens that are gone.
    pub(crate) fn prune(&self, image: &MetadataImage) {
        self.token_credentials.retain(|(id, _), _| image.delegation_tokens.contains_key(id));
    }

    fn decoy(&self, mechanism: ScramMechanism, name: &str) -> ScramCredential {
        let mut seed = self.seed("user", mechanism, name);
        let choice = usize::from(seed.pop().unwrap_or_default()) % DECOY_SHAPES.len();
        let shape = DECOY_SHAPES.get(choice).copied();
        let (format, iterations) = shape.unwrap_or((SaltFormat::Bytes, ITERATIONS_DEFAULT));
        seed.truncate(SALT_SIZE);
        let salt = match format {
            SaltFormat::Bytes => seed,
            SaltFormat::Digits => base_36(&seed),
        };
        unprovable(mechanism, salt, iterations)
    }

    fn seed(&self, purpose: &str, mechanism: ScramMechanism, name: &str) -> Vec<u8> {
        let message = format!("{purpose} {mechanism} {name}");
        ScramMechanism::Sha512.hmac(&self.salt_key, message.as_bytes())
    }
}

/// The digits of a number of 130 bits, which are taken from the first 17 bytes.
fn base_36(bytes: &[u8]) -> Vec<u8> {
    let Some(([top], rest)) = bytes.split_first_chunk() else { return Vec::new() };
    let low = rest.first_chunk().map_or(0, |low| u128::from_be_bytes(*low));
    // Divides by 36 = 4 * 9 once, after which the number fits 128 bits.
    let quarter = (u128::from(top & 3) << 126) | (low >> 2);
    let (mut number, mut digits) = (quarter / 9, vec![quarter % 9 * 4 + (low & 3)]);
    while number > 0 {
        digits.push(number % 36);
        number /= 36;
    }
    let letter = |digit| u8::try_from(char::from_digit(u32::try_from(digit).ok()?, 36)?).ok();
    digits.into_iter().rev().filter_map(letter).collect()
}

/// A credential that no proof matches: the client would need a key whose hash is all zeros.
fn unprovable(mechanism: ScramMechanism, salt: Vec<u8>, iterations: u32) -> ScramCredential {
    let key = vec![0; mechanism.key_size()];
    ScramCredential { salt, stored_key: key.clone(), server_key: key, iterations }
}
