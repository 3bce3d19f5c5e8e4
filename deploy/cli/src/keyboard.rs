//! Lets `q` end a command that redraws the screen.

use std::io::{self, IsTerminal, Read};

use ottla_common::shutdown::signalled;
use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetpgrp, tcsetattr,
};
use tokio::sync::oneshot;

use crate::output::Interrupted;

/// The terminal's earlier settings, which it gets back when this is dropped.
struct SingleKeys(Termios);

impl SingleKeys {
    /// `None` without a terminal, and in the background, where changing it would stop the process.
    fn switch_on() -> Option<Self> {
        let is_in_front = tcgetpgrp(io::stdin()).ok()? == rustix::process::getpgrp();
        let usual = tcgetattr(io::stdin()).ok().filter(|_| is_in_front)?;
        let mut single = usual.clone();
        single.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO);
        single.special_codes[SpecialCodeIndex::VMIN] = 1;
        tcsetattr(io::stdin(), OptionalActions::Now, &single).ok()?;
        Some(Self(usual))
    }
}

impl Drop for SingleKeys {
    fn drop(&mut self) {
        // Fails only if the terminal is gone.
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.0);
    }
}

/// Runs `screens` until it ends or the user types `q`.
pub(crate) async fn until_quit(
    screens: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    // In a pipeline the keys are for another program, such as a pager.
    let Some(_keys) = io::stdout().is_terminal().then(SingleKeys::switch_on).flatten() else {
        return screens.await;
    };
    let (quit, has_quit) = oneshot::channel();
    std::thread::spawn(move || {
        let mut keys = io::stdin().lock().bytes().map_while(Result::ok);
        if keys.any(|key| key.eq_ignore_ascii_case(&b'q')) {
            let _ = quit.send(());
        }
    });
    tokio::select! {
        ended = screens => ended,
        Ok(()) = has_quit => Ok(()),
        // Caught, so that the terminal is restored.
        _ = signalled() => Err(Interrupted.into()),
    }
}
