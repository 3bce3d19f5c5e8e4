//! Rewrites the spellings that Kafka's tools accept into those that clap knows: long options with
//! one dash, and the names that options had until Kafka 3.

use std::ffi::OsString;

use clap::{Arg, Command};

/// A tool, the former or short name of one of its options, and the present one.
const RENAMED: [(&str, &str, &str); 8] = [
    ("kafka-cluster", "b", "bootstrap-server"),
    ("kafka-cluster", "c", "command-config"),
    ("kafka-cluster", "config", "command-config"),
    ("kafka-console-consumer", "whitelist", "include"),
    ("kafka-console-producer", "broker-list", "bootstrap-server"),
    ("kafka-consumer-perf-test", "broker-list", "bootstrap-server"),
    ("kafka-get-offsets", "broker-list", "bootstrap-server"),
    ("kafka-transactions", "v", "version"),
];

/// `arguments` begins with the program's name. The value of an option stays as it is.
pub(super) fn respell(mut tool: Command, mut arguments: Vec<OsString>) -> Vec<OsString> {
    tool.build();
    let mut is_value = false;
    for argument in arguments.iter_mut().skip(1).take_while(|argument| *argument != "--") {
        let follows_option = std::mem::take(&mut is_value);
        let word = argument.to_str().filter(|_| !follows_option);
        let Some(word) = word.and_then(|word| word.strip_prefix('-')) else { continue };
        let word = word.strip_prefix('-').unwrap_or(word);
        let (name, rest) = word.split_at(word.find('=').unwrap_or(word.len()));
        let renamed = RENAMED.iter().find(|(of, old, _)| *of == tool.get_name() && *old == name);
        let name = renamed.map_or(name, |(.., new)| new);
        let Some(option) = find(&tool, name) else { continue };
        is_value = rest.is_empty() && option.get_num_args().is_some_and(|it| it.min_values() > 0);
        *argument = format!("--{name}{rest}").into();
    }
    arguments
}

fn find<'a>(tool: &'a Command, name: &str) -> Option<&'a Arg> {
    let own = tool.get_arguments().find(|option| {
        option.get_long() == Some(name)
            || option.get_all_aliases().is_some_and(|aliases| aliases.contains(&name))
    });
    own.or_else(|| tool.get_subcommands().find_map(|command| find(command, name)))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::super::console_producer::ConsoleProducer;
    use super::*;

    #[test]
    fn options_are_respelt_and_values_kept() {
        for (given, expected) in [
            ("-topic a -bootstrap-server=b:1", "--topic a --bootstrap-server=b:1"),
            ("--broker-list b:1 -producer.config f", "--bootstrap-server b:1 --producer.config f"),
            (
                "--topic -topic -request-required-acks -1",
                "--topic -topic --request-required-acks -1",
            ),
            ("-compression-codec -help", "--compression-codec --help"),
            ("-unknown -h - -- -topic", "-unknown -h - -- -topic"),
        ] {
            let line = |text: &str| -> Vec<OsString> {
                ["tool"].into_iter().chain(text.split(' ')).map(OsString::from).collect()
            };
            assert_eq!(respell(ConsoleProducer::command(), line(given)), line(expected));
        }
    }
}
