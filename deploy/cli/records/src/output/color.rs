//! Colours, for terminals only. A `NO_COLOR` that is not empty turns them off.

use std::fmt::Display;
use std::io::{self, IsTerminal};
use std::sync::LazyLock;

static ON_STDOUT: LazyLock<bool> = LazyLock::new(|| io::stdout().is_terminal() && are_wanted());

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Color {
    Bold = 1,
    Dim = 2,
    Red = 31,
    Green = 32,
    Yellow = 33,
}

fn are_wanted() -> bool {
    std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
        && std::env::var_os("TERM").is_none_or(|name| name != "dumb")
}

/// Text for standard output.
pub fn paint(color: Color, text: impl Display) -> String {
    painted(*ON_STDOUT, color, &text)
}

/// Text for standard error.
pub(super) fn paint_error(text: &str) -> String {
    painted(io::stderr().is_terminal() && are_wanted(), Color::Red, &text)
}

fn painted(is_on: bool, color: Color, text: &dyn Display) -> String {
    if is_on { format!("\x1b[{}m{text}\x1b[0m", color as u8) } else { text.to_string() }
}

/// The colour of a table's cell that names a state.
pub(super) fn of_state(cell: &str) -> Option<Color> {
    Some(match cell {
        "up" | "done" | "elected" | "Stable" | "caught up" | "promoted" => Color::Green,
        "draining"
        | "drained"
        | "moving"
        | "copying"
        | "paused"
        | "PreparingRebalance"
        | "CompletingRebalance"
        | "Assigning"
        | "Reconciling" => Color::Yellow,
        "down" | "offline" | "unknown" | "Dead" | "stopped" | "unreachable" => Color::Red,
        "RUNNING" => Color::Green,
        "PAUSED" | "RESTARTING" | "UNASSIGNED" | "UNKNOWN" => Color::Yellow,
        "FAILED" => Color::Red,
        "-" => Color::Dim,
        _ => return None,
    })
}
