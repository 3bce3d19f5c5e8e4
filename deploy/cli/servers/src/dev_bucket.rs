//! `ottla dev --bucket`: creates the folder, and restores its cluster if asked to.

use anyhow::{Context as _, bail, ensure};
use ottla_bucket::restore::cluster::{self, RestoreOptions, RestoreReport};
use ottla_bucket::restore::{find_cluster, topic::cluster_id};
use ottla_bucket::{owners, store};
use ottla_metadata::config::broker::BrokerConfig;

use crate::DevOptions;

/// Runs between the starts of the coordinators and of the brokers.
pub(crate) async fn prepare(
    options: &DevOptions,
    config: &BrokerConfig,
) -> anyhow::Result<Option<RestoreReport>> {
    let Some(url) = &options.bucket else { return Ok(None) };
    if let Some(folder) = config.bucket.folder().filter(|_| !options.restores) {
        std::fs::create_dir_all(&folder).with_context(|| format!("cannot create {url}"))?;
    }
    let (store, client) =
        (store::open(&config.bucket)?, ottla_broker::broker::tool_client(config)?);
    client.connected().await?;
    let mut restored = None;
    if options.restores {
        let password = config.bucket.backup_password.as_ref().map(|it| it.expose().to_owned());
        let (bucket, options) =
            (find_cluster(store, None).await?, RestoreOptions { password, allow_loss: false });
        // This command has no --allow-loss.
        if let Some(damage) = cluster::preview(&bucket, &options).await?.damage.first() {
            bail!("{damage}. \"ottla bucket restore --bucket {url} --dry-run\" shows all damage");
        }
        restored
            .insert(cluster::restore(&bucket, &client, &options).await?)
            .compare_settings(config);
    } else if cluster_id(&client).await?.is_none() {
        let used = owners::clusters(&store).await.with_context(|| format!("cannot use {url}"))?;
        ensure!(
            used.is_empty(),
            "{url} holds a cluster, and {} holds none: add --restore to bring it back, or choose \
             another bucket",
            options.dir.display()
        );
    }
    client.close().await;
    Ok(restored)
}
