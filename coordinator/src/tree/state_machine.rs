//! The tree and the sessions as one deterministic state machine.

use ottla_common::coordination::protocol::{CoordinationError, NODE_DATA_SIZE_MAX, Op};
use ottla_common::types::{SessionId, Zxid};

use super::{
    Action, Change, Command, CommandContext, Effect, Expiry, Outcome, Session, SessionTable, Tree,
};

/// The replicated state. It consists of persistent data structures, so a clone costs only a few
/// reference counts, whatever the size. To write a snapshot, clone the state between two commands
/// and write the clone's [`StateMachine::snapshot_records`] elsewhere, while commands continue to
/// be applied to the original.
#[derive(Clone, Debug, Default)]
pub struct StateMachine {
    pub(super) zxid: Zxid,
    pub(super) tree: Tree,
    pub(super) sessions: SessionTable,
}

impl StateMachine {
    /// The state before the first command, at zxid 0.
    pub fn new() -> Self {
        Self::default()
    }

    /// The zxid of the last applied command.
    pub fn zxid(&self) -> Zxid {
        self.zxid
    }

    pub fn tree(&self) -> &Tree {
        &self.tree
    }

    pub fn sessions(&self) -> &SessionTable {
        &self.sessions
    }

    /// The digest of tree and sessions. It is equal on all members at the same zxid.
    pub fn digest(&self) -> u64 {
        self.tree.digest().wrapping_add(self.sessions.digest())
    }

    /// Applies the command at `zxid` in the log. `time_ms` is the wall-clock time that the log has
    /// for it. Every command uses up its zxid, even if it fails or changes nothing.
    pub fn apply(&mut self, zxid: Zxid, time_ms: i64, command: &Command) -> (Outcome, Vec<Change>) {
        assert!(zxid > self.zxid, "zxid {zxid} applied after {}", self.zxid);
        self.zxid = zxid;
        let mut context = CommandContext {
            zxid,
            time_ms,
            session_id: command.session_id,
            identities: &command.identities,
            enforces_quota: command.enforces_quota,
            data_size_max: NODE_DATA_SIZE_MAX,
            nodes_counted: 0,
            changes: Vec::new(),
        };
        let outcome = self.decide(&mut context, command, &command.action);
        (outcome, context.changes)
    }

    fn decide(
        &mut self,
        context: &mut CommandContext<'_>,
        command: &Command,
        action: &Action,
    ) -> Outcome {
        match action {
            Action::WithLargeNodes { data_size_max, action } => {
                context.data_size_max = *data_size_max as usize;
                self.decide(context, command, action)
            }
            Action::Nothing => Ok(Effect::Nothing),
            Action::CreateSession { password, session_timeout_ms } => {
                let session = Session {
                    password: password.as_slice().into(),
                    session_timeout_ms: *session_timeout_ms,
                    connection_epoch: 0,
                    created_ms: context.time_ms,
                };
                let session_id = SessionId(context.zxid.0);
                let granted = granted(session_id, &session);
                self.sessions.insert(session_id, session);
                Ok(granted)
            }
            Action::ResumeSession { password } => {
                let session = self.sessions.resume(command.session_id, password)?;
                Ok(granted(command.session_id, session))
            }
            Action::ExpireSessions(due) => {
                let still_due = due.iter().filter(|expiry| self.is_due(**expiry));
                let session_ids: Vec<_> = still_due.map(|expiry| expiry.session_id).collect();
                Ok(self.end_sessions(context, &session_ids))
            }
            Action::SetConfig(config) => {
                // Publishes the ensemble's new membership to clients in `/zookeeper/config`.
                self.tree.set_config(context, config);
                Ok(Effect::Nothing)
            }
            Action::RemoveIdle(paths) => {
                // Idle nodes are containers that have lost their last child, and expired TTL nodes.
                let removed = paths.iter().filter(|path| self.tree.remove_if_idle(context, path));
                Ok(Effect::IdleRemoved(removed.count()))
            }
            Action::CloseSession => {
                self.check_connection(command)?;
                Ok(self.end_sessions(context, &[command.session_id]))
            }
            Action::Write(op) => {
                self.check_connection(command)?;
                check_owner(command.session_id, op)?;
                self.tree.apply(context, op).map(Effect::Written)
            }
            Action::Multi(ops) => {
                self.check_connection(command)?;
                ops.iter().try_for_each(|op| check_owner(command.session_id, op))?;
                self.tree.apply_multi(context, ops).map(Effect::Multi)
            }
        }
    }

    /// Fails unless the session is alive and the command comes from its newest connection. The
    /// ensemble's own commands have no session and always pass.
    fn check_connection(&self, command: &Command) -> Result<(), CoordinationError> {
        if command.session_id == Command::ENSEMBLE {
            return Ok(());
        }
        match self.sessions.get(command.session_id) {
            None => Err(CoordinationError::SessionExpired),
            Some(session) if session.connection_epoch != command.connection_epoch => {
                Err(CoordinationError::SessionMoved)
            }
            Some(_) => Ok(()),
        }
    }

    /// Whether the session still has the connection that timed out, so that it was not resumed
    /// since.
    fn is_due(&self, expiry: Expiry) -> bool {
        let session = self.sessions.get(expiry.session_id);
        session.is_some_and(|session| session.connection_epoch == expiry.connection_epoch)
    }

    fn end_sessions(
        &mut self,
        context: &mut CommandContext<'_>,
        session_ids: &[SessionId],
    ) -> Effect {
        let mut ended = Vec::new();
        for session_id in session_ids {
            if self.sessions.remove(*session_id) {
                self.tree.remove_ephemerals(context, *session_id);
                ended.push(*session_id);
            }
        }
        Effect::SessionsEnded(ended)
    }
}

fn granted(session_id: SessionId, session: &Session) -> Effect {
    Effect::SessionGranted {
        session_id,
        session_timeout_ms: session.session_timeout_ms,
        connection_epoch: session.connection_epoch,
    }
}

/// An ephemeral node needs a session as its owner.
fn check_owner(session_id: SessionId, op: &Op) -> Result<(), CoordinationError> {
    use ottla_common::coordination::protocol::CreateMode::{Ephemeral, EphemeralSequential};
    match op {
        Op::Create { mode: Ephemeral | EphemeralSequential, .. }
        | Op::CreateWithoutData { mode: Ephemeral | EphemeralSequential, .. }
            if session_id == Command::ENSEMBLE =>
        {
            let reason = "an ephemeral node needs a session".to_owned();
            Err(CoordinationError::BadArguments { reason })
        }
        _ => Ok(()),
    }
}
