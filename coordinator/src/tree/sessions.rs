//! The replicated table of sessions. It holds no deadlines: only the leader has them
//! (`sessions::expiry`).

use std::sync::Arc;

use ottla_common::coordination::protocol::CoordinationError;
use ottla_common::types::SessionId;
use ottla_protocol::crc32c;

use super::{Hasher, PersistentMap};

/// All live sessions. Clones share everything that neither side has changed since.
#[derive(Clone, Debug, Default)]
pub struct SessionTable {
    by_id: PersistentMap<SessionId, Arc<Session>>,
    digest: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    /// The secret for resuming the session.
    pub password: Arc<[u8]>,
    /// How long the session lives without a request or ping, in milliseconds.
    pub session_timeout_ms: u32,
    /// How often the session was resumed. Identifies the connection that holds it.
    pub connection_epoch: u64,
    /// In milliseconds since 1970.
    pub created_ms: i64,
}

impl SessionTable {
    pub fn get(&self, session_id: SessionId) -> Option<&Session> {
        self.by_id.get(&session_id).map(|session| &**session)
    }

    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// The live sessions in the order of their IDs.
    pub fn iter(&self) -> impl Iterator<Item = (SessionId, &Session)> {
        self.by_id.iter().map(|(session_id, session)| (*session_id, &**session))
    }

    /// The sum of the hashes of all sessions, which is part of the state's digest. Members compare
    /// that to detect diverging states, and a snapshot is checked against the one stored in it.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    pub(super) fn insert(&mut self, session_id: SessionId, session: Session) {
        self.digest = self.digest.wrapping_add(session.digest(session_id));
        if let Some(before) = self.by_id.insert(session_id, Arc::new(session)) {
            self.digest = self.digest.wrapping_sub(before.digest(session_id));
        }
    }

    /// Moves a session to a new connection. A wrong password gets the same error as a session that
    /// does not exist, so that guessing reveals nothing.
    pub(super) fn resume(
        &mut self,
        session_id: SessionId,
        password: &[u8],
    ) -> Result<&Session, CoordinationError> {
        let session = self.get(session_id).filter(|session| session.is_password(password));
        let mut session = session.cloned().ok_or(CoordinationError::SessionExpired)?;
        session.connection_epoch += 1;
        self.insert(session_id, session);
        self.get(session_id).ok_or(CoordinationError::SessionExpired)
    }

    /// Returns whether the session existed.
    pub(super) fn remove(&mut self, session_id: SessionId) -> bool {
        match self.by_id.remove(&session_id) {
            None => false,
            Some(session) => {
                self.digest = self.digest.wrapping_sub(session.digest(session_id));
                true
            }
        }
    }
}

impl Session {
    /// Compares in constant time.
    pub fn is_password(&self, password: &[u8]) -> bool {
        if self.password.len() != password.len() {
            return false;
        }
        let pairs = self.password.iter().zip(password);
        let difference = pairs.fold(0, |sum, (a, b)| std::hint::black_box(sum | (a ^ b)));
        difference == 0
    }

    /// Covers every field, so that no difference between members goes unnoticed. Part of the
    /// snapshot format: with any other hash, existing snapshots would be refused.
    fn digest(&self, session_id: SessionId) -> u64 {
        let mut hash = Hasher::new("session");
        hash.add(session_id.0.cast_unsigned());
        hash.add(u64::from(crc32c::checksum(&self.password)));
        hash.add(u64::from(self.session_timeout_ms));
        hash.add(self.connection_epoch);
        hash.add(self.created_ms.cast_unsigned());
        hash.finish()
    }
}
