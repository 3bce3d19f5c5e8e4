//! Java's own format of key stores (`JKS`). It protects keys with a chain of SHA-1 digests, which
//! is obsolete; such files are read, never written.
//!
//! A file consists of a magic number, the version, the number of entries, the entries, and a digest
//! of the password and everything before. Numbers are big-endian.

use sha1::{Digest, Sha1};

use super::der::{OCTET_STRING, SEQUENCE, element};

pub(crate) const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];

/// Hashed between the password and the file.
const WHITENER: &[u8] = b"Mighty Aphrodite";

const DIGEST_SIZE: usize = 20;

/// The OID of the algorithm that protects keys, 1.3.6.1.4.1.42.2.17.1.1, encoded.
const KEY_PROTECTOR: [u8; 12] = [6, 10, 0x2b, 6, 1, 4, 1, 0x2a, 2, 0x11, 1, 1];

/// Maximum number of entries in a file, and of certificates for a key.
const ENTRIES_MAX: u32 = 10_000;

#[derive(Debug, Default)]
pub(crate) struct JksContents {
    /// Keys (PKCS #8), each with its certificate chain, its own certificate first.
    pub keys: Vec<(Vec<u8>, Vec<Vec<u8>>)>,
    /// Trusted certificates.
    pub trusted: Vec<Vec<u8>>,
}

/// Parses a file. The error says what is wrong with it. As in Java, a file is read without a check
/// of its digest if no password is given. Without `key_password` the keys stay closed, and each
/// key's own certificate counts as trusted.
pub(crate) fn read(
    file: &[u8],
    password: &str,
    key_password: Option<&str>,
) -> Result<JksContents, &'static str> {
    const CUT: &str = "the key store is cut short";
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_be_bytes).collect::<Vec<u8>>();
    let (password, key_password) = (utf16(password), key_password.map(utf16));
    let (body, digest) = file.split_last_chunk::<DIGEST_SIZE>().ok_or(CUT)?;
    let expected = Sha1::new().chain_update(&password).chain_update(WHITENER).chain_update(body);
    if !password.is_empty() && expected.finalize()[..] != digest[..] {
        return Err("the key store is damaged, or its password is another");
    }
    let mut bytes = Bytes(body);
    let (magic, version) = (bytes.u32().ok_or(CUT)?, bytes.u32().ok_or(CUT)?);
    if magic.to_be_bytes() != MAGIC || !(1..=2).contains(&version) {
        return Err("not a JKS key store of version 1 or 2");
    }
    let count = bytes.count().ok_or(CUT)?;
    let mut contents = JksContents::default();
    for _ in 0..count {
        let kind = bytes.u32().ok_or(CUT)?;
        // The alias and the date.
        bytes.short_text().and_then(|_| bytes.take(8)).ok_or(CUT)?;
        match kind {
            // A private key with its chain. Kind 2 is a trusted certificate.
            1 => {
                let protected = bytes.long().ok_or(CUT)?;
                let count = bytes.count().ok_or(CUT)?;
                let chain = (0..count).map(|_| bytes.certificate(version).map(<[u8]>::to_vec));
                let chain: Vec<Vec<u8>> = chain.collect::<Option<_>>().ok_or(CUT)?;
                match &key_password {
                    Some(password) => contents.keys.push((unprotect(protected, password)?, chain)),
                    None => contents.trusted.extend(chain.into_iter().next()),
                }
            }
            2 => contents.trusted.push(bytes.certificate(version).ok_or(CUT)?.to_vec()),
            _ => return Err("the key store has an entry of a kind that is not known"),
        }
    }
    Ok(contents)
}

/// Decrypts a key. It is XORed with a sequence of digests, each of the password and the previous
/// digest, starting from a salt. A digest of the key follows it.
fn unprotect(info: &[u8], password: &[u8]) -> Result<Vec<u8>, &'static str> {
    const MALFORMED: &str = "a key's protection is not Java's";
    let (body, _) = element(info, SEQUENCE).ok_or(MALFORMED)?;
    let (algorithm, rest) = element(body, SEQUENCE).ok_or(MALFORMED)?;
    let (protected, _) = element(rest, OCTET_STRING).ok_or(MALFORMED)?;
    if !algorithm.starts_with(&KEY_PROTECTOR) {
        return Err(MALFORMED);
    }
    let (salt, rest) = protected.split_first_chunk::<DIGEST_SIZE>().ok_or(MALFORMED)?;
    let (hidden, check) = rest.split_last_chunk::<DIGEST_SIZE>().ok_or(MALFORMED)?;
    let mut key = hidden.to_vec();
    let mut digest: [u8; DIGEST_SIZE] = *salt;
    for piece in key.chunks_mut(DIGEST_SIZE) {
        digest = Sha1::new().chain_update(password).chain_update(digest).finalize().into();
        for (byte, mask) in piece.iter_mut().zip(digest) {
            *byte ^= mask;
        }
    }
    if Sha1::new().chain_update(password).chain_update(&key).finalize()[..] != check[..] {
        return Err("a key in the key store has another password");
    }
    Ok(key)
}

/// The bytes that have not been read yet.
struct Bytes<'a>(&'a [u8]);

impl<'a> Bytes<'a> {
    fn take(&mut self, size: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(size)?;
        self.0 = rest;
        Some(taken)
    }

    fn u32(&mut self) -> Option<u32> {
        self.take(4)?.try_into().ok().map(u32::from_be_bytes)
    }

    fn count(&mut self) -> Option<u32> {
        self.u32().filter(|count| *count <= ENTRIES_MAX)
    }

    fn short_text(&mut self) -> Option<&'a [u8]> {
        let size = self.take(2)?.try_into().ok().map(u16::from_be_bytes)?;
        self.take(size.into())
    }

    /// Bytes with a 4-byte length prefix.
    fn long(&mut self) -> Option<&'a [u8]> {
        let size = self.u32()?;
        self.take(usize::try_from(size).ok()?)
    }

    fn certificate(&mut self, version: u32) -> Option<&'a [u8]> {
        if version == 2 {
            // The type of the certificate, such as `X.509`.
            self.short_text()?;
        }
        self.long()
    }
}
