//! Copies ACLs and client quotas. Only the source's changes are applied, so that what an operator
//! adds, changes or removes in this cluster stays that way. To tell the two apart, the tree holds a
//! hash of each rule that was copied.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::admin::ClientQuotas;
use ottla_common::acl::{AclBinding, AclEntry, AclFilter, ResourcePattern};
use ottla_common::cluster_tree::{CopiedAccess, MirrorLink, QuotaEntity};
use ottla_common::coordination::protocol::Op;
use ottla_common::kafka_client::ClientError;
use ottla_metadata::config::quotas::{QuotaOp, entity};
use ottla_metadata::limits::MIRROR_ACCESS_RULES_MAX;
use ottla_protocol::ErrorCode;
use ring::digest::{SHA256, digest};

use crate::controller::acls::AclChange;
use crate::controller::admin::create_node;
use crate::mirror::link::Link;
use crate::mirror::source::Source;

type Quota = (QuotaEntity, String, f64);

/// Returns the problems.
pub(super) async fn follow(link: &Link, value: &MirrorLink, source: &Source) -> Vec<String> {
    let (path, mut problems) = (CopiedAccess::path(&link.name), Vec::new());
    let Ok(found) = link.local.client.get(&path).await else { return problems };
    // Without the record everything is copied again, and nothing is removed.
    let before = found.as_ref().and_then(|(data, _)| CopiedAccess::decode(data).ok());
    let mut copied = before.clone().unwrap_or_default();
    if value.settings.copies_acls {
        match read_acls(source).await {
            Ok(acls) => copy_acls(link, acls, &mut copied.acls, &mut problems).await,
            // The source has no authorizer.
            Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => {}
            Err(error) => problems.push(format!("cannot read the source's ACLs: {error}")),
        }
    }
    if value.settings.copies_quotas {
        match read_quotas(source).await {
            Ok(quotas) => copy_quotas(link, quotas, &mut copied.quotas, &mut problems).await,
            // Kafka has this API from 2.6 on.
            Err(ClientError::UnsupportedVersion { .. }) => {}
            Err(error) => problems.push(format!("cannot read the source's quotas: {error}")),
        }
    }
    if copied != before.unwrap_or_default() {
        let write = match found {
            Some((_, stat)) => {
                Op::SetData { path, data: copied.encode(), version: Some(stat.version) }
            }
            None => create_node(path, copied.encode()),
        };
        problems.extend(link.local.write(vec![write]).await.err().map(|error| error.message));
    }
    problems
}

/// Leaves out resources and operations that this cluster does not have.
async fn read_acls(source: &Source) -> Result<Vec<AclBinding>, ClientError> {
    let acls = source.admin.describe_each_acl(&AclFilter::default()).await;
    let acls = acls.map_err(|error| needing("Describe on the cluster", error))?;
    Ok(acls.into_iter().flatten().filter(|acl| acl.validate().is_ok()).collect())
}

/// Makes a denial name the permission that the request needs.
fn needing(permission: &str, error: ClientError) -> ClientError {
    let Some(code @ ErrorCode::ClusterAuthorizationFailed) = error.code() else { return error };
    ClientError::Refused { subject: permission.to_owned(), code, message: None }
}

async fn copy_acls(
    link: &Link,
    acls: Vec<AclBinding>,
    copied: &mut BTreeSet<u64>,
    problems: &mut Vec<String>,
) {
    if acls.len() > MIRROR_ACCESS_RULES_MAX / 4 * 3 {
        return problems.push(format!("the source has too many ACLs to copy ({})", acls.len()));
    }
    if !acls.is_empty() && !link.local.has_authorizer {
        let text = "the source's ACLs have no effect here: authorizer.class.name is not set";
        problems.push(text.to_owned());
    }
    let now: BTreeSet<u64> = acls.iter().map(|acl| acl_hash(&acl.pattern, &acl.entry)).collect();
    if now == *copied {
        return;
    }
    let mut added: BTreeMap<ResourcePattern, Vec<AclEntry>> = BTreeMap::new();
    for AclBinding { pattern, entry } in acls {
        if !copied.contains(&acl_hash(&pattern, &entry)) {
            added.entry(pattern).or_default().push(entry);
        }
    }
    let mut removed: BTreeMap<ResourcePattern, Vec<AclFilter>> = BTreeMap::new();
    for (pattern, entry) in link.local.image.load().acls.matching(&AclFilter::default()) {
        let hash = acl_hash(pattern, entry);
        if copied.contains(&hash) && !now.contains(&hash) {
            let acl = AclBinding { pattern: pattern.clone(), entry: entry.clone() };
            removed.entry(pattern.clone()).or_default().push(acl.into());
        }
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
            return problems.push(format!("cannot copy an ACL: {error}"));
        }
    }
    *copied = now;
}

async fn read_quotas(source: &Source) -> Result<Vec<Quota>, ClientError> {
    let found = source.admin.describe_client_quotas(&BTreeMap::new(), false).await;
    let found = found.map_err(|error| needing("DescribeConfigs on the cluster", error))?;
    let mut quotas = Vec::new();
    for ClientQuotas { entity: parts, values } in found {
        let parts = parts.iter().map(|(part, name)| (part.wire(), name.as_deref()));
        if let Ok(owner) = entity(&parts.collect::<Vec<_>>()) {
            quotas.extend(values.into_iter().map(|(key, value)| (owner.clone(), key, value)));
        }
    }
    Ok(quotas)
}

async fn copy_quotas(
    link: &Link,
    quotas: Vec<Quota>,
    copied: &mut BTreeSet<u64>,
    problems: &mut Vec<String>,
) {
    if quotas.len() > MIRROR_ACCESS_RULES_MAX / 4 {
        return problems.push(format!("the source has too many quotas to copy ({})", quotas.len()));
    }
    let mut now: BTreeSet<u64> =
        quotas.iter().map(|(owner, key, value)| quota_hash(owner, key, *value)).collect();
    let mut changes: BTreeMap<QuotaEntity, BTreeMap<String, Option<f64>>> = BTreeMap::new();
    for (owner, overrides) in link.local.image.load().quota_overrides() {
        for (key, value) in overrides.iter() {
            let hash = value.parse().ok().map(|value| quota_hash(&owner, key, value));
            if hash.is_some_and(|hash| copied.contains(&hash) && !now.contains(&hash)) {
                changes.entry(owner.clone()).or_default().insert(key.clone(), None);
            }
        }
    }
    for (owner, key, value) in quotas {
        if !copied.contains(&quota_hash(&owner, &key, value)) {
            changes.entry(owner).or_default().insert(key, Some(value));
        }
    }
    let mut has_failed = false;
    for (owner, ops) in changes {
        let ops: Vec<QuotaOp> = ops.into_iter().collect();
        if let Err(error) = link.local.admin.alter_quotas(&owner, &ops, false).await {
            problems.push(format!("cannot copy the quotas of {}: {error}", owner.path()));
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

fn acl_hash(pattern: &ResourcePattern, entry: &AclEntry) -> u64 {
    let (kind, style) = (pattern.resource_type.code(), pattern.pattern_type.code());
    let (operation, permission) = (entry.operation.code(), entry.permission.code());
    let codes = format!("{kind} {style} {operation} {permission}");
    hash(&[&codes, &pattern.name, &entry.principal, entry.host.as_str()])
}

fn quota_hash(owner: &QuotaEntity, key: &str, value: f64) -> u64 {
    hash(&[&owner.path(), key, &value.to_string()])
}

/// The hashes are stored, so this must never change.
fn hash(parts: &[&str]) -> u64 {
    let sum = digest(&SHA256, parts.join("\0").as_bytes());
    sum.as_ref().first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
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
