//! DescribeClientQuotas (key 48), versions 0 to 1 (KIP-546).
//!
//! Behaviour:
//! - Returns the quotas of users, client IDs, client IDs of users, and addresses that match every
//!   component of the filter: a certain name, the default, or any entity with a component of that
//!   type. A strict filter excludes entities with other components.
//! - An invalid filter is INVALID_REQUEST; an unknown component type is UNSUPPORTED_VERSION.
//!
//! Version notes: 1 flexible.
//!
//! Missing: nothing.

use std::collections::BTreeMap;

use ottla_common::cluster_tree::QuotaEntity;
use ottla_metadata::config::Overrides;
use ottla_metadata::config::quotas::QuotaKey;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::describe_client_quotas::request::ComponentData;
use ottla_protocol::messages::describe_client_quotas::response::{
    EntityData, EntryData, ValueData,
};
use ottla_protocol::messages::describe_client_quotas::{
    DescribeClientQuotasRequest, DescribeClientQuotasResponse,
};

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;

/// The match types of the protocol.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const ANY: i8 = 2;

/// The component types of entities.
const USER: &str = "user";
const CLIENT_ID: &str = "client-id";
const IP: &str = "ip";

type Refusal = (ErrorCode, String);

pub(crate) fn handle(
    context: &Context,
    request: DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    let entries = match context.is_authorized(Operation::DescribeConfigs, Resource::Cluster) {
        true => Filter::new(&request).map(|filter| entries(context, &filter)),
        false => {
            let text = "Cluster authorization failed.".to_owned();
            Err((ErrorCode::ClusterAuthorizationFailed, text))
        }
    };
    match entries {
        Ok(entries) => DescribeClientQuotasResponse {
            entries: Some(entries),
            error_message: None,
            ..DescribeClientQuotasResponse::default()
        },
        Err((error, text)) => DescribeClientQuotasResponse {
            error_code: error.code(),
            error_message: Some(text.into()),
            entries: None,
            ..DescribeClientQuotasResponse::default()
        },
    }
}

struct Filter<'a> {
    /// By component type.
    parts: BTreeMap<&'a str, Wanted<'a>>,
    is_strict: bool,
}

#[derive(PartialEq, Eq)]
enum Wanted<'a> {
    /// `None` is the default entity.
    Exact(Option<&'a str>),
    Any,
}

impl<'a> Filter<'a> {
    fn new(request: &'a DescribeClientQuotasRequest) -> Result<Self, Refusal> {
        let mut parts = BTreeMap::new();
        for component in &request.components {
            let kind = component.entity_type.as_str();
            if kind.is_empty() {
                return invalid("Invalid empty entity type.");
            }
            if parts.contains_key(kind) {
                return invalid(format!(
                    "Entity type {kind} cannot appear more than once in the filter."
                ));
            }
            if ![USER, CLIENT_ID, IP].contains(&kind) {
                let text = format!("Unsupported entity type {kind}");
                return Err((ErrorCode::UnsupportedVersion, text));
            }
            parts.insert(kind, wanted(component)?);
        }
        if parts.contains_key(IP) && parts.len() > 1 {
            return invalid(
                "Invalid entity filter component combination. IP filter component should not be \
                 used with user or clientId filter component.",
            );
        }
        Ok(Self { parts, is_strict: request.strict })
    }

    fn takes(&self, entity: &[(&str, Option<&str>)]) -> bool {
        if self.is_strict && entity.len() != self.parts.len() {
            return false;
        }
        self.parts.iter().all(|(kind, wanted)| {
            let part = entity.iter().find(|(of, _)| of == kind);
            part.is_some_and(|(_, name)| *wanted == Wanted::Any || *wanted == Wanted::Exact(*name))
        })
    }
}

fn wanted(component: &ComponentData) -> Result<Wanted<'_>, Refusal> {
    let name = component.r#match.as_deref();
    match (component.match_type, name) {
        (EXACT, Some(name)) => Ok(Wanted::Exact(Some(name))),
        (EXACT, None) => {
            invalid("Request specified MATCH_TYPE_EXACT, but set match string to null.")
        }
        (DEFAULT, None) => Ok(Wanted::Exact(None)),
        (DEFAULT, Some(_)) => {
            invalid("Request specified MATCH_TYPE_DEFAULT, but also specified a match string.")
        }
        (ANY, None) => Ok(Wanted::Any),
        (ANY, Some(_)) => {
            invalid("Request specified MATCH_TYPE_SPECIFIED, but also specified a match string.")
        }
        (other, _) => invalid(format!("Unknown match type {other}")),
    }
}

fn invalid<T>(text: impl Into<String>) -> Result<T, Refusal> {
    Err((ErrorCode::InvalidRequest, text.into()))
}

fn entries(context: &Context, filter: &Filter<'_>) -> Vec<EntryData> {
    // Use the current image: the previous request may have set a quota.
    let image = context.parts.image.load();
    let mut entries = Vec::new();
    for (entity, overrides) in image.quota_overrides() {
        let parts = parts_of(&entity);
        let values = values(&entity, overrides);
        if values.is_empty() || !filter.takes(&parts) {
            continue;
        }
        let entity = parts.into_iter().map(|(kind, name)| EntityData {
            entity_type: kind.into(),
            entity_name: name.map(Into::into),
            ..EntityData::default()
        });
        entries.push(EntryData { entity: entity.collect(), values, ..EntryData::default() });
    }
    entries
}

fn parts_of(entity: &QuotaEntity) -> Vec<(&'static str, Option<&str>)> {
    match entity {
        QuotaEntity::User(user) => vec![(USER, user.as_deref())],
        QuotaEntity::Client(client_id) => vec![(CLIENT_ID, client_id.as_deref())],
        QuotaEntity::UserClient { user, client_id } => {
            vec![(USER, user.as_deref()), (CLIENT_ID, client_id.as_deref())]
        }
        QuotaEntity::Ip(ip) => vec![(IP, ip.as_deref())],
    }
}

fn values(entity: &QuotaEntity, overrides: &Overrides) -> Vec<ValueData> {
    let set = overrides.iter().filter_map(|(name, value)| {
        QuotaKey::find(name).filter(|key| key.is_for(entity))?;
        let value = value.parse().ok()?;
        Some(ValueData { key: name.as_str().into(), value, ..ValueData::default() })
    });
    set.collect()
}
