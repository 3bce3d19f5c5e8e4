//! Prints tables, JSON, questions and errors, and chooses exit codes.
//!
//! Results go to standard output, everything else to standard error. A closed pipe
//! (`ottla consume … | head`) ends the command without an error.

mod color;
mod table;

use std::fmt::Display;
use std::io::{self, BufRead, IsTerminal, Write};
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_common::kafka_client::ClientError;
pub use ottla_common::text::printable;
use ottla_common::types::BrokerId;
use ottla_operations::OperationError;
use ottla_protocol::error_code::ErrorCode;
use serde::Serialize;

pub use color::{Color, paint};

/// Counts results, so that a command that prints is not taken for one that waits.
static PRINTS: AtomicU64 = AtomicU64::new(0);

/// Changes whenever [`Output`] prints.
pub(crate) fn prints() -> u64 {
    PRINTS.load(Ordering::Relaxed)
}

fn stdout() -> io::StdoutLock<'static> {
    PRINTS.fetch_add(1, Ordering::Relaxed);
    io::stdout().lock()
}

/// The command line is wrong. Its exit code differs from that of a failure.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Misuse(pub String);

/// A signal ended the command early.
#[derive(Debug, thiserror::Error)]
#[error("interrupted")]
pub struct Interrupted;

/// The error of a wrong command line.
pub fn misuse(message: impl Into<String>) -> anyhow::Error {
    Misuse(message.into()).into()
}

/// Fails if a flag was given that would have no effect.
pub fn refuse(flag: &str, is_given: bool, advice: &str) -> anyhow::Result<()> {
    if is_given { Err(misuse(format!("{flag} has no effect here: {advice}"))) } else { Ok(()) }
}

/// Warns if a flag was given that has no effect, where scripts must keep working with it.
pub fn warn_of(flag: &str, is_given: bool, advice: &str) {
    if is_given {
        eprintln!("Warning: {flag} has no effect here: {advice}");
    }
}

/// Asks for confirmation of something that cannot be undone.
///
/// # Errors
/// If the answer is not `yes`, or if nobody can be asked.
pub fn confirm(question: &str) -> anyhow::Result<()> {
    if !io::stdin().is_terminal() {
        return Err(misuse("cannot ask for confirmation without a terminal; confirm with --yes"));
    }
    eprint!("{question} [yes/no] ");
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer)?;
    anyhow::ensure!(answer.trim() == "yes", "nothing was changed");
    Ok(())
}

/// How results are printed.
#[derive(Clone, Copy, Debug)]
pub struct Output {
    /// As JSON, one value per line.
    pub json: bool,
}

impl Output {
    /// Prints a value as one line of JSON.
    pub fn value(self, value: &impl Serialize) -> anyhow::Result<()> {
        let mut line = serde_json::to_vec(value)?;
        line.push(b'\n');
        stdout().write_all(&line)?;
        Ok(())
    }

    pub fn line(self, line: impl Display) -> anyhow::Result<()> {
        writeln!(stdout(), "{line}")?;
        Ok(())
    }

    /// Prints a table, which on a terminal fits its width; as JSON, an object for each row, with
    /// the headings as keys.
    pub fn rows<const N: usize>(
        self,
        head: [&str; N],
        rows: impl IntoIterator<Item = [serde_json::Value; N]>,
    ) -> anyhow::Result<()> {
        self.table(&head, &mut rows.into_iter().map(Vec::from))
    }

    fn table(
        self,
        head: &[&str],
        rows: &mut dyn Iterator<Item = Vec<serde_json::Value>>,
    ) -> anyhow::Result<()> {
        if self.json {
            for row in rows {
                let names = head.iter().map(|name| name.replace(' ', "_").to_lowercase());
                let object: serde_json::Map<_, _> = names.zip(row).collect();
                self.value(&object)?;
            }
            return Ok(());
        }
        let rows = rows.map(|row| row.iter().map(cell_text).collect());
        let mut stdout = stdout();
        for line in table::lines(head, rows.collect(), table::terminal_width()) {
            writeln!(stdout, "{line}")?;
        }
        Ok(())
    }

    /// Reports a change: in a sentence, or as the object `result` with `"changed": true`.
    pub fn done(self, result: serde_json::Value, message: impl Display) -> anyhow::Result<()> {
        self.outcome(Some(true), result, message)
    }

    /// Like [`Self::done`], for a command that had nothing to change.
    pub fn unchanged(self, result: serde_json::Value, message: impl Display) -> anyhow::Result<()> {
        self.outcome(Some(false), result, message)
    }

    /// Either of the two. `None` if the state before the command is unknown.
    pub fn outcome(
        self,
        is_changed: Option<bool>,
        mut result: serde_json::Value,
        message: impl Display,
    ) -> anyhow::Result<()> {
        if !self.json {
            return self.line(message);
        }
        result["changed"] = is_changed.into();
        self.value(&result)
    }

    /// Says that nothing was changed, where the result is a list. With --json, it goes to standard
    /// error, so that every line of the output is an item.
    pub fn notice(self, message: impl Display) -> anyhow::Result<()> {
        if !self.json {
            return self.line(message);
        }
        eprintln!("{message}");
        Ok(())
    }

    /// Prints progress, a summary or advice, which --json leaves out.
    pub fn remark(self, message: impl Display) -> anyhow::Result<()> {
        if self.json { Ok(()) } else { self.line(message) }
    }
}

fn cell_text(value: &serde_json::Value) -> String {
    match value {
        serde_json::Value::Null => "-".to_owned(),
        serde_json::Value::String(text) => printable(text).into_owned(),
        serde_json::Value::Array(items) => {
            let items: Vec<String> = items.iter().map(cell_text).collect();
            if items.is_empty() { "-".to_owned() } else { items.join(",") }
        }
        other => other.to_string(),
    }
}

/// The failed request behind an error, if there is one.
pub fn client_error(error: &anyhow::Error) -> Option<&ClientError> {
    client_errors(error).next()
}

fn client_errors(error: &anyhow::Error) -> impl Iterator<Item = &ClientError> {
    error.chain().filter_map(|cause| match cause.downcast_ref::<OperationError>() {
        Some(operation) => operation.client_error(),
        None => cause.downcast_ref(),
    })
}

/// The next step after a refusal for reasons of security.
fn advice(error: &anyhow::Error) -> Option<&'static str> {
    Some(match client_errors(error).find_map(ClientError::code)? {
        ErrorCode::TopicAuthorizationFailed
        | ErrorCode::GroupAuthorizationFailed
        | ErrorCode::ClusterAuthorizationFailed
        | ErrorCode::TransactionalIdAuthorizationFailed
        | ErrorCode::DelegationTokenAuthorizationFailed => {
            "this user lacks a permission; an administrator grants it with \"ottla acls add\""
        }
        ErrorCode::SecurityDisabled => "ACLs need authorizer.class.name in the brokers' config",
        ErrorCode::DelegationTokenAuthDisabled => {
            "tokens need delegation.token.secret.key in the brokers' config"
        }
        ErrorCode::DelegationTokenRequestNotAllowed => {
            "authenticate with a password or a certificate, not with a token"
        }
        _ => return None,
    })
}

/// Prints the error and returns the exit code: 0 success, 1 failure, 2 wrong usage, 130
/// interrupted.
pub fn exit_code(program: &str, result: anyhow::Result<()>) -> ExitCode {
    let Err(error) = result else { return ExitCode::SUCCESS };
    if is_closed_pipe(&error) {
        return ExitCode::SUCCESS;
    }
    if error.downcast_ref::<Interrupted>().is_some() {
        return ExitCode::from(130);
    }
    let line = ottla_common::text::with_causes(&*error);
    let program = color::paint_error(program);
    match advice(&error) {
        Some(advice) => eprintln!("{program}: {line} ({advice})"),
        None => eprintln!("{program}: {line}"),
    }
    if error.downcast_ref::<Misuse>().is_some() { ExitCode::from(2) } else { ExitCode::FAILURE }
}

fn is_closed_pipe(error: &anyhow::Error) -> bool {
    error.chain().any(|cause| {
        let io = cause.downcast_ref::<io::Error>();
        io.is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
    })
}

/// Broker IDs, separated by commas.
pub fn id_list(brokers: &[BrokerId]) -> String {
    brokers.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_within_an_operation_gets_its_advice() {
        let code = ErrorCode::ClusterAuthorizationFailed;
        let refused = ClientError::Refused { subject: "config".to_owned(), code, message: None };
        let error = anyhow::Error::new(OperationError::Client(refused));
        assert!(advice(&error).is_some_and(|advice| advice.contains("ottla acls add")));
    }

    #[test]
    fn exit_codes_tell_a_failure_from_a_mistake() {
        let code = |result| format!("{:?}", exit_code("test", result));
        assert_eq!(code(Ok(())), format!("{:?}", ExitCode::SUCCESS));
        assert_eq!(code(Err(anyhow::anyhow!("x"))), format!("{:?}", ExitCode::FAILURE));
        let mistake = misuse("no such thing").context("read flags");
        assert_eq!(code(Err(mistake)), format!("{:?}", ExitCode::from(2)));
        let closed = io::Error::from(io::ErrorKind::BrokenPipe);
        let closed = anyhow::Error::new(closed).context("write");
        assert_eq!(code(Err(closed)), format!("{:?}", ExitCode::SUCCESS));
    }
}
