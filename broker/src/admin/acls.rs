//! Writes ACLs to the tree, for CreateAcls and DeleteAcls.
//!
//! All entries of a resource pattern are one node, which is read and written back with a
//! compare-and-set. So no broker ever sees a pattern with only some of the entries that stay.
//!
//! The tree is the coordinator's znode tree; the image is this broker's snapshot of it, which may
//! lag.

use futures_util::StreamExt as _;
use ottla_common::acl::{AclEntry, AclFilter, ResourcePattern};
use ottla_common::cluster_tree::ResourceAcls;
use ottla_common::coordination::protocol::{NODE_DATA_SIZE_MAX, Op, Request, Stat};
use ottla_common::types::Zxid;
use ottla_metadata::limits::ACL_WRITES_IN_FLIGHT_MAX;
use ottla_protocol::error_code::ErrorCode;
use tracing::info;

use super::{AdminError, ClusterAdmin};
use crate::controller::writes::{create_node, is_lost_race};

/// A change of the entries of one pattern.
#[derive(Debug)]
pub enum AclChange<'a> {
    Add(Vec<AclEntry>),
    /// Removes the entries that any of the filters selects.
    Remove(Vec<&'a AclFilter>),
}

impl AclChange<'_> {
    /// Returns the entries that it has added or removed.
    fn apply(&self, entries: &mut Vec<AclEntry>) -> Vec<AclEntry> {
        // For the binary search below.
        entries.sort();
        entries.dedup();
        match self {
            Self::Add(wanted) => {
                let mut added = wanted.clone();
                added.sort();
                added.dedup();
                added.retain(|entry| entries.binary_search(entry).is_err());
                entries.extend_from_slice(&added);
                added
            }
            Self::Remove(filters) => {
                let is_selected = |entry: &mut _| filters.iter().any(|f| f.matches_entry(entry));
                entries.extract_if(.., is_selected).collect()
            }
        }
    }
}

/// The entries that were added or removed.
pub type ChangedAcls = Result<Vec<AclEntry>, AdminError>;

impl ClusterAdmin {
    /// Changes each pattern independently, and waits until the image shows all changes. The results
    /// are in the order of `changes`.
    pub async fn change_acls(
        &self,
        changes: &[(ResourcePattern, AclChange<'_>)],
    ) -> Vec<ChangedAcls> {
        let writes = changes.iter().map(|(pattern, change)| self.change_pattern(pattern, change));
        let writes = futures_util::stream::iter(writes.collect::<Vec<_>>());
        let results: Vec<_> = writes.buffered(ACL_WRITES_IN_FLIGHT_MAX).collect().await;
        let newest = results.iter().flatten().map(|(zxid, _)| *zxid).max();
        self.shown_at(newest.unwrap_or_default()).await;
        results.into_iter().map(|result| result.map(|(_, changed)| changed)).collect()
    }

    /// Also returns the zxid from which on the tree is as requested.
    async fn change_pattern(
        &self,
        pattern: &ResourcePattern,
        change: &AclChange<'_>,
    ) -> Result<(Zxid, Vec<AclEntry>), AdminError> {
        let path = ResourceAcls::path(pattern);
        let mut has_lost = false;
        loop {
            let found = self.client.get(&path).await?;
            let stat = found.as_ref().map(|(_, stat)| *stat);
            let mut acls = found.map_or_else(ResourceAcls::default, |(data, _)| {
                // An unreadable node may have held a denial, so it counts as denying everything.
                ResourceAcls::decode(&data).unwrap_or_else(|_| ResourceAcls::closed())
            });
            let changed = change.apply(&mut acls.0);
            if changed.is_empty() {
                return Ok((stat.map(|stat| stat.mzxid).unwrap_or_default(), changed));
            }
            // The last attempt may have failed for lack of a parent node. Parents usually exist, so
            // the first attempt saves these round trips.
            if has_lost && stat.is_none() {
                for parent in ResourceAcls::parents(pattern) {
                    self.client.ensure(&parent).await?;
                }
            }
            let ops = replacement(pattern, &acls, stat)?;
            match self.client.request_with_zxid(Request::Multi(ops)).await {
                Ok((zxid, _)) => {
                    info!(%pattern, changed = changed.len(), now = acls.0.len(), "changed ACLs");
                    return Ok((zxid, changed));
                }
                // Retries only if the coordinator refused the write. `is_lost_race` also covers an
                // unknown outcome, after which a retry could not tell what was changed.
                Err(error) if error.refusal().is_some() && is_lost_race(&error) => has_lost = true,
                Err(error) => return Err(error.into()),
            }
        }
    }
}

/// The operations that replace the node that was read, if any, with `acls`.
fn replacement(
    pattern: &ResourcePattern,
    acls: &ResourceAcls,
    read: Option<Stat>,
) -> Result<Vec<Op>, AdminError> {
    let (path, data) = (ResourceAcls::path(pattern), acls.encode());
    if data.len() > NODE_DATA_SIZE_MAX {
        let text = format!(
            "The ACLs of {pattern} would take more than {NODE_DATA_SIZE_MAX} bytes. Delete some, \
             or use narrower resource patterns."
        );
        return Err(AdminError::new(ErrorCode::PolicyViolation, text));
    }
    let Some(stat) = read else { return Ok(vec![create_node(path, data)]) };
    // Versions restart at 0 when a node is created again.
    let version = Some(stat.version);
    let same_node = Op::Check { path: path.clone(), version, czxid: Some(stat.czxid) };
    let write = match acls.0.is_empty() {
        true => Op::Delete { path, version },
        false => Op::SetData { path, data, version },
    };
    Ok(vec![same_node, write])
}
