"""The two clusters of the rehearsal. Each has its own certificate authority and its own passwords."""

import glob
import os
import subprocess

from servers import Failed, until
from servers.ports import free_ports

COMPAT = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
TIMEOUT_S = 300
SCRAM_MODULE = "org.apache.kafka.common.security.scram.ScramLoginModule"


def write_properties(path, settings):
    with open(path, "w") as file:
        file.writelines(f"{key}={value}\n" for key, value in settings.items())
    return path


class Site:
    """What an operator and a client know of a cluster. `admin` has the flags with which `ottla` may do everything there."""

    def __init__(self, servers, name):
        self.servers, self.name, self.admin = servers, name, []
        self.folder = os.path.join(servers.base, f"{name}-secure")
        self.authority = f"{self.folder}/ca.pem"
        self.server = f"{self.folder}/servers/127.0.0.1"
        self.port, *self.ports = free_ports(4)
        self.address = f"127.0.0.1:{self.port}"
        self.run("secure", "init", "--dir", self.folder, "--hosts", "127.0.0.1")

    def attempt(self, *words, text=""):
        """Returns whether the command succeeded, and its output; after a failure, with its errors."""
        done = subprocess.run([self.servers.program, *self.admin, *words], input=text, capture_output=True, text=True, timeout=TIMEOUT_S,
                              env={**os.environ, "OTTLA_COMMAND_CONFIG": ""})
        return done.returncode == 0, done.stdout + (done.stderr if done.returncode else "")

    def run(self, *words, text=""):
        has_succeeded, output = self.attempt(*words, text=text)
        if not has_succeeded:
            raise Failed(f"`ottla {' '.join(words)}` failed at {self.name}: {output}")
        return output

    def eventually(self, *words):
        try:
            until(lambda: self.attempt(*words)[0], "it succeeds", TIMEOUT_S, pause_s=0.5)
        except Failed:
            self.run(*words)

    def password(self, user):
        return f"{user}-at-{self.name}"

    def add_users(self, users):
        for user in users:
            self.run("users", "set", user, "--password-stdin", text=self.password(user) + "\n")

    def java(self, user):
        return {"bootstrap.servers": self.address, "security.protocol": "SASL_SSL", "ssl.truststore.type": "PEM",
                "ssl.truststore.location": self.authority, "sasl.mechanism": "SCRAM-SHA-512",
                "sasl.jaas.config": f'{SCRAM_MODULE} required username="{user}" password="{self.password(user)}";'}

    def librdkafka(self, user):
        return {"bootstrap.servers": self.address, "security.protocol": "SASL_SSL", "ssl.ca.location": self.authority,
                "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": user, "sasl.password": self.password(user), "log_level": 0}

    def until_it_prints(self, process, text):
        def has_printed():
            if not process.runs():
                raise Failed(f"{process.name} has exited: {process.printed()[-10:]}")
            return any(text in line for line in process.printed())

        until(has_printed, f"{process.name} has started", TIMEOUT_S)


class Kafka(Site):
    """One node. Only its own work and the operator use the listener without a login."""

    def start(self):
        plain, controller, _ = (f"127.0.0.1:{port}" for port in self.ports)
        listeners = f"PLAINTEXT://{plain},SASL_SSL://{self.address}"
        settings = {
            "listeners": f"{listeners},CONTROLLER://{controller}", "advertised.listeners": listeners,
            "controller.quorum.voters": f"1@{controller}",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,CONTROLLER:PLAINTEXT",
            "ssl.keystore.type": "PEM", "ssl.keystore.location": f"{self.server}/server.pem",
            "sasl.enabled.mechanisms": "SCRAM-SHA-512",
            "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config": f"{SCRAM_MODULE} required;",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS",
            "auto.create.topics.enable": "false", "group.initial.rebalance.delay.ms": 0,
            "offsets.topic.num.partitions": 3, "transaction.state.log.num.partitions": 3,
        }
        self.admin = ["-b", plain]
        self.broker = self.launch(settings)

    def launch(self, settings):
        command = [f"{COMPAT}/java/kafka", "serve", str(self.ports[0]), f"{self.servers.base}/kafka"]
        broker = self.servers.add("kafka", command + [f"{key}={value}" for key, value in settings.items()],
                                  env={**os.environ, "KAFKA_HEAP_OPTS": "-Xmx512m"})
        broker.start()
        self.until_it_prints(broker, "Kafka Server started")
        return broker


class Ottla(Site):
    """As "Secure a new cluster" in docs/operate/security.md says, on free ports, and with the schema registry."""

    def start(self):
        coordinator, peer, registry = self.ports
        for path in glob.glob(f"{self.folder}/**/*.properties", recursive=True):
            with open(path) as file:
                text = file.read()
            for usual, port in (9092, self.port), (2181, coordinator), (2888, peer):
                text = text.replace(f"127.0.0.1:{usual}", f"127.0.0.1:@{port}")
            with open(path, "w") as file:
                file.write(text.replace(":@", ":"))
        self.admin, self.registry = ["--command-config", f"{self.folder}/client.properties"], f"https://127.0.0.1:{registry}"
        program = self.servers.program
        self.servers.add("coordinator", [program, "coordinator", "serve", "--config", f"{self.server}/coordinator.properties"]).start()
        self.broker = self.servers.add("ottla", [program, "broker", "--config", f"{self.server}/broker.properties",
                                                 "--override", f"schema.registry.listen=127.0.0.1:{registry}"])
        self.broker.start()
        self.until_it_prints(self.broker, " listens on ")
