//! Connections between the members of an ensemble.
//!
//! Each member dials every other member and sends only on the connections that it dialled; it
//! receives on those that it accepted. So messages from one member to another stay in order while a
//! connection lives. When it breaks, messages in flight are lost, and [`Receiver::disconnected`]
//! notifies the sender, which may be waiting for a response.
//!
//! A connection begins with a handshake (`handshake.rs`). Both sides prove that they know the
//! ensemble's key, and exchange their member IDs and ensemble IDs. Nothing else is read from an
//! unauthenticated peer. With `peer.tls`, all of this runs within mutual TLS.
//!
//! Frames follow: a 4-byte big-endian length and a message in MessagePack, without field names,
//! since both sides know the types and there are many entries.

mod accept;
mod dial;
mod handshake;
mod link;
mod security;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use ottla_common::log_throttle::KeyedLogThrottle;
use ottla_common::net::ListeningSockets;
use ottla_common::shutdown::Shutdown;
use ottla_common::types::{MemberId, Uuid};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio_util::task::AbortOnDropHandle;

use self::handshake::OlderMembers;
use self::link::Link;
pub(crate) use self::security::{PeerSecurity, PeerTls};
use crate::limits::UNLISTED_PEERS_MAX;

/// The time between two log messages about refusals with the same address and reason.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// A message that members exchange.
pub(crate) trait WireMessage: Serialize + DeserializeOwned + Send + 'static {
    /// The approximate size in bytes, on the wire and in memory.
    fn size(&self) -> usize;
}

/// Handles received messages and connection events. Called from the connections' tasks, so it must
/// not block for long.
pub(crate) trait Receiver<M>: Send + Sync + 'static {
    /// The ID of this member's ensemble, once it is known.
    fn cluster_id(&self) -> Option<Uuid>;
    /// Handles a message. Messages of one connection arrive in order; the next one is read only
    /// after this returns.
    fn received(&self, from: MemberId, message: M) -> impl Future<Output = ()> + Send;
    /// A connection to this member was established, so messages to it are sent from now on.
    fn connected(&self, to: MemberId);
    /// The connection to this member was lost. Unanswered messages may be lost, and nothing is sent
    /// until it is connected again.
    fn disconnected(&self, to: MemberId);
}

/// How a member connects to the others.
#[derive(Clone)]
pub(crate) struct PeerOptions {
    pub member_id: MemberId,
    /// The address at which the others reach this member.
    pub address: String,
    /// The secret shared by all members. If empty, members trust everyone who can reach them.
    pub key: Arc<[u8]>,
    pub security: PeerSecurity,
}

impl std::fmt::Debug for PeerOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let key = if self.key.is_empty() { "none" } else { "hidden" };
        f.debug_struct("PeerOptions")
            .field("member_id", &self.member_id)
            .field("address", &self.address)
            .field("key", &key)
            .field("security", &self.security)
            .finish()
    }
}

/// A handle to the connections with the other members. Clones share it.
pub(crate) struct Peers<M, R> {
    shared: Arc<Shared<M, R>>,
}

impl<M, R> Clone for Peers<M, R> {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared) }
    }
}

impl<M, R> std::fmt::Debug for Peers<M, R> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Peers").field("options", &self.shared.options).finish_non_exhaustive()
    }
}

struct Shared<M, R> {
    options: PeerOptions,
    receiver: Arc<R>,
    peers: Mutex<BTreeMap<MemberId, Peer<M>>>,
    /// Members that are not in the membership here, but have proved that they belong to the
    /// ensemble, with their addresses.
    unlisted: Mutex<BTreeMap<MemberId, String>>,
    /// The accepted connection of each member.
    incoming: Mutex<HashMap<MemberId, Incoming>>,
    older_members: OlderMembers,
    refusals: KeyedLogThrottle<String>,
    shutdown: Shutdown,
}

/// Another member, which this one dials.
struct Peer<M> {
    address: String,
    /// Present while it is connected.
    link: Option<Arc<Link<M>>>,
    _dialling: AbortOnDropHandle<()>,
}

/// An accepted connection. `end` closes it when the member opens a newer one.
struct Incoming {
    number: u64,
    end: Arc<tokio::sync::Notify>,
}

impl<M: WireMessage, R: Receiver<M>> Peers<M, R> {
    /// Accepts connections on `listener` until the member stops. Dials and admits no member before
    /// [`Peers::set_members`].
    pub(crate) fn start(
        options: PeerOptions,
        listener: ListeningSockets,
        receiver: Arc<R>,
        shutdown: &Shutdown,
    ) -> Self {
        let shared = Arc::new(Shared {
            options,
            receiver,
            peers: Mutex::default(),
            unlisted: Mutex::default(),
            incoming: Mutex::default(),
            older_members: OlderMembers::default(),
            refusals: KeyedLogThrottle::new(REFUSAL_LOG_INTERVAL),
            shutdown: shutdown.clone(),
        });
        shutdown.spawn(accept::accept(Arc::clone(&shared), listener));
        Self { shared }
    }

    /// Sets the other members and their addresses: dials new ones, and closes the connections to
    /// removed ones.
    pub(crate) fn set_members(&self, addresses: &BTreeMap<MemberId, String>) {
        let mut all = addresses.clone();
        let mut unlisted = self.shared.unlisted.lock();
        unlisted.retain(|id, _| !addresses.contains_key(id));
        all.extend(unlisted.iter().map(|(id, address)| (*id, address.clone())));
        drop(unlisted);
        self.shared.meet(&all);
    }

    /// Queues a message, to be sent with the next [`Peers::flush`]. Returns false, and drops the
    /// message, if the member is not connected or too much is queued for it.
    pub(crate) fn send(&self, to: MemberId, message: M) -> bool {
        let peers = self.shared.peers.lock();
        peers.get(&to).and_then(|peer| peer.link.as_ref()).is_some_and(|link| link.put(message))
    }

    /// Sends the queued messages.
    pub(crate) fn flush(&self) {
        for link in self.shared.peers.lock().values().filter_map(|peer| peer.link.as_ref()) {
            link.flush();
        }
    }

    /// Whether a connection to this member is open.
    #[cfg(test)]
    pub(crate) fn is_connected(&self, to: MemberId) -> bool {
        self.shared.peers.lock().get(&to).is_some_and(|peer| peer.link.is_some())
    }
}

impl<M: WireMessage, R: Receiver<M>> Shared<M, R> {
    /// Dials new members, and disconnects removed ones.
    fn meet(self: &Arc<Self>, addresses: &BTreeMap<MemberId, String>) {
        let mut peers = self.peers.lock();
        let own = self.options.member_id;
        peers.retain(|id, peer| addresses.get(id) == Some(&peer.address));
        for (id, address) in addresses.iter().filter(|(id, _)| **id != own) {
            peers.entry(*id).or_insert_with(|| self.peer(*id, address.clone()));
        }
        drop(peers);
        self.incoming.lock().retain(|id, incoming| {
            let stays = addresses.contains_key(id);
            if !stays {
                incoming.end.notify_one();
            }
            stays
        });
    }

    fn peer(self: &Arc<Self>, id: MemberId, address: String) -> Peer<M> {
        let dialling = dial::dial(Arc::downgrade(self), id, address.clone());
        let _dialling = AbortOnDropHandle::new(self.shutdown.spawn(dialling));
        Peer { address, link: None, _dialling }
    }

    /// Dials a member that is not known here, but has proved that it belongs to the ensemble, so
    /// that it gets responses.
    fn welcome(self: &Arc<Self>, id: MemberId, address: String) {
        let mut unlisted = self.unlisted.lock();
        if self.is_member(id) || address.is_empty() || unlisted.len() >= UNLISTED_PEERS_MAX {
            return;
        }
        tracing::info!(member_id = %id, address, "met a member that was not known here");
        unlisted.insert(id, address.clone());
        drop(unlisted);
        self.peers.lock().entry(id).or_insert_with(|| self.peer(id, address));
    }

    /// Stops dialling a member that is not in the membership; returns `false` for one that is. Also
    /// closes its connection, so that it dials again and is welcomed again if it is alive.
    fn forget_unlisted(&self, id: MemberId) -> bool {
        let mut unlisted = self.unlisted.lock();
        if unlisted.remove(&id).is_none() {
            return false;
        }
        tracing::info!(member_id = %id, "gave up dialling a member that is not known here");
        self.peers.lock().remove(&id);
        if let Some(incoming) = self.incoming.lock().remove(&id) {
            incoming.end.notify_one();
        }
        true
    }

    /// Registers a new connection to a member. Returns false if it is no longer a member.
    fn open(&self, to: MemberId, link: &Arc<Link<M>>) -> bool {
        let mut peers = self.peers.lock();
        let Some(peer) = peers.get_mut(&to) else { return false };
        peer.link = Some(Arc::clone(link));
        drop(peers);
        self.receiver.connected(to);
        true
    }

    /// Removes a connection, unless a newer one has replaced it because the member's address
    /// changed.
    fn close(&self, to: MemberId, link: &Arc<Link<M>>) {
        if let Some(peer) = self.peers.lock().get_mut(&to)
            && peer.link.as_ref().is_none_or(|newest| Arc::ptr_eq(newest, link))
        {
            peer.link = None;
        }
        self.receiver.disconnected(to);
    }

    fn address_of(&self, id: MemberId) -> Option<String> {
        self.peers.lock().get(&id).map(|peer| peer.address.clone())
    }

    fn is_member(&self, id: MemberId) -> bool {
        self.peers.lock().contains_key(&id)
    }
}
