//! Assembles a member: opens its ports, starts its parts in order, and runs them until shutdown.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use ottla_common::audit::AuditLog;
use ottla_common::container::health::{HealthSocket, ServerHealth};
use ottla_common::http::monitoring::HttpAccess;
use ottla_common::kerberos::KerberosAcceptor;
use ottla_common::net::{self, ConnectionLimits, LimitKeys, Listener, ListeningSockets};
use ottla_common::process::open_files::files_allowed;
use ottla_common::protected_mode::{GuardedListener, HTTP, PeerGuard, ProtectedMode};
use ottla_common::shutdown::Shutdown;
use ottla_common::tasks;
use ottla_common::tls::{Acceptor, ClientAuth, TlsError};
use ottla_common::types::MemberId;

pub use crate::config::Config;
use crate::config::access;
use crate::config::members::{ConfiguredMember, EnsembleConfig, is_loopback};
use crate::consensus::peers::{PeerSecurity, PeerTls};
use crate::consensus::raft::{Member, MemberRole, Membership};
use crate::consensus::{Ensemble, EnsembleOptions, NetworkOptions, StartError};
use crate::frontends::four_letter::ReportedConfig;
use crate::frontends::http::disk_space::DiskSpace;
use crate::frontends::kafka::Gateway;
use crate::frontends::{self, Entrance, FrontEnds};
use crate::limits::HTTP_CONNECTIONS_MAX;
use crate::login_log::LoginLog;
use crate::metrics::Metrics;
use crate::requests::sasl::SaslOptions;
use crate::requests::secrets::Secrets;
use crate::requests::tasks::Tasks;
use crate::requests::{Service, ServiceOptions};
use crate::sessions::tracker::SessionTracker;
use crate::storage::files::Files;
use crate::watches::LiveState;

/// Connections from localhost that are accepted beyond the limit.
const LOOPBACK_RESERVE: usize = 16;

/// Exists in every data folder that a member has used.
const LOG_FOLDER: &str = "log";

const HTTP_LIMITS: ConnectionLimits = ConnectionLimits {
    connections_max: HTTP_CONNECTIONS_MAX,
    connections_per_ip_max: HTTP_CONNECTIONS_MAX,
    loopback_reserve: LOOPBACK_RESERVE,
};

/// Our options, with their equivalents in `zoo.cfg`.
const LIMIT_KEYS: LimitKeys = LimitKeys {
    connections_max: "connections.max",
    connections_per_ip_max: "connections.per.ip.max (in zoo.cfg: maxClientCnxns)",
    overrides: "connections.per.ip.max (in zoo.cfg: maxClientCnxns)",
};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Start(#[from] StartError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("{0}. To join an existing ensemble with this key, set peer.key.length.min=0")]
    WeakPeerKey(String),
    #[error("Kerberos of zookeeper.jaas.file: {0}")]
    Kerberos(String),
}

#[derive(Debug)]
pub struct Server;

#[derive(Debug)]
pub struct RunningServer {
    /// The client address, with the real port if 0 was configured.
    pub client_address: SocketAddr,
    /// The TLS client address, if configured.
    pub secure_address: Option<SocketAddr>,
    /// The address of metrics and health checks, if configured.
    pub http_address: Option<SocketAddr>,
    service: Arc<Service>,
}

impl Server {
    /// Loads the state and starts serving. The member runs until `shutdown` is triggered. Its tasks
    /// belong to `shutdown`, so waiting for them waits for the member. Several members can run in
    /// one process, each with its own data folder.
    // The body of an `async fn` is compiled in each crate that awaits it, with that crate's
    // optimization level. Boxed and not inlined, the member is compiled only here.
    #[inline(never)]
    pub fn start(
        config: Config,
        shutdown: Shutdown,
    ) -> BoxFuture<'static, Result<RunningServer, Error>> {
        Self::start_on(config, Files::default(), shutdown)
    }

    /// Like [`Server::start`], for tests that make the member's disk hang.
    #[inline(never)]
    pub fn start_on(
        config: Config,
        files: Files,
        shutdown: Shutdown,
    ) -> BoxFuture<'static, Result<RunningServer, Error>> {
        Box::pin(Self::start_parts(config, files, shutdown))
    }

    async fn start_parts(
        config: Config,
        files: Files,
        shutdown: Shutdown,
    ) -> Result<RunningServer, Error> {
        check_peer_key(&config)?;
        let kerberos = kerberos_acceptor(&config).await?;
        let start_audit = |audit| AuditLog::start(audit, shutdown.panics());
        let audit = config.access.audit.as_ref().map(start_audit).transpose()?;
        let login_log = LoginLog::new(config.member_id, audit);
        let insecure = config.access.insecure_listeners.clone();
        let folders = std::slice::from_ref(&config.data_dir);
        // Protected mode: a port without a login serves only its own machine, unless exempted.
        let mode = Arc::new(ProtectedMode::new(insecure, folders, LOG_FOLDER));
        // Binds before loading the state, so that a port in use is reported immediately.
        let ports = Ports::open(&config, &mode).await?;
        let (client_address, secure_address) = (ports.client_address, ports.secure_address);
        let http_address = ports.http.as_ref().map(|(listener, _)| listener.sockets().address());
        let session_tracker =
            SessionTracker::new(config.expiry_tick_ms, config.disconnect_grace_ms);
        let metrics = Arc::new(Metrics::default());
        let network = network_options(&config, &mode, login_log.clone()).await?;
        let peer_tls = network.as_ref().and_then(|network| network.security.tls.clone());
        let options = EnsembleOptions {
            metrics: Arc::clone(&metrics),
            session_tracker: Arc::new(session_tracker),
            files,
            ..ensemble_options(&config)
        };
        let stop = shutdown.clone();
        let starting = move || Ensemble::start_with_others(options, network, &stop);
        let started = tasks::spawn_blocking(starting).await;
        let (ensemble, live) = started.map_err(std::io::Error::from)??;
        let (reported, disk) = (ReportedConfig::of(&config), DiskSpace::new(&config.data_dir));
        let configured = membership_of(&config.ensemble.members);
        let mut options = service_options(config, metrics, mode, login_log);
        options.sasl.kerberos = kerberos;
        let member_id = options.member_id;
        let service = Arc::new(Service::new(options, live, ensemble));
        let (expiring, stop) = (Arc::clone(&service), shutdown.clone());
        shutdown.spawn(async move { expiring.expire_sessions(&stop).await });
        let (removing, stop) = (Arc::clone(&service), shutdown.clone());
        shutdown.spawn(async move { removing.remove_idle_nodes(&stop).await });
        // The log decides the membership. This task catches up, warns where the configuration
        // differs from the log, and updates this member's own addresses in the log.
        let (comparing, stop) = (Arc::clone(&service), shutdown.clone());
        shutdown.spawn(async move {
            stop.run_until_stopped(comparing.compare_members(&configured)).await;
        });
        let front_ends = Arc::new(FrontEnds::new(Arc::clone(&service), reported));
        // Each TLS port reloads its certificates when their files change, so that renewing them
        // needs no restart.
        let watch = |name: &str, acceptor: Option<&Acceptor>| {
            let Metrics { certificates, problems, .. } = &*service.options().metrics;
            if let Some(acceptor) = acceptor {
                certificates.watch(name, acceptor, problems, &shutdown);
            }
        };
        watch(access::PEER, peer_tls.as_ref().map(|tls| &tls.acceptor));
        watch(HTTP, ports.http.as_ref().and_then(|(_, access)| access.acceptor()));
        for (listener, entrance) in ports.listeners {
            watch(access::TLS, entrance.acceptor.as_ref());
            let front_ends = Arc::clone(&front_ends);
            shutdown.spawn(front_ends.serve(listener, entrance, shutdown.clone()));
        }
        if let Some((listener, access)) = ports.http {
            let (front_ends, disk) = (Arc::clone(&front_ends), disk.clone());
            shutdown.spawn(frontends::http::serve(
                listener,
                front_ends,
                disk,
                access,
                shutdown.clone(),
            ));
        }
        // Logs warnings while the disk is nearly full.
        shutdown.spawn(disk.watch(shutdown.clone()));
        tracing::info!(
            %member_id,
            address = %client_address,
            secure_address = secure_address.map(tracing::field::display),
            zxid = %service.live().zxid(),
            "coordinator member serves"
        );
        Ok(RunningServer { client_address, secure_address, http_address, service })
    }
}

/// Refuses a weak key where a new member has peers on other machines. A member with data, or among
/// peers on its own machine, only logs a warning.
fn check_peer_key(config: &Config) -> Result<(), Error> {
    let Some(weakness) = config.ensemble.key_weakness() else { return Ok(()) };
    if config.ensemble.spans_network() && !config.data_dir.join(LOG_FOLDER).exists() {
        return Err(Error::WeakPeerKey(weakness));
    }
    tracing::warn!("{weakness}");
    Ok(())
}

/// Fails if no client could log in: the library is missing, or the keytab is wrong.
async fn kerberos_acceptor(config: &Config) -> Result<Option<Arc<KerberosAcceptor>>, Error> {
    let Some(options) = &config.zookeeper.kerberos else { return Ok(None) };
    if options.removes_realm && options.rules.ignore_realm() {
        tracing::warn!(
            "a Kerberos rule does not look at the realm ($0), and the realm is removed, so a \
             principal of any trusted realm can become a local user"
        );
    }
    let acceptor =
        KerberosAcceptor::new(options.key.clone(), options.rules.clone(), Arc::default());
    acceptor.check().await.map_err(Error::Kerberos)?;
    Ok(Some(acceptor))
}

fn service_options(
    config: Config,
    metrics: Arc<Metrics>,
    protected_mode: Arc<ProtectedMode>,
    login_log: LoginLog,
) -> ServiceOptions {
    let zookeeper = config.zookeeper;
    let users = zookeeper.sasl_users.iter().flatten();
    let sasl = SaslOptions {
        users: users.map(|(name, secret)| (name.clone(), secret.expose().to_owned())).collect(),
        is_required: zookeeper.requires_sasl,
        super_users: zookeeper.super_users.clone(),
        kerberos: None,
    };
    ServiceOptions {
        tasks: Tasks::default(),
        secrets: Secrets::default(),
        member_id: config.member_id,
        session_timeout_min_ms: config.session_timeout_min_ms,
        session_timeout_max_ms: config.session_timeout_max_ms,
        expiry_tick_ms: config.expiry_tick_ms,
        idle_check_interval_ms: config.idle_check_interval_ms,
        idle_removals_per_minute_max: config.idle_removals_per_minute_max,
        container_unused_max_ms: config.container_unused_max_ms,
        super_digest: config.super_digest,
        logins: config.access.logins,
        login_log,
        protected_mode,
        enforces_quota: zookeeper.enforce_quota,
        skips_acl: zookeeper.skip_acl,
        sasl,
        x509_super_user: zookeeper.x509_super_user.clone(),
        kafka_listener_name: config.kafka_listener_name,
        metrics,
        zookeeper,
    }
}

/// The ports for clients.
struct Ports {
    listeners: Vec<(Listener, Entrance)>,
    client_address: SocketAddr,
    secure_address: Option<SocketAddr>,
    /// For metrics and health checks.
    http: Option<(Listener, HttpAccess)>,
}

impl Ports {
    async fn open(config: &Config, mode: &ProtectedMode) -> Result<Self, Error> {
        let limits = ConnectionLimits {
            // The log, snapshots, other members and monitoring need file descriptors too.
            connections_max: config.connections_max.min(files_allowed() / 4 * 3),
            connections_per_ip_max: config.connections_per_ip_max,
            loopback_reserve: LOOPBACK_RESERVE,
        };
        // Kafka's clients must leave room for the brokers' sessions. Each also needs a descriptor
        // for its connection to a broker.
        let places = (limits.connections_max / 4).min(files_allowed() / 16).max(1);
        let per_address = (limits.connections_per_ip_max.min(places) / 2).max(1);
        let gateway = config.serves_kafka.then(|| Arc::new(Gateway::new(places, per_address)));
        let has_login = !config.access.logins.schemes.is_empty();
        let mut listeners = Vec::new();
        // Without a plain port there must be a TLS port.
        if !config.listen.is_empty() || config.tls.is_none() {
            let mut bound = net::bind(&config.listen).await?;
            let (name, sockets) = (access::CLIENT, &mut bound);
            let guard = mode.guard(GuardedListener { name, sockets, has_login });
            let entrance =
                Entrance { acceptor: None, judges_later: false, guard, gateway: gateway.clone() };
            listeners.push((Listener::new(bound, limits, LIMIT_KEYS), entrance));
        }
        let client_address = listeners.first().map(|(listener, _)| listener.sockets().address());
        let mut secure_address = None;
        if let Some(tls) = &config.tls {
            let acceptor = Acceptor::new(&tls.acceptor_options())?;
            let mut bound = net::bind(&tls.listen).await?;
            let (name, sockets) = (access::TLS, &mut bound);
            let has_login = has_login || tls.client_auth == ClientAuth::Need;
            let guard = mode.guard(GuardedListener { name, sockets, has_login });
            secure_address = Some(bound.address());
            let listener = Listener::new(bound, limits, LIMIT_KEYS);
            let (acceptor, judges_later) = (Some(acceptor), config.brokers_judge_certificates);
            listeners.push((listener, Entrance { acceptor, judges_later, guard, gateway }));
        }
        let client_address = client_address.or(secure_address);
        let client_address = client_address.ok_or(std::io::ErrorKind::AddrNotAvailable);
        let client_address = client_address.map_err(std::io::Error::from)?;
        let http = match &config.http_listen {
            Some(address) => {
                let mut bound = net::bind(address).await?;
                let access = HttpAccess::new(config.access.http_token.clone(), &mut bound, mode);
                let access = access.with_tls(config.http_key_store.clone())?;
                Some((Listener::new(bound, HTTP_LIMITS, LimitKeys::NONE), access))
            }
            None => None,
        };
        Ok(Self { listeners, client_address, secure_address, http })
    }
}

/// The options of the log and of consensus.
fn ensemble_options(config: &Config) -> EnsembleOptions {
    let defaults = EnsembleOptions::new(config.member_id, &config.data_dir);
    EnsembleOptions {
        membership: first_membership(config),
        election_timeout_ms: config.ensemble.election_timeout_ms,
        heartbeat_interval_ms: config.ensemble.heartbeat_interval_ms,
        request_timeout_ms: config.ensemble.leader_patience_ms,
        ..defaults
    }
}

/// The membership until the log contains one.
pub(crate) fn first_membership(config: &Config) -> Membership {
    match config.ensemble.members.is_empty() {
        true => Membership::of_voters([config.member_id]),
        false => membership_of(&config.ensemble.members),
    }
}

/// The members of a configuration, as those of an ensemble that has no ID yet.
pub fn membership_of(configured: &BTreeMap<MemberId, ConfiguredMember>) -> Membership {
    let members = configured.iter().map(|(id, configured)| {
        let ConfiguredMember { peer_address, election_address, client_address, is_observer } =
            configured.clone();
        let role = if is_observer { MemberRole::Learner } else { MemberRole::Voter };
        let rejoining = false;
        (*id, Member { role, rejoining, peer_address, client_address, election_address })
    });
    Membership { cluster_id: None, members: members.collect() }
}

/// Binds the port for the other members, if this member has any.
async fn network_options(
    config: &Config,
    mode: &ProtectedMode,
    login_log: LoginLog,
) -> Result<Option<NetworkOptions>, Error> {
    if config.ensemble.peer_listen.is_empty() {
        return Ok(None);
    }
    let mut listener = net::bind(&config.ensemble.peer_listen).await?;
    warn_of_unreachable_peer_port(&config.ensemble, &listener);
    let key: Arc<[u8]> = config.ensemble.peer_key.0.as_bytes().into();
    let tls = config.ensemble.peer_stores.as_ref().map(PeerTls::new).transpose()?;
    let has_login = tls.is_some() || !key.is_empty();
    let guarded = GuardedListener { name: access::PEER, sockets: &mut listener, has_login };
    let guard = peer_guard(&config.ensemble, guarded, mode);
    Ok(Some(NetworkOptions { listener, key, security: PeerSecurity { tls, guard, login_log } }))
}

/// A name that resolves to loopback has its own warning, wherever it is bound.
fn warn_of_unreachable_peer_port(ensemble: &EnsembleConfig, sockets: &ListeningSockets) {
    if is_loopback(&ensemble.peer_listen) && ensemble.spans_network() {
        tracing::warn!(
            "members on other machines cannot reach this one: it listens for them only on {}. \
             Give it an address of its network, in members or in peer.listen",
            sockets.address()
        );
    }
}

fn peer_guard(
    ensemble: &EnsembleConfig,
    listener: GuardedListener<'_>,
    mode: &ProtectedMode,
) -> PeerGuard {
    if ensemble.trusts_all {
        return mode.open(&listener, "peer.auth is none");
    }
    if listener.has_login || !ensemble.spans_network() {
        return mode.guard(listener);
    }
    // Earlier builds did not start with such a configuration, so this port has never been open.
    let guard = mode.guard_without_inheritance(&listener);
    if !mode.open_listeners().iter().any(|name| name == access::PEER) {
        tracing::warn!(
            "members on other machines are refused, because they cannot prove who they are \
             (protected mode). Give all members the same peer.key (ottla.peer.key in a zoo.cfg) \
             or peer.tls=true, as \"ottla secure init\" does; or add PEER to insecure.listeners, \
             if no one else can reach their ports"
        );
    }
    guard
}

impl RunningServer {
    pub fn ensemble(&self) -> &Ensemble {
        self.service.ensemble()
    }

    /// Answers the container's health check, as `/ready` would, until `shutdown` fires.
    pub fn report_health(&self, socket: &HealthSocket, shutdown: &Shutdown) {
        let service = self.service.clone();
        socket.answer(shutdown, move || {
            let service = service.clone();
            Box::pin(async move {
                service.readiness().await.map_or(ServerHealth::NotReady, |()| ServerHealth::Ready)
            })
        });
    }

    /// Waits until the audit log has all its lines. To be called when the member has stopped.
    pub async fn flush_audit_log(&self) {
        self.service.options().login_log.flush().await;
    }

    /// What all connections share.
    #[cfg(test)]
    pub(crate) fn service(&self) -> &Arc<Service> {
        &self.service
    }

    /// The applied state, for observers in the same process.
    pub fn live(&self) -> &Arc<LiveState> {
        self.service.live()
    }
}

#[cfg(test)]
mod tests {
    use ottla_common::config::Settings;

    use super::*;

    #[tokio::test]
    async fn data_of_an_earlier_build_opens_the_peer_port_only_where_it_was_open() {
        let folder = ottla_testing::folder();
        std::fs::create_dir(folder.path().join(LOG_FOLDER)).unwrap();
        let is_open = |text: &str| {
            let mut settings = Settings::new();
            settings.add_properties("c", &format!("data.dir=d\n{text}")).unwrap();
            let Config { access, ensemble, .. } = Config::from_settings(&settings).unwrap();
            let folders = [folder.path().to_owned()];
            let mode = ProtectedMode::new(access.insecure_listeners, &folders, LOG_FOLDER);
            let any = ["0.0.0.0:0".parse().unwrap()];
            let (name, sockets) =
                (access::PEER, &mut net::SocketOptions::default().listen_at(&any).unwrap());
            peer_guard(&ensemble, GuardedListener { name, sockets, has_login: false }, &mode);
            !mode.open_listeners().is_empty()
        };
        let two = "members=1=192.0.2.1:1,2=192.0.2.2:1";
        assert!(!is_open(two));
        assert!(is_open(&format!("{two}\npeer.auth=none")));
        assert!(is_open(&format!("{two}\ninsecure.listeners=PEER")));
        assert!(is_open("members=1=192.0.2.1:1"));
    }

    #[test]
    fn only_a_new_member_with_peers_on_other_machines_refuses_a_short_key() {
        let folder = ottla_testing::folder();
        let check = |host: &str, more: &str| {
            let (mut settings, data) = (Settings::new(), folder.path().display());
            let text = format!("data.dir={data}\nmembers=1=localhost:1,2={host}:2\n{more}");
            settings.add_properties("test", &text).unwrap();
            check_peer_key(&Config::from_settings(&settings).unwrap()).map_err(|e| e.to_string())
        };
        let error = check("far", "peer.key=hush").unwrap_err();
        assert!(error.contains("16 characters") && !error.contains("hush"), "{error}");
        assert_eq!(check("far", "peer.key=0123456789abcdef"), Ok(()));
        assert_eq!(check("far", "peer.key=hush\npeer.key.length.min=0"), Ok(()));
        assert_eq!(check("localhost", "peer.key=hush"), Ok(()));
        std::fs::create_dir(folder.path().join(LOG_FOLDER)).unwrap();
        assert_eq!(check("far", "peer.key=hush"), Ok(()));
    }
}
