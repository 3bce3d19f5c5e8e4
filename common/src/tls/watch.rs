//! Keeps the certificates of a running server up to date, and reports what is wrong with them.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use x509_parser::time::ASN1Time;

use super::acceptor::Acceptor;
use super::reload::CHECKED_EVERY;
use crate::log_throttle::LogThrottle;
use crate::problems::Problems;
use crate::shutdown::Shutdown;

const DAY_S: i64 = 24 * 60 * 60;

/// How long before its expiry the log warns about a certificate.
const EXPIRY_WARNING_S: i64 = 30 * DAY_S;

/// The acceptors of all ports of one server.
#[derive(Debug, Default)]
pub struct ServedCertificates(Mutex<Vec<Acceptor>>);

impl ServedCertificates {
    /// Reloads the files of a listener whenever they change, until shutdown. `name` identifies the
    /// listener in the log and in `problems`.
    pub fn watch(&self, name: &str, acceptor: &Acceptor, problems: &Problems, shutdown: &Shutdown) {
        self.0.lock().push(acceptor.clone());
        let (acceptor, problems) = (acceptor.clone(), problems.clone());
        let watcher = Watcher { name: name.to_owned(), acceptor, problems };
        shutdown.spawn(Arc::new(watcher).run(shutdown.clone()));
    }

    /// When the first certificate expires, in seconds since 1970; `None` if no port has TLS.
    pub fn expiry_s(&self) -> Option<i64> {
        self.0.lock().iter().map(Acceptor::expiry_s).min()
    }
}

pub(super) struct Watcher {
    pub name: String,
    pub acceptor: Acceptor,
    pub problems: Problems,
}

impl Watcher {
    async fn run(self: Arc<Self>, shutdown: Shutdown) {
        let warnings = LogThrottle::new(Duration::from_secs(DAY_S.unsigned_abs()));
        loop {
            let watcher = Arc::clone(&self);
            let _ = tokio::task::spawn_blocking(move || watcher.check()).await;
            let left_s = self.acceptor.expiry_s().saturating_sub(ASN1Time::now().timestamp());
            if left_s < EXPIRY_WARNING_S && warnings.count().is_some() {
                let (store, days_left) = (self.acceptor.key_source(), left_s.div_euclid(DAY_S));
                let state = if left_s < 0 { "has expired" } else { "expires soon" };
                tracing::warn!(%store, days_left, "the TLS certificate {state}; replace it");
            }
            if shutdown.run_until_stopped(tokio::time::sleep(CHECKED_EVERY)).await.is_none() {
                return;
            }
        }
    }

    /// Takes replaced files, or tries again those that were refused.
    pub(crate) fn check(&self) {
        let (name, store) = (&self.name, self.acceptor.key_source());
        let reloaded = self.acceptor.reload();
        if let Ok(true) = reloaded {
            tracing::info!(
                listener = %name, %store,
                "new connections use the replaced certificates"
            );
        }
        let refusal = reloaded.err().map(|error| {
            format!("listener {name} cannot use the new certificates, the old ones stay: {error}")
        });
        if let Some(sentence) = self.report("reload", refusal) {
            tracing::error!("{sentence}");
        }
        let now_s = ASN1Time::now().timestamp();
        let outdated =
            self.acceptor.next_revocations_s().filter(|due_s| *due_s < now_s).map(|_| {
                format!("a revocation list of listener {name} is past its nextUpdate; replace it")
            });
        if let Some(sentence) = self.report("revocations", outdated) {
            tracing::warn!("{sentence}");
        }
    }

    /// Sets or clears a problem. Returns it if it is new.
    fn report(&self, kind: &str, problem: Option<String>) -> Option<String> {
        let key = format!("tls/{}/{kind}", self.name);
        if problem.is_none() {
            self.problems.clear(&key);
        }
        problem.filter(|sentence| self.problems.set(&key, sentence.as_str()))
    }
}
