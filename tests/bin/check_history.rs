//! `cargo dev history`: checks the history of coordinator requests that `tests/faults/ensemble.py`
//! has recorded.

use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::Parser;
use ottla_tests::history;

/// Check a recorded history of coordinator requests, for example for linearizability
#[derive(Parser)]
#[command(name = "cargo dev history")]
struct Arguments {
    /// The history: one JSON object per line, as `tests/faults/ensemble.py --history` writes it
    file: PathBuf,
}

fn main() -> anyhow::Result<()> {
    let file = Arguments::parse().file;
    let text = std::fs::read_to_string(&file)
        .with_context(|| format!("cannot read the history {}", file.display()))?;
    let history = history::from_json_lines(&text)?;
    let problems = history::problems(&history);
    for problem in &problems {
        println!("{problem}");
    }
    let count = history.len();
    ensure!(problems.is_empty(), "{} problems in a history of {count} requests", problems.len());
    println!("history of {count} requests: no problem found");
    Ok(())
}
