//! Connects the driver, which runs this member's raft node, with the other members: sends its
//! messages over [`Peers`], and puts received ones into its mailbox.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_common::net::ListeningSockets;
use ottla_common::shutdown::Shutdown;
use ottla_common::tasks;
use ottla_common::types::{MemberId, Uuid};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore};
use tokio_util::task::AbortOnDropHandle;

use super::driver::Network;
use super::jobs::{Event, EventQueue, Inline};
use super::messages::PeerMessage;
use super::node::Input;
use super::peers::{self, PeerOptions, PeerSecurity, Peers};
use super::raft::{Membership, MessageKind};
use crate::config::members::is_unspecified;
use crate::limits::PEER_BYTES_RECEIVED_MAX;

/// How long a message from [`Network::send_soon`] waits for another one to share its flush. A
/// message sent alone costs both members more than its content is worth, and delays the leader's
/// next request.
const FLUSH_DELAY: Duration = Duration::from_millis(1);

/// How a member connects to the others.
#[derive(Debug)]
pub struct NetworkOptions {
    /// Accepts the connections of other members.
    pub listener: ListeningSockets,
    /// The secret shared by all members. If empty, members trust everyone who can reach them.
    pub key: Arc<[u8]>,
    pub security: PeerSecurity,
}

/// Passes received messages to the driver.
#[derive(Debug)]
pub(crate) struct PeerReceiver {
    driver: EventQueue,
    cluster_id: Mutex<Option<Uuid>>,
    /// One permit per byte of the received messages that the driver has not handled yet.
    memory: Arc<Semaphore>,
}

/// See the module documentation.
#[derive(Debug)]
pub(crate) struct PeerNetwork {
    peers: Peers<PeerMessage, PeerReceiver>,
    receiver: Arc<PeerReceiver>,
    /// The configured members. They are contacted even if the log does not know them, and at these
    /// addresses unless the log has changed them since this member started.
    configured: Membership,
    /// The membership in the log when this member started; `None` until the first `set_members`.
    at_start: Option<Membership>,
    /// `set_members` spawns tasks, but may run on a thread outside the runtime.
    runtime: Handle,
    urgency: Cell<Urgency>,
    /// Wakes `flush_soon`.
    soon: Arc<Notify>,
    _flushing: AbortOnDropHandle<()>,
}

/// When to send the messages queued since the last flush.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    Never,
    Soon,
    Now,
}

/// Sends messages that may wait, unless another flush has taken them along within [`FLUSH_DELAY`].
async fn flush_soon(peers: Peers<PeerMessage, PeerReceiver>, soon: Arc<Notify>) {
    loop {
        soon.notified().await;
        tokio::time::sleep(FLUSH_DELAY).await;
        peers.flush();
    }
}

impl PeerNetwork {
    /// Starts connecting to the configured members. `cluster_id` is the ensemble's ID, if known.
    pub(crate) fn start(
        member_id: MemberId,
        configured: Membership,
        cluster_id: Option<Uuid>,
        options: NetworkOptions,
        driver: EventQueue,
        shutdown: &Shutdown,
    ) -> Self {
        let receiver = Arc::new(PeerReceiver {
            driver,
            cluster_id: Mutex::new(cluster_id),
            memory: Arc::new(Semaphore::new(PEER_BYTES_RECEIVED_MAX)),
        });
        let NetworkOptions { listener, key, security } = options;
        let own = configured.members.get(&member_id);
        let address = own.map_or_else(String::new, |own| own.peer_address.clone());
        let options = PeerOptions { member_id, address, key, security };
        let peers = Peers::start(options, listener, Arc::clone(&receiver), shutdown);
        let members = configured.members.iter();
        let met = members.map(|(id, member)| (*id, member.peer_address.clone()));
        // Set the members now, so that none is refused while this member loads its state.
        peers.set_members(&met.filter(|(_, address)| !address.is_empty()).collect());
        let soon = Arc::new(Notify::new());
        let guard = shutdown.panics().guard();
        let flushing = tasks::spawn(guard.watch(flush_soon(peers.clone(), Arc::clone(&soon))));
        Self {
            peers,
            receiver,
            configured,
            at_start: None,
            runtime: Handle::current(),
            urgency: Cell::new(Urgency::Never),
            soon,
            _flushing: AbortOnDropHandle::new(flushing),
        }
    }
}

impl Network for PeerNetwork {
    fn send(&self, to: MemberId, message: PeerMessage) {
        // Drops the message if the member is not connected or too much is queued for it. The raft
        // node tolerates lost messages.
        self.peers.send(to, message);
        self.urgency.set(Urgency::Now);
    }

    fn send_soon(&self, to: MemberId, message: PeerMessage) {
        self.peers.send(to, message);
        self.urgency.set(self.urgency.get().max(Urgency::Soon));
    }

    fn flush(&self) {
        match self.urgency.replace(Urgency::Never) {
            Urgency::Now => self.peers.flush(),
            Urgency::Soon => self.soon.notify_one(),
            Urgency::Never => {}
        }
    }

    fn set_members(&mut self, membership: &Membership) {
        // The first address found for a member wins: one that the log has changed since the start,
        // then the configured one, then the log's.
        let at_start = self.at_start.get_or_insert_with(|| membership.clone());
        let mut addresses = BTreeMap::new();
        for (id, member) in &membership.members {
            // The first leader logs the members of its config, where its own address may be
            // `0.0.0.0`. Peers cannot dial that, so it must not override the one they configured.
            if !member.peer_address.is_empty() && is_unspecified(&member.peer_address) {
                continue;
            }
            if at_start.members.get(id).is_none_or(|old| old.peer_address != member.peer_address) {
                addresses.insert(*id, member.peer_address.clone());
            }
        }
        for (id, member) in self.configured.members.iter().chain(&membership.members) {
            if !member.peer_address.is_empty() {
                addresses.entry(*id).or_insert_with(|| member.peer_address.clone());
            }
        }
        addresses.retain(|_, address| !address.is_empty());
        let _entered = self.runtime.enter();
        self.peers.set_members(&addresses);
    }

    fn set_cluster_id(&self, cluster_id: Option<Uuid>) {
        *self.receiver.cluster_id.lock() = cluster_id;
    }
}

impl peers::Receiver<PeerMessage> for PeerReceiver {
    fn cluster_id(&self) -> Option<Uuid> {
        *self.cluster_id.lock()
    }

    async fn received(&self, from: MemberId, message: PeerMessage) {
        let size = u32::try_from(peers::WireMessage::size(&message)).unwrap_or(u32::MAX);
        let memory = Arc::clone(&self.memory);
        // The semaphore is never closed. While no memory is free, the connection is not read.
        if let Ok(permit) = memory.acquire_many_owned(size).await {
            let event = Event::Peer(from, message, Some(permit));
            self.driver.send_inline(event, Inline::DriverAndApply);
        }
    }

    fn connected(&self, to: MemberId) {
        self.driver.mailbox.send(Event::Input(Input::PeerUp(to)));
    }

    fn disconnected(&self, to: MemberId) {
        self.driver.mailbox.send(Event::Input(Input::PeerDown(to)));
    }
}

impl peers::WireMessage for PeerMessage {
    fn size(&self) -> usize {
        // An estimate, in bytes, of what a message or an entry takes besides its payload.
        const HEAD: usize = 64;
        HEAD + match self {
            Self::Raft(message) => match &message.kind {
                MessageKind::Append { entries, .. } => {
                    entries.iter().map(|entry| HEAD + entry.payload.len()).sum()
                }
                MessageKind::SnapshotChunk { bytes, .. } => bytes.len(),
                _ => 0,
            },
            Self::Forward(forward) => {
                forward.payloads.iter().map(|payload| HEAD + payload.len()).sum()
            }
            Self::Touch(touch) => {
                let unheard = touch.unheard.as_ref().map_or(0, |it| it.sessions.len());
                8 * touch.sessions.len() + 16 * touch.disconnected.len() + 80 * unheard
            }
            _ => 0,
        }
    }
}
