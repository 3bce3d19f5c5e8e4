//! Creates the marker of each topic and broker that has configs. With it, a lost node under
//! `/config` is not mistaken for "no configs" (see [`ottla_metadata::image::Flaws`]).
//!
//! One broker does this for all configs, since their writer may have been an earlier version,
//! an import or a person.

use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use ottla_common::cluster_tree::{ConfigKind, ConfigOverrides};
use ottla_common::coordination::client::{Client, CoordinationClientError};
use ottla_common::coordination::protocol::Op;
use ottla_common::shutdown::Shutdown;
use ottla_common::types::BrokerId;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::watcher::{ImageHandle, Newest};
use tracing::debug;

use super::writes::{create_node, newest_zxid, topic_check};

const WRITES_IN_FLIGHT_MAX: usize = 64;

/// How long to wait for an image that shows the new markers.
const IMAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs until shutdown. Failed writes are repeated with the next image.
pub(crate) async fn mark_configs(
    client: Client,
    broker_id: BrokerId,
    newest: ImageHandle<Newest>,
    shutdown: Shutdown,
) {
    let mut changed = newest.changed();
    let marking = async {
        loop {
            let image = newest.load();
            if image.log_reports.reporters.first() == Some(&broker_id) {
                let unmarked: Vec<_> = image.flaws.unmarked_configs().cloned().collect();
                let (client, newest, image) = (&client, &newest, &*image);
                let write = |(kind, name): (ConfigKind, String)| async move {
                    if let Err(error) = mark(client, newest, image, kind, &name).await {
                        debug!(name, %error, "cannot create the marker of configs yet");
                    }
                };
                stream::iter(unmarked).for_each_concurrent(WRITES_IN_FLIGHT_MAX, write).await;
            }
            if changed.changed().await.is_err() {
                return;
            }
        }
    };
    shutdown.run_until_stopped(marking).await;
}

async fn mark(
    client: &Client,
    newest: &ImageHandle<Newest>,
    image: &MetadataImage,
    kind: ConfigKind,
    name: &str,
) -> Result<(), CoordinationClientError> {
    // The configs may have been removed on purpose since.
    let path = ConfigOverrides::path(kind, name);
    let mut ops = vec![Op::Check { path, version: None, czxid: None }];
    match kind {
        // A later topic of the name may have no configs.
        ConfigKind::Topics => ops.extend(image.topic(name).map(|topic| topic_check(topic))),
        _ => client.ensure(ConfigOverrides::BROKER_MARKERS).await?,
    }
    ops.push(create_node(ConfigOverrides::marker_path(kind, name), Vec::new()));
    let results = client.multi(ops).await?;
    newest.reached(newest_zxid(&results), IMAGE_TIMEOUT).await;
    Ok(())
}
