//! `zookeeper-shell`: the commands of ZooKeeper's shell that scripts use, for single znodes. It
//! runs the command of its arguments, or else each line of standard input.

use std::io::{BufRead, IsTerminal, Write};

use anyhow::{Context as _, bail, ensure};
use clap::Parser;
use ottla_common::coordination::client::{Client, ClientConfig, CoordinationClientError};
use ottla_common::coordination::protocol::{CoordinationError, CreateMode, Stat};
use ottla_common::text::printable;

use super::{AlreadyPrinted, print};
use crate::context::checked_addresses;

/// Read and write the znodes of the coordinators.
#[derive(Debug, Parser)]
#[command(name = "zookeeper-shell", version)]
pub(crate) struct Shell {
    /// The coordinators: HOST:PORT,HOST:PORT[/PATH].
    servers: String,
    /// ls, get, stat, create, set, delete or deleteall [default: those of standard input]
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<String>,
}

#[derive(Debug, Parser)]
#[command(name = "zookeeper-shell", no_binary_name = true)]
enum Line {
    /// List the children of a znode.
    Ls {
        /// List all descendants, with their paths.
        #[arg(short = 'R')]
        recursive: bool,
        path: String,
    },
    /// Print the data of a znode.
    Get {
        /// Print its stat too.
        #[arg(short)]
        stat: bool,
        path: String,
    },
    /// Print the stat of a znode.
    Stat { path: String },
    /// Create a znode.
    Create {
        /// Append a sequence number to the name.
        #[arg(short)]
        sequential: bool,
        /// Delete it when the shell ends.
        #[arg(short)]
        ephemeral: bool,
        path: String,
        data: Option<String>,
    },
    /// Replace the data of a znode.
    Set {
        /// Fail unless it has this version.
        #[arg(short)]
        version: Option<i32>,
        path: String,
        data: String,
    },
    /// Delete a znode without children.
    Delete {
        /// Fail unless it has this version.
        #[arg(short)]
        version: Option<i32>,
        path: String,
    },
    /// Delete a znode and its descendants.
    #[command(alias = "rmr")]
    Deleteall { path: String },
    /// End the shell.
    Quit,
}

pub(crate) async fn run(flags: &Shell) -> anyhow::Result<()> {
    let (servers, root) =
        flags.servers.split_at(flags.servers.find('/').unwrap_or(flags.servers.len()));
    let addresses = checked_addresses(servers, 2181, "the first argument")?;
    print(format_args!("Connecting to {}", flags.servers))?;
    let client = Client::start(ClientConfig::new(addresses, "zookeeper-shell"));
    let session = Session { client, root: root.trim_end_matches('/') };
    let done = match flags.command.is_empty() {
        true => session.read_lines().await,
        false => session.run_words(&flags.command).await,
    };
    session.client.close().await;
    done
}

struct Session<'a> {
    client: Client,
    /// The prefix of all paths; empty without one.
    root: &'a str,
}

impl Session<'_> {
    /// Continues after an error, as ZooKeeper's shell does, and fails at the end.
    async fn read_lines(&self) -> anyhow::Result<()> {
        self.client.connected().await?;
        let (input, mut has_failed) = (std::io::stdin(), false);
        loop {
            if input.is_terminal() {
                eprint!("> ");
                std::io::stderr().flush()?;
            }
            let mut line = String::new();
            let length = tokio::task::block_in_place(|| input.lock().read_line(&mut line))?;
            let line = line.trim_start_matches('\u{feff}').trim();
            if length == 0 || line == "quit" {
                return if has_failed { Err(AlreadyPrinted.into()) } else { Ok(()) };
            }
            let done = match words(line) {
                Ok(words) if words.is_empty() => Ok(()),
                Ok(words) => self.run_words(&words).await,
                Err(error) => Err(error),
            };
            if let Err(error) = done {
                has_failed = true;
                if !error.is::<AlreadyPrinted>() {
                    eprintln!("{error}");
                }
            }
        }
    }

    async fn run_words(&self, words: &[String]) -> anyhow::Result<()> {
        let line = match Line::try_parse_from(words) {
            Ok(line) => line,
            Err(error) => {
                error.print()?;
                return if error.use_stderr() { Err(AlreadyPrinted.into()) } else { Ok(()) };
            }
        };
        let Err(error) = self.execute(line).await else { return Ok(()) };
        // Scripts look for these words of ZooKeeper's.
        let refusal = error.downcast_ref().and_then(CoordinationClientError::refusal);
        let (text, path) = match refusal {
            Some(CoordinationError::NoNode { path }) => ("Node does not exist", path),
            Some(CoordinationError::NodeExists { path }) => ("Node already exists", path),
            Some(CoordinationError::NotEmpty { path }) => ("Node not empty", path),
            _ => return Err(error),
        };
        eprintln!("{text}: {}", printable(self.shown(path)));
        Err(AlreadyPrinted.into())
    }

    async fn execute(&self, line: Line) -> anyhow::Result<()> {
        let client = &self.client;
        let missing = |path| CoordinationClientError::Refused(CoordinationError::NoNode { path });
        match line {
            Line::Ls { recursive: true, path } => self.list_all(self.full(&path)?).await,
            Line::Ls { recursive: false, path } => {
                let names = client.children(&self.full(&path)?).await?;
                print(format_args!("[{}]", printable(&names.join(", "))))
            }
            Line::Get { stat: with_stat, path } => {
                let path = self.full(&path)?;
                let found = client.get(&path).await?;
                let (data, stat) = found.ok_or_else(|| missing(path))?;
                let text = String::from_utf8_lossy(&data);
                match std::io::stdout().is_terminal() {
                    true => text.split('\n').try_for_each(|line| print(printable(line)))?,
                    false => print(text)?,
                }
                if with_stat { print_stat(&stat) } else { Ok(()) }
            }
            Line::Stat { path } => {
                let path = self.full(&path)?;
                let stat = client.exists(&path).await?;
                print_stat(&stat.ok_or_else(|| missing(path))?)
            }
            Line::Create { sequential, ephemeral, path, data } => {
                let mode = match (ephemeral, sequential) {
                    (false, false) => CreateMode::Persistent,
                    (false, true) => CreateMode::PersistentSequential,
                    (true, false) => CreateMode::Ephemeral,
                    (true, true) => CreateMode::EphemeralSequential,
                };
                let data = data.unwrap_or_default().into_bytes();
                let (path, _) = client.create(&self.full(&path)?, data, mode).await?;
                print(format_args!("Created {}", printable(self.shown(&path))))
            }
            Line::Set { version, path, data } => {
                client.set(&self.full(&path)?, data.into_bytes(), version).await?;
                Ok(())
            }
            Line::Delete { version, path } => {
                Ok(client.delete(&self.full(&path)?, version).await?)
            }
            Line::Deleteall { path } => {
                Ok(client.delete_recursive(&self.full(&path)?, None).await?)
            }
            Line::Quit => Ok(()),
        }
    }

    /// Prints the children of each znode before their own, as ZooKeeper's shell does.
    async fn list_all(&self, top: String) -> anyhow::Result<()> {
        self.client.children(&top).await?;
        print(printable(self.shown(&top)))?;
        let mut waiting = vec![top];
        while let Some(parent) = waiting.pop() {
            let names = match self.client.children(&parent).await {
                // Deleted since it was listed.
                Err(CoordinationClientError::Refused(CoordinationError::NoNode { .. })) => continue,
                names => names?,
            };
            let base = parent.trim_end_matches('/');
            let paths: Vec<String> = names.iter().map(|name| format!("{base}/{name}")).collect();
            paths.iter().try_for_each(|path| print(printable(self.shown(path))))?;
            waiting.extend(paths.into_iter().rev());
        }
        Ok(())
    }

    fn full(&self, path: &str) -> anyhow::Result<String> {
        ensure!(path.starts_with('/'), "Path must start with / character");
        let is_root = path == "/" && !self.root.is_empty();
        Ok(format!("{}{}", self.root, if is_root { "" } else { path }))
    }

    fn shown<'a>(&self, path: &'a str) -> &'a str {
        match path.strip_prefix(self.root) {
            Some("") => "/",
            inside => inside.unwrap_or(path),
        }
    }
}

fn print_stat(stat: &Stat) -> anyhow::Result<()> {
    let time = |ms: i64| -> anyhow::Result<String> {
        let time =
            jiff::Timestamp::from_millisecond(ms).ok().context("the time is out of range")?;
        Ok(time.strftime("%a %b %d %H:%M:%S UTC %Y").to_string())
    };
    print(format_args!(
        "cZxid = {:#x}\nctime = {}\nmZxid = {:#x}\nmtime = {}\npZxid = {:#x}\ncversion = {}\n\
         dataVersion = {}\naclVersion = {}\nephemeralOwner = {:#x}\ndataLength = {}\n\
         numChildren = {}",
        stat.czxid.0,
        time(stat.ctime_ms)?,
        stat.mzxid.0,
        time(stat.mtime_ms)?,
        stat.pzxid.0,
        stat.cversion,
        stat.version,
        stat.aversion,
        stat.ephemeral_owner.0,
        stat.data_length,
        stat.num_children,
    ))
}

/// Splits a line at white space. A word that begins with a quote extends to the next such quote.
fn words(mut line: &str) -> anyhow::Result<Vec<String>> {
    let mut words = Vec::new();
    while let Some(first) = line.chars().next() {
        let split = match first {
            '"' | '\'' => line[1..].split_once(first),
            _ => line.split_once(char::is_whitespace).or(Some((line, ""))),
        };
        let Some((word, rest)) = split else { bail!("the quote {first} is not closed") };
        words.push(word.to_owned());
        line = rest.trim_start();
    }
    Ok(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_hold_a_word_together() {
        let found = words(r#"set  /a '{"b": 1}' "" {"c":2}"#).unwrap();
        assert_eq!(found, ["set", "/a", r#"{"b": 1}"#, "", r#"{"c":2}"#]);
        assert!(words("set /a 'b").is_err());
    }
}
