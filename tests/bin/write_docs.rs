//! `cargo dev docs`: writes the generated pages of the manual. The program `ottla` must be beside
//! this one.

use std::path::Path;

use anyhow::Context;
use ottla_metadata::config::reference;
use ottla_tests::cli_reference;

fn main() -> anyhow::Result<()> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference");
    let commands = cli_reference::page(&std::env::current_exe()?.with_file_name("ottla"))?;
    for (page, text) in [("configuration.md", reference::page()), ("cli.md", commands)] {
        let path = folder.join(page);
        std::fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}
