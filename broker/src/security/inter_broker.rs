//! The handshake by which brokers authenticate to each other. Pure.
//!
//! A follower's fetches decide what is committed, so only brokers of this cluster may fetch as
//! followers. The brokers share a secret that is stored in the coordinator's tree; anyone who can
//! read it there could change the ISR records directly. Over a client listener they prove that they
//! know it with SASL's two requests and a mechanism of our own:
//!
//! ```text
//! dialler   SaslHandshake    mechanism OTTLA-BROKER
//! dialler   SaslAuthenticate hello:     version (1 byte), dialler's id, acceptor's id (i32 each,
//!                                       big-endian), nonce (32 bytes)
//! acceptor                   challenge: nonce (32 bytes), proof (32 bytes)
//! dialler   SaslAuthenticate proof (32 bytes)
//! acceptor                   nothing
//! ```
//!
//! A proof is the HMAC-SHA256, keyed with the secret, of a label for the side, the hello and the
//! acceptor's nonce. Both nonces are fresh, so recorded messages prove nothing. The IDs prevent a
//! proof from being relayed to a third broker, and the label prevents it from being reflected. The
//! traffic after the handshake is neither encrypted nor authenticated: if an attacker may be on the
//! path, brokers need a separate network or TLS.
//!
//! Each handshake takes the secret from the current image, so a new one needs no restart.

use ottla_common::cluster_tree::InterBrokerSecret;
use ottla_common::mac::{hmac_sha256, secrets_equal};
use ottla_common::types::BrokerId;
use ottla_metadata::image::MetadataImage;

pub const MECHANISM: &str = "OTTLA-BROKER";

const VERSION: u8 = 1;

const NONCE_SIZE: usize = 32;
const PROOF_SIZE: usize = 32;
const HELLO_SIZE: usize = 1 + 4 + 4 + NONCE_SIZE;

const DIALLER: &[u8] = b"ottla broker dialler";
const ACCEPTOR: &[u8] = b"ottla broker acceptor";

pub type Nonce = [u8; NONCE_SIZE];

/// The secret that all brokers of a cluster share.
#[derive(Clone, Copy, Debug)]
pub struct Secret<'a>(pub &'a InterBrokerSecret);

/// Why a handshake failed. Reveals nothing about the secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HandshakeError {
    #[error("malformed message in the inter-broker handshake")]
    Malformed,
    #[error("the handshake is addressed to another broker")]
    OtherBroker,
    #[error("wrong proof: the peer does not know this cluster's secret")]
    WrongProof,
    #[error("the coordinators have no inter-broker secret; restart a broker, which creates one")]
    NoSecret,
}

/// A handshake that waits for the dialler's proof.
#[derive(Debug)]
pub struct PendingHandshake {
    /// The broker that the dialler claims to be.
    pub peer: BrokerId,
    /// The hello and the acceptor's nonce, which both proofs cover.
    pub transcript: Vec<u8>,
}

impl<'a> Secret<'a> {
    pub fn of(image: &'a MetadataImage) -> Result<Self, HandshakeError> {
        image.inter_broker_secret.as_ref().map(Self).ok_or(HandshakeError::NoSecret)
    }

    fn prove(&self, side: &[u8], transcript: &[u8]) -> Vec<u8> {
        hmac_sha256(self.0.key(), &[side, transcript]).to_vec()
    }

    fn check(&self, side: &[u8], transcript: &[u8], proof: &[u8]) -> Result<(), HandshakeError> {
        let is_right = secrets_equal(&self.prove(side, transcript), proof);
        is_right.then_some(()).ok_or(HandshakeError::WrongProof)
    }

    /// The acceptor's response to a hello.
    ///
    /// # Errors
    /// If the hello is malformed or addressed to another broker.
    pub fn challenge(
        &self,
        hello: &[u8],
        own: BrokerId,
        nonce: Nonce,
    ) -> Result<(Vec<u8>, PendingHandshake), HandshakeError> {
        let (peer, meant) = parse_hello(hello)?;
        if meant != own {
            return Err(HandshakeError::OtherBroker);
        }
        let transcript = [hello, &nonce].concat();
        let proof = self.prove(ACCEPTOR, &transcript);
        Ok(([&nonce, proof.as_slice()].concat(), PendingHandshake { peer, transcript }))
    }

    /// The dialler's response to a challenge.
    ///
    /// # Errors
    /// If the challenge is malformed or its proof is wrong.
    pub fn answer(&self, hello: &[u8], challenge: &[u8]) -> Result<Vec<u8>, HandshakeError> {
        let parts = challenge.split_at_checked(NONCE_SIZE);
        let (nonce, proof) = parts.ok_or(HandshakeError::Malformed)?;
        let transcript = [hello, nonce].concat();
        self.check(ACCEPTOR, &transcript, proof)?;
        Ok(self.prove(DIALLER, &transcript))
    }

    /// Verifies the dialler's proof. Returns the authenticated broker.
    ///
    /// # Errors
    /// If the proof is malformed or wrong.
    pub fn accept(
        &self,
        waiting: &PendingHandshake,
        answer: &[u8],
    ) -> Result<BrokerId, HandshakeError> {
        if answer.len() != PROOF_SIZE {
            return Err(HandshakeError::Malformed);
        }
        self.check(DIALLER, &waiting.transcript, answer)?;
        Ok(waiting.peer)
    }
}

pub fn hello(own: BrokerId, peer: BrokerId, nonce: Nonce) -> Vec<u8> {
    let mut hello = Vec::with_capacity(HELLO_SIZE);
    hello.push(VERSION);
    hello.extend(own.0.to_be_bytes());
    hello.extend(peer.0.to_be_bytes());
    hello.extend(nonce);
    hello
}

/// Returns the dialler's ID and the ID of the broker that the hello is addressed to.
fn parse_hello(hello: &[u8]) -> Result<(BrokerId, BrokerId), HandshakeError> {
    let id = |bytes: &[u8; 4]| BrokerId(i32::from_be_bytes(*bytes));
    let parse = || {
        let (version, rest) = hello.split_first()?;
        let (own, rest) = rest.split_first_chunk()?;
        let (peer, nonce) = rest.split_first_chunk()?;
        let is_whole = *version == VERSION && nonce.len() == NONCE_SIZE;
        is_whole.then(|| (id(own), id(peer)))
    };
    parse().ok_or(HandshakeError::Malformed)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: BrokerId = BrokerId(1);
    const TWO: BrokerId = BrokerId(2);

    #[test]
    fn brokers_with_the_same_secret_authenticate_each_other() {
        let stored = InterBrokerSecret::new([7; 32]);
        let secret = Secret(&stored);
        let hello = hello(ONE, TWO, [1; 32]);
        let (challenge, waiting) = secret.challenge(&hello, TWO, [2; 32]).unwrap();
        let answer = secret.answer(&hello, &challenge).unwrap();
        assert_eq!(secret.accept(&waiting, &answer), Ok(ONE));
    }

    #[test]
    fn a_wrong_secret_fails_on_either_side() {
        let stored = [[7; 32], [8; 32]].map(InterBrokerSecret::new);
        let [secret, guess] = stored.each_ref().map(Secret);
        let hello = hello(ONE, TWO, [1; 32]);
        let (challenge, waiting) = secret.challenge(&hello, TWO, [2; 32]).unwrap();
        assert_eq!(guess.answer(&hello, &challenge), Err(HandshakeError::WrongProof));
        let transcript = [hello.as_slice(), &[2; 32]].concat();
        let forged = guess.prove(DIALLER, &transcript);
        assert_eq!(secret.accept(&waiting, &forged), Err(HandshakeError::WrongProof));
        // The acceptor's own proof, sent back, proves nothing either.
        let echoed = challenge.get(32..).unwrap();
        assert_eq!(secret.accept(&waiting, echoed), Err(HandshakeError::WrongProof));
    }

    #[test]
    fn an_old_answer_does_not_fit_a_new_challenge() {
        let stored = InterBrokerSecret::new([7; 32]);
        let secret = Secret(&stored);
        let hello = hello(ONE, TWO, [1; 32]);
        let (challenge, _) = secret.challenge(&hello, TWO, [2; 32]).unwrap();
        let answer = secret.answer(&hello, &challenge).unwrap();
        let (_, again) = secret.challenge(&hello, TWO, [3; 32]).unwrap();
        assert_eq!(secret.accept(&again, &answer), Err(HandshakeError::WrongProof));
    }

    #[test]
    fn a_malformed_or_misaddressed_hello_is_rejected() {
        let stored = InterBrokerSecret::new([7; 32]);
        let secret = Secret(&stored);
        let good = hello(ONE, TWO, [1; 32]);
        let refused = |hello: &[u8], own| secret.challenge(hello, own, [2; 32]).unwrap_err();
        assert_eq!(refused(&good, BrokerId(3)), HandshakeError::OtherBroker);
        for length in 0..good.len() {
            assert_eq!(refused(&good[..length], TWO), HandshakeError::Malformed);
        }
        let mut other_version = good.clone();
        other_version[0] = 9;
        assert_eq!(refused(&other_version, TWO), HandshakeError::Malformed);
        assert_eq!(secret.answer(&good, &[0; 5]), Err(HandshakeError::Malformed));
    }
}
