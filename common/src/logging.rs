//! Sets up logging to standard error, as text or JSON. [`LogLevels`] decides what is logged and can
//! change while the process runs.
//!
//! The subscriber is global to the process, so only `main` calls [`start`]; libraries just use
//! `tracing`.

mod log_levels;

use std::io::IsTerminal;
use std::str::FromStr;

use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, fmt};

pub use log_levels::{LogLevels, ROOT};

/// The environment variable that overrides the configured filter: `info`,
/// `ottla_broker=debug,warn`.
pub const FILTER_VARIABLE: &str = "OTTLA_LOG";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// One readable line per event, in colours on a terminal.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

impl FromStr for LogFormat {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            _ => Err("expected text or json".to_owned()),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum TelemetryError {
    #[error("invalid log filter {filter:?}: {reason} (example: info,ottla_broker=debug)")]
    Filter { filter: String, reason: String },
    /// The process already has a global `tracing` subscriber.
    #[error("logging is already set up in this process")]
    AlreadyStarted,
}

/// Starts logging. [`FILTER_VARIABLE`], if set, overrides `filter`.
pub fn start(format: LogFormat, filter: &str) -> Result<(), TelemetryError> {
    let variable = std::env::var(FILTER_VARIABLE).ok().filter(|text| !text.is_empty());
    let levels = parse_filter(variable.as_deref().unwrap_or(filter))?;
    let lines = fmt::layer().with_writer(std::io::stderr);
    let lines = match format {
        LogFormat::Text => lines.with_ansi(std::io::stderr().is_terminal()).boxed(),
        LogFormat::Json => lines.json().flatten_event(true).boxed(),
    };
    let subscriber = tracing_subscriber::registry().with(levels).with(lines);
    subscriber.try_init().map_err(|_| TelemetryError::AlreadyStarted)
}

fn parse_filter(filter: &str) -> Result<LogLevels, TelemetryError> {
    filter.parse().map_err(|reason| TelemetryError::Filter { filter: filter.to_owned(), reason })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_filter_is_refused() {
        assert!(parse_filter("info,ottla_broker=debug").is_ok());
        let error = parse_filter("ottla=loud=er").unwrap_err();
        assert!(error.to_string().contains("ottla=loud=er"), "{error}");
        assert_eq!("json".parse(), Ok(LogFormat::Json));
        assert!("xml".parse::<LogFormat>().is_err());
    }
}
