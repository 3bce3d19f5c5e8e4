//! Compares the roles that the source's ACLs name. Mirrors do not copy roles, so a copied ACL
//! applies to the members that the role has in this cluster.

use std::collections::BTreeSet;

use ottla_common::acl::{Permission, Role};
use ottla_common::mirror::comparison::{Aspect, Mismatch};
use ottla_common::principal::Principal;
use ottla_protocol::ErrorCode;

use crate::mirror::link::Link;
use crate::mirror::ownership::Owners;
use crate::mirror::ownership::acls::Acls;
use crate::mirror::source::Source;

/// A role that is missing here is reported with each of its ACLs instead.
pub(super) async fn compare(
    link: &Link,
    source: &Source,
    at_source: &Acls,
    owners: &Owners,
) -> Vec<Mismatch> {
    let image = link.local.image.load();
    let here = &image.acls;
    let names: BTreeSet<&str> = at_source
        .iter()
        .filter(|acl| owners.compares_acls(&acl.pattern))
        .filter_map(|acl| acl.entry.principal.strip_prefix("Role:"))
        .filter(|name| here.role(name).is_some())
        .collect();
    let Some(first) = names.first() else { return Vec::new() };
    let there = match source.admin.list_roles().await {
        Ok(listing) => listing.roles,
        Err(error) => {
            let text = format!("cannot compare the members of the role {first}: {error}");
            return vec![match error.code() {
                Some(ErrorCode::UnsupportedVersion) => Aspect::Acls.unknown(text),
                _ => Aspect::Acls.pending(text),
            }];
        }
    };
    let escapes = |name: &str, ours: &Role, user: &String| {
        let mut entries = at_source.iter().map(|acl| &acl.entry);
        !ours.deleted_users.contains(user)
            && entries.any(|entry| {
                entry.permission == Permission::Deny
                    && entry.principal.strip_prefix("Role:") == Some(name)
            })
    };
    let differences = names.iter().filter_map(|name| match (there.get(*name), here.role(name)?) {
        (None, _) => Some(format!(
            "the ACLs of the role {name} apply here, but not at the source, which has no such role"
        )),
        (Some(theirs), ours) if theirs.is_unreadable || ours.is_unreadable => {
            Some(format!("the members of the role {name} cannot be read in one of the clusters"))
        }
        (Some(theirs), ours) if !theirs.members().eq(ours.members()) => Some(format!(
            "the role {name} has other members here than at the source. Mirrors do not copy \
             roles: use \"ottla roles set\""
        )),
        (Some(theirs), ours) if theirs.deleted_users.iter().any(|it| escapes(name, ours, it)) => {
            Some(format!(
                "the denials of the role {name} also reach its deleted users at the source, but \
                 not here; see \"ottla roles list\" there"
            ))
        }
        (Some(_), ours) => {
            let group = Principal::group(ours.groups.first()?.as_str());
            let cause = image.acl_obstacle(&group.to_string())?;
            Some(format!("the groups in the role {name} do not count as members here: {cause}"))
        }
    });
    differences.map(|text| Aspect::Acls.different(text)).collect()
}
