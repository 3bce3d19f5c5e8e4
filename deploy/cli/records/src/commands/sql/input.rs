//! Finds the statements: in the argument, in the file that it names, or on standard input.

use std::io::{self, BufRead, BufReader, IsTerminal, Read, Write};
use std::path::Path;

use anyhow::Context as _;
use ottla_common::text::{TextStream, decode};
use ottla_operations::sql::Statements;
use rustix::fs::{FileType, fstat};

use crate::output::misuse;
use crate::threads::on_thread;
use crate::waiting::announced;

/// What Windows-1252 has for the bytes from 0x80 on, where Latin-1 has control characters.
const WINDOWS_1252: &str = "€\u{81}‚ƒ„…†‡ˆ‰Š‹Œ\u{8d}Ž\u{8f}\u{90}‘’“”•–—˜™š›œ\u{9d}žŸ";

pub(super) enum Input {
    /// They may read standard input themselves.
    Argument(String),
    /// Of a file, which may have commands of DuckDB's shell too.
    Script(String),
    /// A pipe whose writer may wait for each result, so that its statements run as they arrive.
    Stream,
    Shell,
}

impl Input {
    /// `has_topics`: whether the tables are known without the statements.
    pub(super) async fn read(argument: Option<&str>, has_topics: bool) -> anyhow::Result<Self> {
        let is_file = fstat(io::stdin())
            .is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile);
        let (input, source) = match argument {
            Some(name) if names_file(name) => {
                let bytes = std::fs::read(name).with_context(|| format!("cannot read {name}"))?;
                (Self::Script(text_of(bytes)), name)
            }
            Some(text) if text != "-" => {
                (Self::Argument(text_of(text.as_bytes().to_vec())), "the argument")
            }
            None if io::stdin().is_terminal() && has_topics => return Ok(Self::Shell),
            None if io::stdin().is_terminal() => {
                return Err(misuse("give a statement; --topic without --output opens the shell"));
            }
            None if has_topics && !is_file => return Ok(Self::Stream),
            Some(_) | None => {
                let reading = on_thread(|| {
                    let mut bytes = Vec::new();
                    io::stdin().read_to_end(&mut bytes).map(|_| bytes)
                });
                let bytes = announced(|| "statements on standard input".to_owned(), reading).await;
                (Self::Script(text_of(bytes.context("standard input")?)), "standard input")
            }
        };
        match input.text().is_some_and(|text| Statements::new(text).is_empty()) {
            true => Err(misuse(format!("{source} has no statement"))),
            false => Ok(input),
        }
    }

    pub(super) fn text(&self) -> Option<&str> {
        match self {
            Self::Argument(text) | Self::Script(text) => Some(text),
            Self::Stream | Self::Shell => None,
        }
    }
}

/// Passes standard input on as UTF-8, line by line.
pub(super) fn forward(mut to: impl Write) -> io::Result<()> {
    let (mut from, mut line) = (BufReader::new(TextStream::new(io::stdin())), Vec::new());
    while from.read_until(b'\n', &mut line)? > 0 {
        to.write_all(text_of(std::mem::take(&mut line)).as_bytes())?;
    }
    Ok(())
}

fn names_file(argument: &str) -> bool {
    let has_extension = argument.to_ascii_lowercase().ends_with(".sql");
    let is_path = argument.contains('/') || has_extension;
    is_path && Path::new(argument).exists() || has_extension && !argument.contains([' ', '\n'])
}

fn text_of(bytes: Vec<u8>) -> String {
    let is_utf8 = str::from_utf8(&bytes).is_ok();
    let mut text = decode(bytes);
    if !is_utf8 {
        let windows = |c: char| WINDOWS_1252.chars().nth((c as usize).checked_sub(0x80)?);
        text = text.chars().map(|c| windows(c).unwrap_or(c)).collect();
    }
    // DuckDB's shell does not take a carriage return alone for the end of a comment.
    if text.trim_end().contains('\n') { text } else { text.replace('\r', "\n") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_reads_the_same_however_it_was_saved() {
        let text = "-- é\nselect '€Ÿ'\n";
        let utf16 = [0xfeff].into_iter().chain(text.encode_utf16()).flat_map(u16::to_le_bytes);
        for bytes in [
            utf16.collect(),
            format!("\u{feff}{text}").into_bytes(),
            text.replace('\n', "\r").into_bytes(),
            b"-- \xe9\nselect '\x80\x9f'\n".to_vec(),
        ] {
            assert_eq!(text_of(bytes), text);
        }
    }
}
