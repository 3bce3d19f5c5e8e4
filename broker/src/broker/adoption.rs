//! Keeps a broker from starting while `ottla adopt` takes a cluster over or gives it back. With a
//! part of the metadata, it would serve empty topics in the place of Kafka's.

use ottla_common::cluster_tree::AdoptionPhase;
use ottla_metadata::config::broker::BrokerConfig;
use ottla_storage::dir::ownership::is_newly_adopted;
use ottla_storage::disk::files::FileSystem;

use super::waiting::CoordinatorWait;
use crate::error::Error;

/// Must come before anything is written to the tree.
pub(crate) async fn refuse_unfinished(
    config: &BrokerConfig,
    coordinator: &CoordinatorWait<'_>,
) -> Result<(), Error> {
    let (client, path) = (coordinator.client, AdoptionPhase::PATH);
    // The member may lag behind the one that `ottla adopt` has just written to.
    let read = async || {
        client.sync().await?;
        client.get(path).await
    };
    let found = coordinator.until_answered(read).await?;
    let is_new = config.log_dirs.iter().any(|dir| is_newly_adopted(&FileSystem::real(), dir));
    let refusal = match found.map(|(data, _)| AdoptionPhase::decode(&data)) {
        Some(Ok(AdoptionPhase::Collecting)) => {
            "the adoption of this cluster is not complete; see \"ottla adopt status\"".to_owned()
        }
        Some(Ok(AdoptionPhase::Returning | AdoptionPhase::Returned)) => {
            "this cluster was given back to Kafka; \"ottla adopt\" takes it over again".to_owned()
        }
        None | Some(Err(_)) if is_new => format!(
            "the log directories were adopted from Kafka, but the coordinators at {} have no \
             readable {path}; name those that \"ottla adopt\" used (coordinator.connect)",
            client.addresses()
        ),
        // An unreadable node suspends deletions, as a flaw of the image.
        _ => return Ok(()),
    };
    Err(Error::Config(refusal))
}
