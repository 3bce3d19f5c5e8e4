"""A Kafka cluster and a coordinator in one folder. Ottla's brokers use the same files and ports as Kafka's."""

import contextlib
import os
import signal
import subprocess

from .ports import free_port
from .process import Failed, Process, until

COMPAT = os.path.abspath(os.path.join(os.path.dirname(__file__), "..", "..", "compat"))
KAFKA = os.path.join(COMPAT, "java", "kafka")
CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qg"
CONTROLLER = 9
TIMEOUT_S = 180
SMALL_JVM = ["-Xmx400m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]


def printed(*command):
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True)
    if done.returncode:
        raise SystemExit(done.returncode)
    return done.stdout.split()[-1]


class Site:
    def __init__(self, ottla, base, mode, count, settings=None, jvm=SMALL_JVM):
        self.ottla, self.base, self.mode, self.brokers = ottla, base, mode, list(range(1, count + 1))
        self.is_kraft, self.settings, self.processes = mode == "kraft", settings or {}, {}
        self.controller = CONTROLLER if count > 1 else 1
        self.nodes = sorted({*self.brokers, *([self.controller] if self.is_kraft else [])})
        self.ports = {name: free_port() for name in
                      ["coordinator", "zookeeper", "controller", *self.brokers, *(f"sasl-{id}" for id in self.brokers)]}
        self.coordinators, self.sasl = self.address("coordinator"), self.address("sasl-1")
        self.bootstrap = ",".join(map(self.address, self.brokers))
        if self.is_kraft:
            jars, logging = printed(KAFKA, "fetch") + "/server", f"-Dlog4j2.configurationFile={COMPAT}/java/log4j2-server.properties"
        else:
            jars = printed(f"{COMPAT}/zookeeper/zookeeper", "libs", f"{COMPAT}/zookeeper/kafka-pom.xml")
            logging = f"-Dlog4j.configuration=file:{COMPAT}/zookeeper/kafka/log4j.properties"
        self.java = ["java", *jvm, logging, f"-Dkafka.logs.dir={base}", "-cp", f"{jars}/*"]
        os.makedirs(base)
        self.write_files(self.address("zookeeper") + "/kafka")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for process in self.processes.values():
            process.kill()

    def address(self, name):
        return f"127.0.0.1:{self.ports[name]}"

    def file(self, node):
        return f"{self.base}/node-{node}.properties"

    def write(self, name, settings):
        with open(f"{self.base}/{name}", "w") as file:
            file.writelines(f"{key}={value}\n" for key, value in settings.items())
        return file.name

    def write_files(self, zookeeper):
        for node in self.nodes:
            self.write(os.path.basename(self.file(node)), self.properties(node, zookeeper))

    def properties(self, node, zookeeper):
        count, listeners = len(self.brokers), []
        # The second broker has two disks.
        folders = [f"{self.base}/data/{node}{disk}" for disk in (["a", "b"] if node == 2 else [""])]
        settings = {
            "log.dirs": ",".join(folders), "super.users": "User:ANONYMOUS", "log.index.size.max.bytes": 65536,
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SASL:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
            "sasl.enabled.mechanisms": "SCRAM-SHA-256", "inter.broker.listener.name": "PLAINTEXT",
            "listener.name.sasl.scram-sha-256.sasl.jaas.config": "org.apache.kafka.common.security.scram.ScramLoginModule required;",
            "offsets.topic.num.partitions": 2, "offsets.topic.replication.factor": count, "group.initial.rebalance.delay.ms": 0,
            "transaction.state.log.num.partitions": 2, "transaction.state.log.replication.factor": count,
            "transaction.state.log.min.isr": min(count, 2), "min.insync.replicas": min(count, 2),
            "auto.create.topics.enable": "false", "log.cleaner.backoff.ms": 200, "log.cleaner.dedupe.buffer.size": 2 << 20,
        }
        if node in self.brokers:
            listeners = [f"PLAINTEXT://{self.address(node)}", f"SASL://{self.address(f'sasl-{node}')}"]
        if self.is_kraft:
            roles = ["broker"] * (node in self.brokers) + ["controller"] * (node == self.controller)
            listeners += [f"CONTROLLER://{self.address('controller')}"] * (node == self.controller)
            quorum = ({"controller.quorum.voters": f"1@{self.address('controller')}"} if count == 1 else
                      {"controller.quorum.bootstrap.servers": self.address("controller")})
            settings |= {"node.id": node, "process.roles": ",".join(roles), "controller.listener.names": "CONTROLLER", **quorum,
                         "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
                         "broker.heartbeat.interval.ms": 300, "share.coordinator.state.topic.num.partitions": 3,
                         "share.coordinator.state.topic.replication.factor": count,
                         "share.coordinator.state.topic.min.isr": min(count, 2)}
        else:
            settings |= {"broker.id": node, "zookeeper.connect": zookeeper,
                         "authorizer.class.name": "kafka.security.authorizer.AclAuthorizer"}
        if self.mode == "old":
            settings |= {"inter.broker.protocol.version": "2.7"}
        return {**settings, "listeners": ",".join(listeners), **self.settings}

    def start(self, name, command):
        number = sum(file.startswith(f"{name}.") for file in os.listdir(self.base))
        self.processes[name] = Process(name, command, None, open(f"{self.base}/{name}.{number}.log", "ab"))
        self.processes[name].start()

    def until_it_prints(self, name, text):
        process = self.processes[name]

        def has_printed():
            if not process.runs():
                raise Failed(f"{name} has exited: " + "\n".join(process.printed()[-30:]))
            return any(text in line for line in process.printed())

        until(has_printed, f"{name} has started", TIMEOUT_S)

    def stop(self, names):
        for name in names:
            self.processes[name].signal(signal.SIGTERM)
            self.processes[name].wait()

    def prepare(self):
        """Starts the coordinator, and formats Kafka's folders or starts its ZooKeeper."""
        file = self.write("coordinator.conf", {"data.dir": f"{self.base}/data/coordinator", "listen": self.coordinators})
        self.start("coordinator", [self.ottla, "coordinator", "serve", "--config", file])
        if not self.is_kraft:
            file = self.write("zoo.cfg", {"dataDir": f"{self.base}/zookeeper", "clientPort": self.ports["zookeeper"],
                                          "clientPortAddress": "127.0.0.1", "admin.enableServer": "false"})
            self.start("zookeeper", [*self.java, "org.apache.zookeeper.server.ZooKeeperServerMain", file])
            self.processes["zookeeper"].until_it_listens(self.ports["zookeeper"])
        for node in self.nodes if self.is_kraft else []:
            self.start(f"format-{node}", [*self.java, "kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", self.file(node),
                                          *(["--standalone"] if node == CONTROLLER else [])])
        for name, process in self.processes.items():
            if name.startswith("format") and process.process.wait(TIMEOUT_S):
                raise Failed(f"{name} failed: {process.printed()}")

    def launch_kafka(self, node):
        self.start(f"kafka-{node}", [*self.java, "kafka.Kafka", self.file(node)])
        return self.processes[f"kafka-{node}"]

    def start_kafka(self):
        for node in self.nodes:
            self.launch_kafka(node)
        for node in self.nodes:
            self.until_it_prints(f"kafka-{node}", "Kafka Server started" if self.is_kraft else "started (kafka.server.KafkaServer)")

    def stop_kafka(self):
        """The controller is the last."""
        self.stop(f"kafka-{node}" for node in self.nodes)

    def broker_command(self, node):
        return [self.ottla, "broker", "--config", self.file(node), "--coordinators", self.coordinators]

    def start_ottla(self, settings=None):
        flags = [word for key, value in (settings or {}).items() for word in ("--override", f"{key}={value}")]
        for node in self.brokers:
            self.start(f"ottla-{node}", [*self.broker_command(node), *flags])
        for node in self.brokers:
            self.until_it_prints(f"ottla-{node}", " listens on ")

    def stop_ottla(self):
        self.stop(f"ottla-{node}" for node in self.brokers)

    def attempt(self, *arguments, text=""):
        """Runs a command of `ottla`. Returns whether it succeeded, and what it printed."""
        environment = {**os.environ, "OTTLA_BOOTSTRAP_SERVER": self.bootstrap, "OTTLA_COORDINATORS": self.coordinators,
                       "OTTLA_COMMAND_CONFIG": ""}
        with contextlib.suppress(subprocess.TimeoutExpired):
            done = subprocess.run([self.ottla, *arguments], input=text, capture_output=True, text=True, timeout=TIMEOUT_S,
                                  env=environment)
            return done.returncode == 0, done.stdout + done.stderr
        raise Failed(f"`ottla {' '.join(arguments)}` is still running after {TIMEOUT_S} s")

    def run(self, *arguments, text=""):
        has_succeeded, output = self.attempt(*arguments, text=text)
        if not has_succeeded:
            raise Failed(f"`ottla {' '.join(arguments)}` failed: {output}")
        return output

    def on_each_node(self, *arguments):
        """Runs a command as on separate machines. Returns what the last run printed."""
        return [self.run(*arguments, "--config", self.file(node)) for node in reversed(self.nodes)][-1]
