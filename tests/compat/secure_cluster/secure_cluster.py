"""Runs a cluster of `ottla secure init` as an operator would. usage: secure_cluster.py FOLDER"""

import collections
import glob
import json
import os
import shlex
import ssl
import subprocess
import sys
import tempfile
import threading

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

import anonymous
from servers import Failed, Process, until
from servers.ports import free_port

HOSTS = ("127.0.0.1", "127.0.0.2", "127.0.0.3")
TOPIC, PARTITIONS = "load", 3
# Each kind of port must show its greeting, so that probes that reach nothing cannot pass.
GREETINGS = {
    "Kafka": ("TLS", "ApiVersions", "the versions"),
    "client": ("TLS", "ZooKeeper", "a session"),
    "peer": ("TLS", "ApiVersions", anonymous.CLOSED),
    "broker HTTP": ("plaintext", "GET /health", "200"),
    "coordinator HTTP": ("plaintext", "GET /health", "200"),
}


class Cluster:
    def __init__(self, binaries, base):
        self.program, self.base, self.dir = os.path.join(binaries, "ottla"), base, os.path.join(base, "secure")
        self.authority = os.path.join(self.dir, "ca.pem")
        self.ports = {kind: free_port(HOSTS) for kind in GREETINGS}
        self.servers = []

    def run(self, *arguments, config=None):
        config = config or os.path.join(self.dir, "client.properties")
        flags = [] if arguments[0] == "secure" else ["--command-config", config]
        return subprocess.run([self.program, *flags, *map(str, arguments)], capture_output=True, text=True, timeout=120)

    def ottla(self, *arguments):
        done = self.run(*arguments)
        if done.returncode != 0:
            raise Failed(f"ottla {arguments}: {done.stderr.strip()}")
        return done.stdout

    def start(self):
        printed = self.ottla("secure", "init", "--dir", self.dir, "--hosts", ",".join(HOSTS), "--port", self.ports["Kafka"],
                             "--coordinator-port", self.ports["client"], "--peer-port", self.ports["peer"])
        for words in (shlex.split(line) for line in printed.splitlines() if line.startswith("  ottla ") and "--config" in line):
            kind, host = words[1], os.path.basename(os.path.dirname(words[-1]))
            with open(words[-1], "a") as config:
                config.write(f"http.listen={host}:{self.ports[f'{kind} HTTP']}\n")
            log = open(os.path.join(self.base, f"{kind}-{host}.log"), "w")
            self.servers.append(Process(f"{kind} {host}", [self.program, *words[1:]], None, log))
            self.servers[-1].start()
        if len(self.servers) != 6:
            raise Failed(f"ottla secure init printed {len(self.servers)} servers: {printed}")
        until(lambda: all(self.is_ready(server) for server in self.servers), "all servers are ready")

    def is_ready(self, server):
        if not server.runs():
            raise Failed(f"{server.name} has exited")
        kind, host = server.name.split()
        try:
            with anonymous.connect((host, self.ports[f"{kind} HTTP"])) as connection:
                return anonymous.http("/ready")(connection) == "200 ok"
        except (OSError, anonymous.TooMuch):
            return False

    def stop(self):
        for server in self.servers:
            server.kill()

    def logs(self):
        for path in sorted(glob.glob(os.path.join(self.base, "*.log"))):
            with open(path) as log:
                yield from (f"{os.path.basename(path)}: {line.rstrip()}" for line in log)

    def new_user(self, name):
        """Returns the user's settings for librdkafka."""
        password = json.loads(self.ottla("users", "set", name, "--generate", "--json"))["password"]
        with open(os.path.join(self.dir, "kcat.properties")) as file:
            settings = dict(line.strip().split("=", 1) for line in file if not line.startswith("#"))
        return {**settings, "sasl.username": name, "sasl.password": password}


class Load:
    """Writes numbers to all partitions and reads them in a group. Each error that the client reports counts."""

    def __init__(self, login):
        self.errors, self.sent, self.acknowledged = [], 0, 0
        self.read = collections.defaultdict(list)
        login = {**login, "error_cb": self.errors.append, "log_level": 0}
        self.producer = Producer({**login, "enable.idempotence": True})
        self.consumer = Consumer({**login, "group.id": TOPIC, "auto.offset.reset": "earliest", "auto.commit.interval.ms": 200,
                                  "on_commit": self.committed})
        self.consumer.subscribe([TOPIC])
        self.is_writing, self.is_reading = True, True
        self.thread = threading.Thread(target=self.work, daemon=True)
        self.thread.start()

    def committed(self, error, partitions):
        errors = [error, *(partition.error for partition in partitions)]
        self.errors.extend(error for error in errors if error and error.code() != KafkaError._NO_OFFSET)

    def delivered(self, error, _record):
        if error:
            self.errors.append(error)
        else:
            self.acknowledged += 1

    def work(self):
        while self.is_reading:
            while self.is_writing and self.sent - self.count() < 60:
                self.producer.produce(TOPIC, str(self.sent), partition=self.sent % PARTITIONS, on_delivery=self.delivered)
                self.sent += 1
            self.producer.poll(0)
            for record in self.consumer.consume(1000, 0.05):
                if record.error():
                    self.errors.append(record.error())
                else:
                    self.read[record.partition()].append(int(record.value()))
        self.consumer.close()

    def count(self):
        return sum(map(len, list(self.read.values())))

    def goes_on(self):
        goal = self.count() + 300
        until(lambda: self.errors or self.count() >= goal, "the client has read 300 more records")
        if self.errors:
            raise Failed(f"the client got errors: {self.errors[:5]}")

    def end(self):
        self.goes_on()
        self.is_writing = False
        until(lambda: self.errors or self.count() >= self.sent == self.acknowledged, "the client has read all records")
        self.is_reading = False
        self.thread.join()
        if self.errors or any(self.read[at] != list(range(at, self.sent, PARTITIONS)) for at in range(PARTITIONS)):
            raise Failed(f"of {self.sent} records, {self.count()} were read, or in another order; errors: {self.errors[:5]}")
        return f"{self.sent} records written and read once, in order, without an error"


def create_offsets_topic(login):
    """While this topic is being created, librdkafka may drop a connection during its login, and reports that."""
    consumer = Consumer({**login, "group.id": TOPIC, "log_level": 0})
    consumer.committed([TopicPartition(TOPIC, 0)], 60)
    consumer.close()


def summary(answers):
    """The probes by answer. The most frequent answer comes last, without its probes."""
    probes = collections.defaultdict(list)
    for name, answer in answers.items():
        probes[answer].append(name)
    *rare, usual = sorted(probes, key=lambda answer: len(probes[answer]))
    return "; ".join([*(f"{', '.join(probes[answer])}: {answer}" for answer in rare), f"{'all else' if rare else 'all'}: {usual}"])


def survey_port(cluster, kind, address):
    surveys = {"plaintext": anonymous.survey(address, None), "TLS": anonymous.survey(address, cluster.authority)}
    transport, probe, greeting = GREETINGS[kind]
    if not surveys[transport][probe].startswith(greeting):
        raise Failed(f"{probe} over {transport} got: {surveys[transport][probe]}")
    return "".join(f"\n    {transport}: {summary(answers)}" for transport, answers in surveys.items())


def read_secret(cluster, host):
    command = ("coordinator", "get", "/cluster/inter_broker_secret", "--coordinators", f"{host}:{cluster.ports['client']}")
    secret = cluster.ottla(*command).strip()
    said = ""
    tls = f"coordinator.ssl.enable=true\ncoordinator.ssl.truststore.location={cluster.authority}\n"
    for transport, settings in (("plaintext", ""), ("TLS", tls)):
        config = os.path.join(cluster.base, "anonymous.properties")
        with open(config, "w") as file:
            file.write(settings)
        done = cluster.run(*command, config=config)
        if done.returncode == 0 or done.stdout or secret in done.stderr:
            raise Failed(f"an anonymous client over {transport} got an answer")
        said += f"\n    {transport}: {done.stderr.strip()}"
    return said


def renew(cluster):
    def served(host, kind):
        with anonymous.connect((host, cluster.ports[kind]), cluster.authority) as connection:
            return connection.getpeercert(binary_form=True)

    def stored(host):
        with open(os.path.join(cluster.dir, "servers", host, "server.pem")) as file:
            text = file.read()
        return ssl.PEM_cert_to_DER_cert(text[text.index(ssl.PEM_HEADER):text.index(ssl.PEM_FOOTER)] + ssl.PEM_FOOTER)

    ports = [(host, kind) for host in HOSTS for kind in ("Kafka", "client", "peer")]
    before = {served(*port) for port in ports}
    cluster.ottla("secure", "renew", "--dir", cluster.dir)
    if before & set(map(stored, HOSTS)):
        raise Failed("a certificate is still the old one")
    took = until(lambda: all(served(*port) == stored(port[0]) for port in ports), "all ports show the new certificates", pause_s=0.5)
    return f"all {len(ports)} TLS ports show the new ones after {took:.1f} s"


def verdict(producer, partition):
    """The error code with which a broker answers a write, if any. Negative codes are the client's own."""
    results = []

    def has_answered():
        try:
            # After a denial, librdkafka refuses the topic by itself until it has new metadata.
            producer.list_topics("other", 30)
            producer.produce("other", "x", partition=partition, on_delivery=lambda error, _: results.append(error and error.code()))
        except KafkaException:
            return False
        producer.flush(60)
        return results[-1] is None or results[-1] > 0

    until(has_answered, f"a broker answers a write to partition {partition}")
    return results[-1]


def change_rights(cluster, load):
    """One producer, which keeps its connections, writes to each broker after each change."""
    rule = ("bob", "--topic", "other", "--operation", "Write")
    cluster.ottla("acls", "add", "bob", "--topic", "other", "--operation", "Describe")
    producer = Producer({**cluster.new_user("bob"), "message.timeout.ms": 30000, "log_level": 0})
    denied = KafkaError.TOPIC_AUTHORIZATION_FAILED
    for change, expected in ((("list",), denied), (("add", *rule), None), (("add", *rule, "--deny"), denied),
                             (("remove", *rule, "--deny", "--yes"), None), (("remove", *rule, "--yes"), denied)):
        cluster.ottla("acls", *change)
        results = [verdict(producer, partition) for partition in range(PARTITIONS)]
        if results != [expected] * PARTITIONS:
            raise Failed(f"after acls {change}, writes ended with {results}, not {expected}")
        load.goes_on()
    return "4 changes, each in force on all brokers when the command returns"


def has_clean_logs(cluster):
    wrong = [line for line in cluster.logs() if " ERROR " in line or "panicked" in line]
    wrong += [f"{server.name} has exited" for server in cluster.servers if not server.runs()]
    if wrong:
        raise Failed("\n".join(wrong[:10]))
    return "all run, and logged no error"


def checks(cluster):
    """Yields the name and the function of each check."""
    for topic in (TOPIC, "other"):
        cluster.ottla("topics", "create", topic, "--partitions", PARTITIONS)
    kinds = {port: kind for kind, port in cluster.ports.items()}
    listening = [(server, *port) for server in cluster.servers for port in sorted(anonymous.ports_of(server.process.pid))]
    expected = {("tcp", host, port) for host in HOSTS for port in kinds}
    if {found[1:] for found in listening} != expected:
        raise Failed(f"the servers listen on {[found[1:] for found in listening]}, not on {sorted(expected)}")
    for server, _, host, port in listening:
        yield f"{server.name}:{port}, {kinds[port]} port", lambda: survey_port(cluster, kinds[port], (host, port))
    for host in HOSTS:
        yield f"the inter-broker secret from {host}", lambda: read_secret(cluster, host)

    cluster.ottla("acls", "add", "alice", "--producer", "--consumer", "--topic", TOPIC, "--group", TOPIC)
    alice = cluster.new_user("alice")
    create_offsets_topic(alice)
    load = Load(alice)
    load.goes_on()
    yield "certificates", lambda: renew(cluster)
    yield "rights", lambda: change_rights(cluster, load)
    yield "load", load.end
    yield "servers", lambda: has_clean_logs(cluster)


def main():
    passed, failed = 0, 0
    with tempfile.TemporaryDirectory() as base:
        cluster = Cluster(sys.argv[1], base)
        try:
            cluster.start()
            for name, check in checks(cluster):
                try:
                    said = check()
                    print(f"{name}:{'' if said[0].isspace() else ' '}{said}", flush=True)
                    passed += 1
                except (Failed, anonymous.TooMuch, OSError) as error:
                    print(f"FAILED {name}: {error}", flush=True)
                    failed += 1
        except Failed as error:
            print(f"FAILED cluster: {error}", *[line for line in cluster.logs() if " INFO " not in line][-60:], sep="\n")
            failed += 1
        finally:
            cluster.stop()
    print(f"secure cluster: {passed} passed, {failed} failed")
    sys.exit(failed > 0)


if __name__ == "__main__":
    main()
