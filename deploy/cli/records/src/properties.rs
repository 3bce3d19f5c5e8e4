//! The properties of Kafka's clients, from the file of `--command-config` or a profile, and from
//! the flags of Kafka's tools.

mod sign_on;

use std::path::{Path, PathBuf};

use ottla_client::cluster::ClusterOptions;
use ottla_client::units::duration_ms;
use ottla_common::config::{ConfigError, Settings, Source, providers};
use ottla_common::kafka_client::SASL_KEYS;
use ottla_common::oidc::OIDC_KEYS;
use ottla_common::text::{lines, read_text};
use ottla_common::tls::properties::{OTHER_KEYS, STORE_KEYS};

use crate::output::misuse;
pub(crate) use sign_on::prepare_sign_on;

/// The properties that every client uses.
const CLIENT_KEYS: [&str; 8] = [
    "bootstrap.servers",
    "client.id",
    "default.api.timeout.ms",
    "request.timeout.ms",
    "retry.backoff.max.ms",
    "retry.backoff.ms",
    "security.protocol",
    "socket.connection.setup.timeout.ms",
];

/// The keys that `ottla coordinator` reads, from the same file.
const COORDINATOR_PREFIX: &str = "coordinator.";

/// The keys of the schema registry's client: those with the prefix, and three that need none.
pub(crate) const REGISTRY_PREFIX: &str = "schema.registry.";
const REGISTRY_KEYS: [&str; 3] =
    ["basic.auth.credentials.source", "basic.auth.user.info", "bearer.auth.token"];

/// The keys of the client of Kafka Connect: these and those of TLS, each after the prefix.
pub(crate) const CONNECT_PREFIX: &str = "connect.";
const CONNECT_KEYS: [&str; 3] = ["basic.auth.user.info", "bearer.auth.token", "url"];

/// Only librdkafka has these keys, and its files have no escapes.
const VERBATIM_KEYS: [&str; 3] =
    ["sasl.oauthbearer.client.secret", "sasl.password", "sasl.username"];

/// Whether a line's value is read as it stands, without Java's escapes.
pub fn is_verbatim(key: &str) -> bool {
    VERBATIM_KEYS.contains(&key.trim())
}

/// Turns a file of either kind into Java's format.
fn with_escapes(text: &str) -> String {
    let escaped = |line: &str| match line.split_once('=') {
        Some((key, _)) if is_verbatim(key) => line.replace('\\', "\\\\") + "\n",
        _ => format!("{line}\n"),
    };
    lines(text).map(escaped).collect()
}

/// Whether a key names a file, such as `ssl.truststore.location`.
fn is_path_key(key: &str) -> bool {
    key.ends_with(".location") || key.ends_with("ssl.crl") || key == "sasl.kerberos.keytab"
}

/// Where a relative path of a file leads: to the working directory, as in Kafka, unless only the
/// file's own folder has it.
fn located(path: &str, file: Option<&Path>) -> PathBuf {
    let beside = file.and_then(Path::parent).map(|folder| folder.join(path));
    let path = beside.filter(|it| it.exists() && !Path::new(path).exists()).unwrap_or(path.into());
    std::path::absolute(&path).unwrap_or(path)
}

/// The value with absolute paths, if it has relative ones: as a whole, or in variables of
/// providers. `file` is where the value comes from.
pub fn with_absolute_paths(key: &str, value: &str, file: Option<&Path>) -> Option<String> {
    let absolute = |path: &str| match path.trim() {
        path if path.is_empty() || path.starts_with(['/', '$']) => path.to_owned(),
        path => located(path, file).display().to_string(),
    };
    let mut changed = match value.strip_prefix("file:") {
        Some(path) if key.ends_with(".url") => format!("file:{}", absolute(path)),
        // A keytab may be written as `FILE:/path`.
        _ if value.to_ascii_lowercase().starts_with("file:/") => value.to_owned(),
        _ if is_path_key(key) => absolute(value),
        _ => value.to_owned(),
    };
    for opening in ["${file:", "${directory:"] {
        let mut parts: Vec<String> = changed.split(opening).map(str::to_owned).collect();
        for part in parts.iter_mut().skip(1) {
            if let Some((path, rest)) = part.split_once(':') {
                *part = format!("{}:{rest}", absolute(path));
            }
        }
        changed = parts.join(opening);
    }
    (changed != value).then_some(changed)
}

/// The entries of a file, without filling in its variables.
pub fn entries(file: &Path, text: &str) -> anyhow::Result<Vec<(String, String)>> {
    let mut settings = Settings::new();
    settings.add_properties(&file.display().to_string(), &with_escapes(text))?;
    Ok(Properties(settings).pairs())
}

/// The properties of a file and of `--…-property key=value` flags. Flags override the file.
#[derive(Debug, Default)]
pub struct Properties(Settings);

impl Properties {
    pub fn new<'a>(
        file: Option<&Path>,
        texts: impl IntoIterator<Item = &'a String>,
    ) -> anyhow::Result<Self> {
        let mut settings = Settings::new();
        if let Some(file) = file {
            let path = file.display().to_string();
            match read_text(file) {
                Ok(text) => settings.add_properties(&path, &with_escapes(&text))?,
                Err(error) => return Err(ConfigError::Unreadable { path, error }.into()),
            }
            let mut moved = Vec::new();
            for (key, setting) in settings.iter().filter(|(key, _)| is_path_key(key)) {
                let value = with_absolute_paths(key, &setting.value, Some(file));
                moved.extend(value.map(|value| (key.to_owned(), value, setting.clone())));
            }
            for (key, value, setting) in moved {
                settings.set(key, value, setting.source, setting.place);
            }
        }
        for text in texts {
            let Some((key, value)) = text.split_once('=') else {
                // The text is left out: it may be a secret with the wrong separator.
                return Err(misuse("a property flag needs the form key=value"));
            };
            // The value is not trimmed: that of `key.separator`, for example, may be white space.
            let (key, value) = (key.trim().to_owned(), value.to_owned());
            settings.set(key, value, Source::Flag, "a property flag".to_owned());
        }
        providers::fill_in(&mut settings)?;
        settings.retain(|key, _| key != providers::KEY);
        if let Some(file) = file {
            sign_on::add_token_file(&mut settings, file);
        }
        Ok(Self(settings))
    }

    pub fn get(&self, key: &str) -> Option<String> {
        self.0.get(key).map(|setting| setting.value.clone())
    }

    /// Where a key is set, for errors.
    pub(crate) fn place(&self, key: &str) -> Option<String> {
        self.0.get(key).map(|setting| setting.place.clone())
    }

    pub fn text(&self, key: &str, default: &str) -> String {
        self.0.text(key, default)
    }

    /// Parses a boolean like Java: everything except `true` is false.
    pub(crate) fn is_true(&self, key: &str, default: bool) -> bool {
        let Some(value) = self.get(key) else { return default };
        let is = |word| value.trim().eq_ignore_ascii_case(word);
        if !is("true") && !is("false") {
            eprintln!("Warning: {key}={value} counts as false: expected true or false");
        }
        is("true")
    }

    pub fn pairs(&self) -> Vec<(String, String)> {
        self.0.iter().map(|(key, setting)| (key.to_owned(), setting.value.clone())).collect()
    }

    /// Prints a warning that names the properties that neither the client nor the caller reads.
    pub fn warn_of_unused(&self, used: &[&str]) {
        warn_of_keys(&self.unused(used));
    }

    /// The same for properties that are not those of a client.
    pub(crate) fn warn_of_others(&self, used: &[&str]) {
        let keys = self.0.iter().map(|(key, _)| key);
        warn_of_keys(&keys.filter(|key| !used.contains(key)).collect::<Vec<_>>());
    }

    /// The same for those with the prefix of Kafka Connect, whose client may ask no broker.
    pub fn warn_of_unused_for_connect(&self) {
        let known = [CONNECT_KEYS.as_slice(), &STORE_KEYS, &OTHER_KEYS].concat();
        let is_unknown =
            |key: &&str| key.strip_prefix(CONNECT_PREFIX).is_some_and(|it| !known.contains(&it));
        warn_of_keys(&self.0.iter().map(|(key, _)| key).filter(is_unknown).collect::<Vec<_>>());
    }

    fn unused(&self, used: &[&str]) -> Vec<&str> {
        let protocol = self.text("security.protocol", "").to_ascii_uppercase();
        let tls_keys = [STORE_KEYS.as_slice(), &OTHER_KEYS].concat();
        let tls: &[&str] = if protocol.contains("SSL") { &tls_keys } else { &[] };
        let sasl: &[&str] = if protocol.contains("SASL") { &SASL_KEYS } else { &[] };
        let oidc: &[&str] = if self.has_sign_on() { &OIDC_KEYS } else { &[] };
        let known = [&CLIENT_KEYS, REGISTRY_KEYS.as_slice(), tls, sasl, oidc, used].concat();
        let keys = self.0.iter().map(|(key, _)| key);
        let others = [COORDINATOR_PREFIX, REGISTRY_PREFIX, CONNECT_PREFIX];
        let is_other = |key: &str| others.iter().any(|prefix| key.starts_with(prefix));
        keys.filter(|key| !known.contains(key) && !is_other(key)).collect()
    }

    pub fn cluster_options(&self, defaults: ClusterOptions) -> anyhow::Result<ClusterOptions> {
        let mut options = defaults;
        options.client.client_id = self.text("client.id", &options.client.client_id);
        let client = &mut options.client;
        client.security = self.security()?;
        for (key, value) in [
            ("default.api.timeout.ms", &mut options.api_timeout_ms),
            ("request.timeout.ms", &mut client.request_timeout_ms),
            ("retry.backoff.max.ms", &mut options.retry_backoff_max_ms),
            ("retry.backoff.ms", &mut options.retry_backoff_ms),
            ("socket.connection.setup.timeout.ms", &mut client.connect_timeout_ms),
        ] {
            if let Some(text) = self.get(key) {
                let place = self.place(key).unwrap_or_default();
                let invalid = |reason| misuse(format!("{place}: {key}={text}: {reason}"));
                *value = duration_ms(&text).map_err(invalid)?;
            }
        }
        Ok(options)
    }
}

fn warn_of_keys(unused: &[&str]) {
    if !unused.is_empty() {
        eprintln!("Warning: properties without effect here: {}", unused.join(", "));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_without_its_security_protocol_is_named_as_unused() {
        let mut texts = ["sasl.username=u", "ssl.ca.location=ca.pem"].map(str::to_owned).to_vec();
        assert_eq!(Properties::new(None, &texts).unwrap().unused(&[]).len(), 2);
        texts.push("security.protocol=ssl".to_owned());
        assert_eq!(Properties::new(None, &texts).unwrap().unused(&[]), ["sasl.username"]);
    }

    #[test]
    fn a_backslash_is_an_escape_only_in_the_keys_of_java() {
        let mut settings = Settings::new();
        let text = "sasl.password=a\\b\\u\\\r\nclient.id=a\\\\b\n";
        settings.add_properties("file", &with_escapes(text)).unwrap();
        assert_eq!(settings.text("sasl.password", ""), "a\\b\\u\\");
        assert_eq!(settings.text("client.id", ""), "a\\b");
    }

    #[test]
    fn a_provider_fills_in_a_value() {
        let texts = ["config.providers=env", "client.id=${env:CARGO_PKG_NAME}"].map(str::to_owned);
        let properties = Properties::new(None, &texts).unwrap();
        assert_eq!(properties.text("client.id", ""), env!("CARGO_PKG_NAME"));
        assert_eq!(properties.unused(&[]), [""; 0]);
    }

    #[test]
    fn properties_have_an_effect_or_are_named() {
        let texts = ["client.id=me", "request.timeout.ms=7", "acks=1", "partitioner.class=P"];
        let texts = texts.map(str::to_owned);
        let properties = Properties::new(None, &texts).unwrap();
        let options = properties.cluster_options(ClusterOptions::default()).unwrap();
        assert_eq!(
            (options.client.client_id.as_str(), options.client.request_timeout_ms),
            ("me", 7)
        );
        assert_eq!(properties.unused(&["acks"]), ["partitioner.class"]);
        for wrong in ["request.timeout.ms=soon", "security.protocol=TLS"] {
            let properties = Properties::new(None, &[wrong.to_owned()]).unwrap();
            let error = properties.cluster_options(ClusterOptions::default()).unwrap_err();
            assert!(error.to_string().contains(wrong.split_once('=').unwrap().0), "{error}");
        }
    }
}
