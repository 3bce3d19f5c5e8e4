//! Opens and resumes sessions for connections, and handles the end of connections.

use std::net::IpAddr;
use std::sync::Arc;

use ottla_common::coordination::protocol::{CoordinationError, SessionGrant, SessionRequest};
use ottla_common::types::{SessionId, Zxid};

use super::Service;
use super::session_queue::{RequestQueue, SessionQueue};
use crate::consensus::write_chain::WriteChain;
use crate::limits::PASSWORD_SIZE;
use crate::sessions::expiry::SessionConnection;
use crate::tree::{Action, Command, Effect, Identity, acl};
use crate::watches::{ConnectionId, ConnectionKind, LiveConnection, Outbox};

/// The request with which a connection begins.
#[derive(Clone, Debug)]
pub struct Opening {
    pub session: SessionRequest,
    /// The highest zxid that the client has seen.
    pub last_zxid_seen: Zxid,
    pub address: IpAddr,
    /// Identities that the client has proved by a certificate or in its handshake.
    pub proved: Vec<Identity>,
    /// Whether the client must log in first.
    pub must_authenticate: bool,
    /// What the client expects of the connection.
    pub kind: ConnectionKind,
}

/// A session that was granted to a connection.
#[derive(Debug)]
pub struct Granted {
    pub grant: SessionGrant,
    /// Answers the connection's requests.
    pub session_queue: SessionQueue,
}

/// Withdraws a proposal that still waits for a leader when its client has left. It could take the
/// session from the client's next connection.
struct Attempt(WriteChain);

impl Drop for Attempt {
    fn drop(&mut self) {
        self.0.cut();
    }
}

impl Service {
    /// Opens or resumes a session for a connection. Everything to be sent goes into `outbox`, which
    /// is closed when the session ends or moves to another connection.
    pub async fn open_session(
        self: &Arc<Self>,
        opening: Opening,
        outbox: Outbox,
    ) -> Result<Granted, CoordinationError> {
        if self.ensemble.is_stalled() {
            return Err(CoordinationError::Unavailable);
        }
        self.catch_up_for(&opening).await?;
        let (command, password) = self.session_command(&opening.session)?;
        let attempt = Attempt(WriteChain::new());
        let applied = self.ensemble.propose_on(&attempt.0, command).await;
        let applied = applied.map_err(|_| CoordinationError::Unavailable)?;
        let Effect::SessionGranted { session_id, session_timeout_ms, connection_epoch } =
            applied.outcome?
        else {
            return Err(CoordinationError::Unavailable);
        };
        let connection = SessionConnection { session_id, connection_epoch };
        let session_queue = self.register_connection(&opening, connection, outbox)?;
        let zxid = applied.zxid;
        let grace_ms = self.ensemble.session_tracker().disconnect_grace_ms();
        let disconnect_grace_ms = u32::try_from(grace_ms).unwrap_or(u32::MAX);
        let grant =
            SessionGrant { session_id, password, session_timeout_ms, disconnect_grace_ms, zxid };
        Ok(Granted { grant, session_queue })
    }

    /// Catches up with what the client may have seen on another member. That includes its session,
    /// which must not be reported as expired only because this member lags.
    async fn catch_up_for(&self, opening: &Opening) -> Result<(), CoordinationError> {
        let is_known = match &opening.session {
            SessionRequest::New { .. } | SessionRequest::None => true,
            SessionRequest::Resume { session_id, .. } => {
                self.live.view().machine().sessions().get(*session_id).is_some()
            }
        };
        let has_seen_more = opening.last_zxid_seen > self.live.zxid();
        if is_known && !has_seen_more {
            return Ok(());
        }
        let reached = self.ensemble.read_barrier().await;
        reached.map_err(|_| CoordinationError::Unavailable)?;
        if opening.last_zxid_seen > self.live.zxid() {
            // Even after the barrier, the client has seen changes that this member lacks. Serving
            // it would take its view of the tree back in time.
            return Err(CoordinationError::MemberBehind);
        }
        Ok(())
    }

    /// Registers the connection that now holds the session.
    pub(super) fn register_connection(
        self: &Arc<Self>,
        opening: &Opening,
        connection: SessionConnection,
        outbox: Outbox,
    ) -> Result<SessionQueue, CoordinationError> {
        let SessionConnection { session_id, connection_epoch } = connection;
        let address = opening.address.to_canonical().to_string();
        let mut identities = vec![Identity { scheme: "ip".to_owned(), id: address }];
        identities.extend(opening.proved.iter().cloned());
        let is_super = identities.iter().any(|identity| self.is_super(identity));
        if is_super || self.options.skips_acl {
            identities.push(Identity { scheme: acl::SUPER.to_owned(), id: String::new() });
        }
        let identities: Arc<[Identity]> = identities.into();
        let new = LiveConnection {
            session_id,
            connection_epoch,
            kind: opening.kind,
            identities: Arc::clone(&identities),
            outbox: outbox.clone(),
        };
        // Fails if the session has ended or moved again since it was granted.
        let connection_id = self.live.connect(new)?;
        Ok(SessionQueue {
            service: Arc::clone(self),
            session_id,
            connection_epoch,
            connection_id,
            kind: opening.kind,
            address: opening.address,
            identities,
            outbox,
            queue: RequestQueue::default(),
            writes: WriteChain::new(),
            must_authenticate: opening.must_authenticate,
            sasl: None,
            kerberos: None,
        })
    }

    /// False too if this member does not know the session.
    pub(crate) fn is_password(&self, session_id: SessionId, password: &[u8]) -> bool {
        let view = self.live.view();
        view.machine().sessions().get(session_id).is_some_and(|known| known.is_password(password))
    }

    /// The command that opens or resumes a session, and the session's password.
    fn session_command(
        &self,
        request: &SessionRequest,
    ) -> Result<(Command, Vec<u8>), CoordinationError> {
        match request {
            SessionRequest::New { session_timeout_ms } => {
                let (shortest, longest) =
                    (self.options.session_timeout_min_ms, self.options.session_timeout_max_ms);
                let session_timeout_ms = (*session_timeout_ms).clamp(shortest, longest);
                let password = self.options.secrets.random_bytes::<PASSWORD_SIZE>()?.to_vec();
                let action =
                    Action::CreateSession { password: password.clone(), session_timeout_ms };
                Ok((Command::by_ensemble(action), password))
            }
            SessionRequest::None => {
                let reason = "a connection without a session is an administrator's".to_owned();
                Err(CoordinationError::BadArguments { reason })
            }
            SessionRequest::Resume { session_id, password } => {
                // The decision is made when the command is applied. This check keeps guesses out of
                // the log.
                if !self.is_password(*session_id, password) {
                    return Err(CoordinationError::SessionExpired);
                }
                let action = Action::ResumeSession { password: password.clone() };
                let command = Command { session_id: *session_id, ..Command::by_ensemble(action) };
                Ok((command, password.clone()))
            }
        }
    }

    /// Handles the end of a connection. If the client closed it or died, the session has only the
    /// grace period left to be resumed. If this member closed it, the client may not know yet and
    /// may rely on its session, so the full timeout applies.
    pub fn connection_ended(&self, session_id: SessionId, id: ConnectionId, client_left: bool) {
        let was_newest = self.live.disconnect(id);
        if let Some(connection_epoch) = was_newest.filter(|_| client_left) {
            self.ensemble.disconnected(SessionConnection { session_id, connection_epoch });
        }
    }
}
