//! The ACLs of the cluster's znodes, as in Kafka with `zookeeper.set.acl=true`: the brokers'
//! identity may do everything, and everyone may read what holds no secrets.

use futures_util::{StreamExt, TryStreamExt, stream};
use tracing::{info, warn};

use super::{InterBrokerSecret, PARENT_PATHS};
use crate::coordination::client::{Client, CoordinationClientError};
use crate::coordination::protocol::{
    Acl, CoordinationError, CreateMode, Op, Request, Response, Stat, permission,
};

/// These nodes, and all below them, are hidden from everyone else.
const SECRET_PATHS: [&str; 6] = [
    "/adoption",
    InterBrokerSecret::PATH,
    "/config/brokers",
    "/config/users",
    "/delegation_token",
    "/mirrors",
];

/// The cluster's children of the root, besides those in [`PARENT_PATHS`]. Any others belong to
/// applications that share the ensemble.
const TOP_PATHS: [&str; 9] = [
    "/adoption",
    "/controller",
    "/controller_epoch",
    "/delegation_token",
    "/features",
    "/kafka-acl",
    "/kafka-acl-extended",
    "/latest_producer_id_block",
    "/remote_logs",
];

/// A node that exists for a moment, so that a broker learns its own identities.
const PROBE_PREFIX: &str = "/ottla-identity-";

/// The number of nodes that are checked concurrently.
const IN_FLIGHT_MAX: usize = 256;

/// Whether a node holds credentials or keys.
pub fn is_secret(path: &str) -> bool {
    let rests = SECRET_PATHS.iter().filter_map(|secret| path.strip_prefix(secret));
    rests.into_iter().any(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Whether a child of the root belongs to the cluster.
pub fn is_the_clusters(path: &str) -> bool {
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

/// The entries that grant more than [`node_acl`] to anyone but the identities in `own`.
fn excess<'a>(path: &str, acl: &'a [Acl], own: &[Acl]) -> Vec<&'a Acl> {
    let allowed = if is_secret(path) { 0 } else { permission::READ };
    let is_own = |entry: &Acl| own.iter().any(|it| it.scheme == entry.scheme && it.id == entry.id);
    acl.iter().filter(|entry| entry.permissions & !allowed != 0 && !is_own(entry)).collect()
}

/// What [`protect`] found at one node.
#[derive(Default)]
struct Visit {
    was_open: bool,
    children: Vec<String>,
}

/// Gives [`node_acl`] to those of the cluster's nodes that grant more than that to anyone else:
/// while the tree was open, any client could have set an ACL for itself. Does nothing if the client
/// creates open nodes.
///
/// The root is included, since its ACL decides who may create and delete `/controller` and its
/// siblings. Parents come first, so that no stranger adds a node behind the walk.
pub async fn protect(client: &Client) -> Result<(), CoordinationClientError> {
    if !client.sets_acls() {
        return Ok(());
    }
    let own = own_entries(client).await?;
    let (mut level, mut changed) = (vec!["/".to_owned()], 0_usize);
    while !level.is_empty() {
        let visits = stream::iter(std::mem::take(&mut level)).map(|path| visit(client, path, &own));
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

/// The client's identities, which only the coordinator knows: they are what it makes of `auth` in
/// the ACL of a new node.
async fn own_entries(client: &Client) -> Result<Vec<Acl>, CoordinationClientError> {
    let created = client.create(PROBE_PREFIX, Vec::new(), CreateMode::EphemeralSequential).await;
    if let Some(CoordinationError::InvalidAcl) =
        created.as_ref().err().and_then(CoordinationClientError::refusal)
    {
        let reason = "the coordinator knows no identity of this broker: set coordinator.user and \
            coordinator.password, or let it ask for certificates (tls.client.auth)";
        return Err(CoordinationError::BadArguments { reason: reason.to_owned() }.into());
    }
    let (path, _) = created?;
    let (mut acl, _) = get_acl(client, &path).await?;
    client.delete(&path, None).await?;
    acl.retain(|entry| entry.scheme != "world");
    Ok(acl)
}

async fn get_acl(client: &Client, path: &str) -> Result<(Vec<Acl>, Stat), CoordinationClientError> {
    match client.request(Request::GetAcl { path: path.to_owned() }).await? {
        Response::Acl { acl, stat } => Ok((acl, stat)),
        _ => Err(CoordinationClientError::WrongAnswer),
    }
}

async fn visit(
    client: &Client,
    path: String,
    own: &[Acl],
) -> Result<Visit, CoordinationClientError> {
    let visited = protect_node(client, &path, own).await;
    match visited.as_ref().err().and_then(CoordinationClientError::refusal) {
        Some(CoordinationError::NoNode { .. }) => Ok(Visit::default()),
        _ => visited,
    }
}

async fn protect_node(
    client: &Client,
    path: &str,
    own: &[Acl],
) -> Result<Visit, CoordinationClientError> {
    let (acl, mut stat) = get_acl(client, path).await?;
    let others = excess(path, &acl, own);
    let was_open = !others.is_empty();
    if was_open {
        if path == InterBrokerSecret::PATH {
            let others: Vec<String> = others.into_iter().map(identity_text).collect();
            warn!(
                "{path} was open to {}. Unless that is a broker, replace the secret with \"ottla \
                 coordinator rotate-secret\"",
                others.join(", ")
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

/// Leaves out the hash of a digest.
fn identity_text(entry: &Acl) -> String {
    let user = entry.id.split(':').next().filter(|_| entry.scheme == "digest");
    format!("{}:{}", entry.scheme, user.unwrap_or(&entry.id))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_too_open(path: &str, acl: &[Acl]) -> bool {
        !excess(path, acl, &node_acl(InterBrokerSecret::PATH)).is_empty()
    }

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

    #[test]
    fn no_other_identity_keeps_more_than_everyone() {
        let of = |permissions| [Acl { permissions, scheme: "ip".into(), id: "10.0.0.0/8".into() }];
        assert!(is_too_open("/config/users", &of(permission::READ)));
        assert!(is_too_open("/brokers", &of(permission::ALL)));
        assert!(!is_too_open("/brokers", &of(permission::READ)));
    }
}
