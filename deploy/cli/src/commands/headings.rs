//! Groups the commands in `ottla --help` under headings, which clap cannot do by itself.
//!
//! The list stays one indented section `Commands:`, in which only commands begin in lower case, so
//! that scripts which read the help still find all of them.

use std::fmt::Write as _;

use clap::Command;

const GROUPS: [(&str, &[&str]); 7] = [
    ("RUN SERVERS", &["dev", "broker", "coordinator", "console"]),
    ("READ AND WRITE RECORDS", &["produce", "consume", "search", "sql"]),
    (
        "ADMINISTER",
        &[
            "topics",
            "groups",
            "configs",
            "cluster",
            "schemas",
            "connectors",
            "quotas",
            "transactions",
            "apply",
            "export",
        ],
    ),
    ("SECURE", &["secure", "users", "acls", "roles", "tokens", "login", "logout"]),
    ("DIAGNOSE", &["why", "lag", "top", "bench", "log"]),
    ("MIGRATE AND RECOVER", &["adopt", "mirror", "bucket"]),
    (
        "SET UP THE COMMAND LINE",
        &["profiles", "completions", "man", "kafka-links", "help", "version"],
    ),
];

/// Of the longest name.
const NAME_WIDTH: usize = 12;

/// Replaces the list of commands in the help of `root`.
pub(super) fn add(root: Command) -> Command {
    let styles = root.get_styles();
    let (header, literal) = (*styles.get_header(), *styles.get_literal());
    let mut list = String::new();
    for (heading, names) in GROUPS {
        // A string takes every write.
        let _ = writeln!(list, "\n  {header}{heading}{header:#}");
        for name in names {
            let about = root.find_subcommand(name).and_then(Command::get_about);
            let about = about.map(ToString::to_string).unwrap_or_default();
            let _ = writeln!(list, "  {literal}{name:NAME_WIDTH$}{literal:#}  {about}");
        }
    }
    root.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n\
         {header}Commands:{header:#}\n{list}\n\
         {header}Options:{header:#}\n{{options}}{{after-help}}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::definition;

    #[test]
    fn every_command_stands_under_one_heading() {
        let root = definition();
        let mut commands: Vec<&str> = root.get_subcommands().map(Command::get_name).collect();
        let mut listed = GROUPS.map(|(_, names)| names).concat();
        commands.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, commands);
        assert_eq!(listed.iter().map(|name| name.len()).max(), Some(NAME_WIDTH));
        let help = definition().render_help().to_string();
        assert!(help.contains("  DIAGNOSE\n  why           Diagnose a lagging group"), "{help}");
        assert!(help.lines().all(|line| line.chars().count() <= 100), "{help}");
    }

    #[test]
    fn a_singular_names_the_same_command() {
        for singular in crate::commands::SINGULARS {
            let found = definition().find_subcommand(singular).map(|it| it.get_name().to_owned());
            assert_eq!(found, Some(format!("{singular}s")));
        }
    }
}
