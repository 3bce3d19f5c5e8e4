//! A log directory: who owns it, whether it is online, and its files that belong to no single log.

pub(crate) mod completed_moves;
pub(crate) mod dir_checkpoints;
mod examination;
pub(crate) mod generation;
pub mod health;
mod identity;
pub(crate) mod inventory;
pub mod lock_files;
pub mod log_dirs;
pub(crate) mod open_options;
pub mod ownership;
mod room;
