//! The kinds of ECDSA that Java has and ring lacks: the curve P-521, and SHA-512 on any curve. They
//! come from RustCrypto's crates; all other signatures are ring's. Also completes the keys that
//! Java makes on ring's curves.

use std::sync::{Arc, LazyLock};

use p521::ecdsa::signature::hazmat::{PrehashSigner, PrehashVerifier};
use ring::digest::{self, SHA256, SHA384, SHA512};
use tokio_rustls::rustls::crypto::WebPkiSupportedAlgorithms;
use tokio_rustls::rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm,
    SubjectPublicKeyInfoDer, alg_id,
};
use tokio_rustls::rustls::sign::{Signer, SigningKey, public_key_to_spki};
use tokio_rustls::rustls::{Error, SignatureAlgorithm, SignatureScheme};

use super::der::{BIT_STRING, INTEGER, OCTET_STRING, SEQUENCE, element, encoded};
use super::protocols::ring_provider;

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

const P521_SCHEME: SignatureScheme = SignatureScheme::ECDSA_NISTP521_SHA512;
/// `[1]` in a private key of SEC 1.
const PUBLIC_KEY_TAG: u8 = 0xa1;

static P256_SHA512: Ecdsa = Ecdsa(Curve::P256, Hash::Sha512);
static P384_SHA512: Ecdsa = Ecdsa(Curve::P384, Hash::Sha512);
static P521_SHA256: Ecdsa = Ecdsa(Curve::P521, Hash::Sha256);
static P521_SHA384: Ecdsa = Ecdsa(Curve::P521, Hash::Sha384);
static P521_SHA512: Ecdsa = Ecdsa(Curve::P521, Hash::Sha512);

/// The signatures that certificates and handshakes may have.
pub(super) static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| {
    let of_ring = ring_provider().signature_verification_algorithms;
    let ours: [Algorithm; 5] =
        [&P256_SHA512, &P384_SHA512, &P521_SHA256, &P521_SHA384, &P521_SHA512];
    // TLS 1.3 uses the first algorithm of a scheme. In TLS 1.2 a scheme fixes only the hash.
    let mut mapping: Vec<(SignatureScheme, &'static [Algorithm])> = Vec::new();
    for &(scheme, algorithms) in of_ring.mapping {
        let mut algorithms = algorithms.to_vec();
        match scheme {
            SignatureScheme::ECDSA_NISTP256_SHA256 => algorithms.push(&P521_SHA256),
            SignatureScheme::ECDSA_NISTP384_SHA384 => algorithms.push(&P521_SHA384),
            _ => {}
        }
        mapping.push((scheme, algorithms.leak()));
    }
    let with_sha512: Vec<Algorithm> = vec![&P521_SHA512, &P384_SHA512, &P256_SHA512];
    mapping.push((P521_SCHEME, with_sha512.leak()));
    let all: Vec<Algorithm> = of_ring.all.iter().copied().chain(ours).collect();
    WebPkiSupportedAlgorithms { all: all.leak(), mapping: mapping.leak() }
});

#[derive(Clone, Copy, Debug)]
enum Curve {
    P256,
    P384,
    P521,
}

#[derive(Clone, Copy, Debug)]
enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

#[derive(Debug)]
struct Ecdsa(Curve, Hash);

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let hash = match self.1 {
            Hash::Sha256 => &SHA256,
            Hash::Sha384 => &SHA384,
            Hash::Sha512 => &SHA512,
        };
        let hash = digest::digest(hash, message);
        macro_rules! verify_with {
            ($curve:ident) => {
                $curve::ecdsa::VerifyingKey::from_sec1_bytes(public_key).and_then(|key| {
                    let signature = $curve::ecdsa::Signature::from_der(signature)?;
                    key.verify_prehash(hash.as_ref(), &signature)
                })
            };
        }
        let verified = match self.0 {
            Curve::P256 => verify_with!(p256),
            Curve::P384 => verify_with!(p384),
            Curve::P521 => verify_with!(p521),
        };
        verified.map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        match self.0 {
            Curve::P256 => alg_id::ECDSA_P256,
            Curve::P384 => alg_id::ECDSA_P384,
            Curve::P521 => alg_id::ECDSA_P521,
        }
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        match self.1 {
            Hash::Sha256 => alg_id::ECDSA_SHA256,
            Hash::Sha384 => alg_id::ECDSA_SHA384,
            Hash::Sha512 => alg_id::ECDSA_SHA512,
        }
    }
}

/// Verifies a JWT's signature of the kind ES512. `point` is the public key as `04`, x and y, and
/// `signature` is r and s; each number has 66 bytes.
pub fn verify_es512(point: &[u8], message: &[u8], signature: &[u8]) -> bool {
    let verified = p521::ecdsa::VerifyingKey::from_sec1_bytes(point).and_then(|key| {
        let signature = p521::ecdsa::Signature::from_slice(signature)?;
        key.verify_prehash(digest::digest(&SHA512, message).as_ref(), &signature)
    });
    verified.is_ok()
}

/// The key of SEC 1 in one of PKCS #8, if it has this algorithm.
fn inner_key<'a>(key: &'a PrivateKeyDer<'_>, algorithm: AlgorithmIdentifier) -> Option<&'a [u8]> {
    let (_version, rest) = element(element(key.secret_der(), SEQUENCE)?.0, INTEGER)?;
    let (_, rest) = element(rest, SEQUENCE).filter(|(found, _)| *found == algorithm.as_ref())?;
    Some(element(rest, OCTET_STRING)?.0)
}

fn secret_number(sec1: &[u8]) -> Option<&[u8]> {
    let (_version, rest) = element(element(sec1, SEQUENCE)?.0, INTEGER)?;
    Some(element(rest, OCTET_STRING)?.0)
}

/// Adds the public key to a private one on P-256 or P-384. It is optional and Java's keytool leaves
/// it out, but ring needs it. `None` for any other key.
pub(super) fn with_public_key(key: &PrivateKeyDer<'_>) -> Option<PrivateKeyDer<'static>> {
    macro_rules! pair_on {
        ($curve:ident, $algorithm:expr) => {
            inner_key(key, $algorithm).and_then(secret_number).and_then(|number| {
                let key = $curve::ecdsa::SigningKey::from_slice(number).ok()?;
                let point = key.verifying_key().to_sec1_point(false);
                Some((key.to_bytes().to_vec(), point.as_bytes().to_vec()))
            })
        };
    }
    let (number, point) =
        pair_on!(p256, alg_id::ECDSA_P256).or_else(|| pair_on!(p384, alg_id::ECDSA_P384))?;
    // A string of bits starts with the count of those that are unused.
    let public_key = encoded(BIT_STRING, &[&[0], point.as_slice()].concat())?;
    let fields = [
        encoded(INTEGER, &[1])?,
        encoded(OCTET_STRING, &number)?,
        encoded(PUBLIC_KEY_TAG, &public_key)?,
    ];
    Some(PrivateKeyDer::Sec1(encoded(SEQUENCE, &fields.concat())?.into()))
}

/// A private key on P-521. Its `Debug` output does not show it.
#[derive(Clone, Debug)]
pub(super) struct P521Key(Arc<p521::ecdsa::SigningKey>);

impl P521Key {
    /// `None` for any other key.
    pub(crate) fn new(key: &PrivateKeyDer<'_>) -> Option<Self> {
        let sec1 = match key {
            PrivateKeyDer::Pkcs8(_) => inner_key(key, alg_id::ECDSA_P521)?,
            _ => key.secret_der(),
        };
        // No other curve in use has keys of this size. Some tools drop a leading zero.
        let number = secret_number(sec1).filter(|number| number.len() > 64)?;
        Some(Self(Arc::new(p521::ecdsa::SigningKey::from_slice(number).ok()?)))
    }
}

impl SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&P521_SCHEME).then(|| Box::new(self.clone()) as Box<dyn Signer>)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        let point = self.0.verifying_key().to_sec1_point(false);
        Some(public_key_to_spki(&alg_id::ECDSA_P521, point.as_bytes()))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signed = self.0.sign_prehash(digest::digest(&SHA512, message).as_ref());
        let signature: p521::ecdsa::Signature =
            signed.map_err(|_| Error::General("cannot sign with the P-521 key".to_owned()))?;
        Ok(signature.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        P521_SCHEME
    }
}
