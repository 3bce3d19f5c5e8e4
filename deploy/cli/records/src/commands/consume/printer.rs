//! Writes to standard output on a thread of its own, so that a member sends its heartbeats while
//! the program that reads the output is busy.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::fd::AsFd;
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::Instant;

use super::backlog::{PIECE_BYTES, Piece};

/// A member cannot give up its partitions before the portion is written. So portions are single
/// pieces unless the last one was written within this time.
const QUICK: Duration = Duration::from_millis(50);
const PORTION_BYTES_MAX: usize = 64 << 10;

/// It writes one portion at a time.
pub(super) struct Printer {
    portions: Sender<Vec<Piece>>,
    written: UnboundedReceiver<io::Result<Vec<Piece>>>,
    busy_since: Option<Instant>,
    /// The size that the next portion should have.
    pub portion_bytes: usize,
}

impl Printer {
    pub(super) fn new() -> io::Result<Self> {
        let stdout = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        let mut to = BufWriter::with_capacity(2 * PORTION_BYTES_MAX, stdout);
        let ((portions, waiting), (done, written)) = (channel::<Vec<Piece>>(), unbounded_channel());
        std::thread::Builder::new().spawn(move || {
            waiting.into_iter().try_for_each(|pieces| {
                let result = pieces.iter().try_for_each(|piece| to.write_all(&piece.bytes));
                done.send(result.and_then(|()| to.flush()).map(|()| pieces))
            })
        })?;
        Ok(Self { portions, written, busy_since: None, portion_bytes: PIECE_BYTES })
    }

    pub(super) fn start(&mut self, pieces: Vec<Piece>) {
        self.busy_since = Some(Instant::now());
        // If the thread has ended, `finish` says so.
        let _ = self.portions.send(pieces);
    }

    /// Waits for the portion that was started, if there is one. It may be cancelled.
    pub(super) async fn finish(&mut self) -> io::Result<Vec<Piece>> {
        let Some(began) = self.busy_since else { return Ok(Vec::new()) };
        let written = self.written.recv().await;
        self.busy_since = None;
        let larger = (2 * self.portion_bytes).min(PORTION_BYTES_MAX);
        self.portion_bytes = if began.elapsed() < QUICK { larger } else { PIECE_BYTES };
        written.unwrap_or_else(|| Err(io::Error::other("the thread that prints has ended")))
    }
}
