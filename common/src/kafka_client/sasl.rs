//! The credentials with which a client logs in, from the properties of Java's clients or of
//! librdkafka. [`super::connection`] performs the login.

use std::sync::Arc;

use super::bearer::BearerSource;
use super::iam::IamSigner;
use super::kerberos;
use super::token_endpoint::{CA_KEY, TokenEndpoint};
use crate::config::{ConfigError, Secret, Settings};
use crate::http_client;
use crate::jaas::{self, LoginModule};
use crate::kerberos::{KRB5_MODULE, KerberosClient, MECHANISM as GSSAPI};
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

const AWS_REGION: &str = "sasl.aws.region";
const AWS_KEY_ID: &str = "sasl.aws.access.key.id";
const AWS_SECRET_KEY: &str = "sasl.aws.secret.access.key";
const AWS_SESSION_TOKEN: &str = "sasl.aws.session.token";
const AWS_KEYS: [&str; 4] = [AWS_REGION, AWS_KEY_ID, AWS_SECRET_KEY, AWS_SESSION_TOKEN];

/// The names in the properties for Amazon's Java library. A broker that takes its mechanism takes
/// the same login as OAUTHBEARER.
const IAM_MECHANISM: &str = "AWS_MSK_IAM";
const IAM_MODULE: &str = "software.amazon.msk.auth.iam.IAMLoginModule";
const IAM_HANDLER: &str = "software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler";

/// The keys that [`SaslLogin::from_properties`] reads.
pub const SASL_KEYS: [&str; 22] = [
    JAAS,
    kerberos::KEYTAB,
    kerberos::PRINCIPAL,
    kerberos::SERVICE,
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
    CA_KEY,
    AWS_REGION,
    AWS_KEY_ID,
    AWS_SECRET_KEY,
    AWS_SESSION_TOKEN,
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SaslLogin {
    pub mechanism: SaslMechanism,
    /// A user's name, or the ID of a delegation token, an OAuth client or an access key. Empty for
    /// a bearer token from a file.
    pub user: String,
    /// For a delegation token, its HMAC in base64. For OAuth and IAM, the secret of that ID.
    pub password: Secret,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SaslMechanism {
    Plain,
    Scram(ScramMechanism),
    /// SCRAM with a delegation token.
    Token(ScramMechanism),
    OauthBearer(Arc<BearerSource>),
    Gssapi(Arc<KerberosClient>),
}

impl SaslMechanism {
    /// The name in SaslHandshake.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(mechanism) | Self::Token(mechanism) => mechanism.name(),
            Self::OauthBearer(_) => "OAUTHBEARER",
            Self::Gssapi(_) => GSSAPI,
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
        let aws_key = AWS_KEYS.into_iter().find(|key| properties.value(&[*key]).is_some());
        let has_iam_handler =
            properties.value(&[HANDLER]).is_some_and(|it| it.trim() == IAM_HANDLER);
        if name == IAM_MECHANISM || name == "OAUTHBEARER" && (has_iam_handler || aws_key.is_some())
        {
            return Self::with_iam(properties);
        }
        if let Some(key) = aws_key {
            return Err(properties.invalid(key, "needs sasl.mechanism=OAUTHBEARER"));
        }
        // Kafka's default, so files for Kerberos often name no mechanism.
        let has_kerberos = properties.value(&[kerberos::SERVICE, kerberos::KEYTAB]).is_some()
            || properties.value(&[JAAS]).is_some_and(|text| text.contains(KRB5_MODULE));
        if name == GSSAPI || name.is_empty() && has_kerberos {
            return Self::with_kerberos(properties);
        }
        let (plain, scram) = (jaas::PLAIN_MODULE, jaas::SCRAM_MODULE);
        let (mechanism, classes) = match ScramMechanism::from_name(&name) {
            Some(mechanism) => (SaslMechanism::Scram(mechanism), [scram, plain]),
            None if name == "PLAIN" => (SaslMechanism::Plain, [plain, scram]),
            None if name == "OAUTHBEARER" => return Self::with_bearer(properties),
            None => {
                let reason = "expected SCRAM-SHA-512, SCRAM-SHA-256, PLAIN, OAUTHBEARER or GSSAPI";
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

    fn with_kerberos(properties: SaslProperties<'_>) -> Result<Self, ConfigError> {
        let module = properties.module([KRB5_MODULE; 2])?;
        let client = kerberos::client(&|key| properties.value(&[key]), module.as_ref());
        let client = client.map_err(|(key, reason)| properties.invalid(key, &reason))?;
        let (user, password) = (client.principal.clone().unwrap_or_default(), Secret::default());
        Ok(Self { mechanism: SaslMechanism::Gssapi(Arc::new(client)), user, password })
    }

    /// The key comes from these settings alone. A broker that looked for one on its machine would
    /// lend that machine's role to everyone who may create a mirror.
    fn with_iam(properties: SaslProperties<'_>) -> Result<Self, ConfigError> {
        let module = properties.module([jaas::OAUTHBEARER_MODULE, IAM_MODULE])?;
        if module.is_some_and(|module| !module.options.is_empty()) {
            let reason = format!(
                "Ottla reads no profile and assumes no role; remove the options, and set \
                 {AWS_KEY_ID} and {AWS_SECRET_KEY}"
            );
            return Err(properties.invalid(JAAS, &reason));
        }
        if properties.value(&[HANDLER]).is_some_and(|class| class.trim() != IAM_HANDLER) {
            return Err(properties.invalid(HANDLER, "Ottla loads no Java classes; remove it"));
        }
        let is_of_oauth = |key: &&str| key.starts_with("sasl.oauthbearer.");
        let mut of_oauth = SASL_KEYS.into_iter().filter(is_of_oauth);
        if let Some(key) = of_oauth.find(|key| properties.value(&[*key]).is_some()) {
            return Err(
                properties.invalid(key, "is for an OAuth provider, not for IAM authentication")
            );
        }
        let value = |key: &str| {
            let text = properties.value(&[key]).map(|text| text.trim().to_owned());
            text.filter(|text| !text.is_empty())
        };
        let required = |key: &str| {
            let reason =
                "must be set for IAM authentication; Ottla looks for no credentials by itself";
            value(key).ok_or_else(|| properties.invalid(key, reason))
        };
        let (user, password) = (required(AWS_KEY_ID)?, Secret::new(required(AWS_SECRET_KEY)?));
        let region = required(AWS_REGION)?.to_ascii_lowercase();
        if !region.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
            return Err(properties.invalid(AWS_REGION, "expected a name such as eu-central-1"));
        }
        let signer = IamSigner { region, session_token: value(AWS_SESSION_TOKEN).map(Secret::new) };
        let mechanism = SaslMechanism::OauthBearer(Arc::new(BearerSource::signing(signer)));
        Ok(Self { mechanism, user, password })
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
            "ssl.ca.location" => properties.value(&[CA_KEY]),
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
        assert!(login("sasl.mechanism=NTLM").unwrap_err().contains("SCRAM-SHA-512"));
    }

    const IAM_KEYS: &str = "sasl.aws.region=eu-west-1\nsasl.aws.access.key.id=FAKEKEYID\n\
        sasl.aws.secret.access.key=hush\nsasl.aws.session.token=hush\n";

    #[tokio::test]
    async fn amazons_properties_with_a_key_name_the_same_iam_login() {
        let own = login(&format!("{IAM_KEYS}sasl.mechanism=OAUTHBEARER")).unwrap();
        let oauth = jaas::OAUTHBEARER_MODULE;
        for amazons in [
            format!("sasl.mechanism=aws_msk_iam\n{JAAS}={IAM_MODULE} required;"),
            format!(
                "sasl.mechanism=OAUTHBEARER\n{JAAS}={oauth} required;\n{HANDLER}={IAM_HANDLER}"
            ),
        ] {
            assert_eq!(login(&format!("{IAM_KEYS}{amazons}")).unwrap(), own);
            assert!(login(&amazons).unwrap_err().contains(AWS_KEY_ID), "no key is looked for");
        }
        assert!(!format!("{own:?}").contains("hush"));
        let SaslMechanism::OauthBearer(source) = &own.mechanism else { panic!("{own:?}") };
        let message = source.message(&source.token(&own.user, &own.password).await.unwrap());
        // "https://kafka.eu-west-1." in base64.
        let start = "n,,\x01auth=Bearer aHR0cHM6Ly9rYWZrYS5ldS13ZXN0LTEu";
        assert!(message.starts_with(start) && message.ends_with("\x01\x01"), "{message:?}");
    }

    #[test]
    fn what_would_name_another_identity_is_refused_with_iam() {
        let profile = format!("{JAAS}={IAM_MODULE} required awsProfileName=a;");
        let provider = format!("{TOKEN_URL}=file:token");
        for (mechanism, more, reason) in [
            ("AWS_MSK_IAM", profile.as_str(), "no profile"),
            ("OAUTHBEARER", provider.as_str(), "not for IAM authentication"),
            ("OAUTHBEARER", "sasl.aws.region=example.com/", "such as"),
            ("PLAIN", "sasl.username=u\nsasl.password=p", "needs sasl.mechanism"),
        ] {
            let refusal =
                login(&format!("{IAM_KEYS}sasl.mechanism={mechanism}\n{more}")).unwrap_err();
            assert!(refusal.contains(reason) && !refusal.contains("hush"), "{refusal}");
        }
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
        let SaslMechanism::OauthBearer(source) = login(&java).unwrap().mechanism else { panic!() };
        let message = source.message(&Secret::new("t.u.v".to_owned()));
        assert_eq!(message, "n,,\x01auth=Bearer t.u.v\x01a=b\x01\x01");
        assert!(login(&base).unwrap_err().contains(CLIENT_SECRET[0]));
        assert!(login("sasl.mechanism=OAUTHBEARER").unwrap_err().contains(TOKEN_URL));
    }
}
