//! ApiVersions (key 18), versions 0 to 5.
//!
//! Behaviour:
//! - Lists the APIs in [`APIS`](super::APIS) with their version ranges. Omits the client telemetry
//!   APIs while there are no subscriptions to client metrics, to save clients useless requests.
//!   Versions below 3 include them, since no client that uses those versions knows telemetry.
//! - Answers unknown versions with UNSUPPORTED_VERSION in a body of version 0, which contains the
//!   version range of ApiVersions itself. Clients then try again (KIP-511). The connection stays
//!   open.
//! - Names the URL of this broker's schema registry, if it serves one, in a tagged field.
//! - The response's header never has tagged fields.
//! - The epoch of the features is -1, which means unknown, while some brokers do not support
//!   transactions yet.
//!
//! Version notes: 3 flexible, client software name and version (KIP-511), which must be
//! well-formed; features (KIP-584), where versions below 4 show only those with a minimum above 0
//! (KAFKA-17011); 5 the cluster and node that the client expects (KIP-1242), REBOOTSTRAP_REQUIRED
//! if it has reached another.
//!
//! Features: see [`ottla_metadata::features`]; UpdateFeatures sets their levels.
//!
//! Missing: nothing.

use ottla_metadata::features::FEATURES;
use ottla_protocol::additions::REGISTRY_URL_TAG;
use ottla_protocol::messages::api_versions::response::{
    ApiVersion, FinalizedFeatureKey, SupportedFeatureKey,
};
use ottla_protocol::messages::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use ottla_protocol::request::RequestHeader;
use ottla_protocol::response::encode_response;
use ottla_protocol::wire::UnknownTaggedField;
use ottla_protocol::{ApiKey, ErrorCode};

use super::shared::context::Context;
use super::{APIS, Api};
use crate::network::{ClientSoftware, Close, Reply};

/// The first version in which clients name their software (KIP-511).
const CLIENT_SOFTWARE_FROM: i16 = 3;

/// The first version that may include features with minimum version 0 (KAFKA-17011).
const MINIMUM_ZERO_FROM: i16 = 4;

pub(crate) fn handle(context: &Context, request: ApiVersionsRequest) -> ApiVersionsResponse {
    if let Err(error) = check(context, &request) {
        return ApiVersionsResponse { error_code: error.code(), ..ApiVersionsResponse::default() };
    }
    if context.version() >= CLIENT_SOFTWARE_FROM {
        // Only the first request counts; clients have no reason to change it.
        let _ = context.connection.client_software.set(ClientSoftware {
            name: request.client_software_name.as_str().to_owned(),
            version: request.client_software_version.as_str().to_owned(),
        });
    }
    ApiVersionsResponse {
        api_keys: APIS.iter().filter(|api| is_listed(api, context)).map(range).collect(),
        supported_features: supported_features(context.version()),
        finalized_features_epoch: context.image.features.shown_epoch(),
        finalized_features: finalized_features(context),
        unknown_tagged_fields: Vec::from_iter(registry_url(context)),
        ..ApiVersionsResponse::default()
    }
}

/// The registry's URL, with the host name under which this client knows the broker.
fn registry_url(context: &Context) -> Option<UnknownTaggedField> {
    let parts = &context.parts;
    let (_, endpoint) = context.reachable_broker(parts.broker_id)?;
    let url = parts.schemas.url(&parts.config, &endpoint.host)?;
    let is_flexible = context.version() >= CLIENT_SOFTWARE_FROM;
    is_flexible.then(|| UnknownTaggedField { tag: REGISTRY_URL_TAG, data: url.into() })
}

fn is_listed(api: &Api, context: &Context) -> bool {
    let is_telemetry = matches!(api.key, ApiKey::GetTelemetrySubscriptions | ApiKey::PushTelemetry);
    !is_telemetry
        || context.version() < CLIENT_SOFTWARE_FROM
        || context.image.wants_client_metrics()
}

fn supported_features(version: i16) -> Vec<SupportedFeatureKey> {
    let supported = FEATURES
        .iter()
        .filter(|feature| version >= MINIMUM_ZERO_FROM || feature.levels.0 > 0)
        .map(|feature| SupportedFeatureKey {
            name: feature.name.into(),
            min_version: feature.levels.0,
            max_version: feature.levels.1,
            ..SupportedFeatureKey::default()
        });
    supported.collect()
}

fn finalized_features(context: &Context) -> Vec<FinalizedFeatureKey> {
    let finalized = context.image.features.finalized().map(|(name, level)| FinalizedFeatureKey {
        name: name.into(),
        max_version_level: level,
        min_version_level: level,
        ..FinalizedFeatureKey::default()
    });
    finalized.collect()
}

/// Answers a request with an unknown version of ApiVersions.
pub(crate) fn refuse_version(header: &RequestHeader) -> Result<Reply, Close> {
    let own = APIS.iter().filter(|api| api.key == ApiKey::ApiVersions);
    let response = ApiVersionsResponse {
        error_code: ErrorCode::UnsupportedVersion.code(),
        api_keys: own.map(range).collect(),
        ..ApiVersionsResponse::default()
    };
    Ok(Reply::Now(encode_response(0, header.correlation_id, &response)?))
}

fn range(api: &Api) -> ApiVersion {
    ApiVersion {
        api_key: api.key.code(),
        min_version: api.advertised_min,
        max_version: api.max,
        ..ApiVersion::default()
    }
}

fn check(context: &Context, request: &ApiVersionsRequest) -> Result<(), ErrorCode> {
    let software = [&request.client_software_name, &request.client_software_version];
    if context.version() >= CLIENT_SOFTWARE_FROM
        && !software.iter().all(|text| is_software_word(text))
    {
        return Err(ErrorCode::InvalidRequest);
    }
    match (&request.cluster_id, request.node_id) {
        (None, -1) => Ok(()),
        (None, _) | (_, ..0) => Err(ErrorCode::InvalidRequest),
        (Some(cluster_id), node_id) => {
            let is_cluster = context.image.cluster_id.as_deref() == Some(cluster_id);
            let is_here = is_cluster && node_id == context.parts.broker_id.0;
            if is_here { Ok(()) } else { Err(ErrorCode::RebootstrapRequired) }
        }
    }
}

/// Letters and digits, with `-` and `.` between them.
fn is_software_word(text: &str) -> bool {
    let bytes = text.as_bytes();
    let is_end = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    let is_inner = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.');
    is_end(bytes.first()) && is_end(bytes.last()) && bytes.iter().all(is_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn software_names_are_words() {
        for good in ["apache-kafka-java", "4.4.0", "x", "a..b"] {
            assert!(is_software_word(good), "{good}");
        }
        for bad in ["", "a b", "-a", "a.", "ä", "a_b"] {
            assert!(!is_software_word(bad), "{bad}");
        }
    }
}
