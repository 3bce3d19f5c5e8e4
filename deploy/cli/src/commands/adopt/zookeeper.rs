//! Reads subtrees of a running ZooKeeper for `ottla adopt`.

use anyhow::bail;
use ottla_adopt::tree::Znodes;
use ottla_common::coordination::login::CoordinatorLogin;
use ottla_coordinator::frontends::zookeeper::messages::{
    PathRequest, Request, Response, WatchedPath, error_code,
};

use super::super::coordinator::zookeeper_client::ZooKeeperClient;
use crate::context::addresses;

/// No response is read while requests are written, so they must fit into the socket's buffers.
const PATHS_PER_ROUND: usize = 200;

/// `address` is written like `zookeeper.connect`. The paths are those below its chroot.
pub(super) async fn read(
    address: &str,
    login: &CoordinatorLogin,
    uses_kerberos: bool,
    tops: &[&str],
) -> anyhow::Result<Znodes> {
    let address = address.trim();
    let (servers, root) = address.split_at(address.find('/').unwrap_or(address.len()));
    let root = root.trim_end_matches('/');
    let mut client = ZooKeeperClient::connect(&addresses(servers, 2181), login).await?;
    if client.is_read_only {
        bail!("it has lost its majority, and may lack the newest changes");
    }
    if uses_kerberos {
        client.log_in_with_kerberos().await?;
    }
    client.ask(&[Request::Sync(PathRequest { path: "/".to_owned() })]).await?;
    let mut waiting: Vec<String> = tops.iter().map(|top| (*top).to_owned()).collect();
    let mut znodes = Znodes::new();
    while !waiting.is_empty() {
        let paths = waiting.split_off(waiting.len().saturating_sub(PATHS_PER_ROUND));
        let requests = paths.iter().flat_map(|path| {
            let watched = WatchedPath { path: format!("{root}{path}"), watch: false };
            [Request::GetData(watched.clone()), Request::GetChildren2(watched)]
        });
        let mut answers = client.ask(&requests.collect::<Vec<_>>()).await?.into_iter();
        for path in paths {
            match (answers.next(), answers.next()) {
                (Some(Ok(Response::GetData(node))), Some(Ok(Response::GetChildren2(below)))) => {
                    waiting.extend(below.children.iter().map(|name| format!("{path}/{name}")));
                    znodes.insert(path, node.data.unwrap_or_default());
                }
                (Some(Err(error_code::NO_NODE)), _) | (_, Some(Err(error_code::NO_NODE))) => {}
                (Some(Err(error_code::NO_AUTH)), _) => {
                    bail!(
                        "{root}{path} may not be read; give credentials with --zookeeper-auth, or \
                         run kinit with a broker's keytab and add --zookeeper-kerberos"
                    )
                }
                (Some(Err(code)), _) | (_, Some(Err(code))) => bail!("{root}{path}: error {code}"),
                _ => bail!("{root}{path}: an answer of the wrong kind"),
            }
        }
    }
    Ok(znodes)
}
