//! Sets up logging to standard error, as text or JSON. [`LogLevels`] decides what is logged and can
//! change while the process runs.
//!
//! The subscriber is global to the process, so only `main` calls [`start`]; libraries just use
//! `tracing`. They need not escape what clients have sent: the formats do that.

mod aliases;
mod escaping;
mod log_levels;

use std::io::IsTerminal;
use std::str::FromStr;

use tracing::Subscriber;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, fmt};

pub use aliases::aliases_of;
use escaping::{EscapedFields, EscapedJson};
pub use log_levels::{LogLevels, ROOT, module_of};

/// The environment variable that overrides the configured filter: `info`,
/// `ottla_broker=debug,warn`.
pub(crate) const FILTER_VARIABLE: &str = "OTTLA_LOG";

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
    let lines = lines(format, std::io::stderr, std::io::stderr().is_terminal());
    let subscriber = tracing_subscriber::registry().with(levels).with(lines);
    subscriber.try_init().map_err(|_| TelemetryError::AlreadyStarted)
}

fn lines<S, W>(format: LogFormat, output: W, has_colours: bool) -> Box<dyn Layer<S> + Send + Sync>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    match format {
        LogFormat::Text => fmt::layer()
            .with_ansi(has_colours)
            .fmt_fields(EscapedFields)
            .with_writer(output)
            .boxed(),
        LogFormat::Json => {
            fmt::layer().json().flatten_event(true).with_writer(EscapedJson(output)).boxed()
        }
    }
}

fn parse_filter(filter: &str) -> Result<LogLevels, TelemetryError> {
    filter.parse().map_err(|reason| TelemetryError::Filter { filter: filter.to_owned(), reason })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::text::is_unprintable;

    #[test]
    fn a_clients_text_cannot_forge_a_line_or_command_the_terminal() {
        let id = "a\nERROR forged\r\u{1b}[2J\u{9b}\u{7f}\u{2028}\u{202e}\u{e9}";
        for format in [LogFormat::Text, LogFormat::Json] {
            let file = tempfile::NamedTempFile::new().unwrap();
            let lines = lines(format, Arc::new(file.reopen().unwrap()), false);
            tracing::subscriber::with_default(tracing_subscriber::registry().with(lines), || {
                let _span = tracing::error_span!("request", client = %id).entered();
                let error = std::io::Error::other(id);
                let error = &error as &dyn std::error::Error;
                tracing::error!(%id, text = id, error, "of {id}");
            });
            let log = std::fs::read_to_string(file.path()).unwrap();
            let line = log.strip_suffix('\n').unwrap();
            assert!(!line.contains(is_unprintable) && line.contains('\u{e9}'), "{line:?}");
            assert!(line.contains("of a\\nERROR forged"), "{line:?}");
            if format == LogFormat::Json {
                assert_eq!(serde_json::from_str::<serde_json::Value>(line).unwrap()["id"], id);
            }
        }
    }

    #[test]
    fn an_invalid_filter_is_refused() {
        assert!(parse_filter("info,ottla_broker=debug").is_ok());
        let error = parse_filter("ottla=loud=er").unwrap_err();
        assert!(error.to_string().contains("ottla=loud=er"), "{error}");
        assert_eq!("json".parse(), Ok(LogFormat::Json));
        assert!("xml".parse::<LogFormat>().is_err());
    }
}
