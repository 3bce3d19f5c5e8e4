//! An ACL binds an entry (who may or may not do what) to a pattern of resources. Filters select
//! ACLs to describe or to delete.

use std::fmt;

use super::{
    AclOperation, CLUSTER_NAME, HostPattern, PatternType, Permission, ResourceType, SUBJECT_PREFIX,
    WILDCARD,
};
use crate::principal::{Principal, USER};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ResourcePattern {
    pub resource_type: ResourceType,
    pub pattern_type: PatternType,
    pub name: String,
}

impl ResourcePattern {
    pub fn literal(resource_type: ResourceType, name: impl Into<String>) -> Self {
        Self { resource_type, pattern_type: PatternType::Literal, name: name.into() }
    }

    pub fn prefixed(resource_type: ResourceType, prefix: impl Into<String>) -> Self {
        Self { resource_type, pattern_type: PatternType::Prefixed, name: prefix.into() }
    }

    pub fn cluster() -> Self {
        Self::literal(ResourceType::Cluster, CLUSTER_NAME)
    }

    /// Whether the pattern applies to a resource of its type. In a prefix, `*` is only a star.
    pub fn covers(&self, name: &str) -> bool {
        match self.pattern_type {
            PatternType::Literal => self.name == name || self.name == WILDCARD,
            PatternType::Prefixed => name.starts_with(&self.name),
        }
    }

    /// Why the pattern covers no resource, with the remedy.
    pub fn flaw(&self) -> Option<String> {
        let (name, is_prefix) = (&self.name, self.pattern_type == PatternType::Prefixed);
        if name == WILDCARD {
            let text = "in a prefix, * is no wildcard; the name * without a prefix covers all";
            return is_prefix.then(|| text.to_owned());
        }
        let is_legal = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
        let user = format!("{USER}:");
        match self.resource_type {
            ResourceType::Topic if name.contains('*') => Some(format!(
                "no topic is named {name:?}, and a star matches only on its own; for names that \
                 begin alike, give the beginning as a prefix"
            )),
            ResourceType::Topic if name.starts_with(SUBJECT_PREFIX) => None,
            ResourceType::Topic if !name.chars().all(is_legal) => Some(format!(
                "no topic is named {name:?}; names have only letters, digits and . _ -"
            )),
            ResourceType::User if is_prefix && user.starts_with(name) => None,
            ResourceType::User if !name.starts_with(&user) => {
                Some(format!("a user resource is a principal, such as {:?}", user + name))
            }
            _ => None,
        }
    }
}

impl fmt::Display for ResourcePattern {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { resource_type, pattern_type, name } = self;
        match pattern_type {
            PatternType::Literal => write!(formatter, "{resource_type} {name:?}"),
            PatternType::Prefixed => write!(formatter, "{resource_type} with prefix {name:?}"),
        }
    }
}

/// Sorts by principal first, which [`AclSet`](super::AclSet) relies on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AclEntry {
    /// `Type:name`, or [`WILDCARD_PRINCIPAL`](super::WILDCARD_PRINCIPAL).
    pub principal: String,
    pub host: HostPattern,
    pub operation: AclOperation,
    pub permission: Permission,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AclBinding {
    pub pattern: ResourcePattern,
    pub entry: AclEntry,
}

impl AclBinding {
    /// Checks that the ACL may be created.
    pub fn validate(&self) -> Result<(), String> {
        let ResourcePattern { resource_type, name, .. } = &self.pattern;
        let AclEntry { principal, host, .. } = &self.entry;
        if name.is_empty() {
            return Err("The resource name is empty: give a name, or * for all.".to_owned());
        }
        if *resource_type == ResourceType::Cluster && name != CLUSTER_NAME {
            return Err(format!("The cluster resource is named {CLUSTER_NAME}, not {name:?}."));
        }
        if !principal.contains(':') {
            return Err(format!("The principal {principal:?} has no type: write it as User:name."));
        }
        if host.as_str().is_empty() || (host.as_str().contains('/') && !host.can_match()) {
            let host = host.as_str();
            return Err(format!("The host {host:?} is not an IP address, a CIDR range or *."));
        }
        Ok(())
    }

    /// Why the ACL can never apply, with the remedy. Kafka stores such ACLs.
    pub fn flaw(&self) -> Option<String> {
        let AclEntry { principal, host, .. } = &self.entry;
        let of_principal = match principal.parse::<Principal>() {
            Ok(principal) => principal.acl_flaw(),
            Err(error) => Some(error.to_string()),
        };
        let of_host = || {
            let text = host.as_str();
            let flaw = || format!("the host {text:?} is not an IP address or a CIDR range");
            (!host.can_match()).then(flaw)
        };
        of_principal.or_else(of_host).or_else(|| self.pattern.flaw())
    }
}

/// One line, with control characters escaped.
impl fmt::Display for AclBinding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let AclEntry { principal, host, operation, permission } = &self.entry;
        let (principal, host) = (principal.escape_debug(), host.as_str().escape_debug());
        write!(formatter, "{permission} {principal} to {operation} {} from {host}", self.pattern)
    }
}

/// How a filter compares its resource name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PatternFilter {
    /// Patterns of any type with exactly that name.
    #[default]
    Any,
    /// All patterns that cover a resource of that name.
    Match,
    Only(PatternType),
}

impl PatternFilter {
    pub const fn code(self) -> i8 {
        match self {
            Self::Any => super::ANY_CODE,
            Self::Match => 2,
            Self::Only(pattern_type) => pattern_type.code(),
        }
    }

    pub fn from_code(code: i8) -> Option<Self> {
        let general = [Self::Any, Self::Match].into_iter().find(|filter| filter.code() == code);
        general.or_else(|| PatternType::from_code(code).map(Self::Only))
    }
}

/// `None` matches everything, so the default filter selects all ACLs. Principal, host and operation
/// are compared for equality: wildcards and implied operations play no part.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclFilter {
    pub resource_type: Option<ResourceType>,
    pub name: Option<String>,
    pub pattern_type: PatternFilter,
    pub principal: Option<String>,
    pub host: Option<String>,
    pub operation: Option<AclOperation>,
    pub permission: Option<Permission>,
}

impl AclFilter {
    pub fn matches(&self, acl: &AclBinding) -> bool {
        self.matches_pattern(&acl.pattern) && self.matches_entry(&acl.entry)
    }

    pub(crate) fn matches_pattern(&self, pattern: &ResourcePattern) -> bool {
        let name = self.name.as_deref();
        let is_equal = || name.is_none_or(|name| name == pattern.name);
        self.resource_type.is_none_or(|wanted| wanted == pattern.resource_type)
            && match self.pattern_type {
                PatternFilter::Any => is_equal(),
                PatternFilter::Match => name.is_none_or(|name| pattern.covers(name)),
                PatternFilter::Only(wanted) => wanted == pattern.pattern_type && is_equal(),
            }
    }

    pub fn matches_entry(&self, entry: &AclEntry) -> bool {
        self.principal.as_ref().is_none_or(|wanted| *wanted == entry.principal)
            && self.host.as_ref().is_none_or(|wanted| wanted == entry.host.as_str())
            && self.operation.is_none_or(|wanted| wanted == entry.operation)
            && self.permission.is_none_or(|wanted| wanted == entry.permission)
    }
}

/// The filter that selects exactly this ACL.
impl From<AclBinding> for AclFilter {
    fn from(AclBinding { pattern, entry }: AclBinding) -> Self {
        Self {
            resource_type: Some(pattern.resource_type),
            name: Some(pattern.name),
            pattern_type: PatternFilter::Only(pattern.pattern_type),
            host: Some(entry.host.as_str().to_owned()),
            principal: Some(entry.principal),
            operation: Some(entry.operation),
            permission: Some(entry.permission),
        }
    }
}
