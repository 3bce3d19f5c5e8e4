//! Follows the members of the coordinator ensemble, so that the broker finds it after all members
//! in `coordinator.connect` were replaced.
//!
//! While the members differ from `coordinator.connect`, each log directory has a file that lists
//! them for the next start. It is only a hint: it is ignored if it is damaged, or was written under
//! another `coordinator.connect`, since the operator has then chosen where to connect.
//!
//! ```text
//! version=1
//! configured=a:2181,b:2181,c:2181
//! members=d:2181,e:2181,f:2181
//! crc32c=33570e22
//! ```

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ottla_common::coordination::client::{Client, member_addresses};
use ottla_common::coordination::subscription::Subscription;
use ottla_common::shutdown::Shutdown;
use ottla_common::tasks;
use ottla_metadata::config::broker::BrokerConfig;
use ottla_protocol::crc32c;
use ottla_storage::dir::ownership::COORDINATORS_FILE;
use ottla_storage::disk::files::{FileSystem, Syncing};
use ottla_storage::log_manager::LogManager;
use tokio::sync::watch;
use tracing::{info, warn};

const CONFIG_ZNODE: &str = "/zookeeper/config";

/// The pause after a failed read of the znode or write of the file.
const RETRY_AFTER: Duration = Duration::from_secs(2);

/// The members that an earlier process has noted. A directory may have missed a change, so the
/// files of all count.
pub(crate) fn remembered(config: &BrokerConfig) -> Vec<String> {
    let read = |dir: &PathBuf| {
        let content = FileSystem::real().read(&dir.join(COORDINATORS_FILE)).ok()??;
        decode(&String::from_utf8(content).ok()?, &config.coordinator.addresses)
    };
    sorted(config.log_dirs.iter().filter_map(read).flatten().collect())
}

/// Writes only to the directories that `logs` has opened and locked.
pub(crate) fn follow(
    config: &BrokerConfig,
    logs: &LogManager,
    client: &Client,
    background: &Shutdown,
) {
    let contents = watch::Sender::new(None);
    // A task for each directory, so that a disk that hangs delays only its own file.
    for dir in logs.dirs().iter().filter(|dir| dir.offline_reason().is_none()) {
        let writing = keep_file(dir.path().join(COORDINATORS_FILE), contents.subscribe());
        let stop = background.clone();
        background.spawn(async move {
            stop.run_until_stopped(writing).await;
        });
    }
    let configured = sorted(config.coordinator.addresses.clone());
    let (following, stop) =
        (watch_members(client.clone(), configured, contents), background.clone());
    background.spawn(async move {
        stop.run_until_stopped(following).await;
    });
}

/// Passes each membership to the client, and the file's content for it to `contents`.
async fn watch_members(
    client: Client,
    configured: Vec<String>,
    contents: watch::Sender<Option<String>>,
) {
    let mut changes = Subscription::open(&client, CONFIG_ZNODE);
    let mut known = None;
    while changes.next().await.is_some() {
        let node = loop {
            match client.get(CONFIG_ZNODE).await {
                Ok(node) => break node,
                Err(_) => tokio::time::sleep(RETRY_AFTER).await,
            }
        };
        let text = node.map(|(data, _)| String::from_utf8_lossy(&data).into_owned());
        let members = sorted(member_addresses(&text.unwrap_or_default()));
        if known.as_ref() == Some(&members) {
            continue;
        }
        let has_others = members.iter().any(|member| !configured.contains(member));
        if has_others {
            info!(?members, "following coordinators that are not in coordinator.connect");
        }
        client.set_members(members.clone());
        contents.send_replace(has_others.then(|| encode(&configured, &members)));
        known = Some(members);
    }
}

/// Writes each new content to the file. `None` removes it.
async fn keep_file(path: PathBuf, mut contents: watch::Receiver<Option<String>>) {
    while contents.changed().await.is_ok() {
        let mut has_warned = false;
        loop {
            let (file, content) = (path.clone(), contents.borrow_and_update().clone());
            let stored = tasks::spawn_blocking(move || store(&file, content.as_deref())).await;
            let Ok(Err(error)) = stored else { break };
            if !std::mem::replace(&mut has_warned, true) {
                warn!(path = %path.display(), %error, "cannot note the coordinators' addresses");
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }
}

fn store(path: &Path, content: Option<&str>) -> io::Result<()> {
    let files = FileSystem::real();
    match content {
        Some(content) => files.replace(path, content.as_bytes(), Syncing::Each),
        None if files.is_file(path).unwrap_or(false) => files.remove(path),
        None => Ok(()),
    }
}

fn sorted(mut addresses: Vec<String>) -> Vec<String> {
    addresses.sort();
    addresses.dedup();
    addresses
}

fn encode(configured: &[String], members: &[String]) -> String {
    let (configured, members) = (sorted(configured.to_vec()).join(","), members.join(","));
    let lines = format!("version=1\nconfigured={configured}\nmembers={members}\n");
    format!("{lines}crc32c={:08x}\n", crc32c::checksum(lines.as_bytes()))
}

fn decode(text: &str, configured: &[String]) -> Option<Vec<String>> {
    let members = text.lines().find_map(|line| line.strip_prefix("members="))?;
    let members: Vec<String> = members.split(',').map(str::to_owned).collect();
    // Compares the version, the configured addresses and the checksum at once.
    (encode(configured, &members) == text).then_some(members)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_version_1_is_read() {
        let text = include_str!("../../../tests/released/coordinator-members");
        let configured = ["a:2181", "b:2181", "c:2181"].map(str::to_owned);
        assert_eq!(decode(text, &configured).unwrap(), ["d:2181", "e:2181", "f:2181"]);
    }

    #[test]
    fn a_file_counts_only_if_it_is_whole_and_for_the_same_configured_addresses() {
        let [a, b, c] = ["a:1", "b:1", "c:1"].map(str::to_owned);
        let (configured, members) = ([a.clone(), b.clone()], vec![b.clone(), c]);
        let text = encode(&configured, &members);
        assert_eq!(decode(&text, &[b, a.clone()]), Some(members));
        assert_eq!(decode(&text, &[a]), None);
        assert_eq!(decode(&text.replace("c:1", "c:3"), &configured), None);
        assert_eq!(decode(&text.replace("version=1", "version=2"), &configured), None);
        for length in 0..text.len() {
            assert_eq!(decode(&text[..length], &configured), None);
        }
    }
}
