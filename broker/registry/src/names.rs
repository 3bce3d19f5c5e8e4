//! The names of subjects and contexts. A subject outside the default context is `:.context:name`.
//! With an empty name it stands for the context itself, whose config and mode its subjects inherit.

use crate::error::ApiError;
use crate::limits::{CONTEXT_BYTES_MAX, SUBJECT_BYTES_MAX};

pub(crate) const DEFAULT_CONTEXT: &str = ".";

/// The scope whose config and mode all contexts inherit.
pub(crate) const ALL_CONTEXTS: &str = ":.__GLOBAL:";

/// As a prefix of a listing, selects all contexts.
pub(crate) const ANY_CONTEXT: &str = ":*:";

/// Our addition to the value of a record: the principal that has written it.
pub(crate) const OWNER_FIELD: &str = "ottlaOwner";

/// The context and the name.
pub(crate) fn split(subject: &str) -> (&str, &str) {
    match subject.strip_prefix(':').filter(|rest| rest.starts_with('.')) {
        Some(rest) => rest.split_once(':').unwrap_or((rest, "")),
        None => (DEFAULT_CONTEXT, subject),
    }
}

pub(crate) fn context_of(subject: &str) -> &str {
    split(subject).0
}

/// The canonical spelling of `subject`, which is in `context` unless it names its own.
pub(crate) fn qualified(context: &str, subject: &str) -> String {
    let (mut context, mut name) = (context, subject);
    while name.starts_with(":.") {
        (context, name) = split(name);
        if context != DEFAULT_CONTEXT {
            break;
        }
    }
    if context == DEFAULT_CONTEXT { name.to_owned() } else { format!(":{context}:{name}") }
}

/// Whether a scope is a whole context. The default context's is the empty text.
pub(crate) fn is_context(scope: &str) -> bool {
    split(scope).1.is_empty()
}

/// Checks a subject or a context that is about to be written.
pub(crate) fn check_scope(scope: &str) -> Result<(), ApiError> {
    let reason = match split(scope).1 {
        _ if scope.len() > SUBJECT_BYTES_MAX => {
            format!("it has more than {SUBJECT_BYTES_MAX} bytes")
        }
        _ if context_of(scope).len() > CONTEXT_BYTES_MAX => {
            format!("its context has more than {CONTEXT_BYTES_MAX} bytes")
        }
        _ if scope.contains(char::is_control) => "it contains a control character".to_owned(),
        name if ["__GLOBAL", "__EMPTY"].contains(&name)
            || name.starts_with(ANY_CONTEXT)
            || (scope.starts_with(ALL_CONTEXTS) && !name.is_empty()) =>
        {
            "the name is reserved".to_owned()
        }
        _ => return Ok(()),
    };
    Err(invalid(scope, &reason))
}

pub(crate) fn check_subject(subject: &str) -> Result<(), ApiError> {
    if is_context(subject) { Err(invalid(subject, "it has no name")) } else { check_scope(subject) }
}

fn invalid(subject: &str, reason: &str) -> ApiError {
    let shown: String = subject.chars().take(100).collect();
    ApiError::new(42208, format!("The subject {shown:?} is not valid: {reason}."))
}

/// Whether a listing with `prefix` includes `subject`.
pub(crate) fn has_prefix(subject: &str, prefix: &str) -> bool {
    let (context, name) = split(subject);
    match prefix.strip_prefix(ANY_CONTEXT) {
        Some(start) => name.starts_with(start),
        None => context == context_of(prefix) && name.starts_with(split(prefix).1),
    }
}
