//! What a member does for ZooKeeper clients while it knows no leader. After
//! `LEADERLESS_TIMEOUT_MS` it disconnects them, since their sessions may expire without its
//! knowledge. Clients that accept a read-only connection may read this member's state until there
//! is a leader.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_common::coordination::protocol::{CoordinationError, SessionGrant, SessionRequest};
use ottla_common::types::SessionId;

use super::{Granted, Opening, Service};
use crate::limits::{LEADERLESS_TIMEOUT_MS, PASSWORD_SIZE};
use crate::sessions::expiry::SessionConnection;
use crate::watches::{ConnectionKind, Outbox};

impl Service {
    /// Checks whether there is a leader, and disconnects clients when that changes. Must be called
    /// every tick.
    pub(super) fn check_leadership(&self, now_ms: u64) {
        let since = &self.leaderless_since_ms;
        let was_leaderless = self.is_leaderless();
        if self.ensemble.is_led() {
            since.store(u64::MAX, Ordering::Relaxed);
        } else if since.load(Ordering::Relaxed) == u64::MAX {
            since.store(now_ms, Ordering::Relaxed);
        }
        let timeout_ms = LEADERLESS_TIMEOUT_MS;
        // With a leader, `since` is `u64::MAX`, so the difference saturates to 0.
        let is_leaderless = now_ms.saturating_sub(since.load(Ordering::Relaxed)) >= timeout_ms;
        self.leaderless.store(is_leaderless, Ordering::Relaxed);
        match (was_leaderless, is_leaderless) {
            (false, true) => {
                tracing::warn!("no leader is known; disconnecting ZooKeeper clients");
                self.live.disconnect_all(ConnectionKind::ZooKeeper);
            }
            (true, false) => self.live.disconnect_all(ConnectionKind::ReadOnly),
            _ => {}
        }
    }

    /// Whether there has been no leader for so long that clients should try another member.
    pub(crate) fn is_leaderless(&self) -> bool {
        self.leaderless.load(Ordering::Relaxed)
    }

    /// Opens a read-only connection, which lasts until there is a leader. For the client, its
    /// existing session continues. A new session is known to this member only.
    pub(crate) fn open_read_only(
        self: &Arc<Self>,
        opening: Opening,
        outbox: Outbox,
    ) -> Result<Granted, CoordinationError> {
        let zxid = self.live.zxid();
        if opening.last_zxid_seen > zxid {
            return Err(CoordinationError::MemberBehind);
        }
        let (shortest, longest) =
            (self.options.session_timeout_min_ms, self.options.session_timeout_max_ms);
        let (session_id, password, session_timeout_ms) = match &opening.session {
            SessionRequest::New { session_timeout_ms } => {
                let number = self.options.secrets.random_bytes()?;
                // Negative, so that it differs from the IDs that the ensemble grants: those are
                // zxids.
                let session_id = SessionId(i64::from_le_bytes(number) | i64::MIN);
                (session_id, vec![0; PASSWORD_SIZE], (*session_timeout_ms).clamp(shortest, longest))
            }
            SessionRequest::Resume { session_id, password } => {
                let view = self.live.view();
                let session = view.machine().sessions().get(*session_id);
                let session = session.filter(|session| session.is_password(password));
                // Other members may know the session.
                let session = session.ok_or(CoordinationError::Unavailable)?;
                (*session_id, password.clone(), session.session_timeout_ms)
            }
            SessionRequest::None => return Err(CoordinationError::Unavailable),
        };
        let opening = Opening { kind: ConnectionKind::ReadOnly, ..opening };
        let connection = SessionConnection { session_id, connection_epoch: 0 };
        let session_queue = self.register_connection(&opening, connection, outbox)?;
        // If a leader appeared meanwhile, `check_leadership` may have missed this connection.
        if !self.is_leaderless() {
            self.live.disconnect_all(ConnectionKind::ReadOnly);
        }
        let disconnect_grace_ms = session_timeout_ms;
        let grant =
            SessionGrant { session_id, password, session_timeout_ms, disconnect_grace_ms, zxid };
        Ok(Granted { grant, session_queue })
    }
}
