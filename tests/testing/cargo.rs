//! Runs cargo from a test or a tool that cargo has started.

use std::process::Command;

/// A cargo command for a process that cargo has started.
///
/// Cargo describes the running package in the environment. The build script of `ring` watches these
/// variables, so a build that inherits them compiles `ring` and all our crates again.
pub fn cargo() -> Command {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_")
            || text.starts_with("CARGO_MANIFEST_")
            || text == "OUT_DIR"
        {
            cargo.env_remove(&name);
        }
    }
    cargo
}
