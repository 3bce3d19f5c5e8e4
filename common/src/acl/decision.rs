//! Decides whether a principal may perform an operation, and says which rule decided.
//!
//! Super users may do everything. For others, any Deny that applies wins over every Allow, however
//! specific the Allow is. If no entry applies, access is denied, unless no ACL of any principal
//! covers the resource and `allow.everyone.if.no.acl.found` is set.
//!
//! The entries that can apply are those of the user, of everyone, and of its groups and roles.

use std::fmt;
use std::net::IpAddr;

use super::membership::Membership;
use super::set::PatternAcls;
use super::{
    AclBinding, AclEntry, AclOperation, AclSet, LoginGroups, PatternType, Permission,
    ResourcePattern, ResourceType, SUBJECT_PREFIX, WILDCARD,
};
use crate::principal::Principal;
use crate::topic_name::is_valid_name;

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
    pub groups: &'a LoginGroups,
    pub host: IpAddr,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Access<'a> {
    pub operation: AclOperation,
    pub resource_type: ResourceType,
    pub name: &'a str,
}

impl Access<'_> {
    /// For the subjects `T-key` and `T-value`, the same operation on the topic `T`.
    pub fn on_topic_of_subject(self) -> Option<Self> {
        let subject = self.name.strip_prefix(SUBJECT_PREFIX)?;
        let name = subject.strip_suffix("-value").or_else(|| subject.strip_suffix("-key"))?;
        let is_topic = self.resource_type == ResourceType::Topic && is_valid_name(name);
        is_topic.then_some(Self { name, ..self })
    }
}

/// A decision, as the rule that made it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict<'a> {
    SuperUser,
    /// This ACL allows or denies.
    Acl(&'a ResourcePattern, &'a AclEntry),
    /// This Deny applies since the client may be in its group or role, for the reason given.
    Presumed(&'a ResourcePattern, &'a AclEntry, &'static str),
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
            Self::Presumed(..) | Self::NoMatchingAcl => false,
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
            Self::Presumed(pattern, entry, reason) => {
                write!(formatter, "{}, because {reason}", Self::Acl(pattern, entry))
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
            for (entry, applied) in applying(acls, found, requester) {
                match entry.permission {
                    Permission::Deny if entry.operation.denies(access.operation) => {
                        return applied;
                    }
                    Permission::Allow
                        if !verdict.is_allowed() && entry.operation.allows(access.operation) =>
                    {
                        *verdict = applied;
                    }
                    _ => {}
                }
            }
        }
        verdict.unwrap_or(Verdict::NoAcl { is_allowed: self.allow_if_no_acl })
    }

    /// Decides as the schema registry does: for the subjects `T-key` and `T-value` the ACLs of the
    /// topic `T` count too, and a Deny on either wins. Other resources are decided as usual.
    pub fn decide_with_topic<'a>(
        &self,
        acls: &'a AclSet,
        requester: Requester<'_>,
        access: Access<'_>,
    ) -> Verdict<'a> {
        let own = self.decide(acls, requester, access);
        let Some(on_topic) = access.on_topic_of_subject() else { return own };
        let weight = |verdict: &Verdict<'_>| match verdict {
            Verdict::NoAcl { .. } => 0,
            Verdict::NoMatchingAcl => 1,
            _ if verdict.is_allowed() => 2,
            _ => 3,
        };
        std::cmp::max_by_key(self.decide(acls, requester, on_topic), own, weight)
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
            applying(acls, found, requester).find_map(|(entry, applied)| {
                let is_meant = [operation, AclOperation::All].contains(&entry.operation);
                (is_meant && entry.permission == permission).then_some(applied)
            })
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

/// The entries of a pattern that apply to the requester at its host, each with its verdict.
fn applying<'a>(
    acls: &'a AclSet,
    found: &'a PatternAcls,
    requester: Requester<'_>,
) -> impl Iterator<Item = (&'a AclEntry, Verdict<'a>)> {
    let Requester { principal, groups, host } = requester;
    let own = entries_of(&found.entries, &principal.kind, &principal.name);
    let of_everyone = entries_of(&found.entries, "User", WILDCARD);
    let direct = own.iter().chain(of_everyone).map(|entry| (entry, Membership::Yes));
    let of_groups = entries_of_type(&found.entries, "Group:");
    let of_groups = of_groups.map(move |(entry, name)| (entry, groups.in_group(name)));
    let of_roles = entries_of_type(&found.entries, "Role:").filter_map(move |(entry, name)| {
        Some((entry, acls.role(name)?.membership(&principal.name, groups)))
    });
    direct.chain(of_groups).chain(of_roles).filter_map(move |(entry, membership)| {
        let verdict = match (membership, entry.permission) {
            (Membership::Yes, _) => Verdict::Acl(&found.pattern, entry),
            (Membership::InDoubt(reason), Permission::Deny) => {
                Verdict::Presumed(&found.pattern, entry, reason)
            }
            _ => return None,
        };
        entry.host.matches(host).then_some((entry, verdict))
    })
}

/// The entries whose principal begins with `prefix`, each with the rest. A name that is empty or a
/// star matches nobody, not even in doubt.
fn entries_of_type<'a>(
    sorted: &'a [AclEntry],
    prefix: &'static str,
) -> impl Iterator<Item = (&'a AclEntry, &'a str)> {
    let from = &sorted[sorted.partition_point(|entry| entry.principal.as_str() < prefix)..];
    let named = from.iter().map_while(move |it| Some((it, it.principal.strip_prefix(prefix)?)));
    named.filter(|(_, name)| !name.is_empty() && *name != WILDCARD)
}

fn entries_of<'a>(sorted: &'a [AclEntry], kind: &str, name: &str) -> &'a [AclEntry] {
    let order = |entry: &AclEntry| {
        entry.principal.bytes().cmp(kind.bytes().chain(*b":").chain(name.bytes()))
    };
    let from = &sorted[sorted.partition_point(|entry| order(entry).is_lt())..];
    &from[..from.partition_point(|entry| order(entry).is_eq())]
}
