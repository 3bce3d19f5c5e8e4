//! The config and the mode of a scope: a subject, a context, or all contexts.

use serde_json::{Value, json};

use crate::contract::Contract;
use crate::definition::text;
use crate::error::ApiError;
use crate::names::OWNER_FIELD;
use ottla_schemas::{Policy, tree_bytes};

const LEVEL: &str = "compatibilityLevel";
const POLICY: &str = "compatibilityPolicy";
const ALIAS: &str = "alias";
const GROUP: &str = "compatibilityGroup";
const SWITCHES: [&str; 3] = ["normalize", "validateFields", "validateNewSchemas"];
const DEFAULTS: [&str; 2] = ["defaultMetadata", "defaultRuleSet"];
const OVERRIDES: [&str; 2] = ["overrideMetadata", "overrideRuleSet"];

const LEVELS: [&str; 7] = [
    "NONE",
    "BACKWARD",
    "BACKWARD_TRANSITIVE",
    "FORWARD",
    "FORWARD_TRANSITIVE",
    "FULL",
    "FULL_TRANSITIVE",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    ReadWrite,
    ReadOnly,
    /// Read-only for everything below the scope, whatever its own mode.
    ReadOnlyOverride,
    /// Takes schemas with their ids and versions, unchecked.
    Import,
}

impl Mode {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::ReadWrite => "READWRITE",
            Self::ReadOnly => "READONLY",
            Self::ReadOnlyOverride => "READONLY_OVERRIDE",
            Self::Import => "IMPORT",
        }
    }

    pub(crate) fn from_name(name: &str) -> Option<Self> {
        let all = [Self::ReadWrite, Self::ReadOnly, Self::ReadOnlyOverride, Self::Import];
        all.into_iter().find(|mode| mode.name().eq_ignore_ascii_case(name))
    }
}

/// A JSON object with the fields that are set. Those of newer registries are kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Config(Value);

impl Config {
    /// What applies where nothing is set.
    pub(crate) fn standard() -> Self {
        Self(json!({LEVEL: "BACKWARD"}))
    }

    pub(crate) fn from_record(value: &Value) -> Self {
        let mut fields = value.as_object().cloned().unwrap_or_default();
        fields.retain(|key, field| {
            !field.is_null() && !["subject", "offset", "ts", OWNER_FIELD].contains(&&**key)
        });
        Self(Value::Object(fields))
    }

    /// Reads the body of `PUT /config`, which calls the level `compatibility`.
    pub(crate) fn from_request(body: &Value) -> Result<Self, ApiError> {
        let mut config = json!({});
        let invalid = |what: &str, given: &str, known: &[&str]| {
            let known = known.join(", ");
            ApiError::new(42203, format!("Invalid compatibility {what} {given:?}: use {known}."))
        };
        let level = text(body, "compatibility")?.or(text(body, LEVEL)?);
        for (field, what, given, known) in [
            (LEVEL, "level", level, &LEVELS[..]),
            (POLICY, "policy", text(body, POLICY)?, &["STRICT", "LENIENT"]),
        ] {
            if let Some(given) = given {
                let found = known.iter().find(|name| name.eq_ignore_ascii_case(given));
                config[field] = (*found.ok_or_else(|| invalid(what, given, known))?).into();
            }
        }
        for field in [ALIAS, GROUP] {
            config[field] = text(body, field)?.into();
        }
        for field in SWITCHES {
            config[field] = match &body[field] {
                value @ (Value::Null | Value::Bool(_)) => value.clone(),
                Value::String(word) if word == "true" || word == "false" => (word == "true").into(),
                _ => return Err(ApiError::malformed(field, "true or false")),
            };
        }
        for [metadata, rules] in [DEFAULTS, OVERRIDES] {
            let contract = Contract::new(&body[metadata], &body[rules]);
            contract.check()?;
            (config[metadata], config[rules]) = (contract.metadata, contract.rules);
        }
        Ok(Self::from_record(&config))
    }

    pub(crate) fn to_json(&self) -> Value {
        self.0.clone()
    }

    /// The config as `PUT /config` echoes it.
    pub(crate) fn to_request(&self) -> Value {
        let mut echo = self.to_json();
        if let Some(level) = echo.as_object_mut().and_then(|fields| fields.remove(LEVEL)) {
            echo["compatibility"] = level;
        }
        echo
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.0.to_string().len()
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        tree_bytes(self.0.to_string().as_bytes())
    }

    /// This config with the fields that `over` sets.
    pub(crate) fn merged(mut self, over: &Self) -> Self {
        for (key, value) in over.0.as_object().into_iter().flatten() {
            self.0[key] = value.clone();
        }
        self
    }

    /// This config, with the level of `inherited` unless it has one.
    pub(crate) fn with_level_of(&self, inherited: &Self) -> Self {
        Self(json!({LEVEL: inherited.level()})).merged(self)
    }

    pub(crate) fn level(&self) -> &str {
        self.0[LEVEL].as_str().unwrap_or("BACKWARD")
    }

    pub(crate) fn policy(&self) -> Policy {
        if self.0[POLICY] == "LENIENT" { Policy::Lenient } else { Policy::Strict }
    }

    pub(crate) fn alias(&self) -> Option<&str> {
        self.0[ALIAS].as_str().filter(|alias| !alias.is_empty())
    }

    /// The metadata property whose value says which versions must be compatible.
    pub(crate) fn group(&self) -> Option<&str> {
        self.0[GROUP].as_str().filter(|group| !group.is_empty())
    }

    pub(crate) fn normalizes(&self) -> bool {
        self.0["normalize"] == true
    }

    pub(crate) fn guards_reserved_fields(&self) -> bool {
        self.0["validateFields"] == true
    }

    pub(crate) fn validates_new_schemas(&self) -> bool {
        self.0["validateNewSchemas"] != false
    }

    /// `own` over the default metadata and rules, and under the overriding ones.
    pub(crate) fn complete(&self, own: &Contract) -> Contract {
        let [defaults, overrides] = [DEFAULTS, OVERRIDES]
            .map(|[metadata, rules]| Contract::new(&self.0[metadata], &self.0[rules]));
        defaults.merged(own).merged(&overrides)
    }
}
