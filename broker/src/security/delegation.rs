//! The secrets of delegation tokens (KIP-48). The coordinator stores only a token's ID, owner and
//! times; its HMAC follows from the ID and `delegation.token.secret.key`, so another key voids all
//! tokens.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_common::cluster_tree::DelegationToken;
use ottla_common::config::Secret;
use ottla_common::mac::secrets_equal;
use ottla_common::scram::ScramMechanism;
use ottla_metadata::config::TokenConfig;
use ottla_metadata::image::MetadataImage;

#[derive(Clone, Debug)]
pub struct TokenKey(Secret);

impl TokenKey {
    /// `None` if delegation tokens are turned off.
    pub fn of(config: &TokenConfig) -> Option<Self> {
        config.secret_key.clone().map(Self)
    }

    /// HMAC-SHA-512 of the token's ID.
    pub fn hmac(&self, id: &str) -> Vec<u8> {
        ScramMechanism::Sha512.hmac(self.0.expose().as_bytes(), id.as_bytes())
    }

    /// The token's password in SCRAM.
    pub fn password(&self, id: &str) -> String {
        STANDARD.encode(self.hmac(id))
    }

    /// The token with this HMAC. Computes the HMAC of every token, since none is stored.
    pub fn find(&self, image: &MetadataImage, hmac: &[u8]) -> Option<Arc<DelegationToken>> {
        let mut tokens = image.delegation_tokens.values().map(|token| &token.value);
        tokens.find(|token| secrets_equal(&self.hmac(&token.id), hmac)).cloned()
    }
}
