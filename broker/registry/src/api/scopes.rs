//! Reads and changes the config and the mode of subjects and contexts, and lists contexts.

use std::collections::HashSet;

use serde_json::json;

use super::session::Session;
use super::{Right, context_named};
use crate::definition::text;
use crate::error::ApiError;
use crate::limits::CONTRACT_BYTES_MAX;
use crate::names::{self, DEFAULT_CONTEXT};
use crate::records::{self, Key};
use crate::settings::{Config, Mode};

/// The subject or context in the path. Everyone may read a context's settings; changing them takes
/// a right on the whole registry.
fn scope(session: &mut Session<'_>, right: Right) -> Result<String, ApiError> {
    let scope = session.qualified(session.segment(1));
    match names::is_context(&scope) {
        true if right == Right::Describe => {}
        true => session.require(right, None)?,
        false => session.require(right, Some(&scope))?,
    }
    Ok(scope)
}

/// Whether the response may be a setting that the scope inherits.
fn inherits(session: &Session<'_>) -> bool {
    session.segment(1).is_empty() || session.flag("defaultToGlobal")
}

pub(super) fn config(session: &mut Session<'_>) -> Result<String, ApiError> {
    let scope = scope(session, Right::Describe)?;
    let in_effect = session.registry.config(&scope);
    let config = match session.registry.own_config(&scope) {
        _ if inherits(session) => in_effect,
        Some(own) => own.with_level_of(&in_effect),
        None => {
            let text = format!("Subject '{scope}' has no compatibility config of its own.");
            return Err(ApiError::new(40408, text));
        }
    };
    Ok(config.to_json().to_string())
}

pub(super) fn set_config(session: &mut Session<'_>) -> Result<String, ApiError> {
    let scope = scope(session, Right::Configure)?;
    names::check_scope(&scope)?;
    let given = Config::from_request(&session.body()?)?;
    session.check_writable(&scope)?;
    session.check_room()?;
    let old = session.registry.own_config(&scope).cloned();
    let config = old.map_or_else(|| given.clone(), |old| old.merged(&given));
    if config.size_bytes() > CONTRACT_BYTES_MAX {
        return Err(ApiError::too_large(format!("A config may have {CONTRACT_BYTES_MAX} bytes.")));
    }
    session.write_owned(records::config(&scope, &config));
    Ok(given.to_request().to_string())
}

pub(super) fn delete_config(session: &mut Session<'_>) -> Result<String, ApiError> {
    let scope = scope(session, Right::Configure)?;
    session.check_writable(&scope)?;
    let in_effect = session.registry.config(&scope);
    let old = match session.registry.own_config(&scope) {
        Some(own) => own.with_level_of(&in_effect),
        None if session.segment(1).is_empty() => in_effect,
        None => return Err(ApiError::no_subject(&scope)),
    };
    session.erase(&Key::Config(scope));
    Ok(old.to_json().to_string())
}

fn shown(mode: Mode) -> String {
    json!({"mode": mode.name()}).to_string()
}

pub(super) fn mode(session: &mut Session<'_>) -> Result<String, ApiError> {
    let scope = scope(session, Right::Describe)?;
    if !inherits(session) && session.registry.own_mode(&scope).is_none() {
        return Err(ApiError::new(40409, format!("Subject '{scope}' has no mode of its own.")));
    }
    Ok(shown(session.registry.mode(&scope)))
}

pub(super) fn set_mode(session: &mut Session<'_>) -> Result<String, ApiError> {
    let scope = scope(session, Right::Configure)?;
    names::check_scope(&scope)?;
    let mode = text(&session.body()?, "mode")?.and_then(Mode::from_name).ok_or_else(|| {
        ApiError::new(42204, "Invalid mode: use READWRITE, READONLY, READONLY_OVERRIDE or IMPORT.")
    })?;
    if mode == Mode::Import {
        // An import chooses ids, which all subjects of the context share.
        session.require(Right::Configure, None)?;
        if session.registry.mode(&scope) != Mode::Import && !session.flag("force") {
            clear(session, &scope)?;
        }
    }
    if session.registry.own_mode(&scope).is_none() && !names::is_context(&scope) {
        session.check_room()?;
    }
    session.write_owned(records::mode(&scope, mode));
    Ok(shown(mode))
}

/// Makes room for an import: removes the soft-deleted versions of a scope that has no others.
fn clear(session: &mut Session<'_>, scope: &str) -> Result<(), ApiError> {
    let versions = session.registry.in_scope(scope);
    if let Some((subject, _)) = versions.iter().find(|(_, version)| !version.is_deleted) {
        let text = format!("Cannot import while the subject '{subject}' exists, unless forced.");
        return Err(ApiError::not_permitted(text));
    }
    let inside: HashSet<&str> = versions.iter().map(|(subject, _)| *subject).collect();
    let links = session.registry.references();
    let needed =
        links.iter().find(|it| inside.contains(&*it.target) && !inside.contains(it.subject));
    if let Some(link) = needed {
        let (subject, target) = (link.subject, &link.target);
        let text = format!("Cannot import while '{subject}' refers to '{target}', unless forced.");
        return Err(ApiError::not_permitted(text));
    }
    for (subject, version) in versions {
        session.erase(&Key::Schema { subject: subject.to_owned(), version: version.number });
    }
    Ok(())
}

pub(super) fn delete_mode(session: &mut Session<'_>) -> Result<String, ApiError> {
    let scope = scope(session, Right::Configure)?;
    let old = match session.registry.own_mode(&scope) {
        Some(own) => own,
        None if session.segment(1).is_empty() => session.registry.mode(&scope),
        None => return Err(ApiError::no_subject(&scope)),
    };
    session.erase(&Key::Mode(scope));
    Ok(shown(old))
}

pub(super) fn contexts(session: &mut Session<'_>) -> Result<String, ApiError> {
    let registry = session.registry;
    let (mut used, mut seen) = (HashSet::new(), HashSet::from([DEFAULT_CONTEXT]));
    for (subject, _) in registry.subjects() {
        let context = names::context_of(subject);
        used.insert(context);
        if !seen.contains(context) && session.caller.sees(subject) {
            seen.insert(context);
        }
    }
    let listed = registry.contexts().filter(|name| seen.contains(name) || !used.contains(name));
    Ok(session.list(listed.map(Into::into).collect()))
}

pub(super) fn delete_context(session: &mut Session<'_>) -> Result<String, ApiError> {
    session.require(Right::Configure, None)?;
    let name = context_named(session.segment(1));
    let scope = names::qualified(&name, "");
    if !session.registry.in_scope(&scope).is_empty() {
        return Err(ApiError::new(42211, format!("The context '{name}' is not empty.")));
    }
    session.check_writable(&scope)?;
    if name != DEFAULT_CONTEXT && session.registry.has_context(&name) {
        session.erase(&Key::Context(name));
    }
    Ok(String::new())
}
