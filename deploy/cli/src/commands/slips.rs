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
    let latest = after_latest(line).filter(|_| command.get_name() == "sql");
    let alters_topic = command.get_bin_name().is_some_and(|name| name.ends_with("topics alter"));
    let advice = match name.filter(is_positional) {
        _ if latest.is_some() && !word.starts_with("--") => {
            format!("--latest needs an equals sign: --latest={}", latest.unwrap_or_default())
        }
        _ if alters_topic && ["--config", "--add-config", "--set"].contains(&word.as_str()) => {
            "to change a topic's configs, run: ottla configs set topic TOPIC KEY=VALUE".to_owned()
        }
        _ if alters_topic && word == "--delete-config" => {
            "to reset a topic's configs, run: ottla configs unset topic TOPIC KEY".to_owned()
        }
        Some(name) => format!("the {name} needs no flag; leave out {word}"),
        None if error.kind() == ErrorKind::InvalidSubcommand
            && let meant @ [_, ..] = &commands_meant(command, &word)[..] =>
        {
            format!("there is no command {word:?} here; did you mean {}?", meant.join(" or "))
        }
        None if takes_file && !word.starts_with('-') && word.contains(['.', '/']) => {
            format!("name the file with --config {}", printable(&word))
        }
        None => return error,
    };
    command.clone().error(error.kind(), advice)
}

/// The commands that `word` stands for in other tools, or that have this name one level down.
fn commands_meant(parent: &Command, word: &str) -> Vec<String> {
    const NAMED_MAX: usize = 3;
    // Typed words, and the commands that they can mean. None leads to a more harmful command.
    const SYNONYMS: [(&[&str], &[&str]); 5] = [
        (&["describe", "get", "show", "info"], &["describe", "get", "show"]),
        (&["list", "ls", "describe"], &["list", "ls", "describe"]),
        (&["delete", "remove", "rm", "del", "drop"], &["delete", "remove", "unset"]),
        (&["create", "add", "register", "new"], &["create", "add", "set", "register"]),
        (&["set"], &["add", "register"]),
    ];
    if parent.get_name() == "topics" && ["set", "unset"].contains(&word) {
        return vec![format!("\"ottla configs {word} topic\"")];
    }
    let name = |command: &Command| format!("\"{}\"", command.get_bin_name().unwrap_or_default());
    let synonyms = SYNONYMS.into_iter().filter(|(typed, _)| typed.contains(&word));
    let mut synonyms = synonyms.flat_map(|(_, commands)| commands);
    if let Some(found) = synonyms.find_map(|synonym| parent.find_subcommand(synonym)) {
        return vec![name(found)];
    }
    let word = if ["brokers", "nodes"].contains(&word) { "status" } else { word };
    // The cluster's is the likeliest.
    let cluster = parent.find_subcommand("cluster").and_then(|it| it.find_subcommand(word));
    let below = parent.get_subcommands().filter_map(|command| command.find_subcommand(word));
    let found: Vec<String> = cluster.map_or_else(|| below.map(name).collect(), |it| vec![name(it)]);
    if found.len() > NAMED_MAX { Vec::new() } else { found }
}

/// The word after `--latest`, if it could be a list of topics.
fn after_latest(line: &[OsString]) -> Option<&str> {
    let word = line.iter().skip_while(|word| *word != "--latest").nth(1)?.to_str()?;
    let is_of_topics = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-' | ',');
    let is_other = word.starts_with('-') || word.to_ascii_lowercase().ends_with(".sql");
    (word.chars().all(is_of_topics) && !is_other).then_some(word)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::definition;

    fn message(words: &[&str]) -> String {
        let line: Vec<OsString> = ["ottla"].iter().chain(words).map(OsString::from).collect();
        let error = definition().try_get_matches_from(&line).unwrap_err();
        explain(error, definition(), &line).to_string()
    }

    #[test]
    fn a_slip_is_answered_with_the_right_command() {
        for (words, advice) in [
            (&["topics", "alter", "t", "--config", "k=v"][..], "ottla configs set topic"),
            (&["topic", "alter", "t", "--config=k=v"], "ottla configs set topic"),
            (&["topics", "alter", "t", "--delete-config", "k"], "ottla configs unset topic"),
            (&["status"], "\"ottla cluster status\"?"),
            (&["health"], "\"ottla cluster health\"?"),
            (&["brokers"], "\"ottla cluster status\"?"),
            (&["backup"], "\"ottla coordinator backup\"?"),
            (&["configs", "get", "topic", "t"], "\"ottla configs describe\"?"),
            (&["configs", "delete", "topic", "t", "k"], "\"ottla configs unset\"?"),
            (&["topics", "ls"], "\"ottla topics list\"?"),
            (&["topics", "unset", "t", "k"], "\"ottla configs unset topic\"?"),
            (&["topcs"], "'topics'"),
            (&["sql", "from a, b", "--latest", "b"], "--latest=b"),
            (&["sql", "--latest", "a,b", "from a, b"], "--latest=a,b"),
            (&["sql", "--latest", "report.sql", "more"], "unexpected argument 'more'"),
        ] {
            assert!(message(words).contains(advice), "{}", message(words));
        }
    }
}
