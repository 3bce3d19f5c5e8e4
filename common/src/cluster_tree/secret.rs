//! The secret with which brokers authenticate to each other. The first broker generates it, and
//! `ottla coordinator rotate-secret` replaces it. Brokers with an identity hide it from other
//! clients of the coordinators, see [`access`](super::access).

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use super::{InvalidValue, decode, encode, invalid_content};
use crate::mac::hmac_sha256;

type Key = [u8; 32];

/// `Debug` shows nothing.
#[derive(Clone, PartialEq, Eq)]
pub struct InterBrokerSecret {
    key: Key,
    salt_key: Key,
}

/// The keys are in base64.
#[derive(Serialize, Deserialize)]
struct Stored {
    version: i32,
    secret: String,
    /// Absent while it follows from `secret`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    salt_key: Option<String>,
}

impl fmt::Debug for InterBrokerSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("InterBrokerSecret")
    }
}

impl InterBrokerSecret {
    pub const PATH: &str = "/cluster/inter_broker_secret";

    pub fn new(key: Key) -> Self {
        Self { key, salt_key: hmac_sha256(&key, &[b"ottla scram salts"]) }
    }

    pub fn random() -> Result<Self, getrandom::Error> {
        let mut key = Key::default();
        getrandom::fill(&mut key)?;
        Ok(Self::new(key))
    }

    /// A new secret with the same salt key.
    pub fn rotated(&self) -> Result<Self, getrandom::Error> {
        Ok(Self { salt_key: self.salt_key, ..Self::random()? })
    }

    /// The key of the proofs in the brokers' handshake.
    pub fn key(&self) -> &[u8] {
        &self.key
    }

    /// The key of the salts that SCRAM makes up for unknown users. It never changes: a salt that
    /// did would show that its user does not exist.
    pub fn salt_key(&self) -> &[u8] {
        &self.salt_key
    }

    pub fn encode(&self) -> Vec<u8> {
        let salt_key = (*self != Self::new(self.key)).then(|| STANDARD.encode(self.salt_key));
        encode(&Stored { version: 1, secret: STANDARD.encode(self.key), salt_key })
    }

    pub fn decode(data: &[u8]) -> Result<Self, InvalidValue> {
        let key = |text: &str| -> Result<Key, InvalidValue> {
            let bytes = STANDARD.decode(text).ok().and_then(|bytes| bytes.try_into().ok());
            bytes.map_or_else(|| invalid_content("not 32 bytes in base64"), Ok)
        };
        // The parser's error may quote the value.
        let stored: Stored = decode(data).or_else(|_| invalid_content("not a secret in JSON"))?;
        let mut secret = Self::new(key(&stored.secret)?);
        if let Some(text) = &stored.salt_key {
            secret.salt_key = key(text)?;
        }
        Ok(secret)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rotation_keeps_the_salt_key() {
        let text = format!(r#"{{"version":1,"secret":"{}"}}"#, STANDARD.encode([7; 32]));
        let first = InterBrokerSecret::decode(text.as_bytes()).unwrap();
        assert_eq!(first.encode(), text.as_bytes());
        let second = InterBrokerSecret::decode(&first.rotated().unwrap().encode()).unwrap();
        assert!(second.key() != first.key() && second.salt_key() == first.salt_key());
    }
}
