//! The credentials with which a client logs in, from the properties of Java's clients or of
//! librdkafka. [`super::connection`] performs the login.

use crate::config::{ConfigError, Secret, Settings};
use crate::jaas::{self, LoginModule};
use crate::scram::ScramMechanism;

const JAAS: &str = "sasl.jaas.config";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SaslLogin {
    pub mechanism: SaslMechanism,
    /// A user's name, or the ID of a delegation token.
    pub user: String,
    /// For a delegation token, its HMAC in base64.
    pub password: Secret,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SaslMechanism {
    Plain,
    Scram(ScramMechanism),
    /// SCRAM with a delegation token.
    Token(ScramMechanism),
}

impl SaslMechanism {
    /// The name in SaslHandshake.
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(mechanism) | Self::Token(mechanism) => mechanism.name(),
        }
    }
}

impl SaslLogin {
    /// Reads `sasl.mechanism`, and `sasl.jaas.config` or else `sasl.username` and `sasl.password`.
    pub fn from_properties(properties: &Settings) -> Result<Self, ConfigError> {
        let value =
            |key| properties.get(key).map(|set| set.value.clone()).filter(|v| !v.is_empty());
        let invalid = |key: &str, reason: &str| {
            let setting = properties.get(key).or_else(|| properties.get("security.protocol"));
            let place = setting.map_or("SASL settings", |setting| &setting.place).to_owned();
            ConfigError::Malformed { place, reason: format!("{key}: {reason}") }
        };
        let name = value("sasl.mechanism").or_else(|| value("sasl.mechanisms"));
        let name = name.unwrap_or_default().trim().to_ascii_uppercase();
        let (mut mechanism, class) = match ScramMechanism::from_name(&name) {
            Some(scram) => (SaslMechanism::Scram(scram), jaas::SCRAM_MODULE),
            None if name == "PLAIN" => (SaslMechanism::Plain, jaas::PLAIN_MODULE),
            None => {
                let reason = "expected SCRAM-SHA-512, SCRAM-SHA-256 or PLAIN";
                return Err(invalid("sasl.mechanism", reason));
            }
        };
        let Some(text) = value(JAAS) else {
            let (Some(user), Some(password)) = (value("sasl.username"), value("sasl.password"))
            else {
                return Err(invalid(JAAS, "must be set, or else sasl.username and sasl.password"));
            };
            return Ok(Self { mechanism, user, password: Secret::new(password) });
        };
        let module = LoginModule::parse(&text).map_err(|reason| invalid(JAAS, &reason))?;
        if ![jaas::PLAIN_MODULE, jaas::SCRAM_MODULE].contains(&module.class.as_str()) {
            return Err(invalid(JAAS, &format!("the login module of {name} is {class}")));
        }
        let (Some(user), Some(password)) = (module.option("username"), module.option("password"))
        else {
            return Err(invalid(JAAS, "needs the options username and password"));
        };
        if module.option("tokenauth").is_some_and(|on| on.expose().eq_ignore_ascii_case("true")) {
            let SaslMechanism::Scram(scram) = mechanism else {
                return Err(invalid(JAAS, "tokenauth needs a SCRAM mechanism"));
            };
            mechanism = SaslMechanism::Token(scram);
        }
        Ok(Self { mechanism, user: user.expose().to_owned(), password: password.clone() })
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
}
