//! Writes the text of a file. It is sorted, so that two exports differ only where clusters do.

use std::collections::BTreeMap;

use ottla_client::admin::{ClientQuotaEntity, ConfigResourceType};
use ottla_client::units;
use ottla_common::acl::{AclBinding, AclEntry, PatternType, Permission, Role, WILDCARD};

use super::parse::ACL_RESOURCES;
use super::{Line, Located, ResourceSpec, Spec, is_transient};

pub(crate) fn text(spec: &Spec) -> String {
    let mut lines = Vec::new();
    for (section, kind) in [
        ("topics", ConfigResourceType::Topic),
        ("brokers", ConfigResourceType::Broker),
        ("groups", ConfigResourceType::Group),
    ] {
        let mut entries = Vec::new();
        for (resource, has) in spec.resources.iter().filter(|(it, _)| it.kind == kind) {
            let name = match (kind, resource.name.as_str()) {
                (ConfigResourceType::Broker, "") => "all".to_owned(),
                (ConfigResourceType::Broker, id) => id.to_owned(),
                (_, name) => scalar(name),
            };
            let is_topic = kind == ConfigResourceType::Topic;
            let body = if is_topic { topic(has) } else { values(has) };
            if is_topic || !body.is_empty() {
                entries.extend(nested(&name, body));
            }
        }
        if kind == ConfigResourceType::Topic || !entries.is_empty() {
            lines.extend(nested(section, entries));
        }
    }
    lines.extend(spec.roles.iter().flat_map(roles));
    lines.extend(spec.acls.iter().flat_map(|all| acls(all, spec)));
    if let Some(quotas) = &spec.quotas {
        lines.extend(list("quotas", quotas.iter().map(|(entity, has)| quota(entity, has))));
    }
    lines.join("\n")
}

fn nested(key: &str, body: Vec<String>) -> Vec<String> {
    [format!("{key}:")].into_iter().chain(body.iter().map(|line| format!("  {line}"))).collect()
}

fn list(key: &str, items: impl Iterator<Item = Vec<String>>) -> Vec<String> {
    let marked = |(at, line)| format!("{} {line}", if at == 0 { '-' } else { ' ' });
    let body: Vec<String> =
        items.flat_map(|item| item.into_iter().enumerate()).map(marked).collect();
    if body.is_empty() { vec![format!("{key}: []")] } else { nested(key, body) }
}

fn topic(has: &ResourceSpec) -> Vec<String> {
    let mut lines = Vec::new();
    lines.extend(has.partitions.iter().map(|count| format!("partitions: {}", count.value)));
    let factor = has.replication_factor.iter();
    lines.extend(factor.map(|factor| format!("replication-factor: {}", factor.value)));
    let configs = values(has);
    if !configs.is_empty() {
        lines.extend(nested("configs", configs));
    }
    lines
}

fn values(has: &ResourceSpec) -> Vec<String> {
    let kept = has.values.iter().filter(|(key, _)| !is_transient(key));
    let line = |key: &str, value: &str| {
        let is_typed = value.parse::<f64>().is_ok() || ["true", "false"].contains(&value);
        let value = if is_typed { with_unit(key, value) } else { scalar(value) };
        format!("{}: {value}", scalar(key))
    };
    kept.map(|(key, set)| line(key, &set.value)).collect()
}

/// `7d` for 604800000, if the key takes such a unit and nothing is lost.
pub(super) fn with_unit(key: &str, value: &str) -> String {
    const UNITS: [(&str, u64); 7] = [
        ("d", 86_400_000),
        ("h", 3_600_000),
        ("min", 60_000),
        ("s", 1000),
        ("GiB", 1 << 30),
        ("MiB", 1 << 20),
        ("KiB", 1 << 10),
    ];
    let number = value.parse::<u64>().unwrap_or(0);
    let exact = UNITS.iter().filter(|(_, size)| number > 0 && number.is_multiple_of(*size));
    let mut texts = exact.map(|(unit, size)| format!("{}{unit}", number / size));
    let is_same = |text: &String| units::config_value(key, text).is_ok_and(|read| read == value);
    texts.find(is_same).unwrap_or_else(|| value.to_owned())
}

fn roles(roles: &BTreeMap<String, Located<Role>>) -> Vec<String> {
    let lines = roles.iter().map(|(name, Located { value: role, .. })| {
        if role.is_unreadable {
            return format!(
                "# Left out: {}",
                quoted(&format!("{name}: its members are unreadable"))
            );
        }
        // In a list, a comma would end the name.
        let member = |member: String| match acl_principal(&member) {
            plain if plain.contains(',') && !plain.starts_with('"') => quoted(&plain),
            text => text,
        };
        let members: Vec<String> = role.members().map(|it| member(it.to_string())).collect();
        let line = format!("{}: [{}]", scalar(name), members.join(", "));
        let deleted: Vec<String> = role.deleted_users.iter().map(|user| quoted(user)).collect();
        if deleted.is_empty() {
            return line;
        }
        format!(
            "{line} # Left out: the deleted users {}, whom its denials still reach",
            deleted.join(", ")
        )
    });
    nested("roles", lines.collect())
}

fn acls(acls: &BTreeMap<AclBinding, Line>, spec: &Spec) -> Vec<String> {
    let mut rules: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    let mut left_out = Vec::new();
    for acl in acls.keys() {
        let AclEntry { principal, host, operation, permission } = &acl.entry;
        match spec.lack_of_effect(acl) {
            Some(flaw) => {
                left_out.push(format!("# Left out: {}", quoted(&format!("{acl}: {flaw}"))))
            }
            None => {
                let rule = (principal, &acl.pattern, *permission, host.as_str());
                rules.entry(rule).or_default().push(operation.name());
            }
        }
    }
    let items = rules.into_iter().map(|((principal, pattern, permission, host), operations)| {
        let resource = ACL_RESOURCES.iter().find(|(_, kind)| *kind == pattern.resource_type);
        let mut lines = vec![
            format!("user: {}", acl_principal(principal)),
            format!("operations: [{}]", operations.join(", ")),
            match resource {
                Some((key, _)) => format!("{key}: {}", scalar(&pattern.name)),
                None => "cluster: true".to_owned(),
            },
        ];
        lines
            .extend((pattern.pattern_type == PatternType::Prefixed).then(|| "prefix: true".into()));
        lines.extend((permission == Permission::Deny).then(|| "deny: true".into()));
        lines.extend((host != WILDCARD).then(|| format!("host: {}", scalar(host))));
        lines
    });
    [left_out, list("acls", items)].concat()
}

/// A user without its type, where that is possible, and a group or a role with it.
fn acl_principal(principal: &str) -> String {
    principal.strip_prefix("User:").map_or_else(|| scalar(principal), user)
}

/// A name with a colon keeps its type, which could otherwise be taken from the name.
fn user(name: &str) -> String {
    if name.contains(':') { scalar(&format!("User:{name}")) } else { scalar(name) }
}

fn quota(entity: &ClientQuotaEntity, has: &ResourceSpec) -> Vec<String> {
    let parts = entity.iter().map(|(part, name)| match (part.wire(), name) {
        ("user", Some(name)) => format!("user: {}", user(name)),
        (key, Some(name)) => format!("{key}: {}", scalar(name)),
        (key, None) => format!("{key}-default: true"),
    });
    parts.chain(values(has)).collect()
}

/// Quotes whatever a YAML reader could take for something other than this text.
fn scalar(text: &str) -> String {
    const WORDS: [&str; 9] = ["null", "true", "false", "yes", "no", "on", "off", "y", "n"];
    let is_plain = text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-/,".contains(c))
        && !WORDS.contains(&text.to_lowercase().as_str());
    if is_plain { text.to_owned() } else { quoted(text) }
}

fn quoted(text: &str) -> String {
    let escaped = |c: char| match c {
        '"' | '\\' => format!("\\{c}"),
        _ if c.is_control() || "\u{2028}\u{2029}\u{feff}".contains(c) => {
            format!("\\u{:04x}", u32::from(c))
        }
        _ => c.to_string(),
    };
    format!("\"{}\"", text.chars().map(escaped).collect::<String>())
}
