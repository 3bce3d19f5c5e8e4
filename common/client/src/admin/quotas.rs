//! Client quotas (KIP-546).

use std::collections::BTreeMap;

use ottla_common::kafka_client::ClientError;
use ottla_protocol::messages::alter_client_quotas::AlterClientQuotasRequest;
use ottla_protocol::messages::alter_client_quotas::request as alter;
use ottla_protocol::messages::describe_client_quotas::DescribeClientQuotasRequest;
use ottla_protocol::messages::describe_client_quotas::request::ComponentData;
use ottla_protocol::messages::describe_client_quotas::response::EntryData;

use super::{Admin, check};

/// A component of a quota entity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum QuotaPart {
    User,
    ClientId,
    Ip,
}

impl QuotaPart {
    pub fn wire(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::ClientId => "client-id",
            Self::Ip => "ip",
        }
    }

    fn from_wire(name: &str) -> Option<Self> {
        [Self::User, Self::ClientId, Self::Ip].into_iter().find(|part| part.wire() == name)
    }
}

/// The entity that a quota applies to. `None` as a name is the default entity.
pub type ClientQuotaEntity = BTreeMap<QuotaPart, Option<String>>;

/// Matches a component of quota entities.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuotaMatch {
    /// The entity with this name, or the default entity.
    Exact(Option<String>),
    /// Any name, including the default entity.
    Any,
}

#[derive(Clone, Debug, PartialEq)]
pub struct ClientQuotas {
    pub entity: ClientQuotaEntity,
    /// Quota → value.
    pub values: BTreeMap<String, f64>,
}

impl ClientQuotas {
    /// `None` if a component is unknown: without it, the quotas would seem to be another entity's.
    fn new(entry: EntryData) -> Option<Self> {
        let parts = entry.entity.into_iter().map(|part| {
            let name = part.entity_name.map(|name| name.to_string());
            Some((QuotaPart::from_wire(&part.entity_type)?, name))
        });
        let values = entry.values.into_iter().map(|value| (value.key.to_string(), value.value));
        Some(Self { entity: parts.collect::<Option<_>>()?, values: values.collect() })
    }
}

impl Admin {
    /// Returns the quotas of entities whose components match. With `strict`, entities with further
    /// components are left out.
    pub async fn describe_client_quotas(
        &self,
        parts: &BTreeMap<QuotaPart, QuotaMatch>,
        strict: bool,
    ) -> Result<Vec<ClientQuotas>, ClientError> {
        let components = parts.iter().map(|(part, wanted)| {
            let (match_type, name) = match wanted {
                QuotaMatch::Exact(Some(name)) => (0, Some(name.as_str().into())),
                QuotaMatch::Exact(None) => (1, None),
                QuotaMatch::Any => (2, None),
            };
            let entity_type = part.wire().into();
            ComponentData { entity_type, match_type, r#match: name, ..Default::default() }
        });
        let request = DescribeClientQuotasRequest {
            components: components.collect(),
            strict,
            ..Default::default()
        };
        let response = self.cluster.send_to_any(&request).await?;
        check("DescribeClientQuotas", response.error_code, response.error_message.as_ref())?;
        let entries = response.entries.unwrap_or_default();
        Ok(entries.into_iter().filter_map(ClientQuotas::new).collect())
    }

    /// Sets quotas of an entity, and removes those without a value; applies all changes or none.
    pub async fn alter_client_quotas(
        &self,
        entity: &ClientQuotaEntity,
        changes: &[(String, Option<f64>)],
        validate_only: bool,
    ) -> Result<(), ClientError> {
        let parts = entity.iter().map(|(part, name)| alter::EntityData {
            entity_type: part.wire().into(),
            entity_name: name.as_deref().map(Into::into),
            ..Default::default()
        });
        let ops = changes.iter().map(|(key, value)| alter::OpData {
            key: key.as_str().into(),
            value: value.unwrap_or_default(),
            remove: value.is_none(),
            ..Default::default()
        });
        let entry =
            alter::EntryData { entity: parts.collect(), ops: ops.collect(), ..Default::default() };
        let request =
            AlterClientQuotasRequest { entries: vec![entry], validate_only, ..Default::default() };
        let response = self.cluster.send_to_any(&request).await?;
        response.entries.iter().try_for_each(|entry| {
            check("AlterClientQuotas", entry.error_code, entry.error_message.as_ref())
        })
    }
}
