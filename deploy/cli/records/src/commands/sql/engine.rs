//! Runs the program `duckdb` on a private folder, which holds the spools and a database of views.

use std::fs::DirBuilder;
use std::io::{self, ErrorKind, IsTerminal};
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, bail, ensure};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::Command;

use crate::output::printable;

const PROGRAM: &str = "duckdb";

/// Otherwise a statement can make DuckDB download and load code.
const SETTINGS: &str = "SET autoinstall_known_extensions = false";

/// Dropping it removes the folder.
pub(super) struct Engine {
    folder: PathBuf,
}

impl Engine {
    /// Fails if there is no `duckdb`, before any record is read.
    pub(super) async fn new() -> anyhow::Result<Self> {
        match Command::new(PROGRAM).arg("-version").stdin(Stdio::null()).output().await {
            Err(error) if error.kind() == ErrorKind::NotFound => bail!(
                "SQL needs the program {PROGRAM}, which is not on the PATH; install it with \"pipx \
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

    fn command(&self) -> Command {
        let mut command = Command::new(PROGRAM);
        command.args(["-cmd", SETTINGS]).arg(self.file("ottla_topics.duckdb")).kill_on_drop(true);
        command
    }

    /// Stores the views in the database.
    pub(super) async fn define(&self, definitions: &str) -> anyhow::Result<()> {
        let file = self.file("views.sql");
        let written = std::fs::write(&file, definitions).and_then(|()| std::fs::File::open(&file));
        let script = written.with_context(|| format!("cannot write {}", file.display()))?;
        let output = self.command().arg("-bail").stdin(script).output().await?;
        let said = String::from_utf8_lossy(&output.stderr);
        ensure!(
            output.status.success(),
            "{PROGRAM} refuses the tables: {}",
            printable(said.trim())
        );
        Ok(())
    }

    /// Without a statement, DuckDB reads them from standard input: on a terminal, in its shell.
    pub(super) async fn run(&self, statement: Option<&str>, is_json: bool) -> anyhow::Result<()> {
        let mut command = self.command();
        if is_json {
            command.arg("-jsonlines");
        } else if !io::stdout().is_terminal() {
            // The table for terminals leaves out rows and columns.
            command.args(["-csv", "-nullvalue", ""]);
        }
        let is_shell = statement.is_none() && io::stdin().is_terminal();
        command.args((!is_shell).then_some("-bail"));
        command.args(statement.into_iter().flat_map(|statement| ["-c", statement]));
        // pip installs a script that starts DuckDB, and a signal must end both. Only the process
        // group of this command may use its terminal, which signals that whole group itself.
        let is_apart = !is_shell && !io::stdout().is_terminal();
        if is_apart {
            command.process_group(0);
            if io::stdin().is_terminal() {
                command.stdin(Stdio::null());
            }
        }
        let mut child = command.spawn().with_context(|| format!("cannot run {PROGRAM}"))?;
        let leader = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
        let mut group = ProcessGroup(leader.filter(|_| is_apart));
        let status = child.wait().await?;
        group.0.take();
        // The script that pip installs passes a signal on as a shell does.
        let signal = status.signal().or(status.code().map(|code| code - 128));
        let has_lost_reader = signal == Some(Signal::PIPE.as_raw());
        ensure!(status.success() || has_lost_reader, "{PROGRAM} has failed ({status})");
        Ok(())
    }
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

/// The statement that writes the result of `query` to a file, in the format of its extension.
pub(super) fn export(query: &str, file: &Path) -> Option<String> {
    let format = match file.extension()?.to_str()?.to_ascii_lowercase().as_str() {
        "parquet" => "parquet",
        "csv" => "csv, HEADER",
        "json" | "jsonl" | "ndjson" => "json",
        _ => return None,
    };
    let query = query.trim_end_matches(|c: char| c == ';' || c.is_whitespace());
    let file = ottla_operations::sql::literal(&file.to_string_lossy());
    // On lines of its own, since it may end in a comment.
    Some(format!("COPY (\n{query}\n) TO {file} (FORMAT {format})"))
}
