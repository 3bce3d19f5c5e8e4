//! Watches the authenticated connections of a broker, closes those whose credential is gone, and
//! reports each login to the metrics and the audit log.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ottla_common::acl::LoginGroups;
use ottla_common::audit::{AuditKind, AuditLog, shortened};
use ottla_common::clock::monotonic_ms;
use ottla_common::cluster_tree::InterBrokerSecret;
use ottla_common::log_throttle::KeyedLogThrottle;
use ottla_common::types::BrokerId;
use ottla_diagnostics::incidents::Incident;
use ottla_diagnostics::report::{ClientName, IncidentKind};
use ottla_metadata::watcher::ImageHandle;
use parking_lot::Mutex;

use super::audit::LoginEvent;
use super::authenticator::Authenticator;
use super::login::{LoginSession, Moment};
use super::mechanism::LoginFailure;
use crate::metrics::Metrics;
use crate::network::ConnectionInfo;
use crate::network::login_gate::Framing;

const FAILED_PROOF_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The mechanism in the audit log for a client's certificate.
pub(crate) const CERTIFICATE: &str = "SSL";

/// Why another broker's connection was closed. That broker connects again with the new secret.
pub(crate) const SECRET_REPLACED: &str = "the inter-broker secret was replaced";

/// The login of one connection. Its task owns it, and [`Logins::review`] looks at it.
pub(crate) type SharedSession = Arc<Mutex<LoginSession>>;

/// The logins of all listeners.
pub struct Logins {
    pub authenticator: Authenticator,
    broker_id: BrokerId,
    metrics: Arc<Metrics>,
    audit: Option<AuditLog>,
    /// The connections of SASL listeners.
    clients: Mutex<Vec<Watched<Weak<Mutex<LoginSession>>>>>,
    /// The connections of other brokers, with the secret that they have proved to know.
    brokers: Mutex<Vec<Watched<InterBrokerSecret>>>,
    /// Failed inter-broker handshakes. Without SASL, one connection can repeat them without end.
    pub(crate) failed_proofs: KeyedLogThrottle<IpAddr>,
}

struct Watched<T> {
    connection: Weak<ConnectionInfo>,
    login: T,
}

/// Where and how a client has tried to log in.
#[derive(Clone, Copy)]
pub(crate) struct LoginAttempt<'a> {
    pub connection: &'a ConnectionInfo,
    pub client_id: Option<&'a str>,
    /// `None` if the client has chosen none that is offered.
    pub mechanism: Option<&'a str>,
}

impl Logins {
    pub fn new(
        authenticator: Authenticator,
        broker_id: BrokerId,
        metrics: Arc<Metrics>,
        audit: Option<AuditLog>,
    ) -> Self {
        let failed_proofs = KeyedLogThrottle::new(FAILED_PROOF_LOG_INTERVAL);
        let (clients, brokers) = (Mutex::default(), Mutex::default());
        Self { authenticator, broker_id, metrics, audit, clients, brokers, failed_proofs }
    }

    /// Prepares a new connection. Returns its session, if the listener has SASL.
    pub(crate) fn open(&self, connection: &Arc<ConnectionInfo>) -> Option<SharedSession> {
        let principal = &connection.identity().principal;
        if !principal.is_anonymous() {
            let mechanism = Some(CERTIFICATE);
            self.report_login(LoginAttempt { connection, client_id: None, mechanism }, principal);
        }
        let size_max = self.authenticator.listener(&connection.listener)?.config.receive_size_max;
        connection.login.set_framing(Framing::BeforeLogin { size_max });
        let session = Arc::new(Mutex::new(LoginSession::new(monotonic_ms())));
        let (connection, login) = (Arc::downgrade(connection), Arc::downgrade(&session));
        self.clients.lock().push(Watched { connection, login });
        Some(session)
    }

    /// Notes that the peer is a broker for as long as `secret` is the cluster's.
    pub(crate) fn watch_broker(&self, connection: &Arc<ConnectionInfo>, secret: InterBrokerSecret) {
        self.brokers.lock().push(Watched { connection: Arc::downgrade(connection), login: secret });
    }

    /// Closes the connections whose credential is gone, or that take too long to log in.
    pub(crate) fn review(&self, image: &ImageHandle) {
        // Taken out, so that new connections need not wait for the review.
        let mut clients = std::mem::take(&mut *self.clients.lock());
        let now = Moment::now();
        clients.retain(|watched| {
            let both = watched.connection.upgrade().zip(watched.login.upgrade());
            let Some((connection, session)) = both else { return false };
            let Some(listener) = self.authenticator.listener(&connection.listener) else {
                return false;
            };
            // The image is loaded under the lock, so that it is no older than that of the login.
            let ended = session.lock().review(listener, &image.load(), now);
            ended.map(|reason| connection.login.end(reason)).is_none()
        });
        self.clients.lock().append(&mut clients);

        let mut brokers = self.brokers.lock();
        let image = image.load();
        brokers.retain(|watched| {
            let Some(connection) = watched.connection.upgrade() else { return false };
            let current = image.inter_broker_secret.as_ref();
            let is_replaced = current.is_some_and(|current| *current != watched.login);
            if is_replaced {
                connection.login.end(SECRET_REPLACED.to_owned());
            }
            !is_replaced
        });
        drop(brokers);
        self.authenticator.accounts.prune(&image);
    }

    pub(crate) fn report_login(&self, attempt: LoginAttempt<'_>, principal: &dyn ToString) {
        self.metrics.logins.add(1);
        if let Some(log) = &self.audit {
            log.record(AuditKind::Login, || LoginEvent {
                principal: Some(principal.to_string()),
                groups: match &*attempt.connection.groups.load_full() {
                    LoginGroups::Claimed(names) => names.clone(),
                    LoginGroups::None | LoginGroups::Unknown => BTreeSet::new(),
                },
                ..self.event(attempt)
            });
        }
    }

    pub(crate) fn report_failure(&self, attempt: LoginAttempt<'_>, failure: &LoginFailure) {
        self.metrics.failed_logins.add(1);
        let principal =
            failure.user.as_ref().map(|user| format!("User:{user}")).unwrap_or_default();
        let client = ClientName { principal, ..attempt.connection.client_name(attempt.client_id) };
        let incident = Incident::new(IncidentKind::LoginFailed, &client, &failure.logged);
        self.metrics.history.note(incident);
        if let Some(log) = &self.audit {
            log.record(AuditKind::LoginFailure, || LoginEvent {
                user: failure.user.as_deref(),
                reason: Some(shortened(&failure.logged)),
                ..self.event(attempt)
            });
        }
    }

    fn event<'a>(&self, attempt: LoginAttempt<'a>) -> LoginEvent<'a> {
        LoginEvent {
            broker: self.broker_id.0,
            principal: None,
            groups: BTreeSet::new(),
            user: None,
            host: attempt.connection.peer.ip().to_canonical(),
            listener: &attempt.connection.listener,
            client_id: attempt.client_id.map(shortened),
            mechanism: attempt.mechanism,
            reason: None,
        }
    }
}
