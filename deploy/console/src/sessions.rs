//! The sessions of people who have logged in. The console has no users of its own: a login is valid
//! if the cluster accepts it, and the password or the tokens stay in memory for the session's
//! connections.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use ottla_common::clock::monotonic_ms;
use ottla_common::coordination::protocol::DigestCredential;
use ottla_common::mac::secrets_equal;
use ottla_common::scram::random_nonce;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::failure::{Failure, Outcome};
use crate::limits::{
    SESSION_CHECK, SESSION_MS, SESSIONS_MAX, SESSIONS_PER_USER_MAX, SIGN_ONS_PER_USER_MAX,
};
use crate::viewer::Viewer;

pub(crate) struct Session {
    /// The value of the cookie.
    pub id: String,
    pub viewer: Arc<Viewer>,
    /// Shared by all sessions of the user.
    pub streams: Arc<Semaphore>,
    /// The coordinators have users of their own.
    pub coordinator_login: Mutex<Option<DigestCredential>>,
    ends_at_ms: u64,
    is_closed: AtomicBool,
}

impl Session {
    pub(crate) fn has_ended(&self) -> bool {
        self.is_closed.load(Relaxed) || self.viewer.is_revoked() || monotonic_ms() > self.ends_at_ms
    }

    /// Completes when the session has ended, even if no request comes that would notice.
    pub(crate) async fn ended(&self) {
        while !self.has_ended() {
            tokio::time::sleep(SESSION_CHECK).await;
            self.viewer.confirm_login().await;
        }
    }
}

#[derive(Default)]
pub(crate) struct Sessions(Mutex<HashMap<String, Arc<Session>>>);

impl Sessions {
    pub(crate) fn find(&self, id: &str) -> Option<Arc<Session>> {
        let mut all = self.0.lock();
        if all.get(id)?.has_ended() {
            all.remove(id);
        }
        all.get(id).cloned()
    }

    /// Opens a session for a viewer whose login the cluster has just accepted. If the same password
    /// has other sessions, it gets their viewer instead.
    pub(crate) fn open(&self, mut viewer: Arc<Viewer>) -> Outcome<Arc<Session>> {
        let id = random_nonce().map_err(|error| Failure::unavailable(&error.to_string()))?;
        let mut all = self.0.lock();
        all.retain(|_, session| !session.has_ended());
        let subject = viewer.sign_on().and_then(|sign_on| sign_on.subject());
        let is_same = |other: &Viewer| match (&viewer.login, &other.login) {
            _ if subject.is_some() => other.sign_on().and_then(|it| it.subject()) == subject,
            (Some(a), Some(b)) => {
                let passwords = [a, b].map(|login| login.password.expose().as_bytes());
                a.user == b.user && secrets_equal(passwords[0], passwords[1])
            }
            _ => false,
        };
        let own: Vec<Arc<Session>> =
            all.values().filter(|it| is_same(&it.viewer)).cloned().collect();
        let own_max = if subject.is_some() { SIGN_ONS_PER_USER_MAX } else { SESSIONS_PER_USER_MAX };
        let mut streams = Arc::clone(&viewer.streams);
        if let Some(oldest) = own.iter().min_by_key(|session| session.ends_at_ms) {
            streams = Arc::clone(&oldest.streams);
            if subject.is_none() {
                viewer = Arc::clone(&oldest.viewer);
            }
            if own.len() >= own_max {
                oldest.is_closed.store(true, Relaxed);
                all.remove(&oldest.id);
            }
        }
        if all.len() >= SESSIONS_MAX {
            return Err(Failure::unavailable("the console has too many sessions; try again later"));
        }
        let session = Arc::new(Session {
            id: id.clone(),
            viewer,
            streams,
            coordinator_login: Mutex::default(),
            ends_at_ms: monotonic_ms() + SESSION_MS,
            is_closed: AtomicBool::new(false),
        });
        all.insert(id, Arc::clone(&session));
        Ok(session)
    }

    pub(crate) fn close(&self, session: &Session) {
        session.is_closed.store(true, Relaxed);
        self.0.lock().remove(&session.id);
    }
}
