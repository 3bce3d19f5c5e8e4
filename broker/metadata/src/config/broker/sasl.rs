//! The configs of SASL listeners and of delegation tokens. They are read from the broker's own
//! settings alone, so no request can add a user to PLAIN or make the broker open a URL.

use std::collections::BTreeMap;

use ottla_common::acl::{GROUP_CLAIMS_KEY, GROUPS_REQUIRED_KEY};
use ottla_common::cluster_tree::Endpoint;
use ottla_common::config::Secret;
use ottla_common::jaas::{self, LoginModule};
use ottla_common::scram::{self, ScramCredential, ScramMechanism};

use super::{BrokerLayers, KerberosConfig, OauthConfig, Overrides, Problem, Read, keys};
use crate::config::listeners::{ListenerKeys, protocol_of};
use crate::config::typed_values::TypedValues as _;

/// The keys that each SASL listener reads, with or without its prefix.
pub(crate) const SASL_LISTENER_KEYS: [&str; 26] = [
    "connection.failed.authentication.delay.ms",
    "connections.max.reauth.ms",
    "sasl.enabled.mechanisms",
    "sasl.jaas.config",
    "sasl.kerberos.principal.to.local.rules",
    "sasl.kerberos.service.name",
    "sasl.kerberos.shared.users",
    "sasl.oauthbearer.allow.unverified.audience",
    "sasl.oauthbearer.allow.unverified.issuer",
    "sasl.oauthbearer.clock.skew.seconds",
    "sasl.oauthbearer.expected.audience",
    "sasl.oauthbearer.expected.issuer",
    GROUP_CLAIMS_KEY,
    GROUPS_REQUIRED_KEY,
    OauthConfig::CA_KEY,
    OauthConfig::TOKEN_FILE_KEY,
    OauthConfig::FALLBACK_CLAIM_KEY,
    OauthConfig::FALLBACK_PREFIX_KEY,
    "sasl.oauthbearer.jwks.endpoint.refresh.ms",
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms",
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms",
    "sasl.oauthbearer.jwks.endpoint.url",
    "sasl.oauthbearer.jwt.validator.class",
    "sasl.oauthbearer.sub.claim.name",
    "sasl.server.callback.handler.class",
    "sasl.server.max.receive.size",
];

/// Those of them that cannot differ between the mechanisms of a listener.
const OF_ALL_MECHANISMS: [&str; 3] = [
    "connection.failed.authentication.delay.ms",
    "sasl.enabled.mechanisms",
    "sasl.server.max.receive.size",
];

/// The Java classes whose work the broker does itself. Any other class would decide who logs in,
/// so ignoring it is not safe.
const KNOWN_CLASSES: [&str; 7] = [
    "authenticator.DefaultKafkaPrincipalBuilder",
    "oauthbearer.BrokerJwtValidator",
    "oauthbearer.DefaultJwtValidator",
    "oauthbearer.OAuthBearerValidatorCallbackHandler",
    "oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
    "plain.internals.PlainServerCallbackHandler",
    "scram.internals.ScramServerCallbackHandler",
];

const INITIAL_USERS: &str = "sasl.scram.initial.users";

#[derive(Clone, Debug, Default, PartialEq)]
pub struct SaslConfig {
    /// By listener name; only listeners with SASL.
    pub listeners: BTreeMap<String, SaslListenerConfig>,
    pub tokens: TokenConfig,
    /// Created at startup while the cluster has no SCRAM user.
    pub initial_users: Vec<InitialUser>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct SaslListenerConfig {
    pub mechanisms: Vec<MechanismConfig>,
    /// The largest frame before a login.
    pub receive_size_max: usize,
    pub failure_delay_ms: u64,
}

impl SaslListenerConfig {
    /// Set if OAUTHBEARER is among the mechanisms.
    pub fn oauth(&self) -> Option<&OauthConfig> {
        self.mechanisms.iter().find_map(|mechanism| match &mechanism.kind {
            MechanismKind::OauthBearer(oauth) => Some(oauth),
            _ => None,
        })
    }

    /// Empty without OAUTHBEARER.
    pub fn group_claims(&self) -> &[String] {
        self.oauth().map_or(&[], |oauth| &oauth.group_claims)
    }

    /// Set if GSSAPI is among the mechanisms.
    pub fn kerberos(&self) -> Option<&KerberosConfig> {
        self.mechanisms.iter().find_map(|mechanism| match &mechanism.kind {
            MechanismKind::Gssapi(kerberos) => Some(kerberos),
            _ => None,
        })
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct MechanismConfig {
    pub kind: MechanismKind,
    /// `connections.max.reauth.ms`.
    pub lifetime_max_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum MechanismKind {
    /// With the passwords, by user.
    Plain(BTreeMap<String, Secret>),
    Scram(ScramMechanism),
    OauthBearer(OauthConfig),
    Gssapi(KerberosConfig),
}

impl MechanismKind {
    pub fn name(&self) -> &'static str {
        match self {
            Self::Plain(_) => "PLAIN",
            Self::Scram(mechanism) => mechanism.name(),
            Self::OauthBearer(_) => "OAUTHBEARER",
            Self::Gssapi(_) => "GSSAPI",
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct TokenConfig {
    /// `None` turns delegation tokens off.
    pub secret_key: Option<Secret>,
    pub lifetime_max_ms: i64,
    /// How long a token is valid after its creation or renewal.
    pub expiry_time_ms: i64,
    pub expiry_check_interval_ms: u64,
}

#[derive(Clone, Debug, PartialEq)]
pub struct InitialUser {
    pub name: String,
    pub mechanism: ScramMechanism,
    pub credential: InitialCredential,
}

#[derive(Clone, Debug, PartialEq)]
pub enum InitialCredential {
    Stored(ScramCredential),
    Password { password: Secret, iterations: u32 },
}

impl SaslConfig {
    /// Whether any listener reads groups from tokens.
    pub fn reads_groups(&self) -> bool {
        self.listeners.values().any(|listener| !listener.group_claims().is_empty())
    }

    /// Whether groups are read, and each listener that takes the same tokens requires them.
    pub fn requires_groups(&self) -> bool {
        let all = || self.listeners.values().filter_map(SaslListenerConfig::oauth);
        let has_groups = |lax: &OauthConfig| {
            all()
                .filter(|other| !other.group_claims.is_empty())
                .any(|other| other.issuer == lax.issuer || other.jwks_url == lax.jwks_url)
        };
        self.reads_groups() && !all().filter(|oauth| !oauth.requires_groups).any(has_groups)
    }

    pub(super) fn read(read: &Read<'_>, endpoints: &[Endpoint]) -> Self {
        let none = Overrides::new();
        let layers = BrokerLayers { own: &none, all: &none, file: read.layers.file };
        let with_sasl = endpoints.iter().filter(|end| protocol_of(end).has_sasl());
        let listeners = with_sasl.filter_map(|end| {
            let keys = ListenerKeys { layers: &layers, listener: &end.listener };
            let config = read.checked(Lookup { keys, mechanism: None }.listener().map(Some))?;
            Some((end.listener.clone(), config))
        });
        let users = initial_users(&read.text(INITIAL_USERS));
        Self {
            listeners: listeners.collect(),
            tokens: TokenConfig {
                secret_key: read.optional("delegation.token.secret.key").map(Secret::new),
                lifetime_max_ms: read.i64("delegation.token.max.lifetime.ms"),
                expiry_time_ms: read.i64("delegation.token.expiry.time.ms"),
                expiry_check_interval_ms: read.u64("delegation.token.expiry.check.interval.ms"),
            },
            initial_users: read.checked(users.map_err(|why| Problem::new(INITIAL_USERS, why))),
        }
    }
}

/// Looks up keys for a listener and, if set, one of its mechanisms.
#[derive(Clone, Copy)]
pub(super) struct Lookup<'a> {
    keys: ListenerKeys<'a>,
    mechanism: Option<&'a str>,
}

impl<'a> Lookup<'a> {
    fn of_mechanism(&self, key: &str) -> Option<&'a str> {
        self.keys.prefixed(&format!("{}.{key}", self.mechanism?))
    }

    pub(super) fn text(&self, key: &str) -> Option<&'a str> {
        let text = self.of_mechanism(key).or_else(|| self.keys.text(key));
        text.map(str::trim).filter(|text| !text.is_empty())
    }

    pub(super) fn list(&self, key: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        let items = self.text(key).unwrap_or_default().split(',');
        items.map(str::trim).filter(|item| !item.is_empty())
    }

    /// Negative numbers count as 0. Values of a wrong type are reported by the check of all keys.
    pub(super) fn number(&self, key: &str) -> u64 {
        self.text(key).and_then(|text| text.parse().ok()).unwrap_or(0)
    }

    pub(super) fn is_true(&self, key: &str) -> bool {
        self.text(key).is_some_and(|text| text.eq_ignore_ascii_case("true"))
    }

    pub(super) fn listener_name(&self) -> &'a str {
        self.keys.listener
    }

    pub(super) fn problem(&self, key: &'static str, reason: impl std::fmt::Display) -> Problem {
        Problem::new(key, format!("listener {}: {reason}", self.keys.listener))
    }

    fn listener(self) -> Result<SaslListenerConfig, Problem> {
        let mechanisms = self.list("sasl.enabled.mechanisms");
        let mechanisms = mechanisms.map(|name| Self { mechanism: Some(name), ..self }.mechanism());
        let mechanisms = mechanisms.collect::<Result<Vec<_>, _>>()?;
        if mechanisms.is_empty() {
            return Err(self.problem("sasl.enabled.mechanisms", "name one, such as SCRAM-SHA-512"));
        }
        let size_max = self.number("sasl.server.max.receive.size");
        Ok(SaslListenerConfig {
            mechanisms,
            receive_size_max: usize::try_from(size_max).unwrap_or(usize::MAX),
            failure_delay_ms: self.number("connection.failed.authentication.delay.ms"),
        })
    }

    fn mechanism(self) -> Result<MechanismConfig, Problem> {
        let name = self.mechanism.unwrap_or_default();
        let kind = match (name, ScramMechanism::from_name(name)) {
            (_, Some(mechanism)) => {
                self.login_module(jaas::SCRAM_MODULE)?;
                MechanismKind::Scram(mechanism)
            }
            ("GSSAPI", _) => MechanismKind::Gssapi(KerberosConfig::read(&self)?),
            ("PLAIN", _) => MechanismKind::Plain(self.plain_users()?),
            ("OAUTHBEARER", _) => MechanismKind::OauthBearer(OauthConfig::read(&self)?),
            _ => {
                let reason = format!(
                    "{name} is not offered; choose among SCRAM-SHA-512, SCRAM-SHA-256, PLAIN, \
                     OAUTHBEARER and GSSAPI"
                );
                return Err(self.problem("sasl.enabled.mechanisms", reason));
            }
        };
        for key in [
            "principal.builder.class",
            "sasl.oauthbearer.jwt.validator.class",
            "sasl.server.callback.handler.class",
        ] {
            let Some(class) = self.text(key) else { continue };
            let short = class.strip_prefix("org.apache.kafka.common.security.");
            if !short.is_some_and(|short| KNOWN_CLASSES.contains(&short)) {
                let reason =
                    format!("Ottla loads no Java classes, so {class} cannot authenticate clients");
                return Err(self.problem(key, reason));
            }
        }
        let lifetime_max_ms = Some(self.number("connections.max.reauth.ms")).filter(|ms| *ms > 0);
        Ok(MechanismConfig { kind, lifetime_max_ms })
    }

    /// As in Kafka, the JAAS text counts only with the prefix of listener and mechanism.
    pub(super) fn login_module(&self, class: &str) -> Result<Option<LoginModule>, Problem> {
        let Some(text) = self.of_mechanism("sasl.jaas.config") else { return Ok(None) };
        let problem = |reason: String| self.problem("sasl.jaas.config", reason);
        let module = LoginModule::parse(text).map_err(problem)?;
        if module.class != class {
            let mechanism = self.mechanism.unwrap_or_default();
            return Err(problem(format!("the login module of {mechanism} must be {class}")));
        }
        Ok(Some(module))
    }

    fn plain_users(&self) -> Result<BTreeMap<String, Secret>, Problem> {
        let users = self.login_module(jaas::PLAIN_MODULE)?.map(|module| module.users());
        users.filter(|users| !users.is_empty()).ok_or_else(|| {
            let reason = format!(
                "PLAIN has no users; set listener.name.{}.plain.sasl.jaas.config={} required \
                 user_NAME=\"PASSWORD\";",
                self.keys.listener.to_ascii_lowercase(),
                jaas::PLAIN_MODULE
            );
            self.problem("sasl.jaas.config", reason)
        })
    }
}

/// Whether `name` is one of [`SASL_LISTENER_KEYS`], perhaps with a prefix, for a SASL listener.
pub(super) fn applies(name: &str, listeners: &[Endpoint]) -> bool {
    let key = keys::broker_key(name).or_else(|| keys::listener_key(name));
    let listener = name.strip_prefix("listener.name.").and_then(|rest| rest.split('.').next());
    let is_meant =
        |end: &&Endpoint| listener.is_none_or(|it| end.listener.eq_ignore_ascii_case(it));
    key.is_some_and(|key| SASL_LISTENER_KEYS.contains(&key.name))
        && listeners.iter().filter(is_meant).any(|end| protocol_of(end).has_sasl())
}

/// Why `key`, one of [`SASL_LISTENER_KEYS`], has no effect under this name; `None` if it has one.
pub(super) fn unused(name: &str, key: &str, listeners: &[Endpoint]) -> Option<&'static str> {
    if !applies(name, listeners) {
        return Some("it applies only to SASL_PLAINTEXT and SASL_SSL listeners");
    }
    let is_offered = |name: &str| {
        matches!(name, "GSSAPI" | "PLAIN" | "OAUTHBEARER")
            || ScramMechanism::from_name(name).is_some()
    };
    match keys::mechanism_in(name, key).map(str::to_ascii_uppercase) {
        None if key == "sasl.jaas.config" => {
            Some("brokers read it only as listener.name.LISTENER.MECHANISM.sasl.jaas.config")
        }
        Some(_) if OF_ALL_MECHANISMS.contains(&key) => {
            Some("it holds for all mechanisms of a listener, so its prefix must name none")
        }
        Some(mechanism) if !is_offered(&mechanism) => {
            Some("its prefix names no SASL mechanism that is offered")
        }
        _ => None,
    }
}

/// Parses `SCRAM-SHA-512=[name=admin,…],…`. Errors do not quote the text.
fn initial_users(text: &str) -> Result<Vec<InitialUser>, String> {
    let entries = text.split_terminator(']').map(|entry| entry.trim_start_matches([',', ' ']));
    let parse = |(index, entry)| {
        initial_user(entry).ok_or_else(|| {
            format!(
                "entry {} is not of the form SCRAM-SHA-512=[name=NAME,password=PASSWORD] or \
                 SCRAM-SHA-512=[name=NAME,salt=…,stored_key=…,server_key=…,iterations=N], with \
                 4096 to 16384 iterations",
                index + 1
            )
        })
    };
    entries.enumerate().map(parse).collect()
}

fn initial_user(entry: &str) -> Option<InitialUser> {
    let (mechanism, text) = entry.split_once("=[")?;
    let mechanism = ScramMechanism::from_name(mechanism)?;
    let fields = text.split(',').map(|field| field.split_once('='));
    let mut fields: BTreeMap<&str, &str> = fields.collect::<Option<_>>()?;
    let mut take = |name| {
        let value = fields.remove(name)?;
        let unquoted = value.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        Some(unquoted.unwrap_or(value).to_owned()).filter(|value| !value.is_empty())
    };
    let name = take("name")?;
    let iterations = take("iterations").map_or(Ok(scram::ITERATIONS_DEFAULT), |text| text.parse());
    let iterations = iterations.ok().filter(|count| scram::ITERATIONS.contains(count))?;
    let credential = match take("password").map(Secret::new) {
        Some(password) if fields.is_empty() => InitialCredential::Password { password, iterations },
        Some(_) => return None,
        None => {
            let stored = ScramCredential::decode(text)?;
            let sizes = [stored.stored_key.len(), stored.server_key.len()];
            (sizes == [mechanism.key_size(); 2]).then_some(InitialCredential::Stored(stored))?
        }
    };
    Some(InitialUser { name, mechanism, credential })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::BrokerConfig;

    const JAAS: &str = "listener.name.sasl_plaintext.plain.sasl.jaas.config";
    const MECHANISMS: &str = "sasl.enabled.mechanisms";

    fn config(more: &[(&str, &str)]) -> Result<BrokerConfig, String> {
        let base = [
            ("node.id", "1"),
            ("log.dirs", "/data"),
            ("listeners", "PLAINTEXT://:1,SASL_PLAINTEXT://:2"),
        ];
        BrokerConfig::from_properties(base.iter().chain(more).copied()).map_err(|e| e.to_string())
    }

    #[test]
    fn a_mechanism_has_its_own_lifetime_and_no_password_is_shown() {
        let jaas = format!("{} required user_a=\"hush\";", jaas::PLAIN_MODULE);
        let config = config(&[
            (MECHANISMS, "PLAIN, SCRAM-SHA-512"),
            (JAAS, &jaas),
            ("connections.max.reauth.ms", "9"),
            ("listener.name.sasl_plaintext.plain.connections.max.reauth.ms", "0"),
            (
                INITIAL_USERS,
                "SCRAM-SHA-512=[name=a,password=hush], SCRAM-SHA-256=[name=b,password=c]",
            ),
        ])
        .unwrap();
        let mechanisms = config.sasl.listeners["SASL_PLAINTEXT"].mechanisms.iter();
        let found: Vec<_> = mechanisms.map(|one| (one.kind.name(), one.lifetime_max_ms)).collect();
        assert_eq!(found, [("PLAIN", None), ("SCRAM-SHA-512", Some(9))]);
        assert_eq!(config.sasl.initial_users.len(), 2);
        assert_eq!(config.warnings, [""; 0]);
        assert!(!format!("{config:?} {:?}", config.sasl).contains("hush"));
    }

    #[test]
    fn a_variable_of_a_config_provider_does_not_become_a_password() {
        let jaas = format!("{} required user_a=\"${{env:hush}}\";", jaas::PLAIN_MODULE);
        let with =
            |names| config(&[(MECHANISMS, "PLAIN"), (JAAS, &jaas), ("config.providers", names)]);
        for (names, reason) in [("file, env", "is not set"), ("file", "add env")] {
            let refusal = with(names).unwrap_err();
            assert!(refusal.contains(JAAS) && refusal.contains(reason), "{refusal}");
        }
    }

    #[test]
    fn a_key_with_a_prefix_that_is_never_read_draws_a_warning() {
        for (key, value, reason) in [
            ("scram-sha512.connections.max.reauth.ms", "9", "no SASL mechanism that is offered"),
            ("plain.sasl.server.max.receive.size", "999", "all mechanisms of a listener"),
            ("plain.ssl.client.auth", "required", "listener.name.sasl_plaintext.ssl.client.auth"),
        ] {
            let key = format!("listener.name.sasl_plaintext.{key}");
            let config = config(&[(MECHANISMS, "SCRAM-SHA-512"), (&key, value)]).unwrap();
            assert!(config.warnings.concat().contains(reason), "{key}: {:?}", config.warnings);
        }
    }

    #[test]
    fn a_listener_at_which_nobody_could_log_in_is_a_mistake() {
        assert!(config(&[]).unwrap_err().contains("which is the default, has no keytab"));
        assert!(config(&[(MECHANISMS, "PLAIN")]).unwrap_err().contains(JAAS));
    }

    #[test]
    fn cve_2023_25194_only_known_modules_and_classes_are_accepted() {
        let other = "com.example.OtherLoginModule required user_a=\"hush\";";
        let error = config(&[(MECHANISMS, "PLAIN"), (JAAS, other)]).unwrap_err();
        assert!(error.contains(jaas::PLAIN_MODULE) && !error.contains("hush"), "{error}");
        let handler = ("sasl.server.callback.handler.class", "com.example.Handler");
        let error = config(&[(MECHANISMS, "SCRAM-SHA-256"), handler]).unwrap_err();
        assert!(error.contains("loads no Java classes"), "{error}");
    }

    #[test]
    fn cve_2026_33557_oauthbearer_needs_keys_an_audience_and_an_issuer() {
        let mut set = vec![(MECHANISMS, "OAUTHBEARER")];
        for key in [
            "sasl.oauthbearer.jwks.endpoint.url",
            "sasl.oauthbearer.expected.audience",
            "sasl.oauthbearer.expected.issuer",
        ] {
            assert!(config(&set).unwrap_err().contains(key), "{key}");
            set.push((key, "file:/keys"));
        }
        assert!(config(&set).is_ok());
    }

    #[test]
    fn cve_2025_27817_dynamic_configs_name_no_url() {
        let config = config(&[
            (MECHANISMS, "OAUTHBEARER"),
            ("sasl.oauthbearer.jwks.endpoint.url", "file:/keys"),
            ("sasl.oauthbearer.allow.unverified.audience", "true"),
            ("sasl.oauthbearer.allow.unverified.issuer", "true"),
        ])
        .unwrap();
        let key = "listener.name.sasl_plaintext.sasl.oauthbearer.jwks.endpoint.url";
        let dynamic = Overrides::from([(key.to_owned(), "file:/other".to_owned())]);
        assert_eq!(config.with_overrides(&dynamic, &dynamic).sasl, config.sasl);
    }

    #[test]
    fn a_foreign_validator_of_tokens_stops_the_start() {
        let validator = ("sasl.oauthbearer.jwt.validator.class", "com.example.Validator");
        let error = config(&[(MECHANISMS, "SCRAM-SHA-256"), validator]).unwrap_err();
        assert!(error.contains(validator.0), "{error}");
    }
}
