//! The flags and commands of Kafka's tools that their links refuse, each with what to do instead.

const NO_CONTROLLERS: &str = "there are no KRaft controllers; name brokers with --bootstrap-server";
const ENSEMBLE: &str = "coordinators keep the metadata; see \"ottla coordinator --help\"";
const SOCKET_BUFFERS: &str = "the system sizes the buffers of sockets; leave it out";
const LEVELS: &str = "name a level with --feature metadata.version=LEVEL";
const KEYLESS: &str = "the records have no keys; \"ottla produce -K\" writes some that have";
const ONE_RELEASE: &str = "\"kafka-features describe\" shows the levels of a cluster";

/// The tool or else all, the flag or command, and the advice.
const NOT_OFFERED: [(&str, &str, &str); 21] = [
    ("", "--bootstrap-controller", NO_CONTROLLERS),
    ("", "feature-dependencies", ONE_RELEASE),
    ("", "version-mapping", ONE_RELEASE),
    ("kafka-cluster", "-C", NO_CONTROLLERS),
    ("kafka-cluster", "unregister", "\"ottla cluster remove\" removes a broker"),
    ("kafka-cluster", "unregister-controller", ENSEMBLE),
    ("kafka-console-producer", "--socket-buffer-size", SOCKET_BUFFERS),
    ("kafka-consumer-perf-test", "--socket-buffer-size", SOCKET_BUFFERS),
    ("kafka-dump-log", "--cluster-metadata-decoder", ENSEMBLE),
    ("kafka-dump-log", "--remote-log-metadata-decoder", "see \"ottla bucket --help\""),
    ("kafka-features", "--metadata", LEVELS),
    ("kafka-features", "--node-id", "--bootstrap-server names a broker; all have the same levels"),
    ("kafka-features", "--release-version", LEVELS),
    ("kafka-metadata-quorum", "add-controller", ENSEMBLE),
    ("kafka-metadata-quorum", "remove-controller", ENSEMBLE),
    ("kafka-producer-perf-test", "--key-distribution", KEYLESS),
    ("kafka-producer-perf-test", "--record-key-range", KEYLESS),
    ("kafka-topics", "--delete-config", "use \"kafka-configs --alter --delete-config\""),
    // Tools before Kafka 3 connected with these.
    ("", "--broker-list", "name the brokers with --bootstrap-server HOST:9092"),
    ("", "--zookeeper", "name the brokers with --bootstrap-server HOST:9092"),
    ("", "--new-consumer", "leave it out"),
];

/// Why the tool refuses a word that its parser does not know, if Kafka's tool knows it.
pub(super) fn refusal(tool: &str, word: &str) -> Option<String> {
    let found =
        NOT_OFFERED.iter().find(|(of, own, _)| (of.is_empty() || *of == tool) && *own == word);
    found.map(|(.., advice)| format!("{word} is not offered: {advice}"))
}
