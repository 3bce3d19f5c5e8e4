//! Reads the coordinators' tree as a whole, and writes many znodes in few transactions.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use ottla_common::cluster_tree::{
    AdoptionPhase, BrokerDirectories, BrokerRegistration, ConfigKind, StoredRole,
};
use ottla_common::coordination::client::Client;
use ottla_common::coordination::protocol::{Acl, CreateMode, Op};
use ottla_common::coordination::subscription::{Subscription, SubscriptionEvent};
use ottla_protocol::crc32c;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub use crate::cluster::Znodes;

/// The parent of what the runs leave for each other. Only brokers may read it.
pub(crate) const EXCHANGE: &str = "/adoption";

/// The subtrees that are read from Kafka's ZooKeeper.
pub const KAFKA_PATHS: [&str; 10] = [
    "/admin",
    "/brokers",
    "/cluster",
    "/config",
    "/controller_epoch",
    "/delegation_token",
    "/kafka-acl",
    "/kafka-acl-extended",
    "/latest_producer_id_block",
    "/migration",
];

/// Below these, and below those of the configs, an import leaves nothing but what it writes.
const REPLACED: [&str; 11] = [
    "/admin/delete_topics/",
    "/brokers/configured/",
    "/brokers/directories/",
    "/brokers/logs/",
    "/brokers/topics/",
    "/cluster/roles/",
    "/delegation_token/tokens/",
    "/deleted_topics/",
    "/kafka-acl/",
    "/kafka-acl-extended/",
    "/trashed_topics/",
];

const READ_TIMEOUT: Duration = Duration::from_secs(120);

/// Half of what a znode holds, and a sixteenth of a request.
const PAGE_BYTES: usize = 512 << 10;
const OPS_PER_TRANSACTION: usize = 1000;

/// The data of a document's node. It is written after the pages, which are its children.
#[derive(Serialize, Deserialize)]
struct DocumentHead {
    version: i32,
    pages: usize,
    crc: u32,
}

/// The tree at one moment.
#[derive(Default)]
pub(crate) struct TreeCopy {
    pub znodes: Znodes,
    /// That of `/cluster/adoption`.
    pub state_version: Option<i32>,
}

impl TreeCopy {
    pub(crate) async fn read(client: &Client) -> anyhow::Result<Self> {
        client.sync().await?;
        let mut subscription = Subscription::open(client, "/");
        let event = subscription.next_unless_stalled(READ_TIMEOUT).await;
        let Ok(Some(SubscriptionEvent::Snapshot { nodes, .. })) = event else {
            bail!("the coordinators at {} do not send their tree", client.addresses());
        };
        // A snapshot leaves out what the session may not read, such as the users.
        let mut unseen: BTreeMap<&str, i32> = BTreeMap::new();
        for node in &nodes {
            *unseen.entry(&node.path).or_default() += node.stat.num_children;
            let parent = node.path.rsplit_once('/').map_or("", |(parent, _)| parent);
            *unseen.entry(parent).or_default() -= 1;
        }
        let is_kafkas = |path: &str| KAFKA_PATHS.iter().any(|top| path.starts_with(top));
        let hidden = unseen.iter().find(|(path, count)| **count > 0 && is_kafkas(path));
        if let Some((path, _)) = hidden {
            bail!(
                "znodes below {path} may not be read; use the brokers' credentials \
                 (coordinator.user)"
            );
        }
        let state = nodes.iter().find(|node| node.path == AdoptionPhase::PATH);
        let state_version = state.map(|node| node.stat.version);
        Ok(Self { state_version, znodes: nodes.into_iter().map(|it| (it.path, it.data)).collect() })
    }

    pub(crate) fn children<'a>(&'a self, parent: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        children(&self.znodes, parent)
    }

    /// `None` if it is not there, or not complete yet.
    pub(crate) fn document<T: DeserializeOwned>(&self, name: &str) -> anyhow::Result<Option<T>> {
        let path = format!("{EXCHANGE}/{name}");
        let Some(head) = self.znodes.get(&path).filter(|head| !head.is_empty()) else {
            return Ok(None);
        };
        let read = || {
            let head: DocumentHead = serde_json::from_slice(head)?;
            ensure!(head.version == 1, "a later version of Ottla has written it");
            let pages =
                (0..head.pages).map_while(|page| self.znodes.get(&format!("{path}/{page}")));
            let bytes = pages.map(Vec::as_slice).collect::<Vec<_>>().concat();
            ensure!(crc32c::checksum(&bytes) == head.crc, "its checksum is wrong");
            Ok(Some(serde_json::from_slice(&bytes)?))
        };
        read().with_context(|| format!("cannot read the znode {path}"))
    }

    /// Stores a value of any size.
    pub(crate) fn put_document(
        &self,
        name: &str,
        value: &impl Serialize,
    ) -> anyhow::Result<Vec<Op>> {
        let (path, bytes) = (format!("{EXCHANGE}/{name}"), serde_json::to_vec(value)?);
        let mut ops = Vec::from_iter(self.delete(&path));
        ops.push(create(&path, Vec::new()));
        let pages = bytes.chunks(PAGE_BYTES);
        let head = DocumentHead { version: 1, pages: pages.len(), crc: crc32c::checksum(&bytes) };
        ops.extend(
            pages.enumerate().map(|(at, page)| create(&format!("{path}/{at}"), page.into())),
        );
        ops.push(Op::SetData { path, data: serde_json::to_vec(&head)?, version: None });
        Ok(ops)
    }

    /// With everything below it; `None` if it does not exist.
    pub(crate) fn delete(&self, path: &str) -> Option<Op> {
        let op = || Op::DeleteRecursive { path: path.to_owned(), version: None };
        self.znodes.contains_key(path).then(op)
    }

    /// Makes the cluster's metadata equal to `wanted`. Deletions come last, so that a ZooKeeper
    /// tree that is changed in place still tells the same after an interruption.
    pub(crate) fn changes_to(&self, wanted: &Znodes) -> Vec<Op> {
        let mut ops = Vec::new();
        for (path, data) in wanted {
            match self.znodes.get(path) {
                None => ops.push(create(path, data.clone())),
                Some(held) if held == data => {}
                Some(_) => {
                    ops.push(Op::SetData { path: path.clone(), data: data.clone(), version: None });
                }
            }
        }
        let configs = ConfigKind::ALL.map(|kind| format!("/config/{}/", kind.name()));
        let prefixes: Vec<&str> = configs.iter().map(String::as_str).chain(REPLACED).collect();
        let is_replaced = |path: &str| prefixes.iter().any(|prefix| path.starts_with(prefix));
        let stale = self.znodes.keys().filter(|it| !wanted.contains_key(*it) && is_replaced(it));
        ops.extend(stale.rev().map(|path| Op::Delete { path: path.clone(), version: None }));
        ops
    }

    /// [`Self::changes_to`] for the way back. The records of the log directories stay, since the
    /// nodes that are given back later are checked against them. So do the roles, whose members
    /// the operator has to give ACLs.
    pub(crate) fn changes_for_kafka(&self, mut wanted: Znodes) -> Vec<Op> {
        let kept = [BrokerDirectories::PARENT, StoredRole::PARENT];
        let records = self.znodes.iter().filter(|it| kept.iter().any(|top| it.0.starts_with(top)));
        wanted.extend(records.map(|(path, data)| (path.clone(), data.clone())));
        self.changes_to(&wanted)
    }
}

fn children<'a>(znodes: &'a Znodes, parent: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let prefix = format!("{parent}/");
    let later = znodes.range(prefix.clone()..);
    let below = later.map_while(move |(path, _)| path.strip_prefix(prefix.as_str()));
    below.filter(|name| !name.contains('/'))
}

/// The IDs of the brokers that run, be they Kafka's or Ottla's.
pub(crate) fn registered_brokers(znodes: &Znodes) -> Vec<String> {
    children(znodes, BrokerRegistration::PARENT).map(str::to_owned).collect()
}

pub(crate) fn create(path: &str, data: Vec<u8>) -> Op {
    Op::Create { path: path.to_owned(), data, mode: CreateMode::Persistent, acl: Acl::open() }
}

/// Applies `ops` in order, each transaction only if `/cluster/adoption` still has this version.
pub(crate) async fn write(client: &Client, state_version: i32, ops: Vec<Op>) -> anyhow::Result<()> {
    let mut ops = ops.into_iter().peekable();
    while ops.peek().is_some() {
        let (path, version) = (AdoptionPhase::PATH.to_owned(), Some(state_version));
        let (mut transaction, mut bytes) = (vec![Op::Check { path, version, czxid: None }], 0);
        while transaction.len() <= OPS_PER_TRANSACTION && bytes < 4 * PAGE_BYTES {
            let Some(op) = ops.next() else { break };
            if let Op::Create { data, .. } | Op::SetData { data, .. } = &op {
                bytes += data.len();
            }
            transaction.push(op);
        }
        client.multi(transaction).await?;
    }
    Ok(())
}
