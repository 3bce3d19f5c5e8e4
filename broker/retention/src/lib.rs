//! Decides what retention deletes, and whether that costs a group records. Nothing here does I/O or
//! reads a clock.
//!
//! [`choice`] picks the segments that may go.
//!
//! A partition's leader keeps a [`start_history`]. The group's coordinator asks for it every few
//! seconds, and compares it with the group's commits in a [`position`].

pub mod choice;
pub mod limits;
pub mod position;
pub mod start_history;
