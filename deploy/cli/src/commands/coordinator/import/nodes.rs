//! Reads and compares znodes for `ottla coordinator import`, which copies the tree of a running
//! ZooKeeper or coordinator (the source) to a coordinator (the copy). Both are read with
//! ZooKeeper's protocol, so that the import can find the znodes that differ.

use anyhow::Context as _;
use ottla_common::coordination::protocol::{Acl, CreateMode};
use ottla_coordinator::frontends::zookeeper::messages::{
    self, PathRequest, Request, Response, Stat, WatchedPath, error_code,
};

use super::super::zookeeper_client::ZooKeeperClient;

/// The parent of ZooKeeper's own znodes.
pub(crate) const OWN: &str = "/zookeeper";

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Node {
    pub path: String,
    /// `None` is null data, which clients can distinguish from empty data.
    pub data: Option<Vec<u8>>,
    pub acl: Vec<Acl>,
    pub stat: Stat,
    pub children: Vec<String>,
}

#[derive(Debug, PartialEq)]
pub(crate) enum Found {
    Node(Box<Node>),
    Nothing,
    Unreadable(String),
}

pub(crate) fn parent_of(path: &str) -> &str {
    match path.rsplit_once('/') {
        Some((parent, _)) if !parent.is_empty() => parent,
        _ => "/",
    }
}

/// Reads znodes, in the order of the paths.
pub(crate) async fn read(
    client: &mut ZooKeeperClient,
    paths: &[String],
) -> anyhow::Result<Vec<Found>> {
    let requests = paths.iter().flat_map(|path| {
        let watched = WatchedPath { path: path.clone(), watch: false };
        [
            Request::GetData(watched.clone()),
            Request::GetAcl(PathRequest { path: path.clone() }),
            Request::GetChildren2(watched),
        ]
    });
    let requests: Vec<Request> = requests.collect();
    let mut answers = client.ask(&requests).await?.into_iter();
    let mut next = || answers.next().context("an answer is missing");
    paths.iter().map(|path| Ok(found(path, [next()?, next()?, next()?]))).collect()
}

/// Combines the responses for data, ACL and children.
fn found(path: &str, answers: [Result<Response, i32>; 3]) -> Found {
    let answers = match answers {
        [Ok(data), Ok(acl), Ok(children)] => (data, acl, children),
        answers => {
            let errors = || answers.iter().filter_map(|answer| answer.as_ref().err().copied());
            return if errors().any(|error| error == error_code::NO_NODE) {
                Found::Nothing
            } else if errors().any(|error| error == error_code::NO_AUTH) {
                Found::Unreadable("it may not be read".to_owned())
            } else {
                Found::Unreadable(format!("error {}", errors().next().unwrap_or_default()))
            };
        }
    };
    let (Response::GetData(data), Response::GetAcl(acl), Response::GetChildren2(children)) =
        answers
    else {
        return Found::Unreadable("an answer of the wrong kind".to_owned());
    };
    if acl.acl.iter().any(is_hidden) {
        return Found::Unreadable("a part of its access list is hidden".to_owned());
    }
    // Clients may write between the responses, so each part is taken with its own stat.
    let stat = Stat {
        aversion: acl.stat.aversion,
        cversion: children.stat.cversion,
        num_children: children.stat.num_children,
        pzxid: children.stat.pzxid,
        ..data.stat
    };
    Found::Node(Box::new(Node {
        path: path.to_owned(),
        data: data.data,
        acl: acl.acl.into_iter().map(acl_of).collect(),
        stat,
        children: children.children,
    }))
}

/// Whether ZooKeeper has masked a password hash with `x`, as it does for clients that may read a
/// znode but not administer it. A copied `x` would lock everyone out.
fn is_hidden(entry: &messages::Acl) -> bool {
    entry.id.scheme == "digest" && entry.id.id.ends_with(":x")
}

fn acl_of(entry: messages::Acl) -> Acl {
    let (scheme, id) = (entry.id.scheme, entry.id.id);
    Acl { permissions: entry.perms.cast_unsigned(), scheme, id }
}

impl Node {
    /// The mode of the znode; `None` if it is ephemeral. Servers encode containers and TTLs in
    /// `ephemeral_owner`, but ZooKeeper and the coordinator send clients 0 instead, so such znodes
    /// read from them count as persistent.
    pub(crate) fn mode(&self) -> Option<CreateMode> {
        match self.stat.ephemeral_owner {
            0 => Some(CreateMode::Persistent),
            i64::MIN => Some(CreateMode::Container),
            owner if owner.cast_unsigned() >> 56 == 0xff => {
                let ttl_ms = owner.cast_unsigned() & 0xff_ffff_ffff;
                Some(CreateMode::PersistentWithTtl { ttl_ms })
            }
            _ => None,
        }
    }

    /// How many children were ever created, which numbers the next sequential one. `cversion`
    /// counts creations and deletions, and wraps.
    pub(crate) fn children_created(&self) -> i32 {
        // (created + deleted) + (created - deleted)
        let doubled = self.stat.cversion.wrapping_add(self.stat.num_children).cast_unsigned();
        (doubled >> 1).cast_signed()
    }

    pub(crate) fn has_content_of(&self, other: &Self) -> bool {
        self.data == other.data && self.has_acl_of(other)
    }

    /// Compares the ACLs, ignoring order and duplicates: neither changes who has access.
    pub(crate) fn has_acl_of(&self, other: &Self) -> bool {
        let sorted = |node: &Self| {
            let mut acl = node.acl.clone();
            acl.sort();
            acl.dedup();
            acl
        };
        sorted(self) == sorted(other)
    }

    /// Compares the data and ACL versions and the times, which the import preserves.
    pub(crate) fn has_stat_of(&self, source: &Self) -> bool {
        let compared = |stat: &Stat| (stat.version, stat.aversion, stat.ctime, stat.mtime);
        compared(&self.stat) == compared(&source.stat)
    }

    /// Whether new sequential children get no number that the source has used.
    pub(crate) fn has_sequence_of(&self, source: &Self) -> bool {
        source.children_created().wrapping_sub(self.children_created()) <= 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(stat: Stat) -> Node {
        Node { stat, ..Node::default() }
    }

    #[test]
    fn the_ephemeral_owner_shows_the_mode() {
        let mode = |ephemeral_owner| node(Stat { ephemeral_owner, ..Stat::default() }).mode();
        assert_eq!(mode(0), Some(CreateMode::Persistent));
        assert_eq!(mode(0x0100_0000_0000_0001), None);
        assert_eq!(mode(i64::MIN), Some(CreateMode::Container));
        let ttl = mode((0xff00_0000_0000_03e8_u64).cast_signed());
        assert_eq!(ttl, Some(CreateMode::PersistentWithTtl { ttl_ms: 1_000 }));
    }

    #[test]
    fn the_counter_is_half_of_the_changes_and_the_children_that_are_left() {
        let created = |cversion, num_children| {
            node(Stat { cversion, num_children, ..Stat::default() }).children_created()
        };
        // 30 created and 11 of them deleted.
        assert_eq!(created(41, 19), 30);
        assert_eq!(created(0, 0), 0);
        // 0x6000_0000 created, one of which is left: twice as many do not fit.
        assert_eq!(created((0xbfff_ffff_u32).cast_signed(), 1), 0x6000_0000);
    }

    #[test]
    fn a_hidden_password_is_told_from_an_address() {
        let acl = |scheme: &str, id: &str| messages::Acl {
            perms: 31,
            id: messages::Id { scheme: scheme.to_owned(), id: id.to_owned() },
        };
        assert!(is_hidden(&acl("digest", "alice:x")) && !is_hidden(&acl("ip", "::x")));
        assert!(!is_hidden(&acl("digest", "alice:8y0lhh/7xkdEiwhX7vo9i+/Nmzc=")));
    }
}
