//! The settings that a `zoo.cfg` or ZooKeeper's command line may have, as of ZooKeeper 3.10: those
//! that are used, and for all others the reason why they have no effect. System properties are
//! listed without their prefix `zookeeper.`.

/// The settings that are used.
pub(crate) const USED: [&str; 67] = [
    "4lw.commands.whitelist",
    "DigestAuthenticationProvider.digestAlg",
    "DigestAuthenticationProvider.superDigest",
    "X509AuthenticationProvider.superUser",
    "clientPort",
    "clientPortAddress",
    "dataDir",
    "dataLogDir",
    "datadir.autocreate",
    "dynamicConfigFile",
    "enforce.auth.enabled",
    "enforce.auth.schemes",
    "enforceQuota",
    "java.security.auth.login.config",
    "java.security.krb5.conf",
    "jute.maxbuffer",
    "kerberos.removeHostFromPrincipal",
    "kerberos.removeRealmFromPrincipal",
    "maxClientCnxns",
    "maxCnxns",
    "maxSessionTimeout",
    "metricsProvider.className",
    "metricsProvider.httpHost",
    "metricsProvider.httpPort",
    "minSessionTimeout",
    "quorum.auth.enableSasl",
    "quorumListenOnAllIPs",
    "readonlymode.enabled",
    "reconfigEnabled",
    "secureClientPort",
    "secureClientPortAddress",
    "security.auth_to_local",
    "sessionRequireClientSASLAuth",
    "skipACL",
    "ssl.authProvider",
    "ssl.clientAuth",
    "ssl.clientHostnameVerification",
    "ssl.crl",
    "ssl.keyStore.location",
    "ssl.keyStore.password",
    "ssl.keyStore.passwordPath",
    "ssl.keyStore.type",
    "ssl.ocsp",
    "ssl.quorum.keyStore.location",
    "ssl.quorum.keyStore.password",
    "ssl.quorum.keyStore.passwordPath",
    "ssl.quorum.keyStore.type",
    "ssl.quorum.trustStore.location",
    "ssl.quorum.trustStore.password",
    "ssl.quorum.trustStore.passwordPath",
    "ssl.quorum.trustStore.type",
    "ssl.trustStore.location",
    "ssl.trustStore.password",
    "ssl.trustStore.passwordPath",
    "ssl.trustStore.type",
    "sslQuorum",
    "standaloneEnabled",
    "superUser",
    "tickTime",
    "version",
    "znode.container.checkIntervalMs",
    "znode.container.maxNeverUsedIntervalMs",
    "znode.container.maxPerMinute",
    // Followed by a number or a name.
    "authProvider.*",
    "ottla.*",
    "server.*",
    "superUser.*",
];

/// Settings that have no effect, for the same reason.
struct Group {
    reason: &'static str,
    /// A star at the end stands for any suffix.
    names: &'static [&'static str],
}

const WITHOUT_EFFECT: [Group; 15] = [
    Group {
        reason: "the log and the snapshots are sized, checked and purged without settings",
        names: &[
            "autopurge.*",
            "closeSessionTxn.enabled",
            "commitLogCount",
            "compressSnap",
            "convertLegacySnapshot",
            "db.autocreate",
            "digest.*",
            "flushDelay",
            "forceSnapshotSync",
            "fsync.*",
            "initialConfig",
            "maxBatchSize",
            "maxConcurrentDiffSyncs",
            "maxConcurrentSnapSyncs",
            "maxDataTreeSnapshotSize",
            "maxWriteQueuePollTime",
            "preAllocSize",
            "serializeLastProcessedZxid.enabled",
            "snapCount",
            "snapSizeLimitInKb",
            "snapshot.*",
            "snapshotSizeFactor",
            "test.*",
            "testing.*",
            "testingonly.*",
            "txnLogSizeLimitInKb",
        ],
    },
    Group { reason: "every write is on disk before it is answered", names: &["forceSync"] },
    Group { reason: "replaced certificates are always picked up", names: &["client.certReload"] },
    Group {
        reason: "members elect and follow a leader by Raft, see ottla.election.timeout.ms",
        names: &[
            "cnxTimeout",
            "connectToLearnerMasterLimit",
            "electionAlg",
            "electionPortBindRetry",
            "fastLeader.*",
            "fastleader.*",
            "follower.*",
            "forwardLearnerRequestsToCommitProcessorDisabled",
            "forward_learner_requests_to_commit_processor_disabled",
            "initLimit",
            "leader.*",
            "leaderConnectDelayDuringRetryMs",
            "leaderServes",
            "learner.*",
            "learnerReadOnly",
            "maxTimeToWaitForEpoch",
            "messageTracker.*",
            "observer.*",
            "observerMaster.*",
            "observerMasterPort",
            "quorumCnxnTimeoutMs",
            "quorumPort",
            "syncEnabled",
            "syncLimit",
            "tcpKeepAlive",
        ],
    },
    Group {
        reason: "members authenticate each other by ottla.peer.key, or by sslQuorum",
        names: &[
            "kerberos.canonicalizeHostNames",
            "portUnification",
            "quorum.*",
            "ssl.quorum.*",
            "sslQuorumReloadCertFiles",
        ],
    },
    Group {
        reason: "members use the first address of each server line",
        names: &["multiAddress.*"],
    },
    Group {
        reason: "a majority of all voters decides",
        names: &["group.*", "oraclePath", "weight.*"],
    },
    Group { reason: "the role in the server line counts", names: &["peerType"] },
    Group {
        reason: "this server has limits of its own for requests, connections and watches",
        names: &[
            "advancedFlowControlEnabled",
            "bitHashCacheSize",
            "clientPortListenBacklog",
            "clientTcpKeepAlive",
            "cnxn*",
            "commitProcessor.*",
            "connection*",
            "container.*",
            "enableEagerACLCheck",
            "globalOutstandingLimit",
            "intBufferStartingSizeBytes",
            "jute.maxbuffer.extrasize",
            "largeRequest*",
            "maxGetChildrenResponseCacheSize",
            "maxInProcessingDeadWatchers",
            "maxResponseCacheSize",
            "netty.*",
            "nio.*",
            "outstandingHandshake.limit",
            "pathStats.*",
            "preCreateZNodes",
            "rateLimiterImpl",
            "requestStale*",
            "requestThrottle*",
            "request_*",
            "response.*",
            "serverCnxn.*",
            "serverCnxnFactory",
            "shedConnections",
            "slowQueryThresholdMs",
            "tcpMaxThreads",
            "throttledOpWaitTime",
            "throttled_op_wait_time",
            "watchManagerName",
            "watcherClean*",
        ],
    },
    Group {
        reason: "sessions are known to all members, and TTL nodes need no setting",
        names: &["emulate353TTLNodes", "extendedTypesEnabled", "localSessions*"],
    },
    Group {
        reason: "TLS clients connect to secureClientPort, by TLS 1.2 or 1.3 with safe ciphers",
        names: &[
            "client.portUnification",
            "fips-mode",
            "ssl.allowReverseDnsLookup",
            "ssl.ciphersuites",
            "ssl.context.supplier.class",
            "ssl.enabledProtocols",
            "ssl.handshakeDetectionTimeoutMillis",
            "ssl.hostnameVerification",
            "ssl.protocol",
            "ssl.sslProvider",
            "ssl.tcnative.ocsp",
        ],
    },
    Group {
        reason: "clients authenticate by digest, certificate, or as the JAAS section Server says",
        names: &[
            "DigestAuthenticationProvider.enabled",
            "EnsembleAuthenticationProvider.*",
            "IPAuthenticationProvider.*",
            "SASLAuthenticationProvider.*",
            "allowSaslFailedClients",
            "authProvider",
            "authenticationTimeout",
            "ensembleAuthName",
            "kerberos.*",
            "kinit",
            "letAnySaslUserDoX",
            "requireKerberosConfig",
            "sasl.serverconfig",
            "security.*",
            "superUserEnabled",
        ],
    },
    Group {
        reason: "there is no AdminServer; use `ottla coordinator` and metricsProvider.httpPort",
        names: &["admin.*", "controllerPort", "reconfig.enabled", "serverDetailsProvider"],
    },
    Group {
        reason: "this server runs no Java, see ottla.log.filter and ottla.audit.log.file",
        names: &[
            "audit.*",
            "configuration",
            "console.threshold",
            "jmx.*",
            "jvm.*",
            "log.*",
            "metricsProvider.*",
            "root.logger",
        ],
    },
    Group {
        reason: "only clients use it",
        names: &[
            "client.secure",
            "clientCnxnSocket",
            "disableAutoWatchReset",
            "hostProvider.*",
            "request.timeout",
            "sasl.client*",
            "server.principal",
            "server.realm",
            "shuffleDnsResponse",
        ],
    },
];

/// Settings without effect whose value asks for what this server always does.
const HOLDS_ANYWAY: [(&str, &str); 16] = [
    ("admin.enableServer", "false"),
    ("audit.enable", "false"),
    ("client.certReload", "true"),
    ("client.portUnification", "false"),
    ("digest.enabled", "true"),
    ("electionAlg", "3"),
    ("extendedTypesEnabled", "true"),
    ("forceSync", "yes"),
    ("leaderServes", "yes"),
    ("localSessionsEnabled", "false"),
    ("multiAddress.enabled", "false"),
    ("portUnification", "false"),
    ("ssl.quorum.clientAuth", "need"),
    ("ssl.quorum.hostnameVerification", "true"),
    ("sslQuorumReloadCertFiles", "true"),
    ("syncEnabled", "true"),
];

/// The effect of a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Meaning {
    Used,
    /// A setting of ZooKeeper's that has no effect here, with the reason.
    WithoutEffect(&'static str),
    Unknown,
}

/// Exact names take precedence over patterns: `server.principal` has no effect, although `server.*`
/// is used.
pub(crate) fn meaning(key: &str) -> Meaning {
    let without_effect = |is_it: &dyn Fn(&str) -> bool| {
        let group = WITHOUT_EFFECT.iter().find(|group| group.names.iter().any(|name| is_it(name)));
        group.map(|group| Meaning::WithoutEffect(group.reason))
    };
    let begins_so = |name: &str| name.strip_suffix('*').is_some_and(|start| key.starts_with(start));
    if USED.contains(&key) {
        return Meaning::Used;
    }
    if let Some(meaning) = without_effect(&|name| name == key) {
        return meaning;
    }
    if USED.iter().any(|name| begins_so(name)) {
        return Meaning::Used;
    }
    without_effect(&begins_so).unwrap_or(Meaning::Unknown)
}

/// Whether a setting without effect asks for what this server always does.
pub(crate) fn holds_anyway(key: &str, value: &str) -> bool {
    HOLDS_ANYWAY.iter().any(|(name, same)| *name == key && same.eq_ignore_ascii_case(value))
}
