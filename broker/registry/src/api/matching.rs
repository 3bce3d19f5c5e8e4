//! Reads the schema in a request, and finds the version that it means. Both sides are compared as
//! our printer writes them, so that text from another registry's printer makes no new version.

use serde_json::Value;

use super::Right;
use super::session::Session;
use crate::contract::Contract;
use crate::definition::{Definition, Reference, digest};
use crate::error::ApiError;
use crate::limits::CONTRACT_BYTES_MAX;
use crate::names;
use crate::resolver::missing;
use crate::state::Version;
use ottla_schemas::limits::{IMPORTS_MAX, SCHEMA_BYTES_MAX};

/// The definition in a request's body, with the version -1 of references pinned to the latest.
pub(super) fn asked(
    session: &mut Session<'_>,
    subject: &str,
    body: &Value,
) -> Result<Definition, ApiError> {
    if body["schema"].is_object() || body["schema"].is_array() {
        let reason = "the field 'schema' must be a string that contains the schema, quotes escaped";
        return Err(ApiError::invalid_schema(reason));
    }
    let mut definition = Definition::from_json(body)?;
    definition.contract.check()?;
    check_size(&definition)?;
    for reference in &mut definition.references {
        let target = names::qualified(names::context_of(subject), &reference.subject);
        session.require(Right::Describe, Some(&target))?;
        if reference.version == -1 {
            let latest = session.registry.latest(&target);
            reference.version = latest.ok_or_else(|| missing(&target, -1))?.number;
        }
    }
    Ok(definition)
}

pub(super) fn check_size(definition: &Definition) -> Result<(), ApiError> {
    let sizes = [
        (definition.text.len(), SCHEMA_BYTES_MAX, "bytes"),
        (definition.references.len(), IMPORTS_MAX, "references"),
        (definition.contract.size_bytes(), CONTRACT_BYTES_MAX, "bytes of metadata and rules"),
    ];
    match sizes.into_iter().find(|(size, limit, _)| size > limit) {
        Some((size, limit, unit)) => Err(ApiError::too_large(format!(
            "Schema too large: it has {size} {unit}, and the limit is {limit}."
        ))),
        None => Ok(()),
    }
}

/// How the text of a wanted definition is compared with a stored one that differs from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    /// Not at all: the text was not parsed.
    Raw,
    Printed,
    /// The order of the references does not count either.
    Normalized,
}

/// The newest of `versions` that has the text and references of `wanted`, and a contract that fits.
/// One with the very same text is preferred.
pub(super) fn find<'a>(
    session: &Session<'_>,
    subject: &str,
    versions: &[&'a Version],
    wanted: &Definition,
    form: Form,
    fits: &dyn Fn(&Contract) -> bool,
) -> Result<Option<&'a Version>, ApiError> {
    let sorted = |references: &[Reference]| {
        let mut references = references.to_vec();
        references.sort();
        references
    };
    let candidates = versions.iter().rev().copied().filter(|version| {
        let own = &version.schema.definition;
        let has_references = own.references == wanted.references
            || (form == Form::Normalized && sorted(&own.references) == sorted(&wanted.references));
        own.format == wanted.format && has_references && fits(&own.contract)
    });
    let candidates: Vec<&Version> = candidates.collect();
    let same = candidates.iter().find(|version| version.schema.definition.text == wanted.text);
    if same.is_some() || form == Form::Raw {
        return Ok(same.copied());
    }
    let wanted = digest(&wanted.text);
    session.resolving(|resolver| {
        for version in candidates {
            let Some(forms) = resolver.forms(subject, &version.schema)? else { continue };
            if wanted == if form == Form::Printed { forms.printed } else { forms.normalized } {
                return Ok(Some(version));
            }
        }
        Ok(None)
    })
}
