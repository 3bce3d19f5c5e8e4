//! The events of a run in readable form. They are recorded only on request: a failed run is
//! repeated with the same seed, which gives the same events.

use std::collections::VecDeque;
use std::fmt::Arguments;

const LINES_MAX: usize = 200_000;

/// The recorded events.
#[derive(Debug, Default)]
pub struct Trace {
    is_kept: bool,
    /// Whether to include the messages between members.
    pub has_messages: bool,
    lines: VecDeque<String>,
}

impl Trace {
    pub fn new(is_kept: bool) -> Self {
        Self { is_kept, has_messages: false, lines: VecDeque::new() }
    }

    pub fn is_kept(&self) -> bool {
        self.is_kept
    }

    /// Records an event, prefixed with the simulated time in milliseconds. Drops the oldest line
    /// if the trace is full.
    pub fn line(&mut self, now_us: u64, line: Arguments<'_>) {
        if !self.is_kept {
            return;
        }
        if self.lines.len() == LINES_MAX {
            self.lines.pop_front();
        }
        self.lines.push_back(format!("{:>6}.{:03} {line}", now_us / 1000, now_us % 1000));
    }

    pub fn tail(&self, count: usize) -> impl Iterator<Item = &String> {
        self.lines.iter().skip(self.lines.len().saturating_sub(count))
    }
}

/// Adds a line to a world's trace. Formats nothing while no trace is kept.
#[macro_export]
macro_rules! trace {
    ($world:expr, $($argument:tt)*) => {
        if $world.trace.is_kept() {
            $world.trace.line($world.now_us, format_args!($($argument)*));
        }
    };
}
