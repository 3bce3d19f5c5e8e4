//! Reads Kafka's `ssl.*` keys, which are the same for brokers and Java clients, and librdkafka's
//! spellings of them.

use super::error::TlsError;
use super::options::ConnectorOptions;
use super::protocols::TlsProtocols;
use super::store_source::{Store, StoreSource};
use crate::config::Secret;

const NAME_CHECK: &str = "ssl.endpoint.identification.algorithm";

/// Kafka's keys for the key store and the trust store.
pub const STORE_KEYS: [&str; 10] = [
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
];

/// The other keys that [`SslProperties`] reads, librdkafka's among them.
pub const OTHER_KEYS: [&str; 11] = [
    "ssl.ca.location",
    "ssl.ca.pem",
    "ssl.certificate.location",
    "ssl.certificate.pem",
    "ssl.cipher.suites",
    "ssl.crl",
    "ssl.crl.location",
    "ssl.enabled.protocols",
    NAME_CHECK,
    "ssl.key.location",
    "ssl.key.pem",
];

/// The `ssl.*` settings of a client or a listener, as a function that looks up a key.
#[derive(Clone, Copy)]
pub struct SslProperties<'a>(pub &'a dyn Fn(&str) -> Option<String>);

impl SslProperties<'_> {
    /// An empty value counts as none.
    fn get(self, key: &str) -> Option<String> {
        (self.0)(key).filter(|value| !value.trim().is_empty())
    }

    fn list(self, key: &str) -> Vec<String> {
        let text = self.get(key).unwrap_or_default();
        let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
        items.map(str::to_owned).collect()
    }

    /// Reads a private key (`first`) and its certificate chain (`second`): both or neither.
    fn pair(self, first: &'static str, second: &'static str) -> Result<Option<Pair>, TlsError> {
        let missing = |key, other| TlsError::setting(key, format!("must be set, since {other} is"));
        match (self.get(first), self.get(second)) {
            (Some(key), Some(chain)) => Ok(Some(Pair { key, chain })),
            (None, None) => Ok(None),
            (Some(_), None) => Err(missing(second, first)),
            (None, Some(_)) => Err(missing(first, second)),
        }
    }

    pub fn key_store(self) -> Result<Option<Store>, TlsError> {
        const LOCATION: &str = "ssl.keystore.location";
        let mut sources = Vec::new();
        sources.extend(self.get(LOCATION).map(|path| StoreSource::File(path.into())));
        for (key, chain) in [
            ("ssl.keystore.key", "ssl.keystore.certificate.chain"),
            ("ssl.key.pem", "ssl.certificate.pem"),
        ] {
            let text = self.pair(key, chain)?.map(|pair| format!("{}\n{}", pair.key, pair.chain));
            sources.extend(text.map(|text| StoreSource::Inline { key, pem: Secret::new(text) }));
        }
        if let Some(Pair { key, chain }) =
            self.pair("ssl.key.location", "ssl.certificate.location")?
        {
            sources.push(StoreSource::KeyAndChain { key: key.into(), chain: chain.into() });
        }
        let key_password = self.get("ssl.key.password").map(Secret::new);
        let store = self.store("ssl.keystore", only(LOCATION, sources)?);
        Ok(store.map(|store| Store { key_password, ..store }))
    }

    pub fn trust_store(self) -> Result<Option<Store>, TlsError> {
        const LOCATION: &str = "ssl.truststore.location";
        let file = |key| self.get(key).map(|path| StoreSource::File(path.into()));
        let text =
            |key| self.get(key).map(|pem| StoreSource::Inline { key, pem: Secret::new(pem) });
        let files = [LOCATION, "ssl.ca.location"].map(file);
        let texts = ["ssl.truststore.certificates", "ssl.ca.pem"].map(text);
        let sources = files.into_iter().chain(texts).flatten().collect();
        let store = self.store("ssl.truststore", only(LOCATION, sources)?);
        let lists = ["ssl.crl", "ssl.crl.location"].map(file).into_iter().flatten().collect();
        let Some(StoreSource::File(lists)) = only("ssl.crl", lists)? else { return Ok(store) };
        let store =
            store.ok_or_else(|| TlsError::setting("ssl.crl", format!("needs {LOCATION}")))?;
        Ok(Some(Store { revocation_lists: Some(lists), ..store }))
    }

    fn store(self, prefix: &str, source: Option<StoreSource>) -> Option<Store> {
        source.map(|source| Store {
            password: Secret::new(self.get(&format!("{prefix}.password")).unwrap_or_default()),
            kind: self.get(&format!("{prefix}.type")).map(|kind| kind.to_ascii_uppercase()),
            ..Store::new(source)
        })
    }

    pub fn protocols(self) -> TlsProtocols {
        let versions = self.list("ssl.enabled.protocols");
        TlsProtocols { versions, cipher_suites: self.list("ssl.cipher.suites") }
    }

    pub fn connector_options(self) -> Result<ConnectorOptions, TlsError> {
        // Not `get`: here an empty value has a meaning, it turns the check off.
        let algorithm = (self.0)(NAME_CHECK).map(|value| value.trim().to_ascii_lowercase());
        let checks_name = match algorithm.as_deref() {
            None | Some("https") => true,
            Some("" | "none") => false,
            Some(other) => {
                let reason = format!("expected https, or nothing to check no names, not {other:?}");
                return Err(TlsError::setting(NAME_CHECK, reason));
            }
        };
        Ok(ConnectorOptions {
            trust_store: self.trust_store()?,
            key_store: self.key_store()?,
            checks_name,
            protocols: self.protocols(),
        })
    }
}

struct Pair {
    key: String,
    chain: String,
}

/// Returns the only source of a store; different sources are an error, reported under `key`. One
/// file may be named in both spellings, so that a configuration serves Java and librdkafka alike.
fn only(key: &'static str, mut sources: Vec<StoreSource>) -> Result<Option<StoreSource>, TlsError> {
    sources.dedup();
    match sources.as_slice() {
        [first, second, ..] => {
            let reason = format!("the store is given twice, by {first} and by {second}; keep one");
            Err(TlsError::setting(key, reason))
        }
        _ => Ok(sources.pop()),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_lists_name_exactly_the_keys_that_are_read() {
        let read = RefCell::new(BTreeSet::new());
        let value = |key: &str| {
            read.borrow_mut().insert(key.to_owned());
            key.ends_with("store.location").then(|| "file".to_owned())
        };
        SslProperties(&value).connector_options().unwrap();
        let listed = STORE_KEYS.into_iter().chain(OTHER_KEYS).map(str::to_owned);
        assert_eq!(read.take(), listed.collect::<BTreeSet<_>>());
    }
}
