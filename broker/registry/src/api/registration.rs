//! Registers a schema under a subject, and looks one up there.

use std::sync::Arc;

use super::matching::{self, Form};
use super::session::Session;
use super::{Right, compatibility};
use crate::contract::{Contract, VERSION_PROPERTY};
use crate::definition::{Definition, Stored, number};
use crate::error::ApiError;
use crate::limits::VERSIONS_MAX;
use crate::names;
use crate::records::{Key, SchemaValue};
use crate::resolver::missing;
use crate::settings::{Config, Mode};
use crate::state::Version;
use ottla_schemas::{Format, Schema, Strictness};

/// The id and the version that a request names. Clients send -1 or 0 for none.
#[derive(Clone, Copy)]
struct Chosen {
    id: Option<i32>,
    version: Option<i32>,
}

pub(super) fn look_up(session: &mut Session<'_>) -> Result<String, ApiError> {
    let subject = session.subject(1, Right::Describe)?;
    let body = session.body()?;
    let versions = session.versions(&subject, session.flag("deleted"))?;
    let mut wanted = matching::asked(session, &subject, &body)?;
    let given = wanted.contract.clone();
    let find = |wanted: &Definition, form| {
        let exact = |stored: &Contract| given.means(stored);
        // A client does not know what its schema has inherited when it was registered.
        let inherited = |stored: &Contract| stored.merged(&given) == *stored;
        match matching::find(session, &subject, &versions, wanted, form, &exact)? {
            None => matching::find(session, &subject, &versions, wanted, form, &inherited),
            found => Ok(found),
        }
    };
    let mut found = find(&wanted, Form::Raw)?;
    if found.is_none() {
        let schema = session.resolving(|it| it.parse(&subject, &wanted, Strictness::Stored))?;
        schema.text().clone_into(&mut wanted.text);
        found = find(&wanted, Form::Printed)?;
        if found.is_none() {
            wanted.text = schema.normalized();
            found = find(&wanted, Form::Normalized)?;
        }
    }
    let found = found.ok_or_else(|| ApiError::new(40403, "Schema not found."))?;
    Ok(session.shown(&subject, found)?.to_string())
}

pub(super) fn register(session: &mut Session<'_>) -> Result<String, ApiError> {
    let subject = session.subject(1, Right::Write)?;
    if session.flag("force") {
        session.require(Right::Configure, Some(&subject))?;
    }
    names::check_subject(&subject)?;
    let body = session.body()?;
    let definition = matching::asked(session, &subject, &body)?;
    let id = number(&body, "id")?.filter(|id| *id >= 0);
    let chosen = Chosen { id, version: number(&body, "version")?.filter(|version| *version > 0) };
    let version = match session.registry.mode(&subject) {
        Mode::Import => import(session, &subject, definition, chosen)?,
        _ => {
            evolve(session, &subject, definition, Chosen { id: id.filter(|id| *id > 0), ..chosen })?
        }
    };
    Ok(session.shown(&subject, &version)?.to_string())
}

/// The live versions that a request with this id and version can mean.
fn candidates<'a>(session: &Session<'a>, subject: &str, chosen: Chosen) -> Vec<&'a Version> {
    let is_meant = |version: &&Version| {
        !version.is_deleted
            && chosen.id.is_none_or(|id| id == version.id)
            && chosen.version.is_none_or(|number| number == version.number)
    };
    session.registry.versions(subject).iter().filter(is_meant).collect()
}

/// Returns the version that has the schema already, or adds the next one.
fn evolve(
    session: &mut Session<'_>,
    subject: &str,
    mut definition: Definition,
    chosen: Chosen,
) -> Result<Version, ApiError> {
    let config = session.registry.config(subject);
    let latest = session.registry.latest(subject).map(|version| &version.schema.definition);
    // A request without a text changes only the metadata or the rules.
    if definition.text.trim().is_empty() {
        let latest = latest.filter(|_| !definition.contract.is_empty());
        let latest = latest.ok_or_else(|| ApiError::invalid_schema("it is empty"))?;
        definition = Definition { contract: definition.contract, ..latest.clone() };
    }
    let given = config.complete(&definition.contract);
    let inherited = latest.map(|latest| latest.contract.clone()).unwrap_or_default();
    definition.contract = config.complete(&definition.contract.or(&inherited));
    let (schema, form) = print(session, subject, &mut definition, &config);
    let versions = candidates(session, subject, chosen);
    let fits = |stored: &Contract| given.means(stored) || definition.contract.means(stored);
    if let Some(found) = matching::find(session, subject, &versions, &definition, form, &fits)? {
        return Ok(found.clone());
    }

    session.check_writable(subject)?;
    if chosen.id.is_some() {
        let text = format!("Subject '{subject}' is not in import mode, so it takes no ID.");
        return Err(ApiError::not_permitted(text));
    }
    let schema = schema?;
    for reference in &definition.references {
        let target = names::qualified(names::context_of(subject), &reference.subject);
        if session.registry.version(&target, reference.version).is_none_or(|it| it.is_deleted) {
            return Err(missing(&target, reference.version));
        }
    }
    let number = next_version(session, subject)?;
    if let Some(version) = chosen.version.filter(|version| *version != number) {
        let reason = format!("the next version of '{subject}' is {number}, not {version}");
        return Err(ApiError::invalid_schema(reason));
    }
    if chosen.version.is_some() || definition.contract.property(VERSION_PROPERTY).is_some() {
        definition.contract = definition.contract.with_version(number);
    }
    matching::check_size(&definition)?;
    if !session.flag("force") {
        compatibility::enforce(session, subject, &schema, &definition.contract)?;
    }
    let id = id_for(session, names::context_of(subject), &definition)?;
    let version = add(session, subject, definition, id, number)?;
    forget_deleted_twins(session, subject, id);
    Ok(version)
}

/// Puts the definition into its stored form as far as it parses, and returns that form. A schema
/// that is not valid today can still be found if it was registered once.
fn print(
    session: &Session<'_>,
    subject: &str,
    definition: &mut Definition,
    config: &Config,
) -> (Result<Schema, ApiError>, Form) {
    let parse = |strictness| session.resolving(|it| it.parse(subject, definition, strictness));
    let is_strict = config.validates_new_schemas();
    let valid = parse(if is_strict { Strictness::New } else { Strictness::Stored });
    let Ok(schema) = valid.clone().or_else(|_| parse(Strictness::Stored)) else {
        return (valid, Form::Raw);
    };
    if session.flag("normalize") || config.normalizes() {
        definition.text = schema.normalized();
        definition.references.sort();
        definition.references.dedup();
        return (valid, Form::Normalized);
    }
    schema.text().clone_into(&mut definition.text);
    (valid, Form::Printed)
}

fn next_version(session: &Session<'_>, subject: &str) -> Result<i32, ApiError> {
    let last = session.registry.versions(subject).last().map_or(0, |version| version.number);
    last.checked_add(1).ok_or_else(|| ApiError::not_permitted("All version numbers are used up."))
}

fn id_for(session: &Session<'_>, context: &str, definition: &Definition) -> Result<i32, ApiError> {
    let last = session.registry.last_ids().get(context).copied().unwrap_or(0).max(0);
    let id = session.registry.id_of(context, definition).or(last.checked_add(1));
    id.ok_or_else(|| ApiError::not_permitted(format!("The context '{context}' has no IDs left.")))
}

/// Removes the soft-deleted versions that a new one with the same id replaces.
fn forget_deleted_twins(session: &mut Session<'_>, subject: &str, id: i32) {
    let registry = session.registry;
    for twin in registry.versions(subject).iter().filter(|it| it.is_deleted && it.id == id) {
        let links = registry.references();
        if !links.iter().any(|link| link.target == subject && link.target_version == twin.number) {
            session.erase(&Key::Schema { subject: subject.to_owned(), version: twin.number });
        }
    }
}

/// Takes a schema as another registry has stored it. Printing it again could change its guid.
fn import(
    session: &mut Session<'_>,
    subject: &str,
    mut definition: Definition,
    chosen: Chosen,
) -> Result<Version, ApiError> {
    if definition.text.trim().is_empty() {
        return Err(ApiError::invalid_schema("it is empty"));
    }
    let as_given = definition.clone();
    let (_, form) = print(session, subject, &mut definition, &Config::standard());
    // Serializers still register their schemas during an import, without an id.
    let versions = candidates(session, subject, chosen);
    let fits = |stored: &Contract| as_given.contract.means(stored);
    if let Some(found) = matching::find(session, subject, &versions, &definition, form, &fits)? {
        return Ok(found.clone());
    }
    let is_descriptor = as_given.format == Format::Protobuf && !as_given.text.contains([';', '{']);
    let mut definition = if is_descriptor { definition } else { as_given };
    let id = chosen.id.ok_or_else(|| {
        ApiError::not_permitted(format!("Subject '{subject}' is in import mode: name an ID."))
    })?;
    if let Some(usage) = session.registry.usage(names::context_of(subject), id) {
        let known = &usage.schema.definition;
        let parse =
            |it| session.resolving(|resolver| resolver.parse(subject, it, Strictness::Stored));
        let both = parse(known).ok().zip(parse(&definition).ok());
        if both.is_some_and(|(known, new)| known.text() == new.text()) {
            definition.text.clone_from(&known.text);
        }
        if *known != definition {
            return Err(ApiError::not_permitted(format!("The ID {id} has another schema.")));
        }
    }
    let number = chosen.version.map_or_else(|| next_version(session, subject), Ok)?;
    if let Some(other) = session.registry.version(subject, number).filter(|it| it.id != id) {
        let text = format!("Version {number} of '{subject}' has the ID {}.", other.id);
        return Err(ApiError::not_permitted(text));
    }
    add(session, subject, definition, id, number)
}

fn add(
    session: &mut Session<'_>,
    subject: &str,
    definition: Definition,
    id: i32,
    number: i32,
) -> Result<Version, ApiError> {
    session.check_room()?;
    if session.registry.versions(subject).len() >= VERSIONS_MAX {
        return Err(ApiError::too_large(format!("A subject may have {VERSIONS_MAX} versions.")));
    }
    let context = names::context_of(subject);
    session.take_id(context, id)?;
    let schema = match session.registry.usage(context, id) {
        Some(usage) => usage.schema.clone(),
        None => Arc::new(Stored::new(definition)),
    };
    let value = SchemaValue { subject, version: number, id, schema: &schema, is_deleted: false };
    session.write_owned(value.record());
    Ok(Version { number, id, schema, is_deleted: false, timestamp_ms: 0 })
}
