//! `--output`: writes the result of the last statement to a file, which it replaces only when the
//! result is complete.

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use ottla_common::quantities::count_of;
use ottla_operations::sql::{Statements, literal};

use super::cleaning::Cleaning;
use super::engine::{Engine, Sink, at_home};
use crate::output::misuse;
use crate::threads::on_thread;

pub(super) struct Export {
    path: PathBuf,
    /// The options of `COPY`.
    format: &'static str,
    /// `None` if DuckDB writes the file itself.
    cleaning: Option<Cleaning>,
}

/// Dropping it removes the file, if that is still there.
struct Draft(PathBuf);

impl Drop for Draft {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

impl Export {
    pub(super) fn new(path: &Path) -> anyhow::Result<Self> {
        let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
        let (format, cleaning) = match extension.to_str() {
            Some("parquet") => ("parquet", None),
            Some("csv") => ("csv, HEADER", Some(Cleaning::CsvFile)),
            Some("json" | "jsonl" | "ndjson") => ("json", Some(Cleaning::Json)),
            _ => {
                return Err(misuse(format!(
                    "{}: expected .parquet, .csv or .json",
                    path.display()
                )));
            }
        };
        // No shell expands the tilde in `--output=~/a.csv`.
        let is_url = path.to_string_lossy().contains("://");
        // A script may change DuckDB's folder.
        let path = if is_url { path.to_owned() } else { std::path::absolute(at_home(path))? };
        Ok(Self { path, format, cleaning: cleaning.filter(|_| !is_url) })
    }

    pub(super) async fn run(self, engine: &Engine, text: &str) -> anyhow::Result<()> {
        let Self { path, format, cleaning } = self;
        let last = Statements::new(text).split_last();
        let (before, query) = last.ok_or_else(|| misuse("--output needs a query"))?;
        let copy = |to: &str| format!("COPY (\n{query}\n) TO {} (FORMAT {format});\n", literal(to));
        let Some(cleaning) = cleaning else {
            return engine.export(before, &copy(&path.to_string_lossy()), None).await.map(drop);
        };
        let unwritable = || format!("cannot write {}", path.display());
        let target = std::fs::canonicalize(&path).unwrap_or_else(|_| path.clone());
        // A named pipe stays one.
        let is_replaced = target.is_file() || !target.exists();
        let name = format!(".ottla-sql-{:016x}", fastrand::u64(..));
        let draft = is_replaced.then(|| Draft(target.with_file_name(name)));
        let created = draft.as_ref().map_or(&target, |it| &it.0).clone();
        // Opening a named pipe waits for its reader.
        let file = on_thread(|| File::create(created)).await.with_context(unwritable)?;
        let sink = Sink { cleaning, file, name: path.display().to_string() };
        let defused = engine.export(before, &copy("/dev/stdout"), Some(sink)).await?;
        if let Some(draft) = draft {
            std::fs::rename(&draft.0, &target).with_context(unwritable)?;
        }
        if defused > 0 {
            eprintln!(
                "Warning: put a ' before {} that a spreadsheet would take for a formula (a pipe, \
                 .json and .parquet keep such text as it is)",
                count_of(defused, "cell")
            );
        }
        Ok(())
    }
}
