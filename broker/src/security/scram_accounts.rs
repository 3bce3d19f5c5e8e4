//! Finds the credential for the name in a SCRAM exchange: a user's, a delegation token's, or a
//! decoy for a name that has none. A decoy gives the client a plausible salt and iteration count,
//! so that it cannot tell which users exist; no proof matches it.

use dashmap::DashMap;
use ottla_common::principal::Principal;
use ottla_common::scram::{ITERATIONS, ITERATIONS_DEFAULT, SALT_SIZE};
use ottla_common::scram::{ScramCredential, ScramMechanism};
use ottla_metadata::image::MetadataImage;

use super::delegation::TokenKey;
use super::mechanism::{Login, LoginSource};
use super::scram::ScramAccount;

/// A decoy imitates the credential of a real user, its model. The model is one of the first this
/// many users, by name, that have a credential of the mechanism.
const MODELS_MAX: usize = 64;

const TOKEN_ITERATIONS: u32 = 4096;

pub struct ScramAccounts {
    /// Makes the salts of decoys and tokens. It is the same on all brokers and after a restart,
    /// as the salt of a real user is.
    salt_key: Vec<u8>,
    token_key: Option<TokenKey>,
    /// By token ID. Deriving one takes milliseconds, which a client must not be able to demand
    /// again and again.
    token_credentials: DashMap<(String, ScramMechanism), ScramCredential>,
}

impl ScramAccounts {
    pub fn new(salt_key: Vec<u8>, token_key: Option<TokenKey>) -> Self {
        Self { salt_key, token_key, token_credentials: DashMap::new() }
    }

    pub fn user(
        &self,
        image: &MetadataImage,
        mechanism: ScramMechanism,
        name: &str,
    ) -> ScramAccount {
        // Made for known users too, so that the time does not tell them apart.
        let decoy = self.decoy(image, mechanism, name);
        match image.scram_credential(name, mechanism) {
            Some(credential) if credential.iterations >= *ITERATIONS.start() => {
                let (principal, source) = (Principal::user(name), LoginSource::Scram(mechanism));
                let login = Ok(Login { principal, source, expires_at_ms: None });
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
        let login = Login {
            principal: token.value.owner.clone(),
            source: LoginSource::Token(id.to_owned()),
            expires_at_ms: Some(token.value.expires_at_ms),
        };
        ScramAccount { credential, login: Ok(login) }
    }

    /// Drops the credentials of tokens that are gone.
    pub fn prune(&self, image: &MetadataImage) {
        self.token_credentials.retain(|(id, _), _| image.delegation_tokens.contains_key(id));
    }

    /// Tools differ in their iteration counts and salt formats, so a decoy copies both from a real
    /// user's credential. Uses the defaults if there is none.
    fn decoy(
        &self,
        image: &MetadataImage,
        mechanism: ScramMechanism,
        name: &str,
    ) -> ScramCredential {
        let seed = self.seed("user", mechanism, name);
        let texts = image.users().filter_map(|(_, configs)| configs.get(mechanism.name()));
        let models: Vec<&String> = texts.take(MODELS_MAX).collect();
        let choice = self.seed("model", mechanism, name).first().copied().unwrap_or_default();
        let model = usize::from(choice).checked_rem(models.len()).and_then(|at| models.get(at));
        let Some(model) = model.and_then(|text| ScramCredential::decode(text)) else {
            let salt = seed.into_iter().take(SALT_SIZE).collect();
            return unprovable(mechanism, salt, ITERATIONS_DEFAULT);
        };
        // Kafka's Java tools make salts of base-36 digits, among which raw bytes would stand out.
        let is_text = model.salt.iter().all(u8::is_ascii_alphanumeric);
        let digit =
            |byte: u8| if byte % 36 < 10 { b'0' + byte % 36 } else { b'a' + byte % 36 - 10 };
        let blocks = (0_u32..).flat_map(|n| ScramMechanism::Sha512.hmac(&seed, &n.to_be_bytes()));
        let salt =
            blocks.take(model.salt.len()).map(|byte| if is_text { digit(byte) } else { byte });
        unprovable(mechanism, salt.collect(), model.iterations)
    }

    fn seed(&self, purpose: &str, mechanism: ScramMechanism, name: &str) -> Vec<u8> {
        let message = format!("{purpose} {mechanism} {name}");
        ScramMechanism::Sha512.hmac(&self.salt_key, message.as_bytes())
    }
}

/// A credential that no proof matches: the client would need a key whose hash is all zeros.
fn unprovable(mechanism: ScramMechanism, salt: Vec<u8>, iterations: u32) -> ScramCredential {
    let key = vec![0; mechanism.key_size()];
    ScramCredential { salt, stored_key: key.clone(), server_key: key, iterations }
}
