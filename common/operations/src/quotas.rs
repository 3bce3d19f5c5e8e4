//! Looks up client quotas by the names of their entities.

use std::collections::BTreeMap;

use ottla_common::kafka_client::ClientError;

use ottla_client::admin::{Admin, ClientQuotaEntity, ClientQuotas, QuotaMatch, QuotaPart};

/// The quotas of the entities that have all components of `named`. `strict` excludes entities with
/// additional components: a user then does not match that user combined with a client ID.
pub async fn describe(
    admin: &Admin,
    named: &ClientQuotaEntity,
    strict: bool,
) -> Result<Vec<ClientQuotas>, ClientError> {
    let exact =
        |(part, name): (&QuotaPart, &Option<String>)| (*part, QuotaMatch::Exact(name.clone()));
    admin.describe_client_quotas(&named.iter().map(exact).collect(), strict).await
}

/// The quotas of one entity.
pub async fn values(
    admin: &Admin,
    entity: &ClientQuotaEntity,
) -> Result<BTreeMap<String, f64>, ClientError> {
    let described = describe(admin, entity, true).await?;
    Ok(described.into_iter().next().map(|found| found.values).unwrap_or_default())
}
