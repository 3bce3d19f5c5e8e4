//! Deletes subjects and versions: first softly, which only hides them, then permanently.

use serde_json::json;

use super::Right;
use super::session::Session;
use crate::error::ApiError;
use crate::records::{self, Key, SchemaValue};
use crate::state::Version;

pub(super) fn delete_subject(session: &mut Session<'_>) -> Result<String, ApiError> {
    let subject = session.subject(1, Right::Delete)?;
    let mut versions = session.versions(&subject, true)?;
    session.check_writable(&subject)?;
    let is_live = versions.iter().any(|version| !version.is_deleted);
    match (session.flag("permanent"), is_live) {
        (true, true) => {
            let text = format!("Subject '{subject}' must be soft-deleted first.");
            return Err(ApiError::new(40405, text));
        }
        (false, false) => {
            let text = format!("Subject '{subject}' is soft-deleted; permanent=true removes it.");
            return Err(ApiError::new(40404, text));
        }
        (true, false) => {
            check_unreferenced(session, &subject, &versions)?;
            erase(session, &subject, &versions);
        }
        (false, true) => {
            // Covers the versions that are deleted already: compaction drops their earlier record.
            let last = versions.last().map_or(0, |version| version.number);
            versions.retain(|version| !version.is_deleted);
            check_unreferenced(session, &subject, &versions)?;
            session.write(records::subject_deletion(&subject, last));
        }
    }
    Ok(json!(versions.iter().map(|version| version.number).collect::<Vec<_>>()).to_string())
}

pub(super) fn delete_version(session: &mut Session<'_>) -> Result<String, ApiError> {
    let subject = session.subject(1, Right::Delete)?;
    let (which, is_permanent) = (session.which(3)?, session.flag("permanent"));
    let live = session.version(&subject, which, false).ok().filter(|_| !is_permanent);
    let version = live.map_or_else(|| session.version(&subject, which, true), Ok)?;
    session.check_writable(&subject)?;
    let number = version.number;
    let named = format!("Version {number} of subject '{subject}'");
    match (is_permanent, version.is_deleted) {
        (true, false) => Err(ApiError::new(40407, format!("{named} must be soft-deleted first."))),
        (false, true) => Err(ApiError::new(
            40406,
            format!("{named} is soft-deleted; permanent=true removes it."),
        )),
        _ => check_unreferenced(session, &subject, &[version]),
    }?;
    if is_permanent {
        erase(session, &subject, &[version]);
    } else {
        let (id, schema, subject) = (version.id, &*version.schema, subject.as_str());
        session
            .write(SchemaValue { subject, version: number, id, schema, is_deleted: true }.record());
    }
    Ok(number.to_string())
}

/// A soft-deleted referrer is still served by its id, so it prevents a permanent deletion too.
fn check_unreferenced(
    session: &Session<'_>,
    subject: &str,
    versions: &[&Version],
) -> Result<(), ApiError> {
    let is_target = |own: &str, number: i32| {
        own == subject && versions.binary_search_by_key(&number, |it| it.number).is_ok()
    };
    let is_permanent = session.flag("permanent");
    let found = session.registry.references().into_iter().find(|link| {
        is_target(&link.target, link.target_version)
            && !is_target(link.subject, link.version.number)
            && (is_permanent || !link.version.is_deleted)
    });
    let Some(link) = found else { return Ok(()) };
    let referrer = match session.caller.sees(link.subject) {
        true => format!("version {} of '{}'", link.version.number, link.subject),
        false => "another subject".to_owned(),
    };
    let number = link.target_version;
    Err(ApiError::new(
        42206,
        format!("Version {number} of '{subject}' is referenced by {referrer}."),
    ))
}

/// Removes versions, and with the last one the subject's config and mode.
fn erase(session: &mut Session<'_>, subject: &str, versions: &[&Version]) {
    for version in versions {
        session.erase(&Key::Schema { subject: subject.to_owned(), version: version.number });
    }
    if versions.len() == session.registry.versions(subject).len() {
        if session.registry.own_config(subject).is_some() {
            session.erase(&Key::Config(subject.to_owned()));
        }
        if session.registry.own_mode(subject).is_some() {
            session.erase(&Key::Mode(subject.to_owned()));
        }
    }
}
