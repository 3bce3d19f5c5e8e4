//! The effects of config keys, and the reasons why some have none. This column of the key tables
//! determines the warnings at startup and the reference documentation, and a test verifies it.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    Works,
    /// The key is accepted but has no effect, for this reason.
    Ignored(&'static str),
    /// The broker does not start with any value other than the default, for this reason.
    Refused(&'static str),
}

impl Effect {
    /// Why the key has no effect or is refused. Empty for keys that work.
    pub const fn reason(self) -> &'static str {
        match self {
            Self::Works => "",
            Self::Ignored(reason) | Self::Refused(reason) => reason,
        }
    }
}

pub(crate) use Effect::Works;
use Effect::{Ignored, Refused};

pub(crate) const ASSIGNED_IN_PLACE: Effect =
    Ignored("the group coordinator computes assignments itself");
pub(crate) const AT_ONCE: Effect =
    Ignored("this work is done as soon as it is due, without a schedule");
pub(crate) const BROKER_LOGIN: Effect =
    Ignored("brokers need no SASL user: they authenticate each other with the cluster's secret");
pub(crate) const CHECKPOINTS: Effect =
    Ignored("all checkpoints are written every log.flush.offset.checkpoint.interval.ms");
pub(crate) const CLEANER_BUFFERS: Effect =
    Ignored("the cleaner sizes its buffers to fit the batches");
pub(crate) const COORDINATOR_WAIT: Effect =
    Ignored("a starting broker waits for its coordinators until it is stopped");
pub(crate) const FAILED_DIRECTORIES: Effect =
    Ignored("a broker with a failed log directory continues with its others");
pub(crate) const GROUP_SHARDS: Effect =
    Ignored("the group coordinator has no threads or buffers of its own, nor an append delay");
pub(crate) const JAVA: Effect = Ignored("Ottla loads no Java classes");
pub(crate) const JAVA_TLS: Effect = Ignored("TLS is provided by rustls, not by Java");
pub(crate) const KERBEROS: Effect =
    Ignored("a broker needs only its keytab, and no ticket of its own");
pub(crate) const KRAFT: Effect =
    Ignored("Ottla has no KRaft controllers; coordinator.connect names its coordinators");
pub(crate) const LISTENERS_TOGETHER: Effect = Ignored("all listeners open at the same time");
pub(crate) const LZ4_LEVEL: Effect = Ignored("the lz4 encoder has one level");
pub(crate) const METRICS: Effect =
    Ignored("metrics are served over HTTP (http.listen), without samples");
pub(crate) const ONE_ASSIGNOR: Effect =
    Ignored("share groups always use the assignor simple, and streams groups sticky");
pub(crate) const OTHER_BROKERS: Effect =
    Ignored("requests to other brokers wait for replica.socket.timeout.ms");
pub(crate) const PROVIDERS: Effect =
    Ignored("only the class and the allow list of an env, file or directory provider count");
pub(crate) const PURGATORY: Effect = Ignored("finished requests leave the waiting lists at once");
pub(crate) const RELEASED_ONLY: Effect = Ignored("only released versions are offered");
pub(crate) const SCOPES: Effect = Ignored("ACLs name the subject of an OAuth token, not its scope");
pub(crate) const SETUP_TIMEOUT: Effect =
    Ignored("every connection attempt may take socket.connection.setup.timeout.ms");
pub(crate) const SHARE_SHARDS: Effect =
    Ignored("the share coordinator has no threads or buffers of its own, nor an append delay");
pub(crate) const SOCKET_BUFFERS: Effect =
    Ignored("the operating system sizes the followers' socket buffers");
pub(crate) const THREADS: Effect = Ignored("the broker sizes its thread pools itself");
pub(crate) const THROTTLES: Effect =
    Ignored("throttled replication is paced byte by byte, without sample windows");
pub(crate) const TIERED: Effect =
    Ignored("tiered storage is built in, and has the bucket.* configs");
pub(crate) const TLS_VERSIONS: Effect =
    Ignored("the newest TLS version in ssl.enabled.protocols is tried first");
pub(crate) const TWO_PHASE_COMMIT: Effect =
    Ignored("two-phase commits (KIP-939) are not final in Kafka and not offered");
pub(crate) const WARM_UP: Effect = Ignored("as in Kafka 4.4, no warm-up tasks are assigned");

/// Ignoring the policy would allow clients what it should forbid.
pub(crate) const POLICY: Effect = Refused(
    "Ottla loads no Java classes, so clients could do what the policy forbids; remove it to start \
     without",
);
