//! Has no code. Cargo compiles a crate again, with all that uses it, if its features differ. So
//! this crate asks a plain `cargo build` or `cargo run` for the features that the tests add, and
//! `cargo test --workspace` reuses everything. `tests/tidy.rs` checks that none is missing.
//!
//! Builds that name a package, such as `cargo build --release -p ottla`, do not get them.

use {regex_syntax as _, tokio as _, tracing_subscriber as _};
