"""Brokers with a bucket, by default in MinIO, and a load whose acknowledgements are known."""

import itertools
import json
import os
import shutil
import subprocess
import threading
import time

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

from servers import Failed, until
from servers.bucket import Minio
from servers.local import Servers, flags
from servers.ports import free_ports

KAFKA = os.path.join(os.path.dirname(os.path.abspath(__file__)), "../java/kafka")
PATIENCE_S = 240
TIERED = ["remote.storage.enable=true", "local.retention.ms=1000", "internal.segment.bytes=100000"]
SETTINGS = ["offsets.topic.num.partitions=2", "transaction.state.log.num.partitions=2", "group.initial.rebalance.delay.ms=0",
            "share.coordinator.state.topic.num.partitions=1", "bucket.backup.password=of a test"]
QUICK = ["remote.log.manager.task.interval.ms=500", "bucket.object.bytes=200000", "bucket.delete.delay.ms=5000"]


def expect(is_true, otherwise):
    if not is_true:
        raise Failed(otherwise)


def restored_offsets(report, topic):
    """The sum of a topic's end offsets in the report of a restore."""
    return sum(partition["end_offset"] for partition in report.get("partitions", []) if partition["topic"] == topic)


class Rig(Servers):
    """`store` has the settings for a bucket that the caller runs. `variables` are for the brokers and the commands."""

    def __init__(self, ottla, base, brokers=3, settings=QUICK, has_bucket=True, store=None, variables=None):
        super().__init__(ottla, base)
        os.makedirs(base, exist_ok=True)
        self.ports = free_ports(brokers)
        if not store:
            self.minio = Minio(base)
            self.processes.append(self.minio)
        self.store = store or self.minio.settings()
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")} | (variables or {})
        self.add_coordinators()
        self.bootstrap = ",".join(f"127.0.0.1:{port}" for port in self.ports)
        for node, port in enumerate(self.ports, 1):
            self.add_broker(node, port, [*SETTINGS, *settings, *self.store * has_bucket], env=self.environment)

    def start(self):
        super().start()
        self.ottla("cluster", "health", "--wait", "--brokers", len(self.brokers))

    def start_during_outage(self):
        """Like `start`, but accepts one problem: that brokers cannot read their tiered records."""
        super().start()

        def is_otherwise_healthy():
            done = self.run("cluster", "health", "--json", "--brokers", len(self.brokers))
            expect(done.stdout, f"`ottla cluster health` says: {done.stderr}")
            return all(problem["kind"] == "bucket_unreadable" for problem in json.loads(done.stdout)["problems"])

        until(is_otherwise_healthy, "the cluster is healthy, except for its bucket", PATIENCE_S, pause_s=1)

    def command(self, *words):
        """The arguments of `Popen` for a command of `ottla`."""
        environment = {**self.environment, "HOME": self.base, "XDG_CONFIG_HOME": self.base, "OTTLA_BOOTSTRAP_SERVER": self.bootstrap}
        if words[0] == "bucket" and words[1] != "status":
            del environment["OTTLA_BOOTSTRAP_SERVER"]
            own = flags("--override", [*self.store, SETTINGS[-1]])
            words = [*words[:2], "--coordinators", self.coordinators, *own, *words[2:]]
        return {"args": [self.program, *map(str, words)], "env": environment, "text": True}

    def run(self, *words, text=""):
        return subprocess.run(**self.command(*words), input=text, capture_output=True, timeout=PATIENCE_S)

    def ottla(self, *words, text=""):
        done = self.run(*words, text=text)
        expect(done.returncode == 0, f"`ottla {' '.join(map(str, words))}` says: {done.stderr} {done.stdout[-2000:]}")
        return done.stdout

    def create(self, topic, partitions, configs=()):
        self.ottla("topics", "create", topic, "-p", partitions, "-r", len(self.brokers), *flags("--config", configs))

    def topic_id(self, topic):
        return json.loads(self.ottla("topics", "describe", topic, "--json"))["id"]

    def write(self, topic, partitions, numbers, width=100):
        """Spreads records of `width` bytes over the partitions. Returns their values, as `read` does."""
        # A batch must fit into a segment of `TIERED`.
        producer = Producer({"bootstrap.servers": self.bootstrap, "enable.idempotence": True, "batch.size": 50000, "log_level": 2})
        errors = []
        producer.list_topics(topic, PATIENCE_S)
        for number in numbers:
            producer.produce(topic, f"{number:<{width}}", partition=number % partitions, on_delivery=lambda error, _: errors.append(error))
        expect(producer.flush(PATIENCE_S) == 0 and not any(errors), f"cannot write to {topic}: {next(filter(None, errors), 'timed out')}")
        return list(map(str, numbers))

    def expect_records(self, topic, partitions, values):
        found = self.read(topic, partitions)
        expect(sorted(found) == sorted(values), f"the {len(found)} records of {topic} are not the {len(values)} expected ones")

    def until_backed_up(self, topic, offsets):
        def is_backed_up():
            report = json.loads(self.run("bucket", "restore", "--dry-run", "--json").stdout or "{}")
            return restored_offsets(report, topic) == offsets

        until(is_backed_up, f"the backup has {offsets} offsets of {topic}", PATIENCE_S, pause_s=0.5)

    def status(self):
        """Also while there are problems; empty without an answer."""
        return json.loads(self.run("bucket", "status", "--json").stdout or "{}")

    def until_evicted(self, topic):
        def is_evicted():
            status = self.status()
            tiers = status.get("topics", {}).get(topic, {})
            return not status.get("silent_brokers") and tiers.get("local_bytes") == 0 < tiers["remote_bytes"]

        until(is_evicted, f"{topic} is only in the bucket", PATIENCE_S, pause_s=1)

    def lose_all_machines(self):
        """Returns the time of the loss."""
        servers = [*self.brokers.values(), *self.members.values()]
        lost_at = time.time()
        for server in servers:
            if server.runs():
                server.pause()
        for server in servers:
            server.kill()
            shutil.rmtree(server.folder)
        return lost_at

    def restore(self):
        self.members[1].start()
        report = json.loads(self.ottla("bucket", "restore", "--json"))
        self.start()
        return report

    def read(self, topic, partitions):
        """All committed values, in the order of each partition. An offset out of range is an error."""
        consumer = Consumer({"bootstrap.servers": self.bootstrap, "group.id": "unused", "enable.auto.commit": False,
                             "enable.partition.eof": True, "auto.offset.reset": "error", "log_level": 2})
        consumer.assign([TopicPartition(topic, number, 0) for number in range(partitions)])
        values, ended, deadline = [], set(), time.monotonic() + PATIENCE_S
        while len(ended) < partitions:
            expect(time.monotonic() < deadline, f"librdkafka has read only {len(values)} records of {topic}")
            for record in consumer.consume(1000, 0.2):
                if not record.error():
                    values.append(record.value().decode().strip())
                elif record.error().code() == KafkaError._PARTITION_EOF:
                    ended.add(record.partition())
                else:
                    expect(record.error().code() != KafkaError._AUTO_OFFSET_RESET, f"{topic}: {record.error()}")
        consumer.close()
        return values

    def read_with_java(self, topic, count):
        done = subprocess.run([KAFKA, "console-consumer", "--bootstrap-server", self.bootstrap, "--topic", topic, "--from-beginning",
                               "--isolation-level", "read_committed", "--max-messages", str(count), "--timeout-ms", "120000"],
                              capture_output=True, text=True, env={**os.environ, "KAFKA_TIER": "1"}, timeout=2 * PATIENCE_S)
        expect(done.returncode == 0, f"Kafka's consumer says: {done.stderr[-2000:]}")
        return [line.strip() for line in done.stdout.splitlines()]

    def expect_no_crash(self):
        crashes = [line for line in self.lines() if "panicked" in line]
        expect(not crashes, f"a server crashed: {crashes[:1]}")


class Load:
    """An idempotent producer, and a transactional one that aborts every third transaction."""

    def __init__(self, rig, topics, partitions, name="load", has_transactions=True):
        self.topics, self.partitions, self.name, self.numbers = topics, partitions, name, itertools.count()
        self.config = {"bootstrap.servers": rig.bootstrap, "enable.idempotence": True, "log_level": 2}
        # By topic: when each value was acknowledged or committed.
        self.acknowledged, self.aborted = {topic: {} for topic in topics}, set()
        self.is_running = True
        self.threads = [threading.Thread(target=work, daemon=True) for work in [self.write, *[self.transact] * has_transactions]]
        for thread in self.threads:
            thread.start()

    def send(self, producer, on_delivery=None):
        number = next(self.numbers)
        topic, value = self.topics[number % len(self.topics)], f"{self.name}-{number}"
        producer.produce(topic, f"{value:500}", partition=number // len(self.topics) % self.partitions, on_delivery=on_delivery)
        return topic, value

    def write(self):
        def note(error, record):
            if not error:
                self.acknowledged[record.topic()][record.value().decode().strip()] = time.time()

        producer = Producer(self.config)
        while self.is_running:
            if len(producer) < 1000:
                for _ in range(10):
                    self.send(producer, note)
            producer.poll(0)
            time.sleep(0.05)
        producer.flush(self.flush_s)

    def transact(self):
        while self.is_running:
            producer = Producer({**self.config, "transactional.id": "mixed"})
            try:
                producer.init_transactions(10)
                for turn in itertools.takewhile(lambda _: self.is_running, itertools.count()):
                    producer.begin_transaction()
                    sent = [self.send(producer) for _ in range(7)]
                    producer.flush(10)
                    if turn % 3 == 0:
                        self.aborted.update(value for _, value in sent)
                        producer.abort_transaction(10)
                        continue
                    producer.commit_transaction(10)
                    for topic, value in sent:
                        self.acknowledged[topic][value] = time.time()
                    time.sleep(0.1)
            except KafkaException:
                # The outcome is unknown. The next producer ends the transaction.
                time.sleep(0.1)

    def count(self):
        return sum(map(len, self.acknowledged.values()))

    def until_written(self, more):
        goal = self.count() + more
        until(lambda: self.count() >= goal, f"{more} more records are written", PATIENCE_S)

    def finish(self, is_cluster_alive=True):
        self.flush_s, self.is_running = PATIENCE_S if is_cluster_alive else 0, False
        for thread in self.threads:
            thread.join()
        if is_cluster_alive:
            Producer({**self.config, "transactional.id": "mixed"}).init_transactions(PATIENCE_S)

    def check(self, topic, values, reader):
        """Returns when the first missing record was acknowledged, if any is missing."""
        expect(len(values) == len(set(values)), f"{reader} has read records of {topic} twice")
        expect(not self.aborted & set(values), f"{reader} has read aborted records of {topic}")
        return min((self.acknowledged[topic][value] for value in self.acknowledged[topic].keys() - set(values)), default=None)
