//! Reads the config of a new connector: as JSON, with or without the wrapper of Connect's
//! `POST /connectors`, or as the properties of a standalone worker. No error quotes a value. Pure.

use std::collections::BTreeMap;

use ottla_common::config::Settings;
use serde_json::{Map, Value};

use super::secrets::{HIDDEN, shown_config};
use super::{Config, UNSAFE_IN_NAMES};

/// A worker stores a config as one record.
const TEXT_BYTES_MAX: usize = 1 << 20;

pub(super) const INITIAL_STATE: &str = "initial_state";

/// What the worker and `ottla connectors describe --json` print beside the name and the config.
const REPORTED_FIELDS: [&str; 9] =
    ["tasks", "type", "state", "worker", "error", "trace", "group", "lag", "lag_error"];

/// Not `Debug`: it has the secrets.
pub struct ConnectorDefinition {
    pub(super) config: Config,
    initial_state: Option<String>,
    pub warnings: Vec<String>,
}

impl ConnectorDefinition {
    /// `origin` names the text in errors. A `name` replaces the one in the text.
    pub fn parse(origin: &str, text: &str, name: Option<&str>) -> Result<Self, String> {
        let in_origin = |reason: String| format!("{origin}: {reason}");
        let mut definition = Self::read(origin, text)?;
        // As the worker does.
        let name = name.unwrap_or(definition.name()).trim_matches(|c| c <= ' ').to_owned();
        definition.config.insert("name".to_owned(), name);
        definition.take_initial_state().map_err(in_origin)?;
        definition.check().map_err(in_origin)?;
        Ok(definition)
    }

    /// Checks only the syntax.
    pub(super) fn read(origin: &str, text: &str) -> Result<Self, String> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(format!("{origin}: a config has at most {TEXT_BYTES_MAX} bytes"));
        }
        let text = text.trim_start_matches('\u{feff}');
        if text.trim_start().starts_with(['{', '[']) {
            return Self::of_json(text).map_err(|reason| format!("{origin}: {reason}"));
        }
        Self::of_properties(origin, text)
    }

    fn of_properties(origin: &str, text: &str) -> Result<Self, String> {
        let mut settings = Settings::new();
        settings.add_properties(origin, text).map_err(|error| error.to_string())?;
        if settings.get("config").is_some_and(|it| it.value.is_empty()) {
            return Err(format!("{origin}: this looks like YAML; write it as JSON or properties"));
        }
        match settings.get("connector.class") {
            Some(class) if class.value.starts_with(['"', '\'']) => {
                let place = &class.place;
                return Err(format!(
                    "{place}: in properties, quotes are part of a value; drop them"
                ));
            }
            None if text.lines().any(|line| line.trim_start().starts_with('{')) => {
                return Err(format!("{origin}: JSON takes no comment or other text before its {{"));
            }
            _ => {}
        }
        let config = settings.iter().map(|(key, it)| (key.to_owned(), it.value.clone())).collect();
        Ok(Self { config, initial_state: None, warnings: settings.comment_warnings() })
    }

    fn of_json(text: &str) -> Result<Self, String> {
        let mut fields = match serde_json::from_str(text) {
            Ok(Value::Object(fields)) => fields,
            Ok(_) => return Err("expected the config of one connector, not a list".to_owned()),
            Err(error) => return Err(format!("invalid JSON: {error}")),
        };
        let Some(Value::Object(inner)) = fields.get("config") else {
            let config = flat(&fields, text)?;
            return Ok(Self { config, initial_state: None, warnings: Vec::new() });
        };
        let mut config = flat(inner, text)?;
        fields.retain(|key, _| key != "config" && !REPORTED_FIELDS.contains(&key.as_str()));
        let mut outer = flat(&fields, text)?;
        for key in ["name", INITIAL_STATE] {
            if let Some(value) = outer.remove(key)
                && config.insert(key.to_owned(), value.clone()).is_some_and(|inner| inner != value)
            {
                return Err(format!("the {key} in \"config\" differs from the one beside it"));
            }
        }
        match outer.keys().next() {
            Some(key) => Err(format!("{key:?} stands beside \"config\"; move it inside")),
            None => Ok(Self { config, initial_state: None, warnings: Vec::new() }),
        }
    }

    /// Within the config a worker would ignore it, and start the connector.
    fn take_initial_state(&mut self) -> Result<(), String> {
        self.initial_state = self.config.remove(INITIAL_STATE).map(|it| it.trim().to_uppercase());
        match self.initial_state() {
            None | Some("RUNNING" | "PAUSED" | "STOPPED") => Ok(()),
            Some(_) => Err(format!("{INITIAL_STATE}: expected RUNNING, PAUSED or STOPPED")),
        }
    }

    fn check(&self) -> Result<(), String> {
        let masked = self.config.iter().filter(|(key, value)| is_masked(key, value));
        let masked: Vec<String> = masked.map(|(key, _)| format!("{key:?}")).collect();
        if !masked.is_empty() {
            let keys = masked.join(", ");
            return Err(format!(
                "this is a copy with hidden values; put in the real ones of {keys}"
            ));
        }
        if self.config.get("connector.class").is_none_or(|class| class.trim().is_empty()) {
            return Err("connector.class is missing; expected a JSON object, or lines of \
                        KEY=VALUE"
                .to_owned());
        }
        match self.name() {
            "" => Err("the connector has no name; add the key \"name\"".to_owned()),
            name if name.contains(char::is_control) => {
                Err("the connector's name has a control character".to_owned())
            }
            name if name.contains(UNSAFE_IN_NAMES) => {
                let unsafe_ones = UNSAFE_IN_NAMES.map(String::from).join(" ");
                Err(format!(
                    "Connect cannot manage a connector with any of {unsafe_ones} in its name"
                ))
            }
            _ => Ok(()),
        }
    }

    pub fn name(&self) -> &str {
        self.config.get("name").map_or("", String::as_str)
    }

    /// `RUNNING`, `PAUSED` or `STOPPED`.
    pub fn initial_state(&self) -> Option<&str> {
        self.initial_state.as_deref()
    }

    /// The config without secrets.
    pub fn shown_config(&self) -> BTreeMap<String, String> {
        shown_config(&self.config)
    }
}

/// Other tools hide secrets behind asterisks. As MaskField's replacement they are valid.
pub(super) fn is_masked(key: &str, value: &str) -> bool {
    let is_stars = value.len() >= 4 && value.chars().all(|c| c == '*');
    value.contains(HIDDEN) || (is_stars && !key.ends_with(".replacement"))
}

/// `text` is the JSON that has these fields.
fn flat(fields: &Map<String, Value>, text: &str) -> Result<Config, String> {
    let entry = |(key, value): (&String, &Value)| match value {
        Value::String(value) => Ok((key.clone(), value.clone())),
        Value::Number(number) if number.is_f64() && !has_number(text, &number.to_string()) => {
            Err(format!("{key:?}: put this number in quotes, so that it keeps its digits"))
        }
        Value::Number(_) | Value::Bool(_) => Ok((key.clone(), value.to_string())),
        Value::Null => Err(format!("{key:?} is null; give it a value or leave it out")),
        Value::Array(_) => Err(format!("{key:?} is a list; write it as a text with commas")),
        Value::Object(_) => Err(format!("{key:?} is an object; expected a text")),
    };
    fields.iter().map(entry).collect()
}

fn has_number(text: &str, number: &str) -> bool {
    text.split(|c: char| c.is_whitespace() || ":,}".contains(c)).any(|word| word == number)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<ConnectorDefinition, String> {
        ConnectorDefinition::parse("file", text, None)
    }

    #[test]
    fn all_three_forms_give_the_same_config() {
        let inner = r#""connector.class": "C", "tasks.max": 2, "ratio": 0.5, "on": true"#;
        let expected = parse(&format!(r#"{{"name": "ü", {inner}}}"#)).unwrap().config;
        assert_eq!(expected.len(), 5);
        for text in [
            format!("\u{feff}\r\n{{\"name\": \" ü \", \"config\": {{{inner}}}}}\r\n"),
            format!(r#"{{"config": {{"name": "ü", {inner}}}, "tasks": [], "type": "sink"}}"#),
            "# A sink\r\nname = \\u00fc\r\nconnector.class:C \r\ntasks.max=2\rratio=0.5\non=true"
                .to_owned(),
        ] {
            assert_eq!(parse(&text).unwrap().config, expected, "{text}");
        }
        let renamed = ConnectorDefinition::parse("", "name=a\nconnector.class=C", Some("b"));
        assert_eq!(renamed.unwrap().name(), "b");
    }

    #[test]
    fn the_initial_state_counts_in_every_form() {
        for text in [
            r#"{"name": "a", "initial_state": "paused", "config": {"connector.class": "C"}}"#,
            r#"{"name": "a", "config": {"initial_state": "PAUSED", "connector.class": "C"}}"#,
            r#"{"name": "a", "initial_state": "PAUSED", "connector.class": "C"}"#,
            "name=a\nconnector.class=C\ninitial_state=Paused ",
        ] {
            let definition = parse(text).unwrap();
            assert_eq!((definition.initial_state(), definition.config.len()), (Some("PAUSED"), 2));
        }
    }

    #[test]
    fn a_transform_may_mask_a_field_with_asterisks() {
        parse("name=a\nconnector.class=C\ntransforms.mask.replacement=****").unwrap();
    }

    #[test]
    fn a_mistake_is_named_without_its_value() {
        for (text, cause) in [
            ("", "connector.class is missing"),
            ("connector.class=hush", "has no name"),
            (r#"{"a": "hush" "b": 1}"#, "line 1 column 14"),
            ("name=hush;b\nconnector.class=C", "any of / \\ % ; { } in its name"),
            ("name: a\nconfig:\n  connector.class: hush", "looks like YAML"),
            ("// hush\n{}", "takes no comment"),
            ("name=a\nconnector.class=\"hush\"", "line 2: in properties, quotes"),
            (r#"["hush"]"#, "not a list"),
            (r#"{"a": ["hush"]}"#, "\"a\" is a list"),
            (r#"{"a": 1.10}"#, "in quotes"),
            (r#"{"a": "hush", "config": {}}"#, "\"a\" stands beside"),
            (r#"{"name": "a", "config": {"name": "b"}}"#, "differs"),
            (r#"{"initial_state": "hush", "config": {}}"#, "expected RUNNING"),
            ("url=jdbc:x://[hidden]@hush\npw=********", "real ones of \"pw\", \"url\""),
        ] {
            let error = parse(text).err().unwrap();
            assert!(error.starts_with("file") && error.contains(cause), "{text}: {error}");
            assert!(!error.contains("hush"), "{error}");
        }
    }
}
