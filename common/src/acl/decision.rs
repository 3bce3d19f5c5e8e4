//! Decides whether a principal may perform an operation, and says which rule decided.
//!
//! Super users may do everything. For others, any Deny that applies wins over every Allow, however
//! specific the Allow is. If no entry applies, access is denied, unless no ACL of any principal
//! covers the resource and `allow.everyone.if.no.acl.found` is set.

use std::fmt;
use std::net::IpAddr;

use super::set::PatternAcls;
use super::{
    AclBinding, AclEntry, AclOperation, AclSet, PatternType, Permission, ResourcePattern,
    ResourceType, WILDCARD,
};
use crate::principal::Principal;

/// The settings that take part in a decision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclPolicy {
    /// `super.users`
    pub super_users: Vec<Principal>,
    /// `allow.everyone.if.no.acl.found`
    pub allow_if_no_acl: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct Requester<'a> {
    pub principal: &'a Principal,
    pub host: IpAddr,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Access<'a> {
    pub operation: AclOperation,
    pub resource_type: ResourceType,
    pub name: &'a str,
}

/// A decision, as the rule that made it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict<'a> {
    SuperUser,
    /// This ACL allows or denies.
    Acl(&'a ResourcePattern, &'a AclEntry),
    /// ACLs cover the resource, but none applies to this principal, host and operation.
    NoMatchingAcl,
    /// No ACL covers the resource, so `allow.everyone.if.no.acl.found` decides.
    NoAcl {
        is_allowed: bool,
    },
}

impl Verdict<'_> {
    pub fn is_allowed(&self) -> bool {
        match self {
            Self::SuperUser => true,
            Self::Acl(_, entry) => entry.permission == Permission::Allow,
            Self::NoMatchingAcl => false,
            Self::NoAcl { is_allowed } => *is_allowed,
        }
    }
}

impl fmt::Display for Verdict<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::SuperUser => formatter.write_str("the principal is in super.users"),
            Self::Acl(pattern, entry) => {
                AclBinding { pattern: pattern.clone(), entry: entry.clone() }.fmt(formatter)
            }
            Self::NoMatchingAcl => formatter.write_str("no ACL of the resource allows it"),
            Self::NoAcl { is_allowed } => write!(
                formatter,
                "the resource has no ACL, and allow.everyone.if.no.acl.found is {is_allowed}"
            ),
        }
    }
}

impl AclPolicy {
    /// Parses the value of `super.users`. Semicolons separate the principals, because the names of
    /// certificates contain commas.
    pub fn parse_super_users(text: &str) -> Result<Vec<Principal>, String> {
        let names = text.split(';').map(str::trim).filter(|name| !name.is_empty());
        let invalid = |name| format!("{name:?} is not a principal: write User:alice;User:bob");
        names.map(|name| name.parse().map_err(|_| invalid(name))).collect()
    }

    pub fn decide<'a>(
        &self,
        acls: &'a AclSet,
        requester: Requester<'_>,
        access: Access<'_>,
    ) -> Verdict<'a> {
        if self.super_users.contains(requester.principal) {
            return Verdict::SuperUser;
        }
        let mut verdict = None;
        for found in acls.covering(access.resource_type, access.name) {
            let verdict = verdict.get_or_insert(Verdict::NoMatchingAcl);
            for entry in applying(found, requester) {
                match entry.permission {
                    Permission::Deny if entry.operation.denies(access.operation) => {
                        return Verdict::Acl(&found.pattern, entry);
                    }
                    Permission::Allow
                        if !verdict.is_allowed() && entry.operation.allows(access.operation) =>
                    {
                        *verdict = Verdict::Acl(&found.pattern, entry);
                    }
                    _ => {}
                }
            }
        }
        verdict.unwrap_or(Verdict::NoAcl { is_allowed: self.allow_if_no_acl })
    }

    /// Decides whether there can be any resource of a type on which the operation is allowed, such
    /// as a topic to write to. Implied operations do not count: here an Allow of Read does not
    /// grant Describe. Visits the patterns of the type until it finds one.
    pub fn decide_for_any<'a>(
        &self,
        acls: &'a AclSet,
        requester: Requester<'_>,
        operation: AclOperation,
        resource_type: ResourceType,
    ) -> Verdict<'a> {
        if self.super_users.contains(requester.principal) {
            return Verdict::SuperUser;
        }
        let with = |permission, found: &'a PatternAcls| {
            let mut entries = applying(found, requester).filter(|e| e.permission == permission);
            let entry = entries.find(|e| [operation, AclOperation::All].contains(&e.operation))?;
            Some(Verdict::Acl(&found.pattern, entry))
        };
        match acls.get(resource_type, PatternType::Literal, WILDCARD) {
            None if self.allow_if_no_acl => return Verdict::NoAcl { is_allowed: true },
            None => {}
            Some(all) => {
                let decided = with(Permission::Deny, all).or_else(|| with(Permission::Allow, all));
                if let Some(verdict) = decided {
                    return verdict;
                }
            }
        }
        // An Allow counts unless a Deny on the same pattern, or on a prefix of it, overrides it.
        let allowed = acls.of_type(resource_type).find_map(|found| {
            let allowed = with(Permission::Allow, found)?;
            let mut wider = acls.prefixes_of(resource_type, &found.pattern.name).chain([found]);
            wider.all(|wider| with(Permission::Deny, wider).is_none()).then_some(allowed)
        });
        allowed.unwrap_or(Verdict::NoMatchingAcl)
    }
}

/// The entries of a pattern for the requester's principal, or for everyone, and for its host.
fn applying<'a>(
    acls: &'a PatternAcls,
    requester: Requester<'_>,
) -> impl Iterator<Item = &'a AclEntry> {
    let Requester { principal, host } = requester;
    let own = entries_of(&acls.entries, &principal.kind, &principal.name);
    let of_everyone = entries_of(&acls.entries, "User", WILDCARD);
    own.iter().chain(of_everyone).filter(move |entry| entry.host.matches(host))
}

fn entries_of<'a>(sorted: &'a [AclEntry], kind: &str, name: &str) -> &'a [AclEntry] {
    let order = |entry: &AclEntry| {
        entry.principal.bytes().cmp(kind.bytes().chain([b':']).chain(name.bytes()))
    };
    let from = &sorted[sorted.partition_point(|entry| order(entry).is_lt())..];
    &from[..from.partition_point(|entry| order(entry).is_eq())]
}
