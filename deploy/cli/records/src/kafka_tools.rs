//! Kafka's tools that handle records, and what all of Kafka's tools share.

pub mod client_options;
mod console_consumer;
mod console_producer;
mod console_share_consumer;
mod dump_log;
mod not_offered;
mod perf;
mod spellings;

use std::ffi::OsString;

use clap::Parser;
use clap::error::{ContextKind, ContextValue};
use regex::Regex;

use crate::context::block_on;
use crate::output::misuse;

/// Runs a tool that handles records. `None` if `tool` is another one.
pub fn run_record_tool(tool: &str, arguments: &[OsString]) -> Option<anyhow::Result<()>> {
    let line = arguments.to_vec();
    Some(match tool {
        "kafka-console-consumer" => {
            block_on(with(line, async |flags| console_consumer::run(&flags).await))
        }
        "kafka-console-producer" => {
            block_on(with(line, async |flags| console_producer::run(&flags).await))
        }
        "kafka-console-share-consumer" => {
            block_on(with(line, async |flags| console_share_consumer::run(&flags).await))
        }
        "kafka-consumer-perf-test" => {
            block_on(with(line, async |flags| perf::consumer::run(&flags).await))
        }
        "kafka-producer-perf-test" => {
            block_on(with(line, async |flags| perf::producer::run(&flags).await))
        }
        "kafka-dump-log" => {
            parse(line).and_then(|flags| flags.map_or(Ok(()), |flags| dump_log::run(&flags)))
        }
        _ => return None,
    })
}

/// An error that was printed already, in the tool's own format.
#[derive(Debug, thiserror::Error)]
#[error("already shown")]
pub struct AlreadyPrinted;

/// Parses a tool's flags. Returns `None` after printing the help.
pub fn parse<T: Parser>(arguments: Vec<OsString>) -> anyhow::Result<Option<T>> {
    match T::try_parse_from(spellings::respell(T::command(), arguments)) {
        Ok(parsed) => Ok(Some(parsed)),
        // Clap reports `--help` and `--version` as errors too, but for standard output.
        Err(error) if error.use_stderr() => {
            let unknown =
                error.get(ContextKind::InvalidArg).or(error.get(ContextKind::InvalidSubcommand));
            if let Some(ContextValue::String(word)) = unknown
                && let Some(refusal) = not_offered::refusal(T::command().get_name(), word)
            {
                return Err(misuse(refusal));
            }
            error.print()?;
            Err(AlreadyPrinted.into())
        }
        Err(help) => {
            help.print()?;
            Ok(None)
        }
    }
}

/// Runs `tool` with the parsed flags, unless they ask for the help or the version.
pub async fn with<T: Parser>(
    arguments: Vec<OsString>,
    tool: impl AsyncFnOnce(T) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    match parse(arguments)? {
        Some(flags) => tool(flags).await,
        None => Ok(()),
    }
}

/// Regular expressions for topics, separated by commas.
pub struct TopicPattern(Regex);

impl TopicPattern {
    pub fn new(text: &str) -> anyhow::Result<Self> {
        let text = text.trim().replace(',', "|").replace(['"', '\'', ' '], "");
        let pattern = Regex::new(&format!("^(?:{text})$"));
        pattern
            .map(Self)
            .map_err(|error| misuse(format!("{text:?} is not a regular expression: {error}")))
    }

    pub fn matches(&self, topic: &str) -> bool {
        self.0.is_match(topic)
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn no_tool_has_two_flags_of_one_name() {
        for command in [
            console_consumer::ConsoleConsumer::command(),
            console_producer::ConsoleProducer::command(),
            console_share_consumer::ConsoleShareConsumer::command(),
            dump_log::DumpLog::command(),
            perf::consumer::ConsumerPerf::command(),
            perf::producer::ProducerPerf::command(),
        ] {
            command.debug_assert();
        }
    }

    #[test]
    fn flags_that_are_not_offered_name_the_one_that_is() {
        for flag in ["--broker-list", "--zookeeper", "--bootstrap-controller"] {
            let line = ["kafka-console-consumer", flag, "localhost:2181"].map(OsString::from);
            let error =
                parse::<console_consumer::ConsoleConsumer>(line.into()).unwrap_err().to_string();
            assert!(error.starts_with(flag) && error.contains("--bootstrap-server"), "{error}");
        }
    }
}
