//! `ottla-health`, the image's health check. It asks the servers of its own container.

use std::ffi::OsString;

use anyhow::{Context as _, bail};
use clap::Parser;
use ottla_common::container::ServerKind;
use ottla_common::container::health::{ServerHealth, ask};

use crate::output::Output;

pub(crate) const PROGRAM: &str = "ottla-health";

/// Exit with 1 unless this container's broker or coordinator is ready.
#[derive(Debug, Parser)]
#[command(name = PROGRAM, version)]
struct Flags {
    /// Also fail if no server runs, and while the broker knows that some writes fail.
    #[arg(long)]
    strict: bool,
}

pub(crate) fn run(line: &[OsString]) -> anyhow::Result<()> {
    let Flags { strict } = Flags::parse_from(line);
    let mut states = Vec::new();
    for server in [ServerKind::Coordinator, ServerKind::Broker] {
        let name = server.name();
        match ask(server).with_context(|| format!("cannot ask the {name}"))? {
            None => {}
            Some(ServerHealth::Ready) => states.push(format!("the {name} is ready")),
            Some(ServerHealth::NotReady) => bail!("the {name} is not ready; see its log"),
            Some(ServerHealth::Degraded) => {
                let state = "the broker is ready, but some writes fail; \"ottla cluster health\" \
                             says why";
                anyhow::ensure!(!strict, state);
                states.push(state.to_owned());
            }
        }
    }
    if states.is_empty() {
        // The image also runs the console and tools, which must not count as failed.
        let state = "this container runs no broker or coordinator, so nothing was checked";
        anyhow::ensure!(!strict, state);
        states.push(state.to_owned());
    }
    Output { json: false }.line(states.join("\n"))
}
