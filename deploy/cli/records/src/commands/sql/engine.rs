//! Runs the program `duckdb` on a private folder, which holds the spools and a database of views.

use std::fs::{DirBuilder, File};
use std::io::{self, BufReader, ErrorKind, IsTerminal};
use std::os::fd::AsFd;
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, bail, ensure};
use ottla_common::text::read_text;
use ottla_operations::sql::Statements;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::AsyncBufReadExt;
use tokio::process::{ChildStderr, Command};

use super::cleaning::Cleaning;
use super::input::{self, Input};
use crate::output::printable;
use crate::threads::on_thread;

const PROGRAM: &str = "duckdb";

/// Otherwise a statement can make DuckDB download and load code.
const SETTINGS: &str = "SET autoinstall_known_extensions = false";

/// DuckDB's shell prints the warnings of its log among the results.
const BATCH_SETTINGS: &str = "SET enable_logging = false";

/// The bar is drawn on standard output too.
const NO_PROGRESS: &str = "SET enable_progress_bar = false";

/// Of files that `.read` each other.
const READ_DEPTH_MAX: usize = 8;

const BUFFER_BYTES: usize = 64 << 10;

/// A statement has named a table that is neither a topic nor its own.
#[derive(Debug, thiserror::Error)]
#[error("there is no table {0}")]
pub(super) struct UnknownTable(pub String);

/// Where DuckDB's standard output goes.
pub(super) struct Sink {
    pub cleaning: Cleaning,
    pub file: File,
    pub name: String,
}

/// Dropping it removes the folder.
pub(super) struct Engine {
    folder: PathBuf,
}

impl Engine {
    /// Fails if there is no `duckdb`, before any record is read.
    pub(super) async fn new() -> anyhow::Result<Self> {
        match Command::new(PROGRAM).arg("-version").stdin(Stdio::null()).output().await {
            Err(error) if error.kind() == ErrorKind::NotFound => bail!(
                "SQL needs the {PROGRAM} binary, which is not on the PATH; install it with \"pipx \
                 install duckdb-cli\" or \"brew install duckdb\""
            ),
            ran => drop(ran.with_context(|| format!("cannot run {PROGRAM}"))?),
        }
        let name = format!("ottla-sql-{:016x}", fastrand::u64(..));
        let folder = std::path::absolute(std::env::temp_dir().join(name))?;
        DirBuilder::new().mode(0o700).create(&folder).with_context(|| {
            format!("cannot create {} (TMPDIR names another place)", folder.display())
        })?;
        Ok(Self { folder })
    }

    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// Writes a file of statements, and opens it.
    fn script(&self, name: &str, text: &str) -> anyhow::Result<File> {
        let path = self.file(name);
        let written = std::fs::write(&path, text).and_then(|()| File::open(&path));
        written.with_context(|| format!("cannot write {}", path.display()))
    }

    fn command(&self) -> Command {
        let mut command = Command::new(PROGRAM);
        command.args(["-cmd", SETTINGS]).arg(self.file("ottla_topics.duckdb")).kill_on_drop(true);
        command
    }

    /// A command that prints results and nothing else, whatever `~/.duckdbrc` says.
    fn quiet_command(&self) -> anyhow::Result<Command> {
        let mut command = self.command();
        command.args(["-init", "/dev/null", "-bail", "-cmd", BATCH_SETTINGS]);
        if let Ok(own) = read_text(at_home(Path::new("~/.duckdbrc"))) {
            self.script("duckdbrc", &quiet_start(&own))?;
            command.arg("-cmd").arg(format!(".read {:?}", self.file("duckdbrc")));
        }
        Ok(command)
    }

    /// Stores the views in the database.
    pub(super) async fn define(&self, definitions: &str) -> anyhow::Result<()> {
        let (mut command, script) = (self.command(), self.script("views.sql", definitions)?);
        let output = command.args(["-init", "/dev/null", "-bail"]).stdin(script).output().await?;
        let said = String::from_utf8_lossy(&output.stderr);
        ensure!(
            output.status.success(),
            "{PROGRAM} refuses the tables: {}",
            printable(said.trim())
        );
        Ok(())
    }

    /// Prints the results.
    pub(super) async fn run(&self, input: &Input, is_json: bool) -> anyhow::Result<()> {
        let (is_shell, is_terminal) = (matches!(input, Input::Shell), io::stdout().is_terminal());
        let is_for_people = is_shell || is_terminal && !is_json;
        let mut command = if is_for_people { self.command() } else { self.quiet_command()? };
        let is_cleaned = input.text().is_some_and(|it| Statements::new(it).print_only_results());
        let mut cleaning = None;
        if is_json {
            command.arg("-jsonlines");
            cleaning = is_cleaned.then_some(Cleaning::Json);
        } else if !is_terminal {
            // The table for terminals leaves out rows and columns.
            let null = is_cleaned.then(|| format!("null{:012x}", fastrand::u64(..1 << 48)));
            command.args(["-csv", "-nullvalue", null.as_deref().unwrap_or_default()]);
            cleaning = null.map(|null| Cleaning::PipedCsv { null });
        }
        command.args((!is_shell).then_some("-bail"));
        match input {
            Input::Argument(text) => _ = command.args(["-c", text]),
            Input::Script(text) => _ = command.stdin(self.script("statements.sql", text)?),
            Input::Stream => {
                let (reader, writer) = io::pipe()?;
                command.stdin(reader);
                // DuckDB's end is the command's, also while the input is still open.
                drop(on_thread(move || input::forward(writer)));
            }
            Input::Shell => return execute(command, None, false).await.map(drop),
        }
        if !is_terminal && io::stdin().is_terminal() && matches!(input, Input::Argument(_)) {
            command.stdin(Stdio::null());
        }
        let file = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        let sink = cleaning.map(|cleaning| Sink { cleaning, file, name: "the result".to_owned() });
        command.stderr(Stdio::piped());
        execute(command, sink, !is_terminal).await.map(drop)
    }

    /// Runs the statements `before` without printing their results, and then `copy`. Returns how
    /// many formulas the sink has defused.
    pub(super) async fn export(
        &self,
        before: &str,
        copy: &str,
        sink: Option<Sink>,
    ) -> anyhow::Result<u64> {
        self.script("statements.sql", &format!("{}{copy}", quiet_start(before)))?;
        let mut command = self.quiet_command()?;
        command.arg("-c").arg(format!(".read {:?}", self.file("statements.sql")));
        if io::stdin().is_terminal() {
            command.stdin(Stdio::null());
        }
        command.stderr(Stdio::piped());
        execute(command, sink, true).await
    }
}

/// Keeps the settings and macros of a script, and drops what it prints and how it wants results.
fn quiet_start(script: &str) -> String {
    let kept = without_display(script, &mut PathBuf::new(), 0);
    format!(".output /dev/null\n{kept}\n;\n.output\n{NO_PROGRESS};\n")
}

/// `folder` follows the script's `.cd`.
fn without_display(script: &str, folder: &mut PathBuf, depth: usize) -> String {
    Statements::new(script).with_commands(|command| {
        let (name, argument) = command.split_once(char::is_whitespace).unwrap_or_default();
        let path = folder.join(at_home(Path::new(argument.trim().trim_matches(['"', '\'']))));
        match name {
            ".read" if depth < READ_DEPTH_MAX => match read_text(path) {
                Ok(inner) => without_display(&inner, folder, depth + 1) + "\n;\n",
                Err(_) => command.to_owned(),
            },
            ".read" => command.to_owned(),
            ".cd" => {
                *folder = path;
                command.to_owned()
            }
            _ => String::new(),
        }
    })
}

/// Expands a leading tilde, as DuckDB does.
pub(super) fn at_home(path: &Path) -> PathBuf {
    let parts = path.strip_prefix("~").ok().zip(std::env::home_dir());
    parts.map_or_else(|| path.to_owned(), |(rest, home)| home.join(rest))
}

/// pip installs a script that starts DuckDB, and a signal must end both: `is_apart` gives them a
/// process group. Only the group of this command may use its terminal, which signals that whole
/// group itself.
async fn execute(mut command: Command, sink: Option<Sink>, is_apart: bool) -> anyhow::Result<u64> {
    if is_apart {
        command.process_group(0);
    }
    let mut copying = None;
    if let Some(Sink { cleaning, file, name }) = sink {
        let (reader, writer) = io::pipe()?;
        command.stdout(writer);
        let reader = BufReader::with_capacity(BUFFER_BYTES, reader);
        copying = Some((on_thread(move || cleaning.copy(reader, file)), name));
    }
    let mut child = command.spawn().with_context(|| format!("cannot run {PROGRAM}"))?;
    // It holds ends of the pipes.
    drop(command);
    let leader = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
    let mut group = ProcessGroup(leader.filter(|_| is_apart));
    let copied = async {
        let Some((copying, name)) = copying else { return Ok(0) };
        copying.await.with_context(|| format!("cannot write {name}"))
    };
    let (defused, unknown) = tokio::try_join!(copied, pass_on(child.stderr.take()))?;
    let status = child.wait().await?;
    group.0.take();
    // The script that pip installs passes a signal on as a shell does.
    let signal = status.signal().or(status.code().map(|code| code - 128));
    let has_lost_reader = signal == Some(Signal::PIPE.as_raw());
    if let Some(unknown) = unknown {
        return Err(unknown.into());
    }
    ensure!(status.success() || has_lost_reader, "{PROGRAM} has failed ({status})");
    Ok(defused)
}

/// Prints DuckDB's errors, but for that of an unknown table, in which it suggests its own catalog.
async fn pass_on(errors: Option<ChildStderr>) -> anyhow::Result<Option<UnknownTable>> {
    let Some(errors) = errors else { return Ok(None) };
    let (mut lines, mut unknown) = (tokio::io::BufReader::new(errors).split(b'\n'), None);
    while let Some(line) = lines.next_segment().await? {
        let line = String::from_utf8_lossy(&line);
        let name = line.strip_prefix("Catalog Error: Table with name ");
        let name = name.and_then(|name| name.strip_suffix(" does not exist!"));
        unknown = unknown.or(name.map(|name| UnknownTable(name.trim_matches('"').to_owned())));
        if unknown.is_none() {
            eprintln!("{}", printable(&line.replace('\t', "    ")));
        }
    }
    Ok(unknown)
}

/// Dropping it ends the processes of this leader.
struct ProcessGroup(Option<Pid>);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(leader) = self.0 {
            // It fails only if they have ended.
            let _ = kill_process_group(leader, Signal::KILL);
        }
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.folder) {
            eprintln!("Warning: cannot remove {}: {error}", self.folder.display());
        }
    }
}
