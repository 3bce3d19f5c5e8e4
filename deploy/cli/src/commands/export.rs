//! `ottla export`: prints what a cluster has, as the file of `ottla apply`.

use crate::context::Context;
use crate::output::refuse;
use crate::spec::{cluster, write};

pub(crate) async fn run(context: &Context) -> anyhow::Result<()> {
    refuse("--json", context.output.json, "the file of \"ottla apply\" is YAML")?;
    let spec = cluster::read(&context.admin().await?, None).await?;
    context.output.line(write::text(&spec))
}
