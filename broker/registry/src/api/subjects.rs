//! Lists subjects and versions, and reads a version of a subject.

use serde_json::Value;

use super::Right;
use super::session::Session;
use crate::error::ApiError;
use crate::limits::{LISTED_BYTES_MAX, LISTED_SCHEMAS_MAX};
use crate::names::{self, ANY_CONTEXT};
use crate::state::Version;

pub(super) fn list(session: &mut Session<'_>) -> Result<String, ApiError> {
    let prefix = session.prefix(ANY_CONTEXT);
    let (with_deleted, only_deleted) = (session.flag("deleted"), session.flag("deletedOnly"));
    let listed = session.registry.subjects().filter(|(subject, versions)| {
        let is_live = versions.iter().any(|version| !version.is_deleted);
        let is_wanted = if only_deleted { !is_live } else { is_live || with_deleted };
        is_wanted && names::has_prefix(subject, &prefix) && session.caller.sees(subject)
    });
    Ok(session.list(listed.map(|(subject, _)| subject.into()).collect()))
}

pub(super) fn versions(session: &mut Session<'_>) -> Result<String, ApiError> {
    let subject = session.subject(1, Right::Describe)?;
    let (only_deleted, negates) = (session.flag("deletedOnly"), session.flag("deletedAsNegative"));
    let mut versions = session.versions(&subject, only_deleted || session.flag("deleted"))?;
    versions.retain(|version| version.is_deleted || !only_deleted);
    let number = |version: &Version| match version.is_deleted && negates {
        true => version.number.saturating_neg().into(),
        false => version.number.into(),
    };
    Ok(session.list(versions.into_iter().map(number).collect()))
}

/// The subject and the version in `/subjects/{subject}/versions/{version}`.
fn named<'a>(session: &mut Session<'a>) -> Result<(String, &'a Version), ApiError> {
    let subject = session.subject(1, Right::Describe)?;
    let version = session.version(&subject, session.which(3)?, session.flag("deleted"))?;
    Ok((subject, version))
}

pub(super) fn version(session: &mut Session<'_>) -> Result<String, ApiError> {
    let (subject, version) = named(session)?;
    Ok(session.shown(&subject, version)?.to_string())
}

pub(super) fn text(session: &mut Session<'_>) -> Result<String, ApiError> {
    let (subject, version) = named(session)?;
    session.text(&subject, &version.schema)
}

pub(super) fn referrers(session: &mut Session<'_>) -> Result<String, ApiError> {
    let (subject, version) = named(session)?;
    let with_deleted = session.flag("deleted");
    let links = session.registry.references().into_iter().filter(|link| {
        (link.target == subject && link.target_version == version.number)
            && (with_deleted || !link.version.is_deleted)
            && session.caller.sees(link.subject)
    });
    let mut ids: Vec<i32> = links.map(|link| link.version.id).collect();
    ids.sort_unstable();
    ids.dedup();
    Ok(session.list(ids.into_iter().map(Value::from).collect()))
}

/// The newest version whose metadata has all the properties in the query.
pub(super) fn by_metadata(session: &mut Session<'_>) -> Result<String, ApiError> {
    let subject = session.subject(1, Right::Describe)?;
    let has_all = |version: &&Version| {
        let mut wanted = session.parameters("key").zip(session.parameters("value"));
        wanted.all(|(key, value)| version.schema.definition.contract.property(key) == Some(value))
    };
    let found = session.versions(&subject, session.flag("deleted"))?.into_iter().rfind(has_all);
    let found = found.ok_or_else(|| ApiError::no_schema("with this metadata"))?;
    Ok(session.shown(&subject, found)?.to_string())
}

pub(super) fn schemas(session: &mut Session<'_>) -> Result<String, ApiError> {
    let prefix = session.prefix("");
    let (with_deleted, only_latest) = (session.flag("deleted"), session.flag("latestOnly"));
    let mut found = Vec::new();
    for (subject, versions) in session.registry.subjects() {
        if names::has_prefix(subject, &prefix) && session.caller.sees(subject) {
            let wanted = versions.iter().filter(|version| with_deleted || !version.is_deleted);
            let mut wanted = wanted.map(|version| (subject, version));
            if only_latest { found.extend(wanted.next_back()) } else { found.extend(wanted) }
        }
    }
    let mut found = session.page(found);
    found.truncate(LISTED_SCHEMAS_MAX);
    let sizes = found.iter().map(|(_, version)| version.schema.definition.memory_bytes());
    if sizes.sum::<usize>() > LISTED_BYTES_MAX {
        return Err(ApiError::too_large(format!(
            "These schemas have more than {LISTED_BYTES_MAX} bytes. Page with offset and limit."
        )));
    }
    let mut shown = Vec::new();
    for (subject, version) in found {
        shown.push(session.shown(subject, version)?);
    }
    Ok(Value::Array(shown).to_string())
}
