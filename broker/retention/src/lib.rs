//! Decides what retention deletes, and whether that costs a group records. Nothing here does I/O or
//! reads a clock.
//!
//! [`choice`] picks the segments that may go. [`holds`] knows what the groups in `retention.groups`
//! still need. [`relief`] decides how much a short [`disk`] asks for, and of which logs.
//!
//! A partition's leader keeps a [`start_history`]. The group's coordinator asks for it every few
//! seconds, and compares it with the group's commits in a [`position`].

pub mod choice;
pub mod disk;
pub mod holds;
pub mod limits;
pub mod position;
pub mod relief;
pub mod start_history;
#[cfg(test)]
mod tests;
