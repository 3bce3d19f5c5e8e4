//! Copies ACLs and client quotas while the source owns them, and compares them. Only the source's
//! changes are applied, so that what an operator adds, changes or removes in this cluster stays
//! that way. To tell the two apart, the tree holds a hash of each rule that was copied.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::admin::ClientQuotas;
use ottla_common::acl::{AclBinding, AclEntry, AclFilter, ResourcePattern};
use ottla_common::cluster_tree::{CopiedAccess, MirrorLink, QuotaEntity};
use ottla_common::coordination::protocol::Op;
use ottla_common::kafka_client::ClientError;
use ottla_common::mirror::comparison::{Aspect, Mismatch};
use ottla_metadata::config::quotas::{QuotaOp, entity};
use ottla_metadata::limits::MIRROR_ACCESS_RULES_MAX;
use ottla_protocol::ErrorCode;

use crate::admin::acls::AclChange;
use crate::controller::writes::create_node;
use crate::mirror::link::Link;
use crate::mirror::ownership::acls::{AclFacts, Acls, hash, plan};
use crate::mirror::ownership::{Owner, Owners};
use crate::mirror::source::Source;

type Quotas = BTreeMap<(QuotaEntity, String), f64>;

/// Returns what differs afterwards.
pub(super) async fn follow(
    link: &Link,
    value: &MirrorLink,
    source: &Source,
    owners: &Owners,
) -> Vec<Mismatch> {
    let mut problems = Vec::new();
    if owners.has_all_moved() {
        return problems;
    }
    let (mut acls, mut quotas) = (None, None);
    if value.settings.copies_acls {
        acls = read_acls(source, &mut problems).await;
    }
    if value.settings.copies_quotas {
        quotas = read_quotas(source, &mut problems).await;
    }
    // After the source's rules: a change that follows a promotion must meet the new owners.
    let path = CopiedAccess::path(&link.name);
    let (Ok(owners), Ok(found)) =
        (link.local.owners(&link.name).await, link.local.client.get(&path).await)
    else {
        return vec![
            Aspect::Link.pending("cannot read from the coordinators which permissions were copied"),
        ];
    };
    // Without the record everything is copied again, and nothing is removed.
    let before = found.as_ref().and_then(|(data, _)| CopiedAccess::decode(data).ok());
    let mut copied = before.clone().unwrap_or_default();
    if let Some(acls) = acls {
        copy_acls(link, &acls, &owners, &mut copied.acls, &mut problems).await;
        problems.extend(super::roles::compare(link, source, &acls, &owners).await);
    }
    if let Some(quotas) = quotas {
        if owners.of_common_rights() == Owner::Source {
            copy_quotas(link, &quotas, &mut copied.quotas, &mut problems).await;
        }
        problems.extend(compare_quotas(link, &quotas, &copied.quotas));
    }
    if copied != before.unwrap_or_default() {
        let write = match found {
            Some((_, stat)) => {
                Op::SetData { path, data: copied.encode(), version: Some(stat.version) }
            }
            None => create_node(path, copied.encode()),
        };
        let failure = link.local.write(vec![write]).await.err();
        problems.extend(failure.map(|error| Aspect::Acls.pending(error.message)));
    }
    problems
}

/// A refusal lasts, and anything else may pass.
fn unreadable(aspect: Aspect, what: &str, error: &ClientError) -> Mismatch {
    let text = format!("cannot read the source's {what}: {error}");
    let is_refused = error.code() == Some(ErrorCode::ClusterAuthorizationFailed)
        || matches!(error, ClientError::UnsupportedVersion { .. });
    match is_refused {
        true => aspect.unknown(format!("{text}; --{} off leaves them out", aspect.word())),
        false => aspect.pending(text),
    }
}

/// The ACLs that this cluster can store. `None` if there is nothing to follow.
async fn read_acls(source: &Source, problems: &mut Vec<Mismatch>) -> Option<Acls> {
    let found = match source.admin.describe_each_acl(&AclFilter::default()).await {
        Ok(found) => found,
        // The source has no authorizer.
        Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => return None,
        Err(error) => {
            problems.push(unreadable(
                Aspect::Acls,
                "ACLs",
                &needing("Describe on the cluster", error),
            ));
            return None;
        }
    };
    if found.len() > MIRROR_ACCESS_RULES_MAX / 4 * 3 {
        let text = format!("the source has too many ACLs to copy ({})", found.len());
        problems.push(Aspect::Acls.different(text));
        return None;
    }
    let mut acls = Acls::new();
    for acl in found {
        let checked = acl.map_err(|error| error.to_string()).and_then(|acl| match acl.validate() {
            Ok(()) => Ok(acl),
            Err(why) => Err(format!("{acl}: {why}")),
        });
        match checked {
            Ok(acl) => drop(acls.insert(acl)),
            Err(why) => {
                problems.push(Aspect::Acls.different(format!("an ACL is not copied: {why}")))
            }
        }
    }
    Some(acls)
}

/// Makes a denial name the permission that the request needs.
fn needing(permission: &str, error: ClientError) -> ClientError {
    let Some(code @ ErrorCode::ClusterAuthorizationFailed) = error.code() else { return error };
    ClientError::Refused { subject: permission.to_owned(), code, message: None }
}

async fn copy_acls(
    link: &Link,
    at_source: &Acls,
    owners: &Owners,
    copied: &mut BTreeSet<u64>,
    problems: &mut Vec<Mismatch>,
) {
    if !at_source.is_empty() && !link.local.has_authorizer {
        let text = "the source's ACLs have no effect here: authorizer.class.name is not set";
        problems.push(Aspect::Acls.different(text));
    }
    let image = link.local.image.load();
    let is_reversed = image.mirrors.topics_of(&link.name).any(|(_, it)| it.reversed_in.is_some());
    let here = &link.local.acls();
    let obstacle = |principal: &str| image.acl_obstacle(principal);
    let mut plan = plan(&AclFacts {
        at_source,
        here,
        copied: &*copied,
        owners,
        is_reversed,
        obstacle: &obstacle,
    });
    problems.append(&mut plan.mismatches);
    let mut added: BTreeMap<ResourcePattern, Vec<AclEntry>> = BTreeMap::new();
    for AclBinding { pattern, entry } in plan.add {
        added.entry(pattern).or_default().push(entry);
    }
    let mut removed: BTreeMap<ResourcePattern, Vec<AclFilter>> = BTreeMap::new();
    for acl in plan.remove {
        removed.entry(acl.pattern.clone()).or_default().push(acl.into());
    }
    // Additions first, so that a resource is never without ACLs on the way.
    let mut changes: [Vec<(ResourcePattern, AclChange<'_>)>; 2] = Default::default();
    changes[0].extend(added.into_iter().map(|(pattern, new)| (pattern, AclChange::Add(new))));
    for (pattern, filters) in &removed {
        changes[1].push((pattern.clone(), AclChange::Remove(filters.iter().collect())));
    }
    for changes in &changes {
        let results = link.local.admin.change_acls(changes).await;
        if let Some(error) = results.into_iter().find_map(Result::err) {
            return problems.push(Aspect::Acls.different(format!("cannot copy an ACL: {error}")));
        }
    }
    *copied = plan.copied;
}

/// The quotas that this cluster can store. `None` if there is nothing to follow.
async fn read_quotas(source: &Source, problems: &mut Vec<Mismatch>) -> Option<Quotas> {
    let found = source.admin.describe_client_quotas(&BTreeMap::new(), false).await;
    let found = found.map_err(|error| needing("DescribeConfigs on the cluster", error));
    let found = found.map_err(|error| problems.push(unreadable(Aspect::Quotas, "quotas", &error)));
    let mut quotas = Quotas::new();
    for ClientQuotas { entity: parts, values } in found.ok()? {
        let parts = parts.iter().map(|(part, name)| (part.wire(), name.as_deref()));
        match entity(&parts.collect::<Vec<_>>()) {
            Ok(owner) => {
                quotas.extend(values.into_iter().map(|(key, it)| ((owner.clone(), key), it)))
            }
            Err(why) => {
                problems.push(Aspect::Quotas.different(format!("a quota is not copied: {why}")))
            }
        }
    }
    if quotas.len() > MIRROR_ACCESS_RULES_MAX / 4 {
        let text = format!("the source has too many quotas to copy ({})", quotas.len());
        problems.push(Aspect::Quotas.different(text));
        return None;
    }
    Some(quotas)
}

fn quotas_here(link: &Link) -> Quotas {
    let (image, mut quotas) = (link.local.image.load(), Quotas::new());
    for (owner, overrides) in image.quota_overrides() {
        for (key, value) in overrides.iter() {
            quotas.extend(value.parse::<f64>().ok().map(|it| ((owner.clone(), key.clone()), it)));
        }
    }
    quotas
}

async fn copy_quotas(
    link: &Link,
    quotas: &Quotas,
    copied: &mut BTreeSet<u64>,
    problems: &mut Vec<Mismatch>,
) {
    let mut now: BTreeSet<u64> =
        quotas.iter().map(|((owner, key), value)| quota_hash(owner, key, *value)).collect();
    let mut changes: BTreeMap<QuotaEntity, BTreeMap<String, Option<f64>>> = BTreeMap::new();
    for ((owner, key), value) in quotas_here(link) {
        let hash = quota_hash(&owner, &key, value);
        if copied.contains(&hash) && !now.contains(&hash) {
            changes.entry(owner).or_default().insert(key, None);
        }
    }
    for ((owner, key), value) in quotas {
        if !copied.contains(&quota_hash(owner, key, *value)) {
            changes.entry(owner.clone()).or_default().insert(key.clone(), Some(*value));
        }
    }
    let mut has_failed = false;
    for (owner, ops) in changes {
        let ops: Vec<QuotaOp> = ops.into_iter().collect();
        if let Err(error) = link.local.admin.alter_quotas(&owner, &ops, false).await {
            let text = format!("cannot copy the quotas of {}: {error}", owner.path());
            problems.push(Aspect::Quotas.different(text));
            has_failed = true;
            for (key, value) in ops {
                if let Some(value) = value {
                    now.remove(&quota_hash(&owner, &key, value));
                }
            }
        }
    }
    // A removal that has failed is tried again as long as its hash is known.
    if has_failed && copied.len() <= MIRROR_ACCESS_RULES_MAX / 8 {
        now.append(copied);
    }
    *copied = now;
}

/// A quota that was added here is no difference.
fn compare_quotas(link: &Link, at_source: &Quotas, copied: &BTreeSet<u64>) -> Vec<Mismatch> {
    let here = quotas_here(link);
    let left =
        here.iter().filter(|((owner, key), it)| copied.contains(&quota_hash(owner, key, **it)));
    let names: BTreeSet<_> = at_source.keys().chain(left.map(|(name, _)| name)).collect();
    let differing = names.into_iter().filter(|name| at_source.get(*name) != here.get(*name));
    let mismatches = differing.map(|name| {
        let text = |side: &Quotas| side.get(name).map_or("not set".to_owned(), f64::to_string);
        let (there, here) = (text(at_source), text(&here));
        let (owner, key) = (name.0.path(), &name.1);
        Aspect::Quotas
            .different(format!("{key} of {owner} is {there} at the source, and {here} here"))
    });
    mismatches.collect()
}

fn quota_hash(owner: &QuotaEntity, key: &str, value: f64) -> u64 {
    hash(&[&owner.path(), key, &value.to_string()])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_login_is_not_reported_as_a_missing_permission() {
        let text = |code| {
            let error = ClientError::Refused { subject: "login".into(), code, message: None };
            needing("Describe", error).to_string()
        };
        assert!(text(ErrorCode::ClusterAuthorizationFailed).contains("Describe"));
        assert!(!text(ErrorCode::SaslAuthenticationFailed).contains("Describe"));
    }
}
