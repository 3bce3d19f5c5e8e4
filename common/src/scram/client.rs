//! The client's side of a SCRAM exchange: send [`ScramClient::first_message`], answer the server's
//! challenge with [`ScramClient::prove`], then verify the server with [`ClientProof::verify`].

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::{ITERATIONS, ScramCredential, ScramMechanism, client_key, escape_name, xor};
use crate::mac::secrets_equal;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ScramError {
    #[error("the server's SCRAM message is malformed")]
    Malformed,
    #[error("the server's SCRAM nonce does not continue the client's")]
    WrongNonce,
    /// Too few would make the password cheap to guess, too many would keep the client busy.
    #[error("the server asks for {0} SCRAM iterations, but 4096 to 16384 are allowed")]
    Iterations(u32),
    #[error("the server's SCRAM signature is wrong: it does not know this user's credential")]
    WrongSignature,
}

pub(crate) struct ScramClient {
    mechanism: ScramMechanism,
    nonce: String,
    /// The first message without its header.
    first_bare: String,
}

/// The client's final message, and the signature that the server has to return.
pub(crate) struct ClientProof {
    pub message: String,
    server_signature: Vec<u8>,
}

impl ScramClient {
    /// `nonce` comes from [`random_nonce`](super::random_nonce). With `is_token`, `user` is the ID
    /// of a delegation token.
    pub(crate) fn new(
        mechanism: ScramMechanism,
        user: &str,
        is_token: bool,
        nonce: String,
    ) -> Self {
        let extension = if is_token { ",tokenauth=true" } else { "" };
        let first_bare = format!("n={},r={nonce}{extension}", escape_name(user));
        Self { mechanism, nonce, first_bare }
    }

    pub(crate) fn first_message(&self) -> String {
        format!("n,,{}", self.first_bare)
    }

    /// Answers the server's first message. Takes milliseconds.
    pub(crate) fn prove(
        &self,
        password: &str,
        challenge: &[u8],
    ) -> Result<ClientProof, ScramError> {
        let challenge = str::from_utf8(challenge).map_err(|_| ScramError::Malformed)?;
        let mut fields = challenge.split(',');
        let mut field = |prefix: &str| {
            fields.next().and_then(|field| field.strip_prefix(prefix)).ok_or(ScramError::Malformed)
        };
        let nonce = field("r=")?;
        let salt = STANDARD.decode(field("s=")?).map_err(|_| ScramError::Malformed)?;
        let iterations = field("i=")?.parse().map_err(|_| ScramError::Malformed)?;
        if nonce.strip_prefix(&self.nonce).is_none_or(str::is_empty) {
            return Err(ScramError::WrongNonce);
        }
        if !ITERATIONS.contains(&iterations) {
            return Err(ScramError::Iterations(iterations));
        }
        let mechanism = self.mechanism;
        let salted = mechanism.salted_password(password.as_bytes(), &salt, iterations);
        let keys = ScramCredential::from_salted_password(mechanism, &salted, salt, iterations);
        // `biws` is the header of the first message in base64.
        let unproven = format!("c=biws,r={nonce}");
        let auth_message = format!("{},{challenge},{unproven}", self.first_bare);
        let signature = mechanism.hmac(&keys.stored_key, auth_message.as_bytes());
        let proof = xor(&client_key(mechanism, &salted), &signature);
        Ok(ClientProof {
            message: format!("{unproven},p={}", STANDARD.encode(proof)),
            server_signature: mechanism.hmac(&keys.server_key, auth_message.as_bytes()),
        })
    }
}

impl ClientProof {
    /// Checks the server's final message, whose signature proves that the server knows the user's
    /// credential. An error from the server (`e=`) is reported as [`ScramError::Malformed`].
    pub(crate) fn verify(&self, last: &[u8]) -> Result<(), ScramError> {
        let field = last.split(|byte| *byte == b',').next();
        let signature = field.and_then(|field| STANDARD.decode(field.strip_prefix(b"v=")?).ok());
        let is_right =
            secrets_equal(&signature.ok_or(ScramError::Malformed)?, &self.server_signature);
        if is_right { Ok(()) } else { Err(ScramError::WrongSignature) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONCE: &str = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";

    fn client() -> ScramClient {
        ScramClient::new(ScramMechanism::Sha256, "user", false, "rOprNGfwEbeRWgbNEkqO".to_owned())
    }

    #[test]
    fn the_exchange_is_that_of_rfc_7677() {
        assert_eq!(client().first_message(), "n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
        let challenge = format!("r={NONCE},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096");
        let proof = client().prove("pencil", challenge.as_bytes()).unwrap();
        let expected = format!("c=biws,r={NONCE},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=");
        assert_eq!(proof.message, expected);
        assert_eq!(proof.verify(b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="), Ok(()));
        assert_eq!(proof.verify(b"v=AAAA"), Err(ScramError::WrongSignature));
    }

    #[test]
    fn a_weak_or_foreign_challenge_is_refused() {
        let refusal = |challenge: &str| client().prove("pencil", challenge.as_bytes()).err();
        assert_eq!(refusal(&format!("r={NONCE},s=AAAA,i=1")), Some(ScramError::Iterations(1)));
        assert_eq!(refusal("r=other,s=AAAA,i=4096"), Some(ScramError::WrongNonce));
        assert_eq!(refusal(&format!("r={NONCE}")), Some(ScramError::Malformed));
    }
}
