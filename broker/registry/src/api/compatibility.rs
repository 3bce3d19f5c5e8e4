//! Applies a subject's compatibility level to a new schema: says which versions it is compared
//! with, and in which direction. The formats decide each comparison.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::FileDescriptorProto;
use serde_json::json;

use super::session::{Session, Which};
use super::{Right, matching};
use crate::contract::Contract;
use crate::error::ApiError;
use crate::limits::REASONS_MAX;
use crate::settings::Config;
use crate::state::Version;
use ottla_schemas::{Format, Json, Schema, Strictness};

/// The metadata property that lists names which no field may have.
const RESERVED_PROPERTY: &str = "confluent:reserved";

pub(super) fn test(session: &mut Session<'_>) -> Result<String, ApiError> {
    let subject = session.subject(2, Right::Describe)?;
    let which = (session.call.path.len() > 4).then(|| session.which(4)).transpose()?;
    let (registry, is_verbose) = (session.registry, session.flag("verbose"));
    let versions = match which {
        None => registry.versions(&subject).iter().filter(|it| !it.is_deleted).collect(),
        Some(Which::Latest) => Vec::from_iter(registry.latest(&subject)),
        Some(Which::Number(number)) => {
            let version = registry.version(&subject, number).filter(|it| !it.is_deleted);
            vec![version.ok_or_else(|| ApiError::no_version(number))?]
        }
    };
    let (config, body) = (registry.config(&subject), session.body()?);
    let reasons = matching::asked(session, &subject, &body).and_then(|definition| {
        let is_strict = config.validates_new_schemas();
        let strictness = if is_strict { Strictness::New } else { Strictness::Stored };
        let schema = session.resolving(|it| it.parse(&subject, &definition, strictness))?;
        let latest = registry.latest(&subject).map(|it| it.schema.definition.contract.clone());
        let contract = config.complete(&definition.contract.or(&latest.unwrap_or_default()));
        reasons(session, &subject, &config, &schema, &contract, versions)
    });
    let reasons = match reasons {
        Err(error) if is_verbose && error.code == 42201 => vec![error.message],
        reasons => reasons?,
    };
    let mut verdict = json!({"is_compatible": reasons.is_empty()});
    if is_verbose {
        verdict["messages"] = reasons.into();
    }
    Ok(verdict.to_string())
}

/// Refuses a new version that breaks the subject's level.
pub(super) fn enforce(
    session: &Session<'_>,
    subject: &str,
    schema: &Schema,
    contract: &Contract,
) -> Result<(), ApiError> {
    let config = session.registry.config(subject);
    let live = session.registry.versions(subject).iter().filter(|it| !it.is_deleted).collect();
    let reasons = reasons(session, subject, &config, schema, contract, live)?;
    if reasons.is_empty() {
        return Ok(());
    }
    let (level, reasons) = (config.level(), reasons.join("; "));
    Err(ApiError::new(
        409,
        format!(
            "Schema being registered is incompatible with an earlier schema for subject \
             \"{subject}\" (level {level}): {reasons}"
        ),
    ))
}

/// Why `schema` is incompatible. Stops at the newest of `versions` that yields a reason.
fn reasons(
    session: &Session<'_>,
    subject: &str,
    config: &Config,
    schema: &Schema,
    contract: &Contract,
    mut versions: Vec<&Version>,
) -> Result<Vec<String>, ApiError> {
    if let Some(group) = config.group() {
        let own = contract.property(group);
        versions.retain(|version| version.schema.definition.contract.property(group) == own);
    }
    let mut reasons = match config.guards_reserved_fields() {
        true => reserved_names(schema, contract, versions.last().copied()),
        false => Vec::new(),
    };
    let (level, policy) = (config.level(), config.policy());
    let count = match level {
        "NONE" => 0,
        _ if level.ends_with("_TRANSITIVE") => usize::MAX,
        _ => 1,
    };
    for version in versions.into_iter().rev().take(count) {
        let (number, definition) = (version.number, &version.schema.definition);
        let old = session.resolving(|it| it.parse(subject, definition, Strictness::Stored));
        let old = old.map_err(|error| {
            let reason = &error.message;
            ApiError::new(error.code, format!("Cannot compare with version {number}. {reason}"))
        })?;
        if !level.starts_with("FORWARD") {
            let found = schema.incompatibilities(&old, policy).into_iter();
            let roles = format!("the new schema, as the reader, cannot read version {number}");
            reasons.extend(found.take(REASONS_MAX).map(|reason| format!("{roles}: {reason}")));
        }
        if !level.starts_with("BACKWARD") {
            let found = old.incompatibilities(schema, policy).into_iter();
            let roles = format!("version {number}, as the reader, cannot read the new schema");
            reasons.extend(found.take(REASONS_MAX).map(|reason| format!("{roles}: {reason}")));
        }
        if !reasons.is_empty() {
            break;
        }
    }
    reasons.truncate(REASONS_MAX);
    Ok(reasons)
}

/// With `validateFields`, a reserved name stays reserved, and no top-level field may have it.
fn reserved_names(schema: &Schema, contract: &Contract, previous: Option<&Version>) -> Vec<String> {
    let reserved = |contract: &Contract| -> Vec<String> {
        let names = contract.property(RESERVED_PROPERTY).unwrap_or_default().split(',');
        names.map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect()
    };
    let mut now = reserved(contract);
    now.sort_unstable();
    let is_reserved = |name: &String| now.binary_search(name).is_ok();
    let before = previous.map(|it| reserved(&it.schema.definition.contract)).unwrap_or_default();
    let dropped = before.iter().filter(|name| !is_reserved(name));
    let dropped = dropped.map(|name| format!("{name} is no longer listed in {RESERVED_PROPERTY}"));
    let used = field_names(schema).unwrap_or_default().into_iter().filter(is_reserved);
    dropped.chain(used.map(|name| format!("the field {name} has a reserved name"))).collect()
}

fn field_names(schema: &Schema) -> Option<Vec<String>> {
    Some(match schema.format() {
        Format::Avro => {
            let record = Json::parse(schema.text()).ok()?;
            let fields = record.get("fields")?.as_array()?.iter();
            fields.filter_map(|field| Some(field.get("name")?.as_str()?.to_owned())).collect()
        }
        Format::Json => {
            let object = Json::parse(schema.text()).ok()?;
            object.get("properties")?.as_object()?.iter().map(|(name, _)| name.clone()).collect()
        }
        Format::Protobuf => {
            let bytes = BASE64_STANDARD.decode(schema.serialized()?).ok()?;
            let file = FileDescriptorProto::decode(bytes.as_slice()).ok()?;
            file.message_type.first()?.field.iter().map(|field| field.name().to_owned()).collect()
        }
    })
}
