//! Adds the examples in `examples.txt` to the help of the commands.
//!
//! An example is a comment and a line for a shell; blank lines separate examples. It belongs to the
//! command that it runs. A command with subcommands shows the first example of a few of them.

use clap::Command;

const EXAMPLES: &str = include_str!("examples.txt");

/// How many examples a command with subcommands shows.
const OVERVIEW_MAX: usize = 4;

struct Example {
    text: &'static str,
    /// The command line from the word after `ottla`.
    words: Vec<&'static str>,
}

fn all() -> Vec<Example> {
    let example = |text: &'static str| {
        let words = text.lines().last().unwrap_or_default().split_whitespace();
        Example { text, words: words.skip_while(|word| *word != "ottla").skip(1).collect() }
    };
    EXAMPLES.trim().split("\n\n").map(example).collect()
}

/// Adds examples to `root` and to all commands below it.
pub(crate) fn add(root: Command) -> Command {
    add_to(root, &all().iter().collect::<Vec<_>>(), 0)
}

/// `examples` are those of the command and of its subcommands, whose names are at `words[depth]`.
fn add_to(command: Command, examples: &[&Example], depth: usize) -> Command {
    let mut shown = examples.to_vec();
    if command.has_subcommands() {
        shown.dedup_by_key(|example| example.words.get(depth).copied());
        shown.truncate(OVERVIEW_MAX);
    }
    let indented = |example: &&Example| format!("  {}", example.text.replace('\n', "\n  "));
    let text = format!("Examples:\n{}", shown.iter().map(indented).collect::<Vec<_>>().join("\n"));
    let command = match command.get_after_long_help().map(|notes| format!("{notes}\n\n{text}")) {
        Some(long) => command.after_long_help(long),
        None => command,
    };
    command.after_help(text).mut_subcommands(|subcommand| {
        let mut own = examples.to_vec();
        own.retain(|example| example.words.get(depth).copied() == Some(subcommand.get_name()));
        add_to(subcommand, &own, depth + 1)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::definition;

    /// The arguments that a shell passes for these words. Examples use only single quotes.
    fn arguments(words: &[&str]) -> Vec<String> {
        let own = words.iter().take_while(|word| !["|", ">", "<"].contains(word));
        let (mut arguments, mut is_quoted) = (vec!["ottla".to_owned()], false);
        for word in own {
            let bare = word.replace('\'', "");
            match arguments.last_mut() {
                Some(last) if is_quoted => *last += &format!(" {bare}"),
                _ => arguments.push(bare),
            }
            is_quoted ^= word.matches('\'').count() % 2 == 1;
        }
        arguments
    }

    #[test]
    fn every_example_parses_and_fits_into_the_help() {
        for Example { text, words } in all() {
            assert!(text.starts_with("# ") && text.lines().count() == 2, "{text}");
            assert!(text.lines().all(|line| line.len() <= 98), "the help would wrap {text}");
            if let Err(error) = definition().try_get_matches_from(arguments(&words)) {
                panic!("{text}\n{error}");
            }
        }
    }

    #[test]
    fn every_command_has_an_example() {
        let mut waiting = vec![("ottla".to_owned(), definition())];
        while let Some((name, command)) = waiting.pop() {
            let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            assert!(help.contains(&name), "add an example of {name} to examples.txt");
            let named = |below: &Command| (format!("{name} {}", below.get_name()), below.clone());
            waiting.extend(command.get_subcommands().map(named));
        }
    }
}
