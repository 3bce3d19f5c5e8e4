//! The applied state of a member. Committed commands change it, and requests read it.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use ottla_common::coordination::protocol::admin::StateDigest;
use ottla_common::coordination::protocol::{ChangeKind, CoordinationError, WatchEvent, permission};
use ottla_common::types::{SessionId, Zxid};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use tokio::sync::watch;

use super::digest_history::DigestHistory;
use super::history::{Committed, History};
use super::outbox::{Closed, Outbox, Outgoing};
use super::table::{ConnectionId, WatchKind, WatchTable};
use crate::limits::{
    HISTORY_COMMANDS_MAX, HISTORY_SIZE_MAX, WATCHED_PATHS_SIZE_MAX, WATCHES_PER_CONNECTION_MAX,
};
use crate::tree::{
    Action, Change, Command, Effect, ExceededQuota, Identity, Outcome, StateMachine, Tree, acl,
};

/// The shortest interval between log messages about exceeded quotas.
const QUOTA_LOG_INTERVAL_MS: i64 = 10_000;

/// The applied state, with the connections that wait for its changes. One thread at a time changes
/// it; any thread may read it.
#[derive(Debug)]
pub struct LiveState {
    /// Lock order: `state` before `clients`.
    state: RwLock<State>,
    clients: Mutex<Clients>,
    /// The zxid of `state`, published after its lock is released, so it may lag for a moment.
    applied: watch::Sender<Zxid>,
}

#[derive(Debug)]
struct State {
    machine: StateMachine,
    /// Recent changes, from which subscriptions read.
    history: History,
    /// When an exceeded quota was last logged, by the timestamps in the log.
    quota_logged_ms: i64,
    /// Recent digests of the state, by which administrators compare members.
    digests: DigestHistory,
}

/// The connections of this member, and their watches.
#[derive(Debug, Default)]
struct Clients {
    watches: WatchTable,
    connections: HashMap<ConnectionId, LiveConnection>,
    by_session: HashMap<SessionId, BTreeSet<ConnectionId>>,
    connections_ever: u64,
}

/// How a connection's client learns whether its session is alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionKind {
    /// By the responses to its pings.
    Native,
    /// It considers its session alive while this member serves it.
    ZooKeeper,
    /// It only reads as long as there is no leader, and may have no session.
    ReadOnly,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct WatchCounts {
    /// The number of connections with a watch.
    pub connections: usize,
    /// The number of watched nodes.
    pub paths: usize,
    /// The total number of watches.
    pub watches: usize,
}

/// A client's connection to this member.
#[derive(Debug)]
pub struct LiveConnection {
    pub session_id: SessionId,
    /// The number of this connection in its session.
    pub connection_epoch: u64,
    pub kind: ConnectionKind,
    /// The identities that it has authenticated.
    pub identities: Arc<[Identity]>,
    /// The queue for its events.
    pub outbox: Outbox,
}

/// A read lock on the state. Anything put into an outbox while it is held precedes the events of
/// all later changes. Hold it only briefly, since no command is applied meanwhile.
#[derive(Debug)]
pub struct View<'a> {
    state: RwLockReadGuard<'a, State>,
    clients: &'a Mutex<Clients>,
}

impl Default for LiveState {
    fn default() -> Self {
        Self::new(StateMachine::new())
    }
}

impl LiveState {
    /// Wraps a state that is new or was loaded from a snapshot.
    pub fn new(machine: StateMachine) -> Self {
        let zxid = machine.zxid();
        Self {
            state: RwLock::new(State::new(machine)),
            clients: Mutex::default(),
            applied: watch::Sender::new(zxid),
        }
    }

    /// Applies a committed command, and queues its watch events before anyone can read the change.
    /// Must be called in log order, one call at a time, before the outcome is sent to the proposer.
    /// Also used to replay the log at the start.
    pub fn apply(&self, zxid: Zxid, time_ms: i64, command: &Command) -> Outcome {
        let mut state = self.state.write();
        let (outcome, changes) = state.machine.apply(zxid, time_ms, command);
        if state.machine.tree().has_quotas() {
            state.log_exceeded_quotas(&changes, time_ms);
        }
        let mut clients = self.clients.lock();
        for change in &changes {
            clients.notify(zxid, change);
        }
        if let Ok(effect) = &outcome {
            clients.close_ended_sessions(&command.action, effect);
        }
        state.history.push(zxid, changes);
        let digest = state.machine.digest();
        state.digests.push(zxid, digest);
        drop(clients);
        drop(state);
        self.applied.send_replace(zxid);
        outcome
    }

    /// Clones the current state, for a snapshot. That is cheap.
    pub fn machine(&self) -> StateMachine {
        self.state.read().machine.clone()
    }

    /// The digests of recent states, oldest first.
    pub fn digests(&self) -> Vec<StateDigest> {
        self.state.read().digests.get()
    }

    /// The zxid of the last applied command.
    pub fn zxid(&self) -> Zxid {
        *self.applied.borrow()
    }

    /// A receiver for the applied zxid. It may skip intermediate values.
    pub fn progress(&self) -> watch::Receiver<Zxid> {
        self.applied.subscribe()
    }

    /// Replaces the state with a newer one from a received snapshot. Closes all connections:
    /// subscribers must start again, and watches may have missed the changes in between.
    pub fn install(&self, machine: StateMachine) {
        let mut state = self.state.write();
        assert!(machine.zxid() >= state.machine.zxid(), "a snapshot older than the state");
        let zxid = machine.zxid();
        *state = State::new(machine);
        for connection in self.clients.lock().connections.values() {
            connection.outbox.close(Closed::Because(CoordinationError::MemberBehind));
        }
        drop(state);
        self.applied.send_replace(zxid);
    }

    /// Locks the current state for reading. No command is applied while the result exists.
    pub fn view(&self) -> View<'_> {
        View { state: self.state.read(), clients: &self.clients }
    }

    /// Returns the changes of up to `most` commands after a zxid; `None` if some of them were
    /// dropped.
    pub(crate) fn changes_after(&self, zxid: Zxid, most: usize) -> Option<Vec<Arc<Committed>>> {
        self.state.read().history.after(zxid, most)
    }

    /// Registers a connection, if it is the newest one of a live session.
    pub fn connect(&self, new: LiveConnection) -> Result<ConnectionId, CoordinationError> {
        let state = self.state.read();
        // The lock is held until the connection is registered, so that no command can end or move
        // the session without closing it.
        match state.machine.sessions().get(new.session_id) {
            _ if new.kind == ConnectionKind::ReadOnly => {}
            None => return Err(CoordinationError::SessionExpired),
            Some(session) if session.connection_epoch != new.connection_epoch => {
                return Err(CoordinationError::SessionMoved);
            }
            Some(_) => {}
        }
        let mut clients = self.clients.lock();
        clients.connections_ever += 1;
        let id = ConnectionId(clients.connections_ever);
        clients.by_session.entry(new.session_id).or_default().insert(id);
        clients.connections.insert(id, new);
        Ok(id)
    }

    /// Removes a connection and its watches. Returns its number in its session if it was the newest
    /// one of a session that is still alive.
    pub fn disconnect(&self, id: ConnectionId) -> Option<u64> {
        let state = self.state.read();
        let mut clients = self.clients.lock();
        clients.watches.remove_watcher(id);
        let connection = clients.connections.remove(&id)?;
        let session_id = connection.session_id;
        if let Some(ids) = clients.by_session.get_mut(&session_id) {
            ids.remove(&id);
            if ids.is_empty() {
                clients.by_session.remove(&session_id);
            }
        }
        let session = state.machine.sessions().get(session_id)?;
        let epoch = connection.connection_epoch;
        (session.connection_epoch == epoch).then_some(epoch)
    }

    /// Closes all connections of a kind, so that their clients connect to another member.
    pub(crate) fn disconnect_all(&self, kind: ConnectionKind) {
        for connection in self.clients.lock().connections.values() {
            if connection.kind == kind {
                connection.outbox.close(Closed::Because(CoordinationError::Unavailable));
            }
        }
    }

    /// Replaces the authenticated identities of a connection.
    pub fn set_identities(&self, id: ConnectionId, identities: Arc<[Identity]>) {
        if let Some(connection) = self.clients.lock().connections.get_mut(&id) {
            connection.identities = identities;
        }
    }

    /// Removes a connection's watches on a node. Returns how many there were.
    pub(crate) fn remove_watches(
        &self,
        id: ConnectionId,
        path: &str,
        kinds: &[WatchKind],
    ) -> usize {
        self.clients.lock().watches.remove(id, path, kinds)
    }

    /// Whether a connection has a watch of one of these kinds on a node.
    pub(crate) fn has_watch(&self, id: ConnectionId, path: &str, kinds: &[WatchKind]) -> bool {
        self.clients.lock().watches.has(id, path, kinds)
    }

    pub fn watch_count(&self) -> usize {
        self.clients.lock().watches.len()
    }

    pub(crate) fn watch_counts(&self) -> WatchCounts {
        let clients = self.clients.lock();
        let (connections, paths) = clients.watches.watchers_and_paths();
        WatchCounts { connections, paths, watches: clients.watches.len() }
    }

    /// Returns up to `most` watches: the session and path of each.
    pub fn watched(&self, most: usize) -> Vec<(SessionId, Arc<str>)> {
        let clients = self.clients.lock();
        let watches = clients.watches.iter().take(most);
        let with_session = watches.filter_map(|(watcher, path)| {
            let connection = clients.connections.get(&watcher)?;
            Some((connection.session_id, Arc::clone(path)))
        });
        with_session.collect()
    }

    pub(crate) fn connection_count(&self) -> usize {
        self.clients.lock().connections.len()
    }
}

impl View<'_> {
    pub fn machine(&self) -> &StateMachine {
        &self.state.machine
    }

    pub fn tree(&self) -> &Tree {
        self.state.machine.tree()
    }

    /// The zxid of the last command that this state includes.
    pub fn zxid(&self) -> Zxid {
        self.state.machine.zxid()
    }

    /// Whether all changes after a zxid are still kept.
    pub(crate) fn history_reaches(&self, zxid: Zxid) -> bool {
        self.state.history.reaches(zxid)
    }

    /// Adds a watch, unless the connection has too many.
    pub fn watch(
        &self,
        id: ConnectionId,
        kind: WatchKind,
        path: &str,
    ) -> Result<(), CoordinationError> {
        let mut clients = self.clients.lock();
        if !clients.connections.contains_key(&id) {
            return Ok(()); // The connection is closing.
        }
        let (count, size) = clients.watches.extent_of(id);
        if count >= WATCHES_PER_CONNECTION_MAX {
            let limit = format!("{WATCHES_PER_CONNECTION_MAX} watches of a connection");
            return Err(CoordinationError::LimitReached { limit });
        }
        if size >= WATCHED_PATHS_SIZE_MAX {
            let limit =
                format!("{WATCHED_PATHS_SIZE_MAX} bytes of paths that a connection watches");
            return Err(CoordinationError::LimitReached { limit });
        }
        clients.watches.add(id, kind, path);
        Ok(())
    }
}

impl State {
    /// Logs the quotas that changes have exceeded, at a limited rate.
    fn log_exceeded_quotas(&mut self, changes: &[Change], time_ms: i64) {
        if time_ms < self.quota_logged_ms.saturating_add(QUOTA_LOG_INTERVAL_MS) {
            return;
        }
        let grown =
            |change: &&Change| matches!(change.kind, ChangeKind::Created | ChangeKind::DataSet);
        for change in changes.iter().filter(grown) {
            for exceeded in self.machine.tree().exceeded_quotas(&change.path, 0, 0) {
                let ExceededQuota { path, what, actual, limit, .. } = exceeded;
                tracing::warn!(path, what, actual, limit, "quota exceeded");
                self.quota_logged_ms = time_ms;
            }
        }
    }
}

impl Clients {
    /// Queues a change's events for all watchers that may read the node.
    fn notify(&mut self, zxid: Zxid, change: &Change) {
        for fired in self.watches.fire(change) {
            for id in &fired.watchers {
                let Some(connection) = self.connections.get(id) else { continue };
                if acl::allows(&fired.acl, permission::READ, &connection.identities) {
                    let (kind, path) = (fired.kind, fired.path.to_string());
                    connection.outbox.put(Outgoing::Watch(WatchEvent { kind, path, zxid }));
                }
            }
        }
    }

    /// Closes the connections of sessions that have ended or moved.
    fn close_ended_sessions(&mut self, action: &Action, effect: &Effect) {
        match effect {
            // A client that closes its session receives the reply before its connection closes.
            Effect::SessionsEnded(_) if *action == Action::CloseSession => {}
            Effect::SessionsEnded(session_ids) => {
                for session_id in session_ids {
                    self.close(*session_id, u64::MAX, &CoordinationError::SessionExpired);
                }
            }
            Effect::SessionGranted { session_id, connection_epoch, .. } => {
                self.close(*session_id, *connection_epoch, &CoordinationError::SessionMoved);
            }
            _ => {}
        }
    }

    /// Closes a session's connections whose epochs are lower than `below`.
    fn close(&self, session_id: SessionId, below: u64, error: &CoordinationError) {
        for id in self.by_session.get(&session_id).into_iter().flatten() {
            if let Some(connection) = self.connections.get(id)
                && connection.connection_epoch < below
            {
                connection.outbox.close(Closed::Because(error.clone()));
            }
        }
    }
}

impl State {
    fn new(machine: StateMachine) -> Self {
        let zxid = machine.zxid();
        let history = History::new(zxid, HISTORY_COMMANDS_MAX, HISTORY_SIZE_MAX);
        let mut digests = DigestHistory::default();
        digests.push(zxid, machine.digest());
        Self { machine, history, quota_logged_ms: 0, digests }
    }
}
