//! A log directory: who owns it, whether it is online, and its files that belong to no single log.

pub mod completed_moves;
pub mod dir_checkpoints;
pub mod generation;
pub mod inventory;
pub mod lock_files;
pub mod log_dirs;
pub mod open_options;
pub mod ownership;
mod room;
