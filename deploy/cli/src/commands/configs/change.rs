//! `ottla configs set` and `unset`: make the change, and say what it has changed.

use ottla_client::admin::{
    Admin, ConfigChange, ConfigEntry, ConfigResource, ConfigResourceType, ConfigSource,
};
use ottla_common::quantities::count_of;
use ottla_metadata::config::unknown_key;
use ottla_operations::configs::{alter, describe};
use ottla_operations::size_limit::RETENTION_BYTES;
use serde_json::json;

use crate::config_warnings;
use crate::key_values::config_pairs;
use crate::output::{Output, printable};
use crate::size_limit::{limit_among, print_size_limit};

pub(super) struct Target<'a> {
    pub admin: &'a Admin,
    pub output: Output,
    pub resource: ConfigResource,
    /// The kind and the name, as typed.
    pub kind: &'a str,
    pub name: &'a str,
}

impl Target<'_> {
    pub(super) async fn set(&self, texts: &[String]) -> anyhow::Result<()> {
        let Self { admin, resource, .. } = self;
        let pairs = config_pairs("configs", texts)?;
        let changes =
            Vec::from_iter(pairs.iter().map(|(key, value)| ConfigChange::set(key, value)));
        let before = self.change(&changes).await?;
        let is_same = |(key, value): &&(String, String)| {
            self.own(&before, key).is_some_and(|entry| has_value(entry, value))
        };
        let (same, new): (Vec<_>, Vec<_>) = pairs.iter().partition(is_same);
        let [same, new] =
            [same, new].map(|pairs| Vec::from_iter(pairs.into_iter().map(|(key, _)| key.as_str())));
        let already = same.iter().map(|key| format!("{key} has this value already"));
        self.report("Set", before.is_some(), &new, &Vec::from_iter(already))?;
        config_warnings::after_change(admin, resource, &changes).await;
        if !pairs.iter().any(|(key, _)| key.ends_with(RETENTION_BYTES)) {
            return Ok(());
        }
        if resource.kind == ConfigResourceType::Topic {
            print_size_limit(admin, &[&resource.name], limit_among(&pairs)).await;
        } else if *resource == ConfigResource::all_brokers()
            && let Ok(topics) = admin.list_topics().await
        {
            let names: Vec<&str> = topics.iter().map(|topic| &*topic.name).collect();
            print_size_limit(admin, &names, None).await;
        }
        Ok(())
    }

    pub(super) async fn unset(&self, keys: &[String]) -> anyhow::Result<()> {
        let changes: Vec<ConfigChange> = keys.iter().map(ConfigChange::delete).collect();
        let before = self.change(&changes).await?;
        let (mut reset, mut absent, mut unknown) = (Vec::new(), Vec::new(), Vec::new());
        for key in keys {
            let entry = before.iter().flatten().find(|entry| entry.name == *key);
            if before.is_none() || self.own(&before, key).is_some() {
                reset.push(key.as_str());
            } else if let (None, Some(mistake)) = (entry, unknown_key(self.kind, key)) {
                unknown.push(mistake);
            } else {
                absent.push(self.not_set(key, entry));
            }
        }
        if reset.is_empty() && !unknown.is_empty() {
            anyhow::bail!("nothing was changed: {}", printable(&unknown.join("; ")));
        }
        self.report("Reset", before.is_some(), &reset, &[absent, unknown].concat())?;
        config_warnings::after_change(self.admin, &self.resource, &changes).await;
        Ok(())
    }

    /// Returns the configs as they were, if the cluster shows them.
    async fn change(&self, changes: &[ConfigChange]) -> anyhow::Result<Option<Vec<ConfigEntry>>> {
        let before = match describe(self.admin, self.resource.clone()).await {
            Err(error) if error.code().is_none() => return Err(error.into()),
            described => described.ok(),
        };
        alter(self.admin, self.resource.clone(), changes.to_vec()).await?;
        // A logger's level is shown alike whether it is set or inherited.
        Ok(before.filter(|_| self.resource.kind != ConfigResourceType::BrokerLogger))
    }

    fn own<'e>(&self, entries: &'e Option<Vec<ConfigEntry>>, key: &str) -> Option<&'e ConfigEntry> {
        entries.iter().flatten().find(|entry| entry.name == key && entry.is_set_on(&self.resource))
    }

    fn not_set(&self, key: &str, entry: Option<&ConfigEntry>) -> String {
        let named = entry.and_then(|entry| entry.synonyms.first()).map_or(key, |(_, name, _)| name);
        let origin = match entry.map(|entry| entry.source) {
            Some(ConfigSource::DynamicBroker) => format!(", but as {named} for a broker"),
            Some(ConfigSource::DynamicDefaultBroker) => format!(", but as {named} for all brokers"),
            Some(ConfigSource::StaticBroker) => format!(", but as {named} in the broker's file"),
            _ => String::new(),
        };
        format!("{key} is not set for {}{origin}", self.resource)
    }

    /// `others` say why the remaining keys stay as they were.
    fn report(
        &self,
        verb: &str,
        is_known: bool,
        changed: &[&str],
        others: &[String],
    ) -> anyhow::Result<()> {
        let Self { output, kind, name, .. } = self;
        let result = json!({ "kind": kind, "name": name, "keys": changed });
        if changed.is_empty() {
            let reasons = others.join("; ");
            return output
                .unchanged(result, format!("Nothing was changed: {}", printable(&reasons)));
        }
        others.iter().for_each(|other| eprintln!("Note: {}", printable(other)));
        let message =
            format!("{verb} {} of {}", count_of(changed.len(), "config"), printable(name));
        output.outcome(is_known.then_some(true), result, message)
    }
}

/// False for a secret, which is not shown, and for a file, which a broker then reads again.
fn has_value(entry: &ConfigEntry, value: &str) -> bool {
    let items = |text: &str| {
        let is_boolean = ["true", "false"].contains(&&*text.to_ascii_lowercase());
        let text = if is_boolean { text.to_ascii_lowercase() } else { text.to_owned() };
        Vec::from_iter(text.split(',').map(|item| item.trim().to_owned()))
    };
    // Brokers print 0.50 as 0.5.
    let is_same_number = |present: &str| {
        [".ratio", ".factor", ".per.second"].iter().any(|end| entry.name.ends_with(end))
            && present.parse::<f64>().is_ok_and(|present| value.parse() == Ok(present))
    };
    entry.ignored().next().is_none()
        && !entry.name.ends_with(".location")
        && entry
            .value
            .as_deref()
            .is_some_and(|present| items(present) == items(value) || is_same_number(present))
}
