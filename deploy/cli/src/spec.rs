//! The file of `ottla apply` and `ottla export`: the topics, configs, roles, ACLs and quotas that
//! a cluster should have.

pub(crate) mod changes;
pub(crate) mod cluster;
pub(crate) mod parse;
pub(crate) mod write;
mod yaml;

use std::collections::BTreeMap;

use ottla_client::admin::{ClientQuotaEntity, ConfigResource};
use ottla_common::acl::{AclBinding, Role};
use ottla_common::principal::Principal;
use ottla_common::role_requests::RoleListing;
use ottla_operations::acls::without_roles;

use crate::acl_flags::check_operation;

/// What a file says, or what a cluster has.
#[derive(Debug, Default)]
pub(crate) struct Spec {
    /// Topics, brokers and groups.
    pub resources: BTreeMap<ConfigResource, ResourceSpec>,
    /// `None` if the file has no such section, or the cluster has no authorizer.
    pub acls: Option<BTreeMap<AclBinding, Line>>,
    /// `None` if the file has no such section.
    pub quotas: Option<BTreeMap<ClientQuotaEntity, ResourceSpec>>,
    /// `None` if the file has no such section, or the cluster has no roles.
    pub roles: Option<BTreeMap<String, Located<Role>>>,
    /// What a cluster's brokers say about groups and roles.
    pub listing: Option<RoleListing>,
}

impl Spec {
    /// Reads `Role:x` in a file as a user, unless the file or the cluster has roles.
    pub(crate) fn read_for(mut self, cluster: &Self) -> Self {
        if self.roles.is_none() && cluster.roles.is_none() {
            self.acls = self.acls.take().map(|acls| {
                acls.into_iter().map(|(acl, line)| (without_roles(acl), line)).collect()
            });
        }
        self
    }

    pub(crate) fn role(&self, name: &str) -> Option<&Role> {
        Some(&self.roles.as_ref()?.get(name)?.value)
    }

    /// Why a stored ACL applies on no broker. A file cannot add such an ACL, so an export leaves it
    /// out, and its absence from a file does not ask for a removal.
    fn lack_of_effect(&self, acl: &AclBinding) -> Option<String> {
        flaw(acl).or_else(|| match acl.entry.principal.split_once(':')? {
            ("Role", name) if self.role(name).is_none() => Some("there is no such role".to_owned()),
            ("Group", _) if self.listing.as_ref()?.has_groups => None,
            ("Group", _) => Some("no broker reads groups".to_owned()),
            _ => None,
        })
    }

    /// Why a new ACL of `file` would not apply on every broker of this cluster.
    fn obstacle(&self, acl: &AclBinding, file: &Self) -> Option<String> {
        let principal = acl.entry.principal.as_str();
        match principal.strip_prefix("Role:") {
            Some(name) if self.role(name).or(file.role(name)).is_none() => {
                Some(format!("neither the file nor the cluster has the role {name}"))
            }
            Some(_) => self.listing.as_ref()?.support.older_broker(),
            None => self.listing.as_ref()?.obstacle(principal),
        }
    }
}

/// A line of the file, from 1. What was read from a cluster has line 0.
pub(crate) type Line = usize;

#[derive(Clone, Debug, Default)]
pub(crate) struct Located<T> {
    pub value: T,
    pub line: Line,
}

/// A topic, broker, group or quota entity.
#[derive(Debug, Default)]
pub(crate) struct ResourceSpec {
    pub line: Line,
    pub partitions: Option<Located<i32>>,
    /// From a cluster: `None` if the partitions differ in it.
    pub replication_factor: Option<Located<i16>>,
    /// Its own configs, without defaults; or its quotas.
    pub values: BTreeMap<String, Located<String>>,
}

/// Why a file cannot be applied.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Mistake {
    pub line: Line,
    pub cause: String,
}

impl Mistake {
    fn new(line: Line, cause: impl ToString) -> Self {
        Self { line, cause: cause.to_string() }
    }
}

/// Whether a config's value is a secret. Brokers never return these, so they cannot be compared.
fn is_secret(key: &str) -> bool {
    const ENDINGS: [&str; 6] = [
        ".password",
        ".secret",
        "sasl.jaas.config",
        "keystore.key",
        "keystore.certificate.chain",
        "truststore.certificates",
    ];
    ENDINGS.iter().any(|ending| key.ends_with(ending))
}

/// Whether reassignments and drains set and remove a config. These are neither exported nor pruned.
fn is_transient(key: &str) -> bool {
    key.contains(".replication.throttled.")
        || ["cordoned.log.dirs", "replica.alter.log.dirs.io.max.bytes.per.second"].contains(&key)
}

/// Why an ACL does not do what it appears to.
fn flaw(acl: &AclBinding) -> Option<String> {
    let AclBinding { pattern, entry } = acl;
    let has_star = |user: &Principal| user.name.len() > 1 && user.name.ends_with('*');
    if let Some(user) = entry.principal.parse().ok().filter(has_star) {
        return Some(format!("{user}: a star matches users only on its own"));
    }
    let operation = check_operation(entry.operation, pattern.resource_type).err();
    acl.validate().err().or_else(|| acl.flaw()).or(operation.map(|error| error.to_string()))
}

#[cfg(test)]
mod tests;
