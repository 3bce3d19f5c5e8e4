//! Decides whether retention has deleted records that a group had not read, or is about to. Nothing
//! here does I/O or reads a clock.
//!
//! A partition's leader keeps a [`start_history`]. The group's coordinator asks for it every few
//! seconds, and compares it with the group's commits in a [`position`].

pub mod limits;
pub mod position;
pub mod start_history;
