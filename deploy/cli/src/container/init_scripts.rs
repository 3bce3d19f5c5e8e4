//! Runs the user's scripts in `/docker-entrypoint-initdb.d` as Bitnami's image of Kafka does: once
//! for each volume, before the broker starts.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};

const FOLDER: &str = "/docker-entrypoint-initdb.d";

/// Exists if the scripts have run.
const MARK: &str = "/bitnami/kafka/.user_scripts_initialized";

/// Set for the scripts, since one may start a broker through the entry point.
const RUNNING: &str = "RUNS_INIT_SCRIPTS";

pub(super) fn run() -> anyhow::Result<()> {
    if !Path::new(FOLDER).is_dir() || std::env::var_os(RUNNING).is_some() {
        return Ok(());
    }
    if Path::new(MARK).exists() {
        eprintln!("skipping {FOLDER}: its scripts ran at an earlier start");
        return Ok(());
    }
    let entries = std::fs::read_dir(FOLDER).with_context(|| format!("cannot read {FOLDER}"))?;
    let mut files =
        entries.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<PathBuf>>>()?;
    files.sort();
    for file in files.iter().filter(|file| file.is_file()) {
        let name = file.display();
        if file.extension().is_none_or(|extension| extension != "sh") {
            eprintln!("warning: ignoring {name}: only files that end with .sh are run");
            continue;
        }
        eprintln!("running {name}");
        let status = Command::new("bash").arg(file).env(RUNNING, "1").status();
        let status = status.with_context(|| format!("cannot run {name}"))?;
        ensure!(status.success(), "{name} has failed ({status}), so the broker does not start");
    }
    if let Err(error) = std::fs::write(MARK, "") {
        eprintln!("warning: the scripts will run again, since {MARK} cannot be written: {error}");
    }
    Ok(())
}
