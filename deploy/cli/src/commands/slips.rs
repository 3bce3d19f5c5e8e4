//! Common slips on the command line, for which the parser's own message would mislead.

use std::ffi::OsString;

use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::output::printable;

/// Keeps a statement of `ottla sql` that begins with a comment from being taken for a flag.
pub(super) fn with_comment_hidden(mut line: Vec<OsString>) -> Vec<OsString> {
    for word in line.iter_mut().skip_while(|word| *word != "sql") {
        let Some(text) = word.to_str().filter(|text| text.starts_with("--")) else { continue };
        // No flag has white space in its name.
        if text.split('=').next().is_some_and(|name| name.contains(char::is_whitespace)) {
            *word = format!(" {text}").into();
        }
    }
    line
}

/// Says what was probably meant, or returns `error`.
pub(super) fn explain(error: clap::Error, mut command: Command, line: &[OsString]) -> clap::Error {
    let word = error.get(ContextKind::InvalidSubcommand).or(error.get(ContextKind::InvalidArg));
    let word = match (error.kind(), word) {
        (
            ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand,
            Some(ContextValue::String(word)),
        ) => word.clone(),
        // A coordinator takes such a word for one of Java's system properties.
        (ErrorKind::MissingRequiredArgument, _) if line.len() == 4 && line[2] == "serve" => {
            line[3].to_string_lossy().into_owned()
        }
        _ => return error,
    };
    command.build();
    let mut command = &command;
    for name in line.iter().skip(1) {
        command = command.find_subcommand(name).unwrap_or(command);
    }
    let is_positional = |name: &&str| {
        command.get_positionals().any(|it| it.get_id().as_str().trim_end_matches('s') == *name)
    };
    let takes_file = command.get_arguments().any(|it| {
        it.get_long() == Some("config") && it.get_value_names().is_some_and(|it| it[0] == "FILE")
    });
    let name = word.strip_prefix("--").map(|name| name.trim_end_matches('s'));
    let advice = match name.filter(is_positional) {
        Some(name) => format!("the {name} needs no flag; leave out {word}"),
        None if takes_file && !word.starts_with('-') && word.contains(['.', '/']) => {
            format!("name the file with --config {}", printable(&word))
        }
        None => return error,
    };
    command.clone().error(error.kind(), advice)
}
