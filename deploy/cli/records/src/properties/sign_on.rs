//! Client properties with `oidc.issuer`: commands then log in with the tokens of `ottla login`.
//!
//! This is not part of `ClientSecurity::from_properties`, so that a mirror's properties can never
//! make a broker read a person's tokens.

use std::path::Path;
use std::sync::Arc;

use ottla_common::config::{Settings, Source};
use ottla_common::kafka_client::{ClientSecurity, SASL_KEYS, SaslLogin};
use ottla_common::oidc::{
    ISSUER_KEY, IdentityProvider, OidcConfig, OidcError, SignOn, TOKEN_FILE_KEY, TokenFile,
};

use super::Properties;
use crate::output::misuse;
use crate::profiles::Profiles;

const PROTOCOL: &str = "security.protocol";

/// Names the usual token file of a file of properties, unless they name another.
pub(super) fn add_token_file(settings: &mut Settings, file: &Path) {
    let is_set = |key| !settings.text(key, "").trim().is_empty();
    if is_set(ISSUER_KEY)
        && !is_set(TOKEN_FILE_KEY)
        && let Ok(profiles) = Profiles::of_user()
    {
        let [tokens, place] = [&profiles.token_file(file), file].map(|it| it.display().to_string());
        settings.set(TOKEN_FILE_KEY.to_owned(), tokens, Source::File, place);
    }
}

impl Properties {
    pub fn has_sign_on(&self) -> bool {
        !self.text(ISSUER_KEY, "").trim().is_empty()
    }

    /// The login of `ottla login`, whether or not that has happened. `None` without an issuer.
    pub fn sign_on(&self) -> anyhow::Result<Option<Arc<SignOn>>> {
        let Some(config) = OidcConfig::from_properties(&self.0)? else { return Ok(None) };
        let Some(file) = self.get(TOKEN_FILE_KEY) else {
            return Err(misuse(format!(
                "{ISSUER_KEY} needs a file for the tokens: put it into a profile, with HOME or \
                 XDG_CONFIG_HOME set, or set {TOKEN_FILE_KEY}"
            )));
        };
        let provider = Arc::new(IdentityProvider::new(config));
        Ok(Some(SignOn::in_file(provider, TokenFile::new(file.trim().into()))))
    }

    pub(super) fn security(&self) -> anyhow::Result<ClientSecurity> {
        let Some(sign_on) = self.sign_on()? else {
            return Ok(ClientSecurity::from_properties(&self.0)?);
        };
        let upper = |key: &str| self.text(key, "").trim().to_ascii_uppercase();
        let place = |key: &str| self.place(key).unwrap_or_default();
        let protocol = upper(PROTOCOL);
        let Some(transport) = protocol.strip_prefix("SASL_") else {
            let reason = format!("{ISSUER_KEY} needs {PROTOCOL}=SASL_SSL or SASL_PLAINTEXT");
            return Err(misuse(format!("{}: {reason}", place(ISSUER_KEY))));
        };
        let fits = |key: &str| match upper(key).as_str() {
            "OAUTHBEARER" => key.starts_with("sasl.mechanism"),
            value => value.is_empty(),
        };
        if let Some(key) = SASL_KEYS.into_iter().find(|key| !fits(key)) {
            let reason = format!(
                "{key} belongs to another authentication method than {ISSUER_KEY}; remove one"
            );
            return Err(misuse(format!("{}: {reason}", place(key))));
        }
        let mut settings = self.0.clone();
        settings.set(PROTOCOL.to_owned(), transport.to_owned(), Source::Flag, place(PROTOCOL));
        let sasl = Some(SaslLogin::of_person(sign_on, String::new()));
        Ok(ClientSecurity { sasl, ..ClientSecurity::from_properties(&settings)? })
    }
}

/// Refreshes the person's token if that is due, so that a command does not end halfway through it.
pub(crate) async fn prepare_sign_on(security: &ClientSecurity) -> anyhow::Result<()> {
    let Some(sign_on) = security.sasl.as_ref().and_then(SaslLogin::sign_on) else { return Ok(()) };
    sign_on.prepare().await.map_err(|error| match error {
        OidcError::Unavailable(_) => error.into(),
        _ => anyhow::anyhow!("{error} (run \"ottla login\" with the same profile)"),
    })
}
