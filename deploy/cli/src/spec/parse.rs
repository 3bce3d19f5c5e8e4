//! Reads the text of a file, and refuses what no cluster could apply.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::str::FromStr;

use ottla_client::admin::{ClientQuotaEntity, ConfigResource, ConfigResourceType, QuotaPart};
use ottla_client::units;
use ottla_common::acl::{
    AclBinding, AclEntry, AclOperation, CLUSTER_NAME, HostPattern, PatternType, Permission,
    ResourcePattern, ResourceType, Role,
};
use ottla_common::principal::Principal;
use ottla_common::text::lines;
use ottla_common::topic_name::is_valid_name;
use ottla_common::types::BrokerId;
use ottla_operations::acls::{parse_member, parse_role};

use super::yaml::{self, Field, Node};
use super::{Line, Located, Mistake, ResourceSpec, Spec, flaw, is_secret};

/// The keys that name the resources of an ACL, like the flags of `ottla acls add`.
pub(super) const ACL_RESOURCES: [(&str, ResourceType); 5] = [
    ("topic", ResourceType::Topic),
    ("group", ResourceType::Group),
    ("transactional-id", ResourceType::TransactionalId),
    ("delegation-token", ResourceType::DelegationToken),
    ("user-principal", ResourceType::User),
];

const QUOTAS: [&str; 5] = [
    "producer_byte_rate",
    "consumer_byte_rate",
    "request_percentage",
    "controller_mutation_rate",
    "connection_creation_rate",
];

pub(crate) fn spec(text: &str) -> Result<Spec, Mistake> {
    const SECTIONS: [&str; 6] = ["topics", "brokers", "groups", "roles", "acls", "quotas"];
    let text: String = lines(text).flat_map(|line| [line, "\n"]).collect();
    let empty = || Mistake::new(1, "the file is empty (\"ottla export\" writes one)");
    let document = yaml::document(&text)?.ok_or_else(empty)?;
    let mut spec = Spec::default();
    for (name, section) in known(document.fields("the file")?, &SECTIONS)? {
        match name {
            // An empty section must not prune everything: that takes `[]`.
            _ if section.is_empty() => {}
            "acls" => {
                let acls = spec.acls.get_or_insert_default();
                section.list()?.iter().try_for_each(|rule| add_acls(acls, rule))?;
            }
            "roles" => {
                let roles = spec.roles.get_or_insert_default();
                section.fields()?.iter().try_for_each(|field| add_role(roles, field))?;
            }
            "quotas" => {
                let quotas = spec.quotas.get_or_insert_default();
                section.list()?.iter().try_for_each(|entry| add_quotas(quotas, entry))?;
            }
            _ => {
                for field in section.fields()? {
                    let (resource, wanted) = resource(name, field)?;
                    if spec.resources.insert(resource, wanted).is_some() {
                        return Err(field.mistake("it is given twice"));
                    }
                }
            }
        }
    }
    Ok(spec)
}

/// The fields by these names. Their spelling may differ in case, separators and a plural's s.
fn known<'a>(
    fields: &'a [Field],
    names: &[&'static str],
) -> Result<BTreeMap<&'static str, &'a Field>, Mistake> {
    let mut found = BTreeMap::new();
    for field in fields {
        let given = field.name();
        let is_meant = |name: &&&str| {
            name.replace(['-', '_'], "").trim_end_matches('s') == given.trim_end_matches('s')
        };
        let Some(name) = names.iter().find(is_meant) else {
            let cause = format!("unknown key {:?}; expected {}", field.key, names.join(", "));
            return Err(Mistake::new(field.line, cause));
        };
        if found.insert(*name, field).is_some() {
            return Err(Mistake::new(field.line, format!("{name:?} is given twice")));
        }
    }
    Ok(found)
}

fn resource(section: &str, field: &Field) -> Result<(ConfigResource, ResourceSpec), Mistake> {
    let resource = match section {
        "topics" => return Ok((ConfigResource::topic(&field.key), topic(field)?)),
        "brokers" if ["all", "default"].contains(&&*field.name()) => ConfigResource::all_brokers(),
        "brokers" => {
            let id = field.key.parse().ok().filter(|id| *id >= 0).map(BrokerId);
            ConfigResource::broker(id.ok_or_else(|| field.mistake("expected all, or a broker ID"))?)
        }
        _ => ConfigResource { kind: ConfigResourceType::Group, name: field.key.clone() },
    };
    let values = configs(field)?;
    Ok((resource, ResourceSpec { line: field.line, values, ..ResourceSpec::default() }))
}

fn topic(field: &Field) -> Result<ResourceSpec, Mistake> {
    if !is_valid_name(&field.key) {
        let rule = "a topic's name has up to 249 letters, digits and . _ -";
        return Err(Mistake::new(field.line, format!("{:?}: {rule}", field.key)));
    }
    let fields = known(field.fields()?, &["partitions", "replication-factor", "configs"])?;
    Ok(ResourceSpec {
        line: field.line,
        partitions: fields.get("partitions").map(|field| count(field)).transpose()?,
        replication_factor: fields.get("replication-factor").map(|it| count(it)).transpose()?,
        values: fields.get("configs").map(|field| configs(field)).transpose()?.unwrap_or_default(),
    })
}

fn count<T: FromStr + PartialOrd + Default>(field: &Field) -> Result<Located<T>, Mistake> {
    let text = field.text()?;
    match text.trim().parse() {
        Ok(value) if value > T::default() => Ok(Located { value, line: field.line }),
        _ => Err(field.mistake(format_args!("expected a whole number from 1, found {text:?}"))),
    }
}

fn configs(parent: &Field) -> Result<BTreeMap<String, Located<String>>, Mistake> {
    let mut configs = BTreeMap::new();
    for field in parent.fields()? {
        if is_secret(&field.key) {
            return Err(field.mistake("secrets cannot be compared; use \"ottla configs set\""));
        }
        configs.insert(field.key.clone(), with_units(&field.key, field)?);
    }
    Ok(configs)
}

/// A value as the brokers take it: `7d` in milliseconds, a list with commas.
fn with_units(key: &str, field: &Field) -> Result<Located<String>, Mistake> {
    let text = field.texts()?.join(",");
    let value = units::config_value(key, text.trim()).map_err(|cause| field.mistake(cause))?;
    Ok(Located { value, line: field.line })
}

fn add_role(roles: &mut BTreeMap<String, Located<Role>>, field: &Field) -> Result<(), Mistake> {
    let name = parse_role(&field.key).map_err(|cause| Mistake::new(field.line, cause))?;
    let mut role = Role::default();
    for text in field.texts()? {
        role.add(parse_member(text).map_err(|cause| field.mistake(cause))?);
    }
    match roles.insert(name, Located { value: role, line: field.line }) {
        Some(_) => Err(field.mistake("it is given twice")),
        None => Ok(()),
    }
}

fn add_acls(acls: &mut BTreeMap<AclBinding, Line>, rule: &Node) -> Result<(), Mistake> {
    let mut names = vec!["user", "operations"];
    names.extend(ACL_RESOURCES.map(|(name, _)| name));
    names.extend(["cluster", "prefix", "deny", "host"]);
    let fields = known(rule.fields("an ACL")?, &names)?;
    let is_set = |name| fields.get(name).map_or(Ok(false), |field| field.flag());
    let texts = |name| match fields.get(name) {
        Some(field) if field.texts()?.is_empty() => Err(field.mistake("the list is empty")),
        Some(field) => Ok(field.texts()?.into_iter().map(|text| (text, *field)).collect()),
        None => Ok::<Vec<(&str, &Field)>, Mistake>(Vec::new()),
    };

    let mut principals = Vec::new();
    for (text, field) in texts("user")? {
        principals.push(Principal::parse_in_acl(text).map_err(|cause| field.mistake(cause))?);
    }
    let mut operations = BTreeSet::new();
    for (text, field) in texts("operations")? {
        for name in text.split(',').map(str::trim) {
            operations.insert(AclOperation::from_str(name).map_err(|cause| field.mistake(cause))?);
        }
    }
    let pattern_type = if is_set("prefix")? { PatternType::Prefixed } else { PatternType::Literal };
    let pattern = |resource_type, name: &str| ResourcePattern {
        resource_type,
        pattern_type,
        name: name.to_owned(),
    };
    let mut patterns = Vec::new();
    for (key, resource_type) in ACL_RESOURCES {
        patterns.extend(texts(key)?.into_iter().map(|(name, _)| pattern(resource_type, name)));
    }
    patterns.extend(is_set("cluster")?.then(|| pattern(ResourceType::Cluster, CLUSTER_NAME)));
    let mut hosts: Vec<_> =
        texts("host")?.iter().map(|(host, _)| HostPattern::new(*host)).collect();
    if hosts.is_empty() {
        hosts.push(HostPattern::any());
    }
    let permission = if is_set("deny")? { Permission::Deny } else { Permission::Allow };

    for (is_missing, what) in [
        (principals.is_empty(), "a user"),
        (operations.is_empty(), "operations"),
        (patterns.is_empty(), "a topic, a group, a transactional-id or \"cluster: true\""),
    ] {
        if is_missing {
            return Err(Mistake::new(rule.line, format!("the ACL needs {what}")));
        }
    }
    let mut entries = Vec::new();
    for principal in &principals {
        for &operation in &operations {
            entries.extend(hosts.iter().cloned().map(|host| AclEntry {
                principal: principal.to_string(),
                host,
                operation,
                permission,
            }));
        }
    }
    for pattern in &patterns {
        for entry in &entries {
            let acl = AclBinding { pattern: pattern.clone(), entry: entry.clone() };
            if let Some(flaw) = flaw(&acl) {
                return Err(Mistake::new(rule.line, format!("the ACL would never apply: {flaw}")));
            }
            acls.entry(acl).or_insert(rule.line);
        }
    }
    Ok(())
}

fn add_quotas(
    quotas: &mut BTreeMap<ClientQuotaEntity, ResourceSpec>,
    entry: &Node,
) -> Result<(), Mistake> {
    const PARTS: [(QuotaPart, &str, &str); 3] = [
        (QuotaPart::User, "user", "user-default"),
        (QuotaPart::ClientId, "client-id", "client-id-default"),
        (QuotaPart::Ip, "ip", "ip-default"),
    ];
    let mut names: Vec<_> = PARTS.iter().flat_map(|(_, name, default)| [*name, *default]).collect();
    names.extend(QUOTAS);
    let fields = known(entry.fields("a quota")?, &names)?;
    let mut entity = ClientQuotaEntity::new();
    for (part, name, default) in PARTS {
        let is_default = fields.get(default).map_or(Ok(false), |field| field.flag())?;
        match fields.get(name) {
            Some(field) if is_default => return Err(field.mistake(format!("{default} is set too"))),
            Some(field) => entity.insert(part, Some(entity_name(part, field)?)),
            None if is_default => entity.insert(part, None),
            None => None,
        };
    }
    let mut values = BTreeMap::new();
    for (key, field) in QUOTAS.iter().filter_map(|key| Some((*key, *fields.get(key)?))) {
        let Located { value, line } = with_units(key, field)?;
        let Some(rate) = value.parse::<f64>().ok().filter(|rate| rate.is_finite()) else {
            return Err(field.mistake(format_args!("expected a number, found {value:?}")));
        };
        values.insert(key.to_owned(), Located { value: rate.to_string(), line });
    }
    let cause = if entity.is_empty() {
        "the quota needs a user, a client-id or an ip, or one of their defaults"
    } else if entity.len() > 1 && entity.contains_key(&QuotaPart::Ip) {
        "an ip cannot be combined with a user or a client-id"
    } else if values.is_empty() {
        "the quota needs a limit, such as producer_byte_rate"
    } else {
        let wanted = ResourceSpec { line: entry.line, values, ..ResourceSpec::default() };
        if quotas.insert(entity, wanted).is_none() {
            return Ok(());
        }
        "an earlier quota is for the same clients; join the two"
    };
    Err(Mistake::new(entry.line, cause))
}

fn entity_name(part: QuotaPart, field: &Field) -> Result<String, Mistake> {
    let text = field.text()?;
    if ["*", "<default>"].contains(&text) {
        let default = format!("{}-default: true", part.wire());
        return Err(field.mistake(format_args!("{text} is no wildcard; write {default:?}")));
    }
    match part {
        QuotaPart::User => {
            Principal::parse_user(text).map(|user| user.name).map_err(|cause| field.mistake(cause))
        }
        QuotaPart::Ip if text.parse::<IpAddr>().is_err() => {
            Err(field.mistake(format_args!("expected an IP address, found {text:?}")))
        }
        _ => Ok(text.to_owned()),
    }
}
