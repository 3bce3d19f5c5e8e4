//! `ottla bucket status`. Its exit code says whether the bucket works.

use std::time::Duration;

use anyhow::{bail, ensure};
use ottla_common::quantities::{duration_text, size_text};
use ottla_operations::bucket::{BucketStatus, Storage};
use serde_json::json;

use crate::context::Context;
use crate::output::{Output, printable};

const BROKER_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn run(context: &Context) -> anyhow::Result<()> {
    let (cluster, output) = (context.cluster().await?, context.output);
    cluster.all_brokers().await?;
    let status = BucketStatus::read(&cluster, BROKER_TIMEOUT).await;
    if status.url.is_none() && status.problems.is_empty() {
        match status.silent_brokers.is_empty() {
            true => {
                bail!("the brokers have no bucket: set bucket.url, or use \"ottla dev --bucket\"")
            }
            false => bail!(
                "no broker reports a bucket; that takes Ottla 0.2, and Describe on the cluster"
            ),
        }
    }
    match output.json {
        true => output.value(&status)?,
        false => print(output, &status)?,
    }
    ensure!(status.problems.is_empty(), "the bucket has problems");
    ensure!(status.silent_brokers.is_empty(), "some brokers have not answered");
    ensure!(status.leaderless_partitions == 0, "some partitions have no leader");
    ensure!(!status.backs_up || status.backup_age_ms.is_some(), "no complete backup is known");
    Ok(())
}

fn print(output: Output, status: &BucketStatus) -> anyhow::Result<()> {
    output.line(format!("bucket  {}", printable(status.url.as_deref().unwrap_or("-"))))?;
    output.line(match status.backup_age_ms {
        _ if status.url.is_none() => "backup  off (no bucket.url)".to_owned(),
        _ if !status.backs_up => "backup  off (bucket.backup.enable)".to_owned(),
        Some(age_ms) => format!("backup  complete as of {} ago", duration_text(age_ms)),
        None => "backup  not known to be complete".to_owned(),
    })?;
    for problem in &status.problems {
        output.line(format!("problem {}", printable(problem)))?;
    }
    for id in &status.silent_brokers {
        output
            .line(format!("unknown broker {id} has not answered; its partitions are left out"))?;
    }
    if status.leaderless_partitions > 0 {
        let count = status.leaderless_partitions;
        output.line(format!("unknown partitions without a leader are left out: {count}"))?;
    }
    output.line("")?;
    let size = |bytes: u64| json!(size_text(bytes as f64));
    let rows = status.topics.iter().map(|(name, tiers)| {
        let storage = match status.storage(tiers) {
            Storage::Tiered => "tiered",
            Storage::Downloading => "downloading",
            Storage::Local => "local",
            Storage::Unknown => "unknown",
        };
        let [local, remote, lag] =
            [tiers.local_bytes, tiers.remote_bytes, tiers.upload_lag_bytes].map(size);
        [json!(name), json!(storage), local, remote, lag]
    });
    output.rows(["topic", "storage", "local", "bucket", "to_upload"], rows)
}
