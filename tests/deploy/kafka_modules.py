"""What the Kafka modules of Testcontainers do with an image, after their sources of June to August 2026.

Each starts a shell that waits for a script, puts that into the container when it knows the published port, and waits for
a line of the log. The scripts here take the same steps as theirs.
"""

from dataclasses import dataclass

HOST_PORT = 15001
OUTSIDE = f"PLAINTEXT://localhost:{HOST_PORT}"
CONFLUENT, APACHE = "/etc/confluent/docker", "/etc/kafka/docker"
IN_TMP = "/tmp/testcontainers_start.sh"

RUNNING, STARTED, OF_ZOOKEEPER_MODE = "Transitioning from RECOVERY to RUNNING", "Kafka Server started", "[KafkaServer id=1] started"

COMMON = {
    "KAFKA_INTER_BROKER_LISTENER_NAME": "BROKER",
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
    "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "1",
}
TUNING = {
    "KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS": "0",
    "KAFKA_LOG_FLUSH_INTERVAL_MESSAGES": str(2**63 - 1),
    "KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS": "1",
}
TRANSACTIONS = {"KAFKA_TRANSACTION_STATE_LOG_MIN_ISR": "1", "KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR": "1"}
VOTER = {
    "CLUSTER_ID": "4L6g3nShT-eMCtK--X86sw",
    "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@localhost:9094",
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
}
KRAFT = {**VOTER, "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER", "KAFKA_PROCESS_ROLES": "broker,controller"}
BROKER_ID, NODE_ID = {"KAFKA_BROKER_ID": "1"}, {"KAFKA_NODE_ID": "1"}
LOCAL_ZOOKEEPER = {"KAFKA_ZOOKEEPER_CONNECT": "localhost:2181"}

NO_ENSURE = f"echo >{CONFLUENT}/ensure"
FORMAT = f"""sed -i /KAFKA_ZOOKEEPER_CONNECT/d {CONFLUENT}/configure
echo "kafka-storage format --ignore-formatted -t $(kafka-storage random-uuid) -c /etc/kafka/kafka.properties" >>{CONFLUENT}/configure"""
BY_STEPS = f". {CONFLUENT}/bash-config\n{CONFLUENT}/configure\n{CONFLUENT}/launch"


def zookeeper(file="zookeeper.properties"):
    settings = "clientPort=2181 dataDir=/var/lib/zookeeper/data dataLogDir=/var/lib/zookeeper/log"
    return f"printf '%s\\n' {settings} >{file}\nzookeeper-server-start {file} &"


@dataclass
class Module:
    variables: dict
    # The port of the listener that is published. BROKER has the other one of 9092 and 9093.
    port: int
    path: str
    steps: list
    ready: str
    shell: str = ""
    broker_host: str = "kafka"
    listens_on: str = "0.0.0.0"
    list_end: str = ""
    # The script is written by a command in the container, and so by the image's user.
    writes_inside: bool = False

    def environment(self):
        ports = {"PLAINTEXT": self.port, "BROKER": self.broker_port()}
        if "KAFKA_CONTROLLER_QUORUM_VOTERS" in self.variables:
            ports["CONTROLLER"] = 9094
        listeners = ",".join(f"{name}://{self.listens_on}:{port}" for name, port in ports.items())
        return {**COMMON, "KAFKA_LISTENERS": listeners, **self.variables}

    def broker_port(self):
        return 9092 + 9093 - self.port

    def command(self):
        prepare = f"chmod 755 {self.path} && " if self.writes_inside else ""
        return ["sh", "-c", f"until [ -s {self.path} ]; do sleep 0.1; done; {prepare}{self.shell} {self.path}"]

    def script(self):
        advertised = f"{OUTSIDE},BROKER://{self.broker_host}:{self.broker_port()}{self.list_end}"
        return "\n".join(["#!/bin/bash", f"export KAFKA_ADVERTISED_LISTENERS={advertised}", *self.steps, ""])


OF_JAVA = {**TUNING, **TRANSACTIONS}
OF_NODE = {
    **TUNING,
    **BROKER_ID,
    "KAFKA_ADVERTISED_LISTENERS": "BROKER://localhost:9092",
    "KAFKA_CONFLUENT_SUPPORT_METRICS_ENABLE": "false",
    "KAFKA_TRANSACTION_STATE_LOG_MIN_ISR": "1",
}
OF_DOTNET = {**OF_JAVA, **BROKER_ID, **NODE_ID, **VOTER}
OF_GO = {**OF_JAVA, **KRAFT, **BROKER_ID, **NODE_ID, "KAFKA_REST_BOOTSTRAP_SERVERS": "PLAINTEXT://0.0.0.0:9093"}
OF_RUST = {**KRAFT, **BROKER_ID, "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://localhost:9092,BROKER://localhost:9092"}
BY_ADDRESS = {"broker_host": "$(hostname -i)"}
AS_DOTNET = {**BY_ADDRESS, "listens_on": "", "list_end": ","}

MODULES = {
    "java": Module({**OF_JAVA, **KRAFT, **NODE_ID}, 9092, IN_TMP, [f"{APACHE}/run"], RUNNING),
    "java_confluent": Module({**OF_JAVA, **KRAFT, **NODE_ID}, 9092, IN_TMP, [f"{CONFLUENT}/run"], RUNNING),
    "java_deprecated": Module(
        {**OF_JAVA, **BROKER_ID, **LOCAL_ZOOKEEPER}, 9093, IN_TMP,
        [NO_ENSURE, zookeeper("/tmp/zookeeper.properties"), f"{CONFLUENT}/run"], OF_ZOOKEEPER_MODE),
    "python": Module(
        {**TUNING, **BROKER_ID}, 9093, "/tc-start.sh",
        [zookeeper(), "export KAFKA_ZOOKEEPER_CONNECT=localhost:2181", BY_STEPS], OF_ZOOKEEPER_MODE, "sh", **BY_ADDRESS),
    "python_kraft": Module(
        {**TUNING, **BROKER_ID, **KRAFT, **NODE_ID}, 9093, "/tc-start.sh", [FORMAT, BY_STEPS], STARTED, "sh", **BY_ADDRESS),
    # It waits for the port instead of a line.
    "node": Module({**OF_NODE, **KRAFT, **NODE_ID}, 9093, IN_TMP, [f"{CONFLUENT}/run"], ""),
    "go": Module(OF_GO, 9093, "/usr/sbin/testcontainers_start.sh", [FORMAT, NO_ENSURE, BY_STEPS], RUNNING, "bash"),
    "dotnet_apache": Module({**OF_DOTNET, **KRAFT}, 9092, "/testcontainers.sh", [f"exec {APACHE}/run"], RUNNING, **AS_DOTNET),
    "dotnet_confluent": Module(
        {**OF_DOTNET, **LOCAL_ZOOKEEPER}, 9092, "/testcontainers.sh",
        [NO_ENSURE, zookeeper(), f"exec {CONFLUENT}/run"], OF_ZOOKEEPER_MODE, **AS_DOTNET),
    "rust": Module(
        OF_RUST, 9092, "/opt/kafka/testcontainers_start.sh", [f"{APACHE}/run"], STARTED, broker_host="localhost", writes_inside=True),
}
