//! `ottla log dump`: prints the files of a partition, as text in the form of Kafka's tool, which
//! people know how to read and `grep`, or as one JSON object for each batch, record or entry.

mod batches;
mod indexes;
mod internal;
mod snapshots;

use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::{Args, Subcommand};
use ottla_client::units::size_bytes;
use serde::Serialize;

use crate::output::{Output, misuse};
pub(crate) use internal::InternalTopic;

#[derive(Debug, Subcommand)]
pub enum LogCommand {
    /// Print log segments, indexes, producer snapshots and checkpoints.
    Dump(DumpArguments),
}

/// Flags of `ottla log dump`.
#[derive(Args, Debug)]
pub struct DumpArguments {
    /// The files: .log, .index, .timeindex, .txnindex, .snapshot, or a checkpoint.
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// Print each record, with its key and value.
    #[arg(short, long)]
    records: bool,
    /// Omit keys and values.
    #[arg(long, requires = "records")]
    no_contents: bool,
    /// Stop after this many bytes of each log segment.
    #[arg(long, default_value_t = u64::MAX, hide_default_value = true, value_parser = size_bytes)]
    max_bytes: u64,
}

/// What to do with an index. Printing and verifying compare it with its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IndexDump {
    Print,
    Verify,
    /// Only what a broker checks when it starts.
    SanityCheck,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct DumpOptions {
    pub records: bool,
    /// Print the keys and values of records.
    pub contents: bool,
    /// Print the offset, timestamp, sizes and header keys of records.
    pub record_metadata: bool,
    /// Decode them as the records of this topic.
    pub internal: Option<InternalTopic>,
    /// Stop after this many bytes of a segment.
    pub max_bytes: u64,
    pub index: IndexDump,
}

/// Runs `ottla log`.
pub fn run(output: Output, command: &LogCommand) -> anyhow::Result<()> {
    let LogCommand::Dump(arguments) = command;
    let options = DumpOptions {
        records: arguments.records,
        contents: !arguments.no_contents,
        record_metadata: true,
        internal: None,
        max_bytes: arguments.max_bytes,
        index: IndexDump::Print,
    };
    dump_files(output, &arguments.files, options)
}

/// Prints files one after the other.
///
/// # Errors
/// If a file cannot be read or is damaged. What can be read is printed first.
pub(crate) fn dump_files(
    output: Output,
    files: &[PathBuf],
    options: DumpOptions,
) -> anyhow::Result<()> {
    let mut printer = Printer { output, to: BufWriter::new(std::io::stdout().lock()) };
    let mut damaged = Vec::new();
    for file in files {
        let outcome = dump_file(&mut printer, file, options);
        if let Some(damage) = outcome.with_context(|| file.display().to_string())? {
            damaged.push(format!("{}: {damage}", file.display()));
        }
    }
    printer.to.flush()?;
    if damaged.is_empty() { Ok(()) } else { anyhow::bail!("{}", damaged.join("\n")) }
}

/// Prints one file. Returns the damage that was found.
fn dump_file(
    printer: &mut Printer,
    file: &Path,
    options: DumpOptions,
) -> anyhow::Result<Option<String>> {
    let extension = file.extension().and_then(|text| text.to_str()).unwrap_or_default();
    printer.text(format_args!("Dumping {}", file.display()))?;
    match extension {
        "log" | "kept" | "damaged" => batches::dump(printer, file, options),
        "index" => indexes::dump_offsets(printer, file, options.index),
        "timeindex" => indexes::dump_times(printer, file, options.index),
        "txnindex" => indexes::dump_aborted(printer, file),
        "snapshot" => snapshots::dump(printer, file),
        _ if is_checkpoint(file) => dump_text(printer, file),
        _ => Err(misuse(
            "not a log file: expected .log, .index, .timeindex, .txnindex, .snapshot, \
             a checkpoint, partition.metadata or meta.properties",
        )),
    }
}

fn is_checkpoint(file: &Path) -> bool {
    let name = file.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    name.ends_with("checkpoint") || name == "partition.metadata" || name == "meta.properties"
}

fn dump_text(printer: &mut Printer, file: &Path) -> anyhow::Result<Option<String>> {
    let text = std::fs::read_to_string(file)?;
    if printer.output.json {
        printer.entry(&serde_json::json!({ "file": file, "text": text }))?;
    } else {
        printer.to.write_all(text.as_bytes())?;
    }
    Ok(None)
}

/// The offset in a file's name: the first one, or the next one of a snapshot.
fn offset_in_name(file: &Path) -> anyhow::Result<i64> {
    let stem = file.file_stem().and_then(|name| name.to_str()).unwrap_or_default();
    let digits = stem.split(['-', '.']).next().unwrap_or_default();
    digits
        .parse()
        .map_err(|_| misuse("the file name must begin with an offset, as 00000000000000000000.log"))
}

struct Printer {
    output: Output,
    to: BufWriter<std::io::StdoutLock<'static>>,
}

impl Printer {
    /// Prints a line, unless JSON was asked for.
    fn text(&mut self, line: std::fmt::Arguments<'_>) -> anyhow::Result<()> {
        if !self.output.json {
            self.to.write_fmt(line)?;
            self.to.write_all(b"\n")?;
        }
        Ok(())
    }

    /// Prints a JSON object, if JSON was asked for.
    fn entry(&mut self, value: &impl Serialize) -> anyhow::Result<()> {
        if self.output.json {
            serde_json::to_writer(&mut self.to, value)?;
            self.to.write_all(b"\n")?;
        }
        Ok(())
    }
}
