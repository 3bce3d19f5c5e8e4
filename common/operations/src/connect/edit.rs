//! Applies an edited copy of a connector's masked config to the stored config. An unchanged value
//! keeps its secret, and a mask is never stored. No error quotes a value. Pure.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

use super::Config;
use super::definition::{ConnectorDefinition, INITIAL_STATE, is_masked};
use super::secrets::{names_server, shown_config};

/// A connector's config as the worker stores it. Not `Debug`: it has the secrets.
pub struct StoredConfig {
    pub(super) name: String,
    pub(super) config: Config,
    /// Keys whose value is JSON's null. They are empty in `config`.
    pub(super) nulls: BTreeSet<String>,
}

/// The result of an edit. Not `Debug`: it has the secrets.
pub struct EditedConfig {
    pub(super) new: StoredConfig,
    pub differences: Vec<ConfigDifference>,
    pub warnings: Vec<String>,
}

/// A key that is added, changed or removed. The values are masked.
#[derive(Debug, PartialEq, Eq)]
pub struct ConfigDifference {
    pub key: String,
    pub before: Option<String>,
    pub after: Option<String>,
}

impl StoredConfig {
    /// The text to edit: JSON with masked values.
    pub fn masked_json(&self) -> String {
        format!("{:#}", serde_json::json!(shown_config(&self.config)))
    }

    /// Changes with any value, also a hidden one. It is keyed, so that it confirms no guess.
    pub fn fingerprint(&self) -> u64 {
        static KEY: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        KEY.hash_one(&self.config)
    }

    /// `text` is the whole new config, as JSON or properties.
    pub fn edit(&self, text: &str) -> Result<EditedConfig, String> {
        let ConnectorDefinition { config: mut typed, warnings, .. } =
            ConnectorDefinition::read("config", text)?;
        if *typed.entry("name".to_owned()).or_insert_with(|| self.name.clone()) != self.name {
            return Err("a connector cannot be renamed; create a new connector instead".to_owned());
        }
        let shown = shown_config(&self.config);
        let mut kept = self.config.clone();
        kept.retain(|key, _| typed.get(key) == shown.get(key));
        let mut changed = typed.clone();
        changed.retain(|key, _| !kept.contains_key(key));
        check_changed(&changed)?;
        check_kept(&kept, &shown, &typed)?;

        // Masked without the stored secrets, so that a preview cannot confirm a guess at them.
        let after = shown_config(&typed);
        let keys: BTreeSet<&String> = shown.keys().chain(typed.keys()).collect();
        let differences = keys.into_iter().filter(|key| !kept.contains_key(*key));
        let differences = differences.map(|key| ConfigDifference {
            key: key.clone(),
            before: shown.get(key).cloned(),
            after: after.get(key).cloned(),
        });
        let differences = differences.collect();
        let nulls = self.nulls.iter().filter(|key| kept.contains_key(*key)).cloned().collect();
        changed.extend(kept);
        let new = Self { name: self.name.clone(), config: changed, nulls };
        Ok(EditedConfig { new, differences, warnings })
    }
}

fn check_changed(changed: &Config) -> Result<(), String> {
    if changed.contains_key(INITIAL_STATE) {
        return Err(format!("{INITIAL_STATE} applies only to a new connector; remove it"));
    }
    match changed.iter().find(|(key, value)| is_masked(key, value)) {
        Some((key, _)) => Err(format!(
            "the new value of {key:?} contains a mask; enter the whole value, or undo the change"
        )),
        None => Ok(()),
    }
}

/// Refuses to keep a secret that the edit would expose.
fn check_kept(kept: &Config, shown: &Config, typed: &Config) -> Result<(), String> {
    let hidden = kept.iter().filter(|(key, value)| shown.get(*key) != Some(value));
    let hidden: Vec<&String> = hidden.map(|(key, _)| key).collect();
    // A value may be hidden only because it contains a password that this edit replaces.
    let still_shown = shown_config(kept);
    if let Some(key) = hidden.iter().find(|key| still_shown.get(**key) != shown.get(**key)) {
        return Err(format!("{key:?} contains a secret that you changed; enter its value again"));
    }
    let redirects = |key: &&String| *key == "connector.class" || names_server(key);
    // Without an address, a connector uses its default one, so removals count too.
    let mut differing = typed.keys().chain(shown.keys()).filter(|key| !kept.contains_key(*key));
    match differing.find(redirects) {
        Some(key) if !hidden.is_empty() => Err(format!(
            "changing {key:?} could send hidden values to another server; enter these again: {}",
            hidden.iter().map(|key| format!("{key:?}")).collect::<Vec<_>>().join(", ")
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored() -> StoredConfig {
        let entries = [
            ("name", "a"),
            ("connector.class", "C"),
            ("topics", "orders"),
            ("note", ""),
            ("db.url", "jdbc:x://db/shop?password=hush"),
            ("db.password", "hush-1234"),
            ("db.user", "me-hush-1234"),
        ];
        let config = entries.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        StoredConfig { name: "a".to_owned(), config, nulls: ["note".to_owned()].into() }
    }

    fn edit(from: &str, to: &str) -> Result<EditedConfig, String> {
        let text = stored().masked_json();
        assert!(text.contains(from) && !text.contains("hush"), "{text}");
        stored().edit(&text.replace(from, to))
    }

    #[test]
    fn unchanged_masks_keep_their_secrets() {
        let edited = edit("orders", "refunds").unwrap();
        let mut expected = stored().config;
        expected.insert("topics".to_owned(), "refunds".to_owned());
        assert_eq!((edited.new.config, edited.new.nulls), (expected, stored().nulls));
        let [before, after] = ["orders", "refunds"].map(|value| Some(value.to_owned()));
        assert_eq!(edited.differences, [ConfigDifference { key: "topics".into(), before, after }]);
    }

    #[test]
    fn the_fingerprint_follows_hidden_values() {
        let mut changed = stored();
        assert_eq!(changed.fingerprint(), stored().fingerprint());
        changed.config.insert("db.url".to_owned(), "jdbc:x://db/shop?password=new".to_owned());
        assert_eq!(changed.masked_json(), stored().masked_json());
        assert_ne!(changed.fingerprint(), stored().fingerprint());
    }

    #[test]
    fn secrets_can_be_replaced_and_removed_without_being_shown() {
        let edited = stored().edit("connector.class=C\ndb.password=hush-5678").unwrap();
        assert_eq!(edited.new.config.len(), 3);
        assert_eq!(edited.new.config["db.password"], "hush-5678");
        assert_eq!(edited.differences.len(), 5);
        assert!(!format!("{:?}", edited.differences).contains("hush"));
    }

    #[test]
    fn an_edit_neither_stores_a_mask_nor_exposes_a_secret() {
        for (from, to, cause) in [
            ("/shop?", "/other?", "\"db.url\" contains a mask"),
            ("db.password", "db.table", "\"db.table\" contains a mask"),
            ("\"orders\"", "\"********\"", "\"topics\" contains a mask"),
            ("password\": \"[hidden]", "password\": \"new", "\"db.user\" contains a secret"),
            ("db/shop?[hidden]", "other/shop", "enter these again: \"db.password\", \"db.user\""),
            ("\"topics\"", "\"proxy.host\"", "to another server"),
            ("\"topics\"", "\"snowflake.url.name\"", "to another server"),
            ("\"topics\"", "\"contactPoints\"", "to another server"),
            ("\"db.url\": \"jdbc:x://db/shop?[hidden]\",", "", "changing \"db.url\""),
            ("\"C\"", "\"D\"", "to another server"),
            ("\"a\"", "\"b\"", "cannot be renamed"),
            ("\"topics\"", "\"initial_state\"", "only to a new connector"),
        ] {
            let error = edit(from, to).err().unwrap();
            assert!(error.contains(cause) && !error.contains("hush"), "{to}: {error}");
        }
    }
}
