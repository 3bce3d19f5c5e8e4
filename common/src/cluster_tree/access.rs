//! The ACLs of the cluster's znodes, as in Kafka with `zookeeper.set.acl=true`: the brokers'
//! identity may do everything, and everyone may read what holds no secrets.

use futures_util::{StreamExt, TryStreamExt, stream};
use tracing::{info, warn};

use super::{InterBrokerSecret, PARENT_PATHS};
use crate::coordination::client::{Client, CoordinationClientError};
use crate::coordination::protocol::{Acl, CoordinationError, Op, Request, Response, permission};

/// These nodes, and all below them, are hidden from everyone else.
const SECRET_PATHS: [&str; 4] =
    [InterBrokerSecret::PATH, "/config/brokers", "/config/users", "/delegation_token"];

/// The cluster's children of the root, besides those in [`PARENT_PATHS`]. Any others belong to
/// applications that share the ensemble.
const TOP_PATHS: [&str; 7] = [
    "/controller",
    "/controller_epoch",
    "/delegation_token",
    "/features",
    "/kafka-acl",
    "/kafka-acl-extended",
    "/latest_producer_id_block",
];

/// The number of nodes that are checked concurrently.
const IN_FLIGHT_MAX: usize = 256;

fn is_secret(path: &str) -> bool {
    let rests = SECRET_PATHS.iter().filter_map(|secret| path.strip_prefix(secret));
    rests.into_iter().any(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn is_the_clusters(path: &str) -> bool {
    TOP_PATHS.contains(&path) || PARENT_PATHS.contains(&path)
}

/// The ACL with which a broker creates a node.
pub fn node_acl(path: &str) -> Vec<Acl> {
    let entry = |permissions, scheme: &str, id: &str| Acl {
        permissions,
        scheme: scheme.to_owned(),
        id: id.to_owned(),
    };
    // The scheme `auth` stands for the identities of the client that sets the ACL.
    let mut acl = vec![entry(permission::ALL, "auth", "")];
    acl.extend((!is_secret(path)).then(|| entry(permission::READ, "world", "anyone")));
    acl
}

fn is_too_open(path: &str, acl: &[Acl]) -> bool {
    let allowed = if is_secret(path) { 0 } else { permission::READ };
    acl.iter().any(|entry| entry.scheme == "world" && entry.permissions & !allowed != 0)
}

/// What [`protect`] found at one node.
#[derive(Default)]
struct Visit {
    was_open: bool,
    children: Vec<String>,
}

/// Gives [`node_acl`] to those of the cluster's nodes that are more open than that. Does nothing if
/// the client creates open nodes.
///
/// The root is included, since its ACL decides who may create and delete `/controller` and its
/// siblings. Parents come first, so that no stranger adds a node behind the walk.
pub async fn protect(client: &Client) -> Result<(), CoordinationClientError> {
    if !client.sets_acls() {
        return Ok(());
    }
    let (mut level, mut changed) = (vec!["/".to_owned()], 0_usize);
    while !level.is_empty() {
        let visits = stream::iter(std::mem::take(&mut level)).map(|path| visit(client, path));
        let mut visits = visits.buffer_unordered(IN_FLIGHT_MAX);
        while let Some(Visit { was_open, children }) = visits.try_next().await? {
            changed += usize::from(was_open);
            level.extend(children);
        }
    }
    if changed > 0 {
        info!(nodes = changed, "protected the cluster's open znodes with ACLs");
    }
    Ok(())
}

async fn visit(client: &Client, path: String) -> Result<Visit, CoordinationClientError> {
    let visited = protect_node(client, &path).await;
    match visited.as_ref().err().and_then(CoordinationClientError::refusal) {
        Some(CoordinationError::NoNode { .. }) => Ok(Visit::default()),
        Some(CoordinationError::InvalidAcl) => {
            let reason = "the coordinator knows no identity of this broker: set coordinator.user \
                and coordinator.password, or let it ask for certificates (tls.client.auth)";
            Err(CoordinationError::BadArguments { reason: reason.to_owned() }.into())
        }
        _ => visited,
    }
}

async fn protect_node(client: &Client, path: &str) -> Result<Visit, CoordinationClientError> {
    let request = Request::GetAcl { path: path.to_owned() };
    let Response::Acl { acl, mut stat } = client.request(request).await? else {
        return Err(CoordinationClientError::WrongAnswer);
    };
    let was_open = is_too_open(path, &acl);
    if was_open {
        if path == InterBrokerSecret::PATH {
            warn!(
                "{path} was readable by every client of the coordinators. To replace it, stop all \
                 brokers and delete it"
            );
        }
        let op = Op::SetAcl { path: path.to_owned(), acl: node_acl(path), version: None };
        client.request(Request::Write(op)).await?;
        // A child may have been added while the node was still open.
        stat = client.exists(path).await?.unwrap_or_default();
    }
    let names = if stat.num_children > 0 { client.children(path).await? } else { Vec::new() };
    let children = names.iter().map(|name| format!("{}/{name}", path.trim_end_matches('/')));
    let children = children.filter(|child| path != "/" || is_the_clusters(child)).collect();
    Ok(Visit { was_open, children })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn everyone_may_read_all_but_the_secrets() {
        let is_readable = |path| node_acl(path).iter().any(|entry| entry.scheme == "world");
        for path in [InterBrokerSecret::PATH, "/config/users", "/delegation_token/tokens/a"] {
            assert!(!is_readable(path) && is_too_open(path, &node_acl("/")), "{path}");
        }
        for path in ["/", "/cluster/id", "/config/users2", "/brokers/topics/a/partitions/0/state"] {
            assert!(is_readable(path) && !is_too_open(path, &node_acl(path)), "{path}");
            assert!(is_too_open(path, &Acl::open()), "{path}");
        }
    }
}
