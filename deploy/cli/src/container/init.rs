//! Process 1 of a container. Linux gives it only the signals that it handles, and makes it the
//! parent of all orphans. So it runs the real command as a child, forwards signals and reaps.
//!
//! It is built in, because users replace the image's entry point by any of this program's names.

use std::ffi::OsString;
use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode};

use anyhow::Context as _;
use futures_util::stream::{self, Stream, StreamExt, select_all};
use rustix::process::{
    Pid, Signal, WaitOptions, kill_process, kill_process_group, test_kill_process_group, wait,
};
use rustix::termios::{tcgetpgrp, tcsetpgrp};
use tokio::signal::unix::{SignalKind, signal};

use crate::output;

const FORWARDED: [Signal; 6] =
    [Signal::TERM, Signal::INT, Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2];

/// If this is process 1, runs `line` as its child and returns the child's exit code.
pub(crate) fn run_as_child(line: &[OsString]) -> Option<ExitCode> {
    if std::process::id() != 1 {
        return None;
    }
    // Without /proc, the command runs as process 1 itself.
    let program = std::env::current_exe().ok()?;
    let (name, arguments) = line.split_first()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build();
    let supervised = runtime
        .map_err(Into::into)
        .and_then(|runtime| runtime.block_on(supervise(&program, name, arguments)));
    Some(supervised.map_or_else(|error| output::exit_code("ottla", Err(error)), ExitCode::from))
}

async fn supervise(program: &Path, name: &OsString, arguments: &[OsString]) -> anyhow::Result<u8> {
    let streams = FORWARDED.into_iter().chain([Signal::CHILD]).map(occurrences);
    let mut signals = select_all(streams.collect::<std::io::Result<Vec<_>>>()?);
    let child = Child::start(Command::new(program).arg0(name).args(arguments))?;
    let (mut exit_code, mut is_stopping) = (None, false);
    while let Some(received) = signals.next().await {
        if received != Signal::CHILD {
            is_stopping |= received == Signal::TERM || received == Signal::INT;
            child.signal(received, exit_code.is_some());
        } else if let Some(code) = child.reap() {
            exit_code = Some(code);
            // A terminal sends Ctrl-C past this process.
            is_stopping |= i32::from(code) == 128 + Signal::INT.as_raw();
            // A shell ends without stopping the server that it has started.
            if is_stopping {
                child.signal(Signal::TERM, true);
            }
        }
        // When process 1 ends, Linux kills all others.
        if let Some(code) = exit_code
            && !(is_stopping && child.has_survivors())
        {
            return Ok(code);
        }
    }
    anyhow::bail!("cannot receive signals")
}

fn occurrences(of: Signal) -> std::io::Result<impl Stream<Item = Signal> + Unpin> {
    let mut receiver = signal(SignalKind::from_raw(of.as_raw()))?;
    Ok(stream::poll_fn(move |context| receiver.poll_recv(context).map(|next| next.map(|()| of))))
}

struct Child {
    pid: Pid,
    /// Whether it leads a process group, which has the processes that it starts.
    has_group: bool,
}

impl Child {
    fn start(command: &mut Command) -> anyhow::Result<Self> {
        // A terminal that belongs to a process outside of the container must stay with it.
        let terminal = File::open("/dev/tty").ok();
        let has_group = terminal.as_ref().is_none_or(|tty| tcgetpgrp(tty).is_ok_and(Pid::is_init));
        if has_group {
            command.process_group(0);
        }
        let pid = Pid::from_child(&command.spawn().context("cannot start the command")?);
        // Ctrl-C then reaches the child once, and not a second time through this process.
        if let Some(terminal) = terminal.filter(|_| has_group) {
            tcsetpgrp(&terminal, pid).context("cannot give the terminal to the command")?;
        }
        Ok(Self { pid, has_group })
    }

    fn signal(&self, signal: Signal, has_ended: bool) {
        // A shell ignores SIGINT until its command has ended, so a terminal sends it to both.
        // Both calls fail only if the processes have ended.
        if self.has_group && (has_ended || signal == Signal::INT) {
            let _ = kill_process_group(self.pid, signal);
        } else if !has_ended {
            let _ = kill_process(self.pid, signal);
        }
    }

    /// Reaps all processes that have ended. Returns the child's exit code if it is among them.
    fn reap(&self) -> Option<u8> {
        let mut exit_code = None;
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
            if pid != self.pid {
                continue;
            }
            match status.stopping_signal() {
                // After Ctrl-Z, or a read before it had the terminal. No shell would resume it.
                Some(number) if number != Signal::STOP.as_raw() => self.signal(Signal::CONT, true),
                Some(_) => {}
                None => {
                    let killed = status.terminating_signal().map(|number| 128 + number);
                    let code = status.exit_status().or(killed);
                    exit_code = Some(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1));
                }
            }
        }
        exit_code
    }

    fn has_survivors(&self) -> bool {
        self.has_group && test_kill_process_group(self.pid).is_ok()
    }
}
