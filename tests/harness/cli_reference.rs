//! Generates `docs/reference/cli.md` from the output of `--help`. `cargo dev docs` writes the
//! page, and a cluster test checks that it is current.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};

const HEAD: &str = "\
# Command line

The output of `--help` for every command. `cargo dev docs` generates this page.

`--bootstrap-server` and `--coordinators`, or the variables `OTTLA_BOOTSTRAP_SERVER` and
`OTTLA_COORDINATORS`, set the addresses. With `--json`, commands print [one JSON object per
line](units.md#json). The exit code is 0 for success, 1 for a failure and 2 for invalid arguments.
";

/// The heading of the options of all commands. The page lists them once, for `ottla` itself.
const GLOBAL_OPTIONS: &str = "\nGlobal options:";

/// The page for this `ottla` program.
pub fn page(ottla: &Path) -> anyhow::Result<String> {
    let mut sections = String::new();
    describe(ottla, &[], &mut sections)?;
    Ok(format!("{HEAD}{}\n{sections}", index(&sections)))
}

/// A list with one line for each command, which links to it and to its subcommands.
fn index(sections: &str) -> String {
    let mut list = String::new();
    for name in sections.lines().filter_map(|line| line.strip_prefix("## ottla ")) {
        let anchor = name.replace(' ', "-");
        list += &match name.split_once(' ') {
            None => format!("\n- **[{name}](#ottla-{anchor})**"),
            Some((_, subcommand)) => format!(" · [{subcommand}](#ottla-{anchor})"),
        };
    }
    list
}

fn describe(ottla: &Path, words: &[String], page: &mut String) -> anyhow::Result<()> {
    let help = Command::new(ottla).args(words).arg("--help").output().context("run ottla")?;
    ensure!(help.status.success(), "{words:?} has no --help");
    let help = String::from_utf8(help.stdout)?;
    let name = std::iter::once("ottla").chain(words.iter().map(String::as_str));
    let name = name.collect::<Vec<_>>().join(" ");
    let shown = if words.is_empty() { help.clone() } else { without_global_options(&help) };
    *page += &format!("\n## {name}\n\n```text\n{}\n```\n", shown.trim());
    for command in subcommands(&help) {
        describe(ottla, &[words, &[command]].concat(), page)?;
    }
    Ok(())
}

fn without_global_options(help: &str) -> String {
    let Some((own, rest)) = help.split_once(GLOBAL_OPTIONS) else { return help.to_owned() };
    // The options are indented; the notes and examples after them are not.
    let after = rest.lines().skip_while(|line| line.is_empty() || line.starts_with(' '));
    format!("{own}\n{}", after.collect::<Vec<_>>().join("\n"))
}

/// The names of the subcommands in a help text.
fn subcommands(help: &str) -> Vec<String> {
    let section = help.lines().skip_while(|line| *line != "Commands:").skip(1);
    let section = section.take_while(|line| line.is_empty() || line.starts_with(' '));
    // Headings are in upper case.
    let is_name = |line: &&str| {
        line.strip_prefix("  ").is_some_and(|rest| rest.starts_with(char::is_lowercase))
    };
    let names = section.filter(is_name).filter_map(|line| line.split_whitespace().next());
    names.map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn examples_outlast_the_global_options() {
        let help = "Options:\n  -a\n\nGlobal options:\n  -b\n\n  -c\n\nExamples:\n  ottla top\n";
        assert_eq!(without_global_options(help), "Options:\n  -a\n\nExamples:\n  ottla top");
    }

    #[test]
    fn the_index_has_a_line_for_each_command() {
        let sections = "## ottla\n## ottla acls\n## ottla acls add\n## ottla top\n";
        let expected = "\n- **[acls](#ottla-acls)** · [add](#ottla-acls-add)\
                        \n- **[top](#ottla-top)**";
        assert_eq!(index(sections), expected);
    }

    #[test]
    fn the_commands_of_a_help_text_are_found() {
        let help = "Manage topics\n\nCommands:\n\n  CHANGE\n  create    Create topics\n\n  \
                    describe  Describe topics, or\n            all of them\n\nOptions:\n  \
                    -h, --help  Print help";
        assert_eq!(subcommands(help), ["create", "describe"]);
    }
}
