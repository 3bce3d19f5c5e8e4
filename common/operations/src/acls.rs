//! Looks up ACLs by several filters.

use ottla_common::acl::{AclBinding, AclFilter};
use ottla_common::kafka_client::ClientError;

use ottla_client::admin::Admin;

/// The ACLs that any of the filters selects, sorted by resource.
pub async fn matching(
    admin: &Admin,
    filters: &[AclFilter],
) -> Result<Vec<AclBinding>, ClientError> {
    let mut acls = Vec::new();
    for filter in filters {
        acls.extend(admin.describe_acls(filter).await?);
    }
    acls.sort();
    acls.dedup();
    Ok(acls)
}
