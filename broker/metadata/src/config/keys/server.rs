//! Kafka's broker configs for the server, its network and its limits.

use super::Valid::*;
use super::config_keys;

config_keys! {
    pub(crate) const SERVER: Kafka;

    List "advertised.listeners" = null, Any, ReadOnly, Works:
        "Addresses that clients and other brokers connect to; the same as listeners if not set.";
    Int "background.threads" = "10", AtLeast(1), ClusterWide, THREADS:
        "Threads for background work such as retention and deleting files.";
    Int "broker.id" = "-1", Any, ReadOnly, Works:
        "The ID of this broker, unique in the cluster; the older name of node.id.";
    String "broker.rack" = null, Any, ReadOnly, Works:
        "Rack or zone of this broker; replicas are spread over racks and readers find the nearest.";
    Class "client.quota.callback.class" = null, Any, ReadOnly, JAVA:
        "Java class that decides client quotas; Ottla loads no Java classes.";
    Long "connections.max.idle.ms" = "600000", Any, ReadOnly, Works:
        "Time after which an idle connection is closed.";
    Boolean "controlled.shutdown.enable" = "true", Any, ReadOnly, Works:
        "Whether a broker transfers its partition leaderships to others before it shuts down.";
    Int "controller.quota.window.num" = "11", AtLeast(1), ReadOnly, Works:
        "Sample windows kept to measure the rate of topic changes.";
    Int "controller.quota.window.size.seconds" = "1", AtLeast(1), ReadOnly, Works:
        "Length of a sample window for the rate of topic changes.";
    Int "fetch.max.bytes" = "57671680", AtLeast(1024), ReadOnly, Works:
        "Maximum size of a fetch response; a larger first batch is returned whole.";
    String "inter.broker.listener.name" = null, Any, ReadOnly, Works:
        "Listener over which brokers talk to each other.";
    String "listener.security.protocol.map" =
        "SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT",
        Any, PerBroker, Works:
        "The security protocol of each listener, as NAME:PROTOCOL.";
    List "listeners" = "PLAINTEXT://:9092", Any, PerBroker, Works:
        "Addresses to listen on, as NAME://host:port; an empty host means all interfaces.";
    Int "max.connection.creation.rate" = "2147483647", AtLeast(1), ClusterWide, Works:
        "Maximum number of new connections per second, for each listener.";
    Int "max.connections" = "16384", AtLeast(1), ClusterWide, Works:
        "Maximum number of open connections. Among several listeners, the one between brokers has \
         a separate limit of the same size, also for each address.";
    Int "max.connections.per.ip" = "4096", AtLeast(0), ClusterWide, Works:
        "Maximum number of open connections from one IP address.";
    String "max.connections.per.ip.overrides" = "", Any, ClusterWide, Works:
        "Connection limits for individual hosts or IP addresses, as host:count.";
    Int "max.incremental.fetch.session.cache.slots" = "1000", AtLeast(0), ReadOnly, Works:
        "Maximum number of incremental fetch sessions.";
    Int "max.request.partition.size.limit" = "2000", AtLeast(1), ReadOnly, Works:
        "Maximum number of partitions in a DescribeTopicPartitions response.";
    List "metric.reporters" = "org.apache.kafka.common.metrics.JmxReporter", Any, ClusterWide, JAVA:
        "Java metrics reporters; Ottla serves its metrics over HTTP instead.";
    Int "metrics.num.samples" = "2", AtLeast(1), ReadOnly, METRICS:
        "Samples kept to compute a metric.";
    String "metrics.recording.level" = "INFO", Any, ReadOnly, METRICS:
        "The finest level at which metrics are recorded.";
    Long "metrics.sample.window.ms" = "30000", AtLeast(1), ReadOnly, METRICS:
        "Length of one sample of a metric.";
    Int "node.id" = null, AtLeast(0), ReadOnly, Works:
        "The ID of this broker, unique in the cluster.";
    Long "queued.max.request.bytes" = "-1", Any, ReadOnly, Works:
        "Memory for requests in progress; -1 means a quarter of the machine's memory.";
    Int "queued.max.requests" = "500", AtLeast(1), ReadOnly, Works:
        "Maximum number of requests that wait for the coordinators or a disk at the same time.";
    Int "quota.window.num" = "11", AtLeast(1), ReadOnly, Works:
        "Sample windows kept to measure client quotas.";
    Int "quota.window.size.seconds" = "1", AtLeast(1), ReadOnly, Works:
        "Length of a sample window for client quotas.";
    Int "request.timeout.ms" = "30000", Any, ReadOnly, OTHER_BROKERS:
        "Time for which the broker waits for an answer to its own requests.";
    Long "socket.connection.setup.timeout.max.ms" = "30000", Any, ReadOnly, SETUP_TIMEOUT:
        "Longest time that setting up a connection to another broker may take.";
    Long "socket.connection.setup.timeout.ms" = "10000", Any, ReadOnly, Works:
        "Time that setting up a connection to another broker may take.";
    Int "socket.listen.backlog.size" = "50", AtLeast(1), ReadOnly, Works:
        "Length of the queue of connections to be accepted; values below 8192 count as 8192.";
    Int "socket.receive.buffer.bytes" = "102400", Any, ReadOnly, Works:
        "Receive buffer of sockets. The default is Kafka's and is not applied: unless you set a \
         size, the operating system chooses one, as with -1.";
    Int "socket.request.max.bytes" = "104857600", AtLeast(1), ReadOnly, Works:
        "Maximum size of a request.";
    Int "socket.send.buffer.bytes" = "102400", Any, ReadOnly, Works:
        "Send buffer of sockets. The default is Kafka's and is not applied: unless you set a \
         size, the operating system chooses one, as with -1.";
}
