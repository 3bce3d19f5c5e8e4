//! The optimized part of the command line: what all commands share, and the commands that work for
//! each record or request.
//!
//! The crate `ottla` above it only waits for servers and people, so it needs no optimization. Rust
//! compiles generic and async functions in the crate that calls them. Therefore [`commands`] and
//! [`kafka_tools::run_record_tool`] are neither.

pub mod commands;
pub mod connect;
pub mod context;
pub mod flag_values;
pub mod kafka_tools;
pub mod key_values;
pub mod output;
pub mod packed;
pub mod profiles;
pub mod properties;
pub mod registry;
mod threads;
pub mod waiting;

/// Declared here, because the functions that every allocation calls are compiled with this crate.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
