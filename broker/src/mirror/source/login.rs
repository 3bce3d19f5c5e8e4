//! Turns the properties of a link into the options of its connections.

use ottla_common::config::{self, Settings};
use ottla_common::http_client::file_path;
use ottla_common::kafka_client::{ClientOptions, ClientSecurity, SASL_KEYS, SaslMechanism};
use ottla_common::kerberos::TicketSource;
use ottla_common::mirror::SourceProperties;

use crate::mirror::error::SourceError;

const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";

/// Shorter than a client's, so that a dead broker of the source holds a mirror up only briefly.
const CONNECT_TIMEOUT_MS: u64 = 5_000;
const REQUEST_TIMEOUT_MS: u64 = 20_000;

/// Reads the stores that the properties name, so it may block. `keytabs` are those that
/// the broker's operator has set aside for mirrors.
pub(in crate::mirror) fn options(
    link: &str,
    properties: &SourceProperties,
    keytabs: &[String],
) -> Result<ClientOptions, SourceError> {
    let mut settings = Settings::new();
    for (key, value) in &properties.0 {
        let is_known = ["ssl.", "sasl."].iter().any(|prefix| key.starts_with(prefix))
            || SASL_KEYS.contains(&key.as_str())
            || ["security.protocol", "enable.ssl.certificate.verification"].contains(&key.as_str());
        if !is_known {
            return Err(SourceError::UnknownProperty(key.clone()));
        }
        // The broker would send the content of any of its files to any address.
        if key == TOKEN_URL && file_path(value.trim()).is_some() {
            return Err(SourceError::TokenFile(TOKEN_URL));
        }
        let place = "the mirror's properties".to_owned();
        settings.set(key.clone(), value.clone(), config::Source::Flag, place);
    }
    let security = ClientSecurity::from_properties(&settings)
        .map_err(|error| SourceError::Security(error.into()))?;
    // Any other keytab, or a cache of tickets, would lend the caller an identity of this machine.
    if let Some(SaslMechanism::Gssapi(client)) = security.sasl.as_ref().map(|it| &it.mechanism)
        && !keytabs.iter().any(|path| client.source == TicketSource::keytab(path))
    {
        return Err(SourceError::Keytab);
    }
    Ok(ClientOptions {
        security,
        connect_timeout_ms: CONNECT_TIMEOUT_MS,
        request_timeout_ms: REQUEST_TIMEOUT_MS,
        // The source decides how large its batches are.
        response_bytes_max: usize::MAX,
        ..ClientOptions::named(format!("ottla-mirror-{link}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_properties_and_token_files_are_refused() {
        let with = |key: &str, value: &str| {
            let properties = SourceProperties([(key.to_owned(), value.to_owned())].into());
            options("m", &properties, &[]).map(drop).map_err(|error| error.to_string())
        };
        assert_eq!(with("security.protocol", "plaintext"), Ok(()));
        assert!(with("acks", "all").unwrap_err().contains("\"acks\" has no effect"));
        assert!(with(TOKEN_URL, "file:///token").unwrap_err().contains("not a file"));
    }

    #[test]
    fn kerberos_needs_a_keytab_that_is_set_aside_for_mirrors() {
        let with = |keytab: &str| {
            let properties = [
                ("security.protocol", "SASL_PLAINTEXT"),
                ("sasl.mechanism", "GSSAPI"),
                ("sasl.kerberos.keytab", keytab),
            ];
            let properties = properties.map(|(key, value)| (key.to_owned(), value.to_owned()));
            options("m", &SourceProperties(properties.into()), &["/k/mirror".to_owned()]).map(drop)
        };
        assert!(with("/k/mirror").is_ok());
        for other in ["", "/k/broker", "/k/mirror/../broker"] {
            assert!(matches!(with(other), Err(SourceError::Keytab)), "{other}");
        }
    }
}
