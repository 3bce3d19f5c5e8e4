//! Turns the logins that Kafka's variables name into settings: the users and the keytab of the JAAS
//! file in `KAFKA_OPTS`, and Bitnami's `KAFKA_CLIENT_USERS`. Called by [`super::Variables`].

use std::collections::BTreeMap;

use ottla_common::config::{ConfigError, Settings, Source};
use ottla_common::jaas::{self, Token};
use ottla_common::kerberos::{self, KRB5_MODULE};
use ottla_common::text::{java_options, read_text};

use super::{Environment, listeners};

const OPTIONS: &str = "KAFKA_OPTS";
const USERS: &str = "KAFKA_CLIENT_USERS";
const PASSWORDS: &str = "KAFKA_CLIENT_PASSWORDS";

const JAAS_OPTION: &str = "-Djava.security.auth.login.config=";
const KRB5_OPTION: &str = "-Djava.security.krb5.conf=";
const MECHANISMS: &str = "sasl.enabled.mechanisms";
const INITIAL_USERS: &str = "sasl.scram.initial.users";

/// Passwords by user.
type Users = BTreeMap<String, String>;

#[derive(Clone, Default)]
pub(super) struct LoginVariables {
    jaas_file: Option<String>,
    krb5_file: Option<String>,
    names: Vec<String>,
    passwords: Vec<String>,
}

impl LoginVariables {
    pub(super) fn read(environment: &Environment) -> Self {
        let text = |name: &str| environment.get(name).map_or("", String::as_str);
        let list = |name: &str| {
            let items = text(name).split([',', ';']).map(str::trim);
            items.filter(|item| !item.is_empty()).map(str::to_owned).collect()
        };
        let options = java_options(text(OPTIONS));
        let file = |option: &str| {
            options.iter().rev().find_map(|word| Some(word.strip_prefix(option)?.to_owned()))
        };
        // With a second `=`, Java reads no other JAAS file.
        let jaas_file = file(JAAS_OPTION).map(|path| path.trim_start_matches('=').to_owned());
        let krb5_file = file(KRB5_OPTION);
        Self { jaas_file, krb5_file, names: list(USERS), passwords: list(PASSWORDS) }
    }

    /// The variables that were read.
    pub(super) fn names(&self) -> Vec<&'static str> {
        let of_users: &[&str] = if self.names.is_empty() { &[] } else { &[USERS, PASSWORDS] };
        self.jaas_file.iter().map(|_| OPTIONS).chain(of_users.iter().copied()).collect()
    }

    /// Gives users to the SASL listeners for which `settings` has none. Returns whether any needed
    /// them.
    pub(super) fn add_users(&self, settings: &mut Settings) -> Result<bool, ConfigError> {
        let mut is_needed = false;
        for listener in sasl_listeners(settings) {
            let prefix = format!("listener.name.{}.", listener.to_ascii_lowercase());
            if !self.names.is_empty() && settings.get(MECHANISMS).is_none() {
                set(settings, MECHANISMS, "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512".to_owned(), USERS);
            }
            let mechanisms = find(settings, &format!("{prefix}{MECHANISMS}"));
            let mechanisms = mechanisms.unwrap_or_else(|| settings.text(MECHANISMS, "GSSAPI"));
            if mechanisms.contains("GSSAPI") {
                is_needed |= self.add_keytab(settings, &listener)?;
            }
            let key = format!("{prefix}plain.sasl.jaas.config");
            if mechanisms.contains("PLAIN")
                && find(settings, &key).is_none()
                && let Some((users, variable)) = self.plain_users(&listener)?
            {
                set(settings, &key, plain_module(&users), variable);
                is_needed = true;
            }
            if mechanisms.contains("SCRAM")
                && !self.names.is_empty()
                && settings.get(INITIAL_USERS).is_none()
            {
                set(settings, INITIAL_USERS, scram_users(&self.listed_users()?), USERS);
                is_needed = true;
            }
        }
        Ok(is_needed)
    }

    /// Gives a listener the `Krb5LoginModule` of the JAAS file, unless `settings` has one. Returns
    /// whether it did.
    fn add_keytab(&self, settings: &mut Settings, listener: &str) -> Result<bool, ConfigError> {
        if let Some(file) = &self.krb5_file {
            let place = format!("${OPTIONS}");
            let checked = kerberos::check_java_config_file(file);
            checked.map_err(|reason| ConfigError::Malformed { place, reason })?;
        }
        let key =
            format!("listener.name.{}.gssapi.sasl.jaas.config", listener.to_ascii_lowercase());
        let Some(file) = self.jaas_file.as_ref().filter(|_| find(settings, &key).is_none()) else {
            return Ok(false);
        };
        let read =
            |text: &str| Ok(kerberos::krb5_module_in(section_of(&jaas::tokens(text)?, listener)?));
        let Some(module) = read_file(file, read)? else { return Ok(false) };
        let mut text = format!("{KRB5_MODULE} required");
        for (name, value) in &module.options {
            text += &format!(" {}={}", jaas::quoted(name), jaas::quoted(value.expose()));
        }
        set(settings, &key, text + ";", OPTIONS);
        Ok(true)
    }

    /// A listener's users, and the variable that names them.
    fn plain_users(&self, listener: &str) -> Result<Option<(Users, &'static str)>, ConfigError> {
        let Some(file) = &self.jaas_file else {
            return Ok(Some((self.listed_users()?, USERS)).filter(|(users, _)| !users.is_empty()));
        };
        Ok(Some((read_file(file, |text| users_in_file(text, listener))?, OPTIONS)))
    }

    fn listed_users(&self) -> Result<Users, ConfigError> {
        if !self.names.is_empty() && self.names.len() != self.passwords.len() {
            let reason = format!("expected one password for each user in ${USERS}");
            return Err(ConfigError::Malformed { place: format!("${PASSWORDS}"), reason });
        }
        Ok(self.names.iter().cloned().zip(self.passwords.iter().cloned()).collect())
    }
}

fn set(settings: &mut Settings, key: &str, value: String, variable: &str) {
    settings.set(key.to_owned(), value, Source::Environment, format!("${variable}"));
}

/// The value of a key whose letter case does not matter.
fn find(settings: &Settings, key: &str) -> Option<String> {
    let found = settings.iter().find(|(name, _)| name.eq_ignore_ascii_case(key));
    found.map(|(_, setting)| setting.value.clone())
}

/// The names of the listeners with SASL. Mistakes in them are reported later, with all others.
fn sasl_listeners(settings: &Settings) -> Vec<String> {
    let protocols = settings.text("listener.security.protocol.map", "");
    let protocols = listeners::parse_protocols(&protocols).unwrap_or_default();
    let controllers = settings.list("controller.listener.names", "");
    let mut names = Vec::new();
    for entry in settings.list("listeners", "") {
        let name = entry.split("://").next().unwrap_or_default().to_ascii_uppercase();
        if protocols.get(&name).is_some_and(|protocol| protocol.starts_with("SASL_"))
            && !controllers.iter().any(|other| other.eq_ignore_ascii_case(&name))
        {
            names.push(name);
        }
    }
    names
}

/// Any word of the JAAS file may be a password, so the errors of `parse` must quote none.
fn read_file<T>(
    file: &str,
    parse: impl FnOnce(&str) -> Result<T, String>,
) -> Result<T, ConfigError> {
    let text = read_text(file).map_err(|error| format!("cannot read it: {error}"));
    let place = format!("{file} (the JAAS file in ${OPTIONS})");
    text.and_then(|text| parse(&text)).map_err(|reason| ConfigError::Malformed { place, reason })
}

/// The listener's own section of a JAAS file, or else `KafkaServer`.
fn section_of<'a>(tokens: &'a [Token], listener: &str) -> Result<&'a [Token], String> {
    let section = |name: &str| {
        let head = [Token::Text(name.to_owned()), Token::Sign('{')];
        let start = tokens.windows(2).position(|pair| pair == head)?;
        tokens.get(start + 2..)?.split(|token| *token == Token::Sign('}')).next()
    };
    let own = format!("{}.KafkaServer", listener.to_ascii_lowercase());
    let section = section(&own).or_else(|| section("KafkaServer"));
    section.ok_or_else(|| "there is no section KafkaServer".to_owned())
}

/// The users of PLAIN in the listener's section of a JAAS file.
fn users_in_file(text: &str, listener: &str) -> Result<Users, String> {
    let tokens = jaas::tokens(text)?;
    let section = section_of(&tokens, listener)?;
    let class = Token::Text(jaas::PLAIN_MODULE.to_owned());
    let modules = section.split(|token| *token == Token::Sign(';'));
    let modules = modules.filter(|module| module.first() == Some(&class));
    let mut users = Users::new();
    for option in modules.flat_map(|module| module.windows(3)) {
        if let [Token::Text(name), Token::Sign('='), Token::Text(password)] = option
            && let Some(user) = name.strip_prefix("user_")
        {
            users.insert(user.to_owned(), password.clone());
        }
    }
    if users.is_empty() {
        return Err(format!(
            "the section for listener {listener} has no {} with user_NAME=\"PASSWORD\"",
            jaas::PLAIN_MODULE
        ));
    }
    Ok(users)
}

/// The value of `sasl.jaas.config`.
fn plain_module(users: &Users) -> String {
    let mut text = format!("{} required", jaas::PLAIN_MODULE);
    for (name, password) in users {
        text += &format!(" {}={}", jaas::quoted(&format!("user_{name}")), jaas::quoted(password));
    }
    text + ";"
}

/// The value of [`INITIAL_USERS`].
fn scram_users(users: &Users) -> String {
    let mut entries = Vec::new();
    for (name, password) in users {
        for bits in [256, 512] {
            entries.push(format!("SCRAM-SHA-{bits}=[name=\"{name}\",password=\"{password}\"]"));
        }
    }
    entries.join(",")
}
