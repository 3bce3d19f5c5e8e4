//! `ottla profiles`: lists, writes, chooses and deletes the files of [`Profiles`].

use std::fs::{OpenOptions, Permissions};
use std::io::Write;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;

use anyhow::Context as _;
use clap::Subcommand;
use ottla_cli_records::profiles::{DEFAULT, Profiles, in_environment};
use ottla_cli_records::properties::{Properties, entries, is_verbatim, with_absolute_paths};
use ottla_common::oidc::TokenFile;
use ottla_common::text::lines;
use serde_json::{Value, json};

use crate::context::{GlobalArguments, checked_addresses};
use crate::files;
use crate::key_values::pairs;
use crate::output::{Output, misuse, refuse};

const BOOTSTRAP: &str = "bootstrap.servers";
const COORDINATORS: &str = "coordinator.connect";

#[derive(Debug, Subcommand)]
pub(crate) enum ProfilesCommand {
    /// List the profiles and their files.
    List,
    /// Create or change a profile. It also takes the addresses of --bootstrap-server and
    /// --coordinators; --command-config replaces it with a copy of that file.
    Set {
        /// The profile.
        #[arg(value_name = "PROFILE")]
        name: String,
        /// Client properties. An empty value removes one.
        #[arg(value_name = "KEY=VALUE")]
        properties: Vec<String>,
    },
    /// Choose the profile for commands that name none; "default" returns to the usual addresses.
    Use {
        /// The profile.
        #[arg(value_name = "PROFILE")]
        name: String,
    },
    /// Delete a profile.
    Delete {
        /// The profile.
        #[arg(value_name = "PROFILE")]
        name: String,
    },
}

pub(crate) fn run(global: &GlobalArguments, command: ProfilesCommand) -> anyhow::Result<()> {
    refuse("--profile", global.profile.is_some(), "name the profile after the command")?;
    let profiles = Profiles::of_user()?;
    let is_set = matches!(command, ProfilesCommand::Set { .. });
    let output = if is_set { global.output() } else { global.local_output() };
    match command {
        ProfilesCommand::List => list(output, &profiles),
        ProfilesCommand::Set { name, properties } => {
            let file = profiles.file(&name)?;
            let text = changed_text(global, &file, &properties)?;
            let before = files::text(&file).and_then(|text| entries(&file, &text));
            let is_same = before.is_ok_and(|before| entries(&file, &text).ok() == Some(before));
            write(&file, &text)?;
            if let Ok(written) = Properties::new(Some(&file), []) {
                written.warn_of_unused(&[]);
                written.warn_of_unused_for_connect();
            }
            let message = match is_same {
                true => format!("Nothing was changed: profile {name} has these properties already"),
                false => format!("Wrote profile {name} to {}", file.display()),
            };
            let result = json!({ "profile": name, "file": file.display().to_string() });
            output.outcome(Some(!is_same), result, message)
        }
        ProfilesCommand::Use { name } => {
            if name != DEFAULT {
                profiles.existing(&name)?;
            }
            let is_same = profiles.current().is_ok_and(|current| current == name);
            write(&profiles.choice_file(), &format!("{name}\n"))?;
            for variable in [
                "OTTLA_PROFILE",
                "OTTLA_COMMAND_CONFIG",
                "OTTLA_BOOTSTRAP_SERVER",
                "OTTLA_COORDINATORS",
                "OTTLA_CONNECT_URL",
            ] {
                if std::env::var_os(variable).is_some() {
                    eprintln!("Warning: {variable} is set, and comes before this choice");
                }
            }
            let already = if is_same { " already" } else { "" };
            let message = format_args!("Using profile {name}{already}");
            output.outcome(Some(!is_same), json!({ "profile": name }), message)
        }
        ProfilesCommand::Delete { name } => {
            let file = profiles.existing(&name)?;
            if name != DEFAULT && profiles.current()? == name {
                return Err(misuse(format!(
                    "profile {name} is in use; choose another with \"ottla profiles use\" first"
                )));
            }
            TokenFile::new(profiles.token_file(&file)).remove()?;
            let removed = std::fs::remove_file(&file);
            removed.with_context(|| format!("cannot delete {}", file.display()))?;
            output.done(json!({ "profile": name }), format_args!("Deleted profile {name}"))
        }
    }
}

fn list(output: Output, profiles: &Profiles) -> anyhow::Result<()> {
    let current = in_environment().map_or_else(|| profiles.current(), Ok)?;
    let mut rows: Vec<[Value; 4]> = Vec::new();
    for name in profiles.names() {
        let file = profiles.existing(&name).ok();
        let properties = Properties::new(file.as_deref(), []).unwrap_or_else(|error| {
            eprintln!("Warning: {error}");
            Properties::default()
        });
        let is_current = name == current;
        rows.push([
            name.into(),
            if output.json { is_current.into() } else { is_current.then_some("*").into() },
            properties.get(BOOTSTRAP).or_else(|| properties.get(COORDINATORS)).into(),
            file.map(|file| file.display().to_string()).into(),
        ]);
    }
    output.rows(["profile", "current", "servers", "file"], rows)
}

fn changed_text(global: &GlobalArguments, file: &Path, texts: &[String]) -> anyhow::Result<String> {
    let mut changes = pairs("properties", texts)?;
    let flags = [(BOOTSTRAP, &global.bootstrap_server), (COORDINATORS, &global.coordinators)];
    for (key, list) in flags {
        changes.extend(list.clone().map(|list| (key.to_owned(), list)));
    }
    let mut text = match &global.command_config {
        Some(source) => files::text(source)?,
        None if changes.is_empty() => {
            return Err(misuse("expected --bootstrap-server, --command-config or KEY=VALUE"));
        }
        None if file.exists() => files::text(file)?,
        None => String::new(),
    };
    // A profile is used from any folder.
    if let Some(source) = &global.command_config {
        for (key, value) in entries(source, &text)? {
            if let Some(value) = with_absolute_paths(&key, &value, Some(source)) {
                text = with_property(&text, &key, &value)?;
            }
        }
    }
    for (key, value) in &changes {
        if [BOOTSTRAP, COORDINATORS].contains(&key.as_str()) && !value.is_empty() {
            checked_addresses(value, 9092, key)?;
        }
        let absolute = with_absolute_paths(key, value, None);
        text = with_property(&text, key, absolute.as_ref().unwrap_or(value))?;
    }
    Ok(text)
}

/// Replaces the entries of a key, and keeps all other lines.
fn with_property(text: &str, key: &str, value: &str) -> anyhow::Result<String> {
    let ends_key = |c: char| c == '=' || c == ':' || c.is_whitespace();
    if key.is_empty()
        || key.contains(ends_key)
        || (is_verbatim(key) && value.contains(['\r', '\n']))
    {
        return Err(misuse("a property needs the form KEY=VALUE, on one line"));
    }
    let (mut kept, mut is_continued, mut is_dropped) = (String::new(), false, false);
    for line in lines(text) {
        let own_key = line.trim_start().split(ends_key).next().unwrap_or_default();
        let has_escapes =
            is_continued || !(is_verbatim(own_key) || own_key.starts_with(['#', '!']));
        is_dropped = if is_continued { is_dropped } else { own_key == key };
        is_continued =
            has_escapes && line.chars().rev().take_while(|c| *c == '\\').count() % 2 == 1;
        if !is_dropped {
            kept += &format!("{line}\n");
        }
    }
    let escaped = value.replace('\\', "\\\\").replace('\n', "\\n").replace('\r', "\\r");
    match value {
        "" => Ok(kept),
        _ => Ok(format!("{kept}{key}={}\n", if is_verbatim(key) { value } else { &escaped })),
    }
}

/// Only the owner may read the file, since it may hold a password.
fn write(file: &Path, text: &str) -> anyhow::Result<()> {
    let written = || {
        std::fs::create_dir_all(file.parent().unwrap_or(file))?;
        let mut options = OpenOptions::new();
        let mut opened = options.write(true).create(true).truncate(true).mode(0o600).open(file)?;
        opened.set_permissions(Permissions::from_mode(0o600))?;
        opened.write_all(text.as_bytes())
    };
    written().with_context(|| format!("cannot write {}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_property_replaces_all_lines_of_its_key() {
        let text = "# prod\\\na = 1 \\\n  b=2\nb=3\n";
        assert_eq!(with_property(text, "a", "x\\y").unwrap(), "# prod\\\nb=3\na=x\\\\y\n");
        assert_eq!(with_property(text, "b", "").unwrap(), "# prod\\\na = 1 \\\n  b=2\n");
        assert_eq!(with_property("", "sasl.password", "x\\y").unwrap(), "sasl.password=x\\y\n");
        assert!(with_property("", "a b", "1").is_err());
    }
}
