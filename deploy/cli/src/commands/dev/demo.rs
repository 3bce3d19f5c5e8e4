//! `ottla dev --demo`: a small shop whose applications keep writing and reading, so that the
//! console and the tools have something to show. It uses the cluster as any client does.
//!
//! `topics` creates what the shop needs, `shop` writes, and `readers` are its consumer groups.

mod readers;
mod shop;
mod topics;

use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;

use anyhow::Context as _;
use ottla_client::admin::Admin;
use ottla_client::cluster::{Cluster, ClusterOptions};
use ottla_common::config::Settings;
use ottla_common::kafka_client::{ClientError, ClientSecurity};

use shop::Shop;

/// The pause before an application starts again after an error.
const RESTART_DELAY: Duration = Duration::from_secs(2);

/// How the shop's applications reach the cluster.
struct Access {
    bootstrap: Vec<String>,
    security: ClientSecurity,
}

impl Access {
    async fn connect(&self, client_id: &str) -> Result<Cluster, ClientError> {
        let mut options = ClusterOptions::default();
        options.client.client_id = client_id.to_owned();
        options.client.security = self.security.clone();
        Cluster::connect(&self.bootstrap, options).await
    }
}

/// The data folder if none is named. The shop stays where it has run before, and otherwise avoids
/// a cluster whose own topics have some of its names.
pub(super) fn folder(usual: PathBuf) -> PathBuf {
    let (own, names) = (usual.join("demo"), topics::names_in(&usual));
    let has_shop = names.len() > topics::COUNT / 2;
    if has_shop || names.is_empty() && !own.exists() {
        return usual;
    }
    eprintln!("The demo is a cluster of its own in {}, apart from your topics", own.display());
    own
}

/// Returns when the topics have their first records. The shop then runs on a thread of its own
/// until the process ends. `properties` is the file with the login of a secure cluster.
pub(super) fn start(bootstrap: Vec<String>, properties: Option<&Path>) -> anyhow::Result<()> {
    let mut settings = Settings::new();
    if let Some(file) = properties {
        settings.add_file(file)?;
    }
    let access = Access { bootstrap, security: ClientSecurity::from_properties(&settings)? };
    let (opened, opening) = mpsc::channel();
    std::thread::Builder::new().name("demo".to_owned()).spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let ended = runtime.map_err(anyhow::Error::from).and_then(|runtime| {
            runtime.block_on(async {
                let shop = open(&access).await?;
                let _ = opened.send(Ok(()));
                tokio::join!(shop.run(&access), readers::run(&access));
                Ok(())
            })
        });
        // Only an error of `open` gets here, and `start` still waits then.
        let _ = opened.send(ended);
    })?;
    opening.recv()?.context("cannot start the demo")
}

async fn open(access: &Access) -> anyhow::Result<Shop> {
    let admin = Admin::new(access.connect("shop-setup").await?);
    topics::check_names(&admin).await?;
    let mut shop = Shop::new(topics::register(admin.cluster()).await?);
    let is_new = topics::create(&admin).await?;
    shop.open(access, is_new).await?;
    if is_new {
        readers::abandon_export(&admin).await?;
    }
    Ok(shop)
}
