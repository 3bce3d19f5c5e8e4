//! Reads schemas by id and by guid. A caller sees a schema if it may describe one of its subjects;
//! any other is not found.

use serde_json::{Value, json};

use super::Right;
use super::session::Session;
use crate::definition::Guid;
use crate::error::ApiError;
use crate::names::{self, DEFAULT_CONTEXT};
use crate::state::Version;

/// A subject and its version.
type Holder<'a> = (&'a str, &'a Version);

/// The versions that have an id and that the caller sees.
fn holders<'a>(session: &Session<'a>, context: &str, id: i32) -> Vec<Holder<'a>> {
    let registry = session.registry;
    let versions = registry.usage(context, id).into_iter().flat_map(|usage| &usage.versions);
    let seen = versions.filter(|(subject, _)| session.caller.sees(subject));
    seen.filter_map(|(subject, number)| Some((&**subject, registry.version(subject, *number)?)))
        .collect()
}

/// The versions with the id in the path, of which there is at least one. The context is that of
/// `?subject=`. If an unqualified subject does not have the id, its namesakes in other contexts are
/// tried.
fn named<'a>(session: &mut Session<'a>) -> Result<Vec<Holder<'a>>, ApiError> {
    let id = session.segment(2).parse().map_err(|_| ApiError::new(404, "HTTP 404 Not Found"))?;
    let hint = session.qualified(session.parameter("subject").unwrap_or_default());
    let (context, name) = names::split(&hint);
    let has_name = |found: &Vec<Holder<'_>>| found.iter().any(|it| names::split(it.0).1 == name);
    let mut found = holders(session, context, id);
    if context != DEFAULT_CONTEXT || name.is_empty() || has_name(&found) {
        session.settle();
    } else {
        let mut others = session.registry.contexts().map(|other| holders(session, other, id));
        found = others.find(has_name).unwrap_or(found);
    }
    if found.is_empty() {
        // Leaves a trace of the denial for the operator.
        let hidden = session.registry.usage(context, id).and_then(|usage| usage.versions.first());
        hidden.inspect(|(subject, _)| _ = session.caller.may(Right::Describe, Some(subject)));
        return Err(ApiError::no_schema(id));
    }
    found.sort_by_key(|(subject, version)| (names::split(subject).1 != name, version.is_deleted));
    Ok(found)
}

fn without_id(session: &Session<'_>, found: &[Holder<'_>]) -> Result<Value, ApiError> {
    let Some((subject, version)) = found.first() else { return Ok(Value::Null) };
    let mut shown = session.shown(subject, version)?;
    shown.as_object_mut().and_then(|fields| fields.remove("id"));
    if session.flag("fetchMaxId") {
        shown["maxId"] =
            session.registry.last_ids().get(names::context_of(subject)).copied().into();
    }
    Ok(shown)
}

pub(super) fn schema(session: &mut Session<'_>) -> Result<String, ApiError> {
    let found = named(session)?;
    Ok(without_id(session, &found)?.to_string())
}

pub(super) fn text(session: &mut Session<'_>) -> Result<String, ApiError> {
    let found = named(session)?;
    found.first().map_or(Ok(String::new()), |(subject, it)| session.text(subject, &it.schema))
}

/// The subjects and versions of an id that the query wants, in order.
fn listed<'a>(session: &mut Session<'a>) -> Result<Vec<(&'a str, i32)>, ApiError> {
    let with_deleted = session.flag("deleted");
    let wanted = named(session)?.into_iter().filter(|(_, it)| with_deleted || !it.is_deleted);
    let mut listed: Vec<_> = wanted.map(|(subject, version)| (subject, version.number)).collect();
    listed.sort_unstable();
    Ok(listed)
}

pub(super) fn subjects(session: &mut Session<'_>) -> Result<String, ApiError> {
    let mut subjects: Vec<Value> = listed(session)?.into_iter().map(|it| it.0.into()).collect();
    subjects.dedup();
    Ok(session.list(subjects))
}

pub(super) fn versions(session: &mut Session<'_>) -> Result<String, ApiError> {
    let listed = listed(session)?.into_iter();
    let entries = listed.map(|(subject, version)| json!({"subject": subject, "version": version}));
    Ok(session.list(entries.collect()))
}

/// For each context and id with the guid in the path, one version that has it.
fn with_guid<'a>(session: &Session<'a>) -> Result<Vec<Holder<'a>>, ApiError> {
    let text = session.segment(2);
    let digits = text.replace('-', "");
    let number = u128::from_str_radix(&digits, 16).ok().filter(|_| digits.len() == 32);
    let guid: Guid = number.ok_or_else(|| ApiError::no_schema(text))?.to_be_bytes();
    let mut found = Vec::new();
    for context in session.registry.contexts() {
        for id in session.registry.ids_of_guid(context, &guid) {
            found.extend(
                holders(session, context, *id).into_iter().min_by_key(|it| it.1.is_deleted),
            );
        }
    }
    if found.is_empty() { Err(ApiError::no_schema(text)) } else { Ok(found) }
}

pub(super) fn by_guid(session: &mut Session<'_>) -> Result<String, ApiError> {
    let found = with_guid(session)?;
    session.settle();
    Ok(without_id(session, &found)?.to_string())
}

pub(super) fn of_guid(session: &mut Session<'_>) -> Result<String, ApiError> {
    let found = with_guid(session)?.into_iter();
    let entries = found.map(|it| json!({"context": names::context_of(it.0), "id": it.1.id}));
    Ok(session.list(entries.collect()))
}
