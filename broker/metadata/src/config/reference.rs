//! Generates `docs/reference/configuration.md` from the key tables, for `cargo dev docs`.

use std::fmt::Write;

use super::dynamic::changes_at_run_time;
use super::keys::retired::{self, Retired};
use super::keys::{self, ConfigKey, Effect, Update};

const HEAD: &str = "\
# Configuration of the broker

`cargo dev docs` generates this page from the key tables in `broker/metadata/src/config/keys/`.

A broker reads its configs from a file (`--config server.properties`), from environment variables
(`OTTLA_BROKER_LOG_DIRS` for `log.dirs`) and from flags (`--override log.dirs=/data`). Flags
override environment variables, which override the file, even if they use different names for one
setting, such as `log.retention.hours` and `log.retention.ms`. Configs that are set at run time
(`ottla configs`) override all of them. The variables of Kafka's container images (`KAFKA_*`) count
where none of these sets a key; see [containers](../operate/containers.md#variables).

`node.id` and `log.dirs` (or `log.dir`) must be set. The coordinators' keys have
[their own page](coordinator-configuration.md).

The tables list the keys that work. The other keys of Apache Kafka 4.4 are
[at the end](#keys-without-effect). If a configuration has errors, the broker lists all of them with
their files and lines, and exits.

To limit a single listener, put `listener.name.<listener>.` before `max.connections` or
`max.connection.creation.rate`.

The column *at run time* says whether a config can be changed without a restart: for all brokers, or
for one broker at a time.
";

const WITHOUT_EFFECT: &str = "
## Keys without effect

A broker accepts these keys of Kafka, and logs a warning at startup for those in its configuration.
Those marked as refused may only have their default.
";

const COLUMNS: &str = "\n| key | type | default | at run time | |\n|---|---|---|---|---|\n";

pub fn page() -> String {
    let mut page = HEAD.to_owned();
    for (title, table) in keys::SECTIONS {
        section(&mut page, title, table.iter().filter(works), broker_update);
    }
    let mut topic: Vec<&ConfigKey> = keys::topic_keys().filter(works).collect();
    topic.sort_by_key(|key| key.name);
    section(&mut page, "Configs of topics", topic, |_| "yes");
    let mut group: Vec<&ConfigKey> = keys::group_keys().filter(works).collect();
    group.sort_by_key(|key| key.name);
    section(&mut page, "Configs of groups", group, |_| "yes");
    page.push_str(WITHOUT_EFFECT);
    by_reason(&mut page, "Of brokers", keys::broker_keys());
    by_reason(&mut page, "Of topics and groups", keys::topic_keys().chain(keys::group_keys()));
    older_keys(&mut page);
    page
}

fn works(key: &&ConfigKey) -> bool {
    key.effect == Effect::Works
}

/// Lists the keys that do not work, with one item for each reason.
fn by_reason<'a>(page: &mut String, title: &str, keys: impl Iterator<Item = &'a ConfigKey>) {
    let mut keys: Vec<&ConfigKey> = keys.filter(|key| !works(key)).collect();
    let is_refused = |key: &ConfigKey| matches!(key.effect, Effect::Refused(_));
    keys.sort_by_key(|key| (!is_refused(key), key.effect.reason(), key.name));
    let _ = write!(page, "\n### {title}\n\n");
    for same in keys.chunk_by(|one, other| one.effect == other.effect) {
        let Some(first) = same.first() else { continue };
        let what = if is_refused(first) { "**Refused**" } else { "No effect" };
        let names: Vec<String> = same.iter().map(|key| format!("`{}`", key.name)).collect();
        let _ = writeln!(page, "- {what} ({}): {}", first.effect.reason(), names.join(", "));
    }
}

fn section<'a>(
    page: &mut String,
    title: &str,
    keys: impl IntoIterator<Item = &'a ConfigKey>,
    update: fn(&ConfigKey) -> &'static str,
) {
    let mut keys = keys.into_iter().peekable();
    if keys.peek().is_none() {
        return;
    }
    let _ = write!(page, "\n## {title}\n{COLUMNS}");
    for key in keys {
        let default = match key.default {
            // DescribeConfigs reports Kafka's default, but the broker never stores data there.
            _ if key.name == "log.dir" => String::new(),
            None => String::new(),
            Some("") => "empty".to_owned(),
            Some(text) => format!("`{text}`"),
        };
        let (name, kind, about) = (key.name, key.kind.name().to_lowercase(), key.doc);
        let _ = writeln!(page, "| `{name}` | {kind} | {default} | {} | {about} |", update(key));
    }
}

fn broker_update(key: &ConfigKey) -> &'static str {
    match key.update {
        _ if !changes_at_run_time(key) => "no",
        // A listener reads these when it starts, so a change that would affect it is refused.
        _ if key.name.starts_with("ssl.") || key.name.starts_with("sasl.") => "no",
        Update::PerBroker => "one broker",
        Update::ClusterWide | Update::ReadOnly => "yes",
    }
}

fn older_keys(page: &mut String) {
    page.push_str(
        "\n## Keys of older Kafkas and of plug-ins\n\n\
         Kafka 4.4 does not know these keys. A broker still starts if its file contains them.\n\n\
         | key | |\n|---|---|\n",
    );
    let prefixes = retired::PREFIXES.map(|(prefix, retired)| (format!("{prefix}*"), retired));
    let names = retired::NAMES.map(|(name, retired)| (name.to_owned(), retired));
    let mut all: Vec<_> = names.into_iter().chain(prefixes).collect();
    all.sort_by(|one, other| one.0.cmp(&other.0));
    for (name, retired) in all {
        let about = match retired {
            Retired::TakenAs(keys) => {
                let keys: Vec<String> = keys.iter().map(|key| format!("`{key}`")).collect();
                format!("Taken as {}, if that is not set.", keys.join(" and "))
            }
            Retired::PartOf(key) => format!("Taken for a PLAINTEXT `{key}`, if that is not set."),
            Retired::Ignored(reason) => format!("No effect: {reason}."),
        };
        let _ = writeln!(page, "| `{name}` | {about} |");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_in_the_repository_is_current() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/configuration.md");
        let written = std::fs::read_to_string(path).unwrap_or_default();
        assert!(written == page(), "docs/reference/configuration.md is stale: cargo dev docs");
    }

    #[test]
    fn every_key_is_on_the_page_once() {
        let page = page();
        for key in keys::broker_keys() {
            let rows = page.matches(&format!("\n| `{}` | ", key.name)).count();
            let items = page.lines().filter(|line| line.starts_with("- "));
            let items = items.filter(|line| line.contains(&format!(" `{}`", key.name))).count();
            let topic = usize::from(keys::topic_key(key.name).is_some());
            assert_eq!(rows + items, 1 + topic, "{}", key.name);
        }
        assert!(page.lines().all(|line| !line.starts_with('|') || !line.contains("..")));
    }
}
