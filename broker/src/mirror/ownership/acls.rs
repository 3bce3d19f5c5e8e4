//! Decides which ACLs to add and to remove, and which differ after that. Pure.
//!
//! Only the source's changes are applied, so that what an operator adds or removes in this cluster
//! stays that way. To tell the two apart, the tree holds a hash of each ACL that was copied.

use std::collections::BTreeSet;

use ottla_common::acl::{AclBinding, ResourceType};
use ottla_common::mirror::comparison::{Aspect, Mismatch};
use ottla_common::principal::Principal;
use ring::digest::{SHA256, digest};

use super::{Owner, Owners, SourceIds, concerns};

pub(in crate::mirror) type Acls = BTreeSet<AclBinding>;

pub(in crate::mirror) struct AclFacts<'a> {
    pub at_source: &'a Acls,
    pub here: &'a Acls,
    pub copied: &'a BTreeSet<u64>,
    pub owners: &'a Owners,
    /// Whether this cluster was the source before. An ACL that only it has may have been revoked.
    pub is_reversed: bool,
    /// Why the ACLs of a group or a role do not apply here.
    pub obstacle: &'a dyn Fn(&str) -> Option<String>,
}

#[derive(Debug, Default)]
pub(in crate::mirror) struct AclPlan {
    pub add: Vec<AclBinding>,
    pub remove: Vec<AclBinding>,
    /// The hashes to store once the changes are made.
    pub copied: BTreeSet<u64>,
    pub mismatches: Vec<Mismatch>,
}

pub(in crate::mirror) fn plan(facts: &AclFacts<'_>) -> AclPlan {
    let AclFacts { at_source, here, copied, owners, is_reversed, obstacle } = *facts;
    let mut plan = AclPlan::default();
    for acl in at_source.union(here) {
        let (hash, is_there) = (acl_hash(acl), at_source.contains(acl));
        let (was_copied, mut is_here) = (copied.contains(&hash), here.contains(acl));
        let follows = owners.of_acls(&acl.pattern) == Owner::Source;
        if follows && is_there != was_copied && is_there != is_here {
            let changes = if is_there { &mut plan.add } else { &mut plan.remove };
            changes.push(acl.clone());
            is_here = is_there;
        }
        if follows && is_there || !follows && was_copied {
            plan.copied.insert(hash);
        }
        let flaw = acl.entry.principal.parse::<Principal>().ok().and_then(|it| it.acl_flaw());
        let flaw = flaw.map(|_| "no client matches its principal".to_owned());
        let flaw = flaw.or_else(|| obstacle(&acl.entry.principal)).map(|cause| {
            format!(
                "has no effect here ({cause}). If that stays so, give its users ACLs of their own, \
                 then remove it here"
            )
        });
        let text = match (is_there, is_here) {
            _ if !owners.compares_acls(&acl.pattern) => continue,
            (true, true) if flaw.is_some() => flaw.as_deref().unwrap_or_default(),
            (true, false) if flaw.is_some() && was_copied => continue,
            (true, false) if follows => "was removed here, and the source has it",
            (true, false) => "is only at the source, whose changes to it ended with a promotion",
            (false, true) if was_copied => {
                "was removed at the source, whose changes to it ended with a promotion"
            }
            (false, true) if is_reversed && concerns(&acl.pattern, &owners.copied) => {
                "is only here: remove it if it was revoked at the source"
            }
            _ => continue,
        };
        plan.mismatches.push(Aspect::Acls.different(format!("the ACL \"{acl}\" {text}")));
    }
    plan
}

/// The hashes of the ACLs that a reversal hands to the source: those that cover `returning` topics,
/// and none that is `staying`. They count as copied, so those that the source lacks are removed.
pub(in crate::mirror) fn returned(
    here: &Acls,
    returning: &SourceIds,
    staying: &SourceIds,
) -> BTreeSet<u64> {
    let of_topics = here.iter().filter(|acl| acl.pattern.resource_type == ResourceType::Topic);
    let handed = of_topics
        .filter(|acl| concerns(&acl.pattern, returning) && !concerns(&acl.pattern, staying));
    handed.map(acl_hash).collect()
}

fn acl_hash(acl: &AclBinding) -> u64 {
    let AclBinding { pattern, entry } = acl;
    let (kind, style) = (pattern.resource_type.code(), pattern.pattern_type.code());
    let (operation, permission) = (entry.operation.code(), entry.permission.code());
    let codes = format!("{kind} {style} {operation} {permission}");
    hash(&[&codes, &pattern.name, &entry.principal, entry.host.as_str()])
}

/// The hashes are stored, so this must never change.
pub(in crate::mirror) fn hash(parts: &[&str]) -> u64 {
    let sum = digest(&SHA256, parts.join("\0").as_bytes());
    sum.as_ref().first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}
