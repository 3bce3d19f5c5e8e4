//! The credentials with which a client logs in, from the properties of Java's clients or of
//! librdkafka. [`super::connection`] performs the login.

use std::sync::Arc;

use super::bearer::{BearerSource, TokenEndpoint};
use crate::config::{ConfigError, Secret, Settings};
use crate::http_client;
use crate::jaas::{self, LoginModule};
use crate::scram::ScramMechanism;
use crate::tls::properties::SslProperties;

const JAAS: &str = "sasl.jaas.config";
const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
const CLIENT_ID: [&str; 2] =
    ["sasl.oauthbearer.client.credentials.client.id", "sasl.oauthbearer.client.id"];
const CLIENT_SECRET: [&str; 2] =
    ["sasl.oauthbearer.client.credentials.client.secret", "sasl.oauthbearer.client.secret"];
const HANDLER: &str = "sasl.login.callback.handler.class";
const METHOD: &str = "sasl.oauthbearer.method";

/// The keys that [`SaslLogin::from_properties`] reads.
pub const SASL_KEYS: [&str; 15] = [
    JAAS,
    "sasl.mechanism",
    "sasl.mechanisms",
    "sasl.password",
    "sasl.username",
    TOKEN_URL,
    CLIENT_ID[0],
    CLIENT_ID[1],
    CLIENT_SECRET[0],
    CLIENT_SECRET[1],
    HANDLER,
    METHOD,
    "sasl.oauthbearer.extensions",
    "sasl.oauthbearer.scope",
    "https.ca.location",
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SaslLogin {
    pub mechanism: SaslMechanism,
    /// A user's name, the ID of a delegation token, or an OAuth client ID. Empty for a bearer token
    /// from a file.
    pub user: String,
    /// For a delegation token, its HMAC in base64. For OAuth, the client's secret.
    pub password: Secret,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SaslMechanism {
    Plain,
    Scram(ScramMechanism),
    /// SCRAM with a delegation token.
    Token(ScramMechanism),
    OauthBearer(Arc<BearerSource>),
}

impl SaslMechanism {
    /// The name in SaslHandshake.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(mechanism) | Self::Token(mechanism) => mechanism.name(),
            Self::OauthBearer(_) => "OAUTHBEARER",
        }
    }
}

/// A client's `sasl.*` settings.
#[derive(Clone, Copy)]
struct SaslProperties<'a>(&'a Settings);

impl SaslProperties<'_> {
    /// The value of the first key that is set and not empty.
    fn value(self, keys: &[&str]) -> Option<String> {
        let mut values = keys.iter().filter_map(|key| Some(&self.0.get(key)?.value));
        values.find(|value| !value.is_empty()).cloned()
    }

    fn invalid(self, key: &str, reason: &str) -> ConfigError {
        let setting = self.0.get(key).or_else(|| self.0.get("security.protocol"));
        let place = setting.map_or("SASL settings", |setting| &setting.place).to_owned();
        ConfigError::Malformed { place, reason: format!("{key}: {reason}") }
    }

    /// The entry in `sasl.jaas.config`, if that is set. It must name one of `classes`.
    fn module(self, classes: [&str; 2]) -> Result<Option<LoginModule>, ConfigError> {
        let Some(text) = self.value(&[JAAS]) else { return Ok(None) };
        let module = LoginModule::parse(&text).map_err(|reason| self.invalid(JAAS, &reason))?;
        if !classes.contains(&module.class.as_str()) {
            let [class, _] = classes;
            return Err(self.invalid(JAAS, &format!("this mechanism's login module is {class}")));
        }
        Ok(Some(module))
    }
}

impl SaslLogin {
    /// Reads `sasl.mechanism` and the keys of that mechanism, all of which are in [`SASL_KEYS`].
    pub fn from_properties(properties: &Settings) -> Result<Self, ConfigError> {
        let properties = SaslProperties(properties);
        let name = properties.value(&["sasl.mechanism", "sasl.mechanisms"]);
        let name = name.unwrap_or_default().trim().to_ascii_uppercase();
        let (plain, scram) = (jaas::PLAIN_MODULE, jaas::SCRAM_MODULE);
        let (mechanism, classes) = match ScramMechanism::from_name(&name) {
            Some(mechanism) => (SaslMechanism::Scram(mechanism), [scram, plain]),
            None if name == "PLAIN" => (SaslMechanism::Plain, [plain, scram]),
            None if name == "OAUTHBEARER" => return Self::with_bearer(properties),
            None => {
                let reason = "expected SCRAM-SHA-512, SCRAM-SHA-256, PLAIN or OAUTHBEARER";
                return Err(properties.invalid("sasl.mechanism", reason));
            }
        };
        Self::with_password(properties, mechanism, properties.module(classes)?)
    }

    fn with_password(
        properties: SaslProperties<'_>,
        mut mechanism: SaslMechanism,
        module: Option<LoginModule>,
    ) -> Result<Self, ConfigError> {
        let invalid = |reason| properties.invalid(JAAS, reason);
        let Some(module) = module else {
            let value = |key| properties.value(&[key]);
            let (Some(user), Some(password)) = (value("sasl.username"), value("sasl.password"))
            else {
                return Err(invalid("must be set, or else sasl.username and sasl.password"));
            };
            return Ok(Self { mechanism, user, password: Secret::new(password) });
        };
        let (Some(user), Some(password)) = (module.option("username"), module.option("password"))
        else {
            return Err(invalid("needs the options username and password"));
        };
        if module.option("tokenauth").is_some_and(|on| on.expose().eq_ignore_ascii_case("true")) {
            let SaslMechanism::Scram(scram) = mechanism else {
                return Err(invalid("tokenauth needs a SCRAM mechanism"));
            };
            mechanism = SaslMechanism::Token(scram);
        }
        Ok(Self { mechanism, user: user.expose().to_owned(), password: password.clone() })
    }

    fn with_bearer(properties: SaslProperties<'_>) -> Result<Self, ConfigError> {
        let module = properties.module([jaas::OAUTHBEARER_MODULE; 2])?;
        let option = |name: &str| Some(module.as_ref()?.option(name)?.expose().to_owned());
        let is_kafkas = |class: &str| class.trim().ends_with(".OAuthBearerLoginCallbackHandler");
        if properties.value(&[HANDLER]).is_some_and(|class| !is_kafkas(&class)) {
            let reason = "Ottla loads no Java classes; only OAuthBearerLoginCallbackHandler works";
            return Err(properties.invalid(HANDLER, reason));
        }
        if properties.value(&[METHOD]).is_some_and(|name| !name.trim().eq_ignore_ascii_case("oidc"))
        {
            return Err(properties.invalid(METHOD, "expected oidc"));
        }
        let Some(url) = properties.value(&[TOKEN_URL]).map(|url| url.trim().to_owned()) else {
            let reason = "must be set, to the provider's https:// URL or to file:PATH of a token";
            return Err(properties.invalid(TOKEN_URL, reason));
        };
        let id = properties.value(&CLIENT_ID).or_else(|| option("clientId"));
        let secret = properties.value(&CLIENT_SECRET).or_else(|| option("clientSecret"));
        if http_client::file_path(&url).is_none() && (id.is_none() || secret.is_none()) {
            let reason = format!("needs {} and {}", CLIENT_ID[0], CLIENT_SECRET[0]);
            return Err(properties.invalid(TOKEN_URL, &reason));
        }
        let ssl = |key: &str| match key {
            "ssl.ca.location" => properties.value(&["https.ca.location"]),
            _ => option(key),
        };
        let tls = SslProperties(&ssl).connector_options();
        let tls = tls.map_err(|error| properties.invalid(JAAS, &error.to_string()))?;
        let listed = properties.value(&["sasl.oauthbearer.extensions"]).unwrap_or_default();
        let listed = listed.split(',').map(str::trim).filter(|pair| !pair.is_empty());
        let options = module.iter().flat_map(|module| &module.options);
        let extensions = options.filter_map(|(name, value)| {
            Some(format!("{}={}", name.strip_prefix("extension_")?, value.expose()))
        });
        let source = BearerSource::new(TokenEndpoint {
            url,
            scope: properties.value(&["sasl.oauthbearer.scope"]).or_else(|| option("scope")),
            extensions: extensions.chain(listed.map(str::to_owned)).collect(),
            tls,
        });
        Ok(Self {
            mechanism: SaslMechanism::OauthBearer(Arc::new(source)),
            user: id.unwrap_or_default(),
            password: Secret::new(secret.unwrap_or_default()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn login(text: &str) -> Result<SaslLogin, String> {
        let mut properties = Settings::new();
        properties.add_properties("client.properties", text).unwrap();
        SaslLogin::from_properties(&properties).map_err(|error| error.to_string())
    }

    #[test]
    fn both_spellings_name_the_same_login() {
        let java = format!(
            "sasl.mechanism=SCRAM-SHA-512\n{JAAS}={} required username=\"u\" password=\"hush\"",
            jaas::SCRAM_MODULE
        );
        let other = "sasl.mechanisms=SCRAM-SHA-512\nsasl.username=u\nsasl.password=hush";
        assert_eq!(login(&format!("{java};")).unwrap(), login(other).unwrap());
        let token = login(&format!("{java} tokenauth=true;")).unwrap();
        assert_eq!(token.mechanism, SaslMechanism::Token(ScramMechanism::Sha512));
        let unfinished = login(&java).unwrap_err();
        assert!(!format!("{token:?} {unfinished}").contains("hush"));
        assert!(login("sasl.mechanism=GSSAPI").unwrap_err().contains("SCRAM-SHA-512"));
    }

    #[test]
    fn both_spellings_name_the_same_oauth_client() {
        let base = format!("sasl.mechanism=OAUTHBEARER\n{TOKEN_URL}=https://login.example/token");
        let java = format!(
            "{base}\n{JAAS}={} required clientId=app clientSecret=hush scope=s extension_a=b;",
            jaas::OAUTHBEARER_MODULE
        );
        let other = format!(
            "{base}\n{METHOD}=oidc\n{}=app\n{}=hush\nsasl.oauthbearer.scope=s\n\
             sasl.oauthbearer.extensions=a=b",
            CLIENT_ID[1], CLIENT_SECRET[1]
        );
        assert_eq!(login(&java).unwrap(), login(&other).unwrap());
        assert!(!format!("{:?}", login(&java)).contains("hush"));
        assert!(login(&base).unwrap_err().contains(CLIENT_SECRET[0]));
        assert!(login("sasl.mechanism=OAUTHBEARER").unwrap_err().contains(TOKEN_URL));
    }
}
