//! Protected mode: a listener without a login serves only peers on its own machine, unless
//! `insecure.listeners` names it. Brokers and coordinator members apply it to all their ports, so
//! that a stock configuration starts but is not open to a network by accident.
//!
//! An upgrade must lock nobody out. A server therefore marks its data folders while they are new.
//! Folders that hold data but no marker come from an earlier build, and their server stays open
//! at the addresses that it had then, until `insecure.listeners` is set.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::TcpStream;
use tracing::warn;

use crate::log_throttle::LogThrottle;
use crate::net::ListeningSockets;
use crate::platform::sync_folder;

pub const KEY: &str = "insecure.listeners";

/// The name of `http.listen` in [`KEY`].
pub const HTTP: &str = "HTTP";

/// The name of `schema.registry.listen` in [`KEY`].
pub const REGISTRY: &str = "REGISTRY";

/// Only its presence counts.
pub const MARKER_FILE: &str = "protected-mode";

const MARKER_TEXT: &str = "Listeners without authentication serve only this machine, unless \
    insecure.listeners names them.\n";

const INHERITED: &str = "its data comes from a build without protected mode. Run \"ottla secure \
    init\" to set up authentication, or set insecure.listeners to the listeners that stay open (to \
    nothing for none)";

/// The number of refused addresses that a listener remembers. Refusals of further ones are logged
/// once per [`LOGGED_EVERY`].
const ADDRESSES_MAX: usize = 256;
const LOGGED_EVERY: Duration = Duration::from_secs(60);

/// Which listeners of a server are open to anyone.
#[derive(Debug, Default)]
pub struct ProtectedMode {
    /// The listeners that `insecure.listeners` names.
    insecure: Vec<String>,
    /// Whether the data comes from an earlier build, and the operator has not decided yet.
    is_inherited: bool,
    /// The listeners that other machines can use without a login.
    open: Mutex<Vec<String>>,
}

/// A listener, as far as protected mode is concerned.
#[derive(Debug)]
pub struct GuardedListener<'a> {
    /// Its name in [`KEY`].
    pub name: &'a str,
    pub sockets: &'a mut ListeningSockets,
    pub has_login: bool,
}

impl GuardedListener<'_> {
    fn is_exposed(&self) -> bool {
        !self.has_login && !self.sockets.is_loopback()
    }

    /// Earlier builds listened on the first address alone, but for `[::]`, which took IPv4 too. The
    /// others are closed, not guarded: a client that cannot connect tries its next address.
    fn keep_inherited_addresses(&mut self) {
        let (first, count) = (self.sockets.address(), self.sockets.addresses().len());
        if self.has_login || first.ip() == Ipv6Addr::UNSPECIFIED {
            return;
        }
        self.sockets.retain_further(|address| address.ip().is_loopback());
        if self.sockets.addresses().len() < count {
            warn!("listener {} is limited to {first} until {KEY} is set", self.name);
        }
    }
}

impl ProtectedMode {
    /// Decides for a server with these data folders, and marks them if they are new. Call it before
    /// anything is written to them. `insecure` is the value of [`KEY`] if that is set, even to
    /// nothing. `data_file` is a name that exists in every folder that a server has used.
    pub fn new(insecure: Option<Vec<String>>, folders: &[PathBuf], data_file: &str) -> Self {
        let any_has = |name: &str| folders.iter().any(|folder| folder.join(name).exists());
        let is_older = any_has(data_file) && !any_has(MARKER_FILE);
        if !is_older {
            for folder in folders {
                if let Err(error) = mark(folder) {
                    let file = folder.join(MARKER_FILE);
                    warn!(file = %file.display(), %error, "cannot mark a directory as protected");
                }
            }
        }
        let is_inherited = is_older && insecure.is_none();
        Self { insecure: insecure.unwrap_or_default(), is_inherited, open: Mutex::default() }
    }

    /// The guard of a listener. Logs a warning if the listener is open to anyone.
    pub fn guard(&self, mut listener: GuardedListener<'_>) -> PeerGuard {
        if self.is_inherited {
            listener.keep_inherited_addresses();
            return self.open(&listener, INHERITED);
        }
        self.guard_without_inheritance(&listener)
    }

    /// Likewise, for a listener that was not open in earlier builds: their data does not open it.
    pub fn guard_without_inheritance(&self, listener: &GuardedListener<'_>) -> PeerGuard {
        if self.insecure.iter().any(|named| named.eq_ignore_ascii_case(listener.name)) {
            self.open(listener, "insecure.listeners names it")
        } else if listener.is_exposed() {
            PeerGuard::local_only(listener.name)
        } else {
            PeerGuard::default()
        }
    }

    /// Lets a listener serve anyone. `reason` completes the warning.
    pub fn open(&self, listener: &GuardedListener<'_>, reason: &str) -> PeerGuard {
        if listener.is_exposed() {
            let addresses = listener.sockets.addresses().iter().map(ToString::to_string);
            let (name, addresses) = (listener.name, addresses.collect::<Vec<_>>().join(", "));
            warn!("listener {name} ({addresses}) serves anyone without authentication: {reason}");
            self.open.lock().push(name.to_owned());
        }
        PeerGuard::default()
    }

    /// The names of the listeners that other machines can use without a login.
    pub fn open_listeners(&self) -> Vec<String> {
        self.open.lock().clone()
    }

    /// The same as a sentence for `/health`.
    pub fn warning(&self) -> Option<String> {
        let names = self.open_listeners().join(", ");
        (!names.is_empty())
            .then(|| format!("open to anyone, without authentication: listener {names}"))
    }
}

/// Marks a new data folder, which is created if necessary. The marker is flushed: without it the
/// server would be open after a power cut.
pub fn mark(folder: &Path) -> io::Result<()> {
    let path = folder.join(MARKER_FILE);
    if path.exists() {
        return Ok(());
    }
    let is_missing = |folder: &&Path| !folder.as_os_str().is_empty() && !folder.exists();
    let created = folder.ancestors().take_while(is_missing).count();
    fs::create_dir_all(folder)?;
    let mut file = File::create(path)?;
    file.write_all(MARKER_TEXT.as_bytes())?;
    file.sync_all()?;
    // Flush the folder and the parent of each folder created here. The servers flush the parents
    // of a folder only if they create it themselves.
    let folder = std::path::absolute(folder)?;
    folder.ancestors().take(created + 1).try_for_each(|folder| sync_folder(&File::open(folder)?))
}

/// Decides which peers a listener serves. The default serves all.
#[derive(Clone, Debug, Default)]
pub struct PeerGuard(Option<Arc<Refusals>>);

#[derive(Debug)]
struct Refusals {
    listener: String,
    addresses: Mutex<BTreeSet<IpAddr>>,
    further: LogThrottle,
}

impl PeerGuard {
    fn local_only(listener: &str) -> Self {
        let (addresses, further) = (Mutex::default(), LogThrottle::new(LOGGED_EVERY));
        Self(Some(Arc::new(Refusals { listener: listener.to_owned(), addresses, further })))
    }

    /// Whether the peer of a connection may be served without a login.
    pub fn allows(&self, socket: &TcpStream, peer: SocketAddr) -> bool {
        self.0.is_none() || socket.local_addr().is_ok_and(|own| is_local(peer.ip(), own.ip()))
    }

    /// Likewise, and logs a refusal.
    pub fn admits(&self, socket: &TcpStream, peer: SocketAddr) -> bool {
        let is_allowed = self.allows(socket, peer);
        if !is_allowed {
            self.log_refusal(peer);
        }
        is_allowed
    }

    /// Logs the first refusal of each address.
    pub fn log_refusal(&self, peer: SocketAddr) {
        if let Some(refusals) = self.0.as_ref().filter(|refusals| refusals.is_news(peer.ip())) {
            let name = &refusals.listener;
            warn!(
                "refused {peer}: listener {name} has no authentication, so it serves only this \
                 machine (protected mode). Run \"ottla secure init\" to set up TLS and \
                 authentication, or add {name} to {KEY} to serve anyone who can reach it"
            );
        }
    }
}

impl Refusals {
    /// Whether to log a refusal of this address. Remembers the address while there is room.
    fn is_news(&self, address: IpAddr) -> bool {
        let mut addresses = self.addresses.lock();
        if addresses.len() < ADDRESSES_MAX {
            return addresses.insert(address);
        }
        !addresses.contains(&address) && self.further.count().is_some()
    }
}

/// A process that dials one of its machine's addresses gets that address as its own.
pub fn is_local(peer: IpAddr, own: IpAddr) -> bool {
    peer.to_canonical().is_loopback() || peer.to_canonical() == own.to_canonical()
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;
    use crate::net::SocketOptions;

    const DATA: &str = "data";

    fn listen_at(hosts: &str) -> ListeningSockets {
        let address = |host: &str| SocketAddr::new(host.parse().unwrap(), 0);
        let addresses: Vec<_> = hosts.split(' ').map(address).collect();
        SocketOptions::default().listen_at(&addresses).unwrap()
    }

    fn guard(mode: &ProtectedMode, name: &str, hosts: &str, has_login: bool) -> PeerGuard {
        mode.guard(GuardedListener { name, sockets: &mut listen_at(hosts), has_login })
    }

    fn is_open(mode: &ProtectedMode) -> bool {
        guard(mode, "PLAINTEXT", "0.0.0.0", false).0.is_none()
    }

    #[test]
    fn a_peer_is_local_at_loopback_or_at_the_address_that_it_dialled() {
        for (peer, own, expected) in [
            ("127.0.0.1", "127.0.0.1", true),
            ("::ffff:127.0.0.9", "::1", true),
            ("::ffff:192.0.2.1", "192.0.2.1", true),
            ("192.0.2.2", "192.0.2.1", false),
            ("2001:db8::2", "2001:db8::1", false),
        ] {
            assert_eq!(is_local(peer.parse().unwrap(), own.parse().unwrap()), expected, "{peer}");
        }
    }

    #[tokio::test]
    async fn only_named_listeners_and_those_with_a_login_serve_other_machines() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (socket, near) = listener.accept().await.unwrap();
        let far = "192.0.2.1:1".parse().unwrap();
        let mode = ProtectedMode::new(Some(vec!["named".to_owned()]), &[], DATA);
        let closed = guard(&mode, "OTHER", "0.0.0.0", false);
        assert!(closed.admits(&socket, near) && !closed.admits(&socket, far));
        assert!(guard(&mode, "SASL_SSL", "0.0.0.0", true).admits(&socket, far));
        guard(&mode, "NAMED", "127.0.0.1", false);
        assert_eq!(mode.warning(), None, "no other machine reaches a loopback address");
        assert!(guard(&mode, "NAMED", ":: 0.0.0.0", false).admits(&socket, far));
        assert_eq!(mode.open_listeners(), ["NAMED"]);
    }

    #[tokio::test]
    async fn a_new_folder_stays_protected_once_it_has_data() {
        let root = tempfile::tempdir().unwrap();
        let folders = [root.path().join("new")];
        assert!(!is_open(&ProtectedMode::new(None, &folders, DATA)));
        fs::write(folders[0].join(DATA), "").unwrap();
        assert!(!is_open(&ProtectedMode::new(None, &folders, DATA)));
    }

    #[tokio::test]
    async fn a_folder_of_an_earlier_build_stays_open_until_the_key_is_set() {
        let root = tempfile::tempdir().unwrap();
        let folders = [root.path().to_owned(), root.path().join("added disk")];
        fs::write(folders[0].join(DATA), "").unwrap();
        for _start in 0..2 {
            assert!(is_open(&ProtectedMode::new(None, &folders, DATA)));
        }
        assert!(!is_open(&ProtectedMode::new(Some(Vec::new()), &folders, DATA)));
    }

    #[tokio::test]
    async fn a_name_with_a_loopback_address_and_another_is_protected() {
        let mode = ProtectedMode::default();
        assert!(guard(&mode, "PLAINTEXT", "::1 0.0.0.0", false).0.is_some());
        assert!(guard(&mode, "PLAINTEXT", "::1 127.0.0.1", false).0.is_none());
    }

    #[tokio::test]
    async fn a_folder_of_an_earlier_build_opens_no_further_address() {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join(DATA), "").unwrap();
        let mode = ProtectedMode::new(None, &[root.path().to_owned()], DATA);
        for (hosts, has_login, keeps_all) in [
            ("0.0.0.0 ::", false, false),
            ("127.0.0.1 ::", false, false),
            ("0.0.0.0 ::", true, true),
            (":: 0.0.0.0", false, true),
            ("::1 127.0.0.1", false, true),
        ] {
            let mut sockets = listen_at(hosts);
            let mut expected = sockets.addresses().to_vec();
            expected.truncate(if keeps_all { 2 } else { 1 });
            mode.guard(GuardedListener { name: "PLAINTEXT", sockets: &mut sockets, has_login });
            assert_eq!(sockets.addresses(), expected, "{hosts}");
        }
    }

    #[test]
    fn each_address_is_logged_once_and_their_number_is_bounded() {
        let refusals = PeerGuard::local_only("A").0.unwrap();
        let address = |number: u32| IpAddr::from(number.to_be_bytes());
        assert!(refusals.is_news(address(0)) && !refusals.is_news(address(0)));
        let logged = (1..10_000).filter(|number| refusals.is_news(address(*number))).count();
        assert_eq!((logged, refusals.addresses.lock().len()), (ADDRESSES_MAX, ADDRESSES_MAX));
    }
}
