"""The story of `run.sh`. Usage: check.py OTTLA MODE..."""

import itertools
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ScramCredentialInfo, ScramMechanism, UserScramCredentialUpsertion

from servers import Failed, until
from servers.adoption import COMPAT, KAFKA, SMALL_JVM, TIMEOUT_S, Site, printed

CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
OLD_FORMATS = {"format-0": "0.9.0", "format-1": "0.10.2"}
KEYS = 5
# Share and streams groups that get their assignments without waiting.
QUICK_GROUPS = {"group.streams.initial.rebalance.delay.ms": 0} | {
    f"group.{kind}.{key}": value for kind in ("share", "streams")
    for key, value in [("min.heartbeat.interval.ms", 200), ("heartbeat.interval.ms", 200), ("assignment.interval.ms", 0)]}
# With these, the share coordinator soon wants to delete records.
PRUNING = {"share.coordinator.cold.partition.snapshot.interval.ms": 500, "share.coordinator.state.topic.prune.interval.ms": 100}


def expect(what, got, wanted):
    if got != wanted:
        raise Failed(f"{what}: got {got}, expected {wanted}")


class Story:
    def __init__(self, site, java):
        self.site, self.java, self.numbers = site, java, itertools.count()
        self.config = {"bootstrap.servers": site.bootstrap, "log_level": 0}
        # The number of partitions by topic, the values that the groups have not read, and the last value of each key.
        self.topics, self.unread, self.latest = {}, [], {}
        self.committed, self.read_count = [], 0

    def create(self, topic, partitions, *configs):
        flags = [word for config in configs for word in ("--config", config)]
        self.site.run("topics", "create", topic, "--partitions", str(partitions),
                      "--replication-factor", str(len(self.site.brokers)), *flags)
        self.topics[topic] = partitions

    def producer(self, **settings):
        return Producer({**self.config, "enable.idempotence": True, "retry.backoff.max.ms": 200,
                         **{key.replace("_", "."): value for key, value in settings.items()}})

    def write(self, producer, topic, count):
        values, errors = [f"v{next(self.numbers)}" for _ in range(count)], []
        for number, value in enumerate(values):
            producer.produce(topic, value, f"key-{number % KEYS}", partition=number % self.topics[topic],
                             on_delivery=lambda error, _: errors.extend([error] if error else []))
            if topic == "compacted":
                self.latest[f"key-{number % KEYS}"] = value
        expect(f"unsent records and errors of {topic}", (producer.flush(TIMEOUT_S), errors), (0, []))
        return values

    def read(self, topic, isolation):
        consumer = Consumer({**self.config, "group.id": "none", "enable.auto.commit": False, "enable.partition.eof": True,
                             "isolation.level": isolation, "fetch.wait.max.ms": 10, "check.crcs": True})
        consumer.assign([TopicPartition(topic, number, -2) for number in range(self.topics[topic])])
        records, ended, deadline = [], set(), time.monotonic() + TIMEOUT_S
        while len(ended) < self.topics[topic]:
            if time.monotonic() > deadline:
                raise Failed(f"cannot read {topic} to its end")
            if (message := consumer.poll(0.1)) is None:
                continue
            if not message.error():
                # librdkafka reports a missing timestamp as 0 in format 0, and as -1 in a batch.
                records.append((message.partition(), message.offset(), max(message.timestamp()[1], 0), message.key().decode(),
                                message.value().decode()))
            elif message.error().code() == KafkaError._PARTITION_EOF:
                ended.add(message.partition())
        consumer.close()
        return sorted(records)

    def contents(self):
        """Everything that must be the same before and after a switch. The compacted topic changes by itself."""
        expect("the last values of the compacted topic", {key: value for *_, key, value in self.read("compacted", "read_committed")},
               self.latest)
        records = {(topic, isolation): self.read(topic, isolation) for topic in self.topics if topic != "compacted"
                   for isolation in ("read_committed", "read_uncommitted")}
        return {**records, "ACLs": self.site.run("acls", "list", "--json"), "quotas": self.site.run("quotas", "list", "--json"),
                "users": self.site.run("users", "list", "--json")}

    def expect_contents(self, before):
        self.until_in_sync()
        after = self.contents()
        for name, wanted in before.items():
            lines = (lambda text: sorted(text.splitlines())) if isinstance(wanted, str) else list
            expect(name, lines(after[name]), lines(wanted))

    def until_in_sync(self):
        def is_in_sync():
            topics = Producer(self.config).list_topics(timeout=TIMEOUT_S).topics
            partitions = [partition for topic in topics.values() for partition in topic.partitions.values()]
            return set(self.topics) <= set(topics) and all(
                partition.leader >= 0 and len(partition.isrs) == len(partition.replicas) for partition in partitions)

        until(is_in_sync, "all replicas are in sync", TIMEOUT_S, pause_s=0.3)

    def java_reads(self, group, kind, topic, count):
        print(self.site.bootstrap, group, kind, topic, count, file=self.java.stdin, flush=True)
        return sorted(next((line for line in self.java.stdout if line.startswith("read")), "").split()[1:])

    def group_types(self):
        has_succeeded, output = self.site.attempt("groups", "list", "--json")
        groups = [json.loads(line) for line in output.splitlines() if has_succeeded and line.startswith("{")]
        return {(group["group"], group["type"].lower()) for group in groups}

    def groups_continue(self):
        """Each group must get exactly the records that were written since it last read."""
        kinds = ["classic", "consumer", "share", "streams"] if self.site.is_kraft else ["classic"]
        if self.read_count and self.site.is_kraft:
            until(lambda: {(f"java-{kind}", kind) for kind in kinds} <= self.group_types(), "all groups are there", TIMEOUT_S)
        self.read_count += len(self.unread)
        for kind in kinds:
            wanted = self.unread + [f"total={self.read_count}"] * (kind == "streams")
            expect(f"what Java's {kind} group read", self.java_reads(f"java-{kind}", kind, "plain", len(self.unread)), sorted(wanted))
        consumer = Consumer({**self.config, "group.id": "librdkafka", "auto.offset.reset": "earliest", "fetch.wait.max.ms": 10})
        consumer.subscribe(["plain"])
        values = []

        def has_all():
            values.extend(message.value().decode() for message in consumer.consume(1000, 0.1) if not message.error())
            return len(values) >= len(self.unread)

        until(has_all, "librdkafka's group has read the new records", TIMEOUT_S)
        consumer.commit(asynchronous=False)
        consumer.close()
        expect("what librdkafka's group read", sorted(values), sorted(self.unread))
        self.unread = []

    def delay_a_record(self):
        """Ottla's own configs of groups, and its additions to their state."""
        self.create("delayed", 1)
        self.site.run("configs", "set", "group", "delaying", "share.auto.offset.reset=earliest", "share.delay.header=at")
        self.until_in_sync()
        producer = self.producer()
        for value, headers in ("waiting", {"at": "2200-01-01T00:00:00Z"}), ("due", {}):
            producer.produce("delayed", value, value, headers=headers)
        expect("unsent delayed records", producer.flush(TIMEOUT_S), 0)
        expect("what the group with delays read", self.java_reads("delaying", "share", "delayed", 1), ["due"])

    def create_user(self, name):
        """In ZooKeeper mode only the controller takes this request, and librdkafka finds it."""
        admin, info = AdminClient(self.config), ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 4096)
        upsertion = UserScramCredentialUpsertion(name, info, f"password of {name}".encode())
        admin.alter_user_scram_credentials([upsertion])[name].result(TIMEOUT_S)

    def may_write(self, user, topic):
        login = {"bootstrap.servers": self.site.sasl, "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-256",
                 "sasl.username": user, "sasl.password": f"password of {user}"}
        try:
            error = Producer({**self.config, **login}).list_topics(topic, timeout=10).topics[topic].error
        except KafkaException:
            return None
        return error is None

    def use(self, name):
        """Changes a little of everything, and leaves a transaction open. Returns its producer, which must stay alive."""
        site = self.site
        self.create(f"of-{name}", 2, "retention.ms=-1")
        self.create_user(name)
        site.run("acls", "add", name, "--topic", "plain", "--operation", "Write")
        site.run("quotas", "set", "--user", name, "--client-id", "a client", "producer_byte_rate=5000000")
        self.until_in_sync()
        for codec in CODECS:
            self.unread += self.write(self.producer(compression_type=codec), "plain", 30)
        producer = self.producer()
        for topic in f"of-{name}", "trimmed", "compacted":
            self.write(producer, topic, 20)
        self.groups_continue()
        self.unread += self.write(producer, "plain", 9)
        # This aborts the transaction that the previous product left open.
        transactional = self.producer(transactional_id="writer", transaction_timeout_ms=600000)
        transactional.init_transactions(TIMEOUT_S)
        for end in transactional.commit_transaction, transactional.abort_transaction, transactional.commit_transaction:
            transactional.begin_transaction()
            values = self.write(transactional, "transactional", 6)
            end(TIMEOUT_S)
            self.committed += values if end == transactional.commit_transaction else []
        until(lambda: sorted(value for *_, value in self.read("transactional", "read_committed")) == sorted(self.committed),
              "exactly the committed records are read", TIMEOUT_S)
        transactional.begin_transaction()
        self.write(transactional, "transactional", 6)
        for user in [topic[3:] for topic in self.topics if topic.startswith("of-")]:
            until(lambda: self.may_write(user, "plain"), f"{user} can log in and see the topic", TIMEOUT_S)
            expect(f"whether {user} sees a topic without an ACL", self.may_write(user, "trimmed"), False)
        return transactional

    def fill(self):
        site = self.site
        self.create("plain", 3)
        self.create("trimmed", 1)
        self.create("transactional", 2)
        self.create("compacted", 1, "cleanup.policy=compact", "segment.ms=100", "min.cleanable.dirty.ratio=0.01")
        self.create("deleted", 1)
        site.run("topics", "delete", "deleted", "--yes")
        del self.topics["deleted"]
        if site.is_kraft:
            site.run("configs", "set", "group", "java-share", "share.auto.offset.reset=earliest")
        self.until_in_sync()
        for topic, version in OLD_FORMATS.items() if site.mode == "old" else []:
            self.create(topic, 1, f"message.format.version={version}")
            for codec in CODECS[:-1]:
                self.write(self.producer(enable_idempotence=False, compression_type=codec), topic, 50)
        producer = self.producer()
        self.write(producer, "trimmed", 50)
        site.run("topics", "trim", "trimmed", "--before", "37", "--yes")
        until(lambda: self.write(producer, "compacted", 20) and self.read("compacted", "read_committed")[0][1] > 0,
              "Kafka has compacted", TIMEOUT_S, pause_s=0.3)

    def refuses(self, arguments, text):
        has_succeeded, output = self.site.attempt(*arguments)
        if has_succeeded or text not in output:
            raise Failed(f"`ottla {' '.join(arguments)}` should have failed with {text!r}: {output}")

    def keep(self, name):
        if os.environ.get("KEEP"):
            shutil.copytree(f"{self.site.base}/data", f"{self.site.base}/{name}")

    def run(self, step):
        site, first = self.site, ["--config", self.site.file(1)]
        site.prepare()
        site.start_kafka()
        self.fill()
        open_transactions = [self.use("kafka")]
        before = self.contents()
        step("Kafka is filled")
        if site.mode == "old":
            self.refuses(["adopt", "check", *first], "--convert")
        else:
            site.on_each_node("adopt", "check")
        self.refuses(["adopt", *first], "is running")
        site.stop_kafka()
        self.keep("kafka")
        self.refuses(site.broker_command(1)[1:], "holds logs of Apache Kafka")
        adopted = site.on_each_node("adopt", *["--convert"] * (site.mode == "old"))
        expect("whether the last run ends the adoption", "Adopted the cluster" in adopted, True)
        self.keep("adopted")
        if site.is_kraft:
            expect("whether Kafka refuses adopted folders", site.launch_kafka(1).process.wait(TIMEOUT_S) != 0, True)
        else:
            site.stop(["zookeeper"])
        site.start_ottla(PRUNING)
        self.expect_contents(before)
        site.run("adopt", "confirm")
        step("adopted")

        if site.is_kraft:
            site.run("configs", "set", "group", "java-share", "share.delivery.order=key")
            self.delay_a_record()
        open_transactions.append(self.use("ottla"))
        before = self.contents()
        self.refuses(["adopt", "--back", *first], "is running")
        site.stop_ottla()
        if not site.is_kraft:
            self.refuses(["adopt", "--back", *first], "set zookeeper.connect=")
            site.write_files(site.coordinators)
        returned = site.on_each_node("adopt", "--back")
        expect("whether the last run ends the way back", "start Kafka" in returned, True)
        expect("whether it warns of delayed records", "delay records: delaying" in returned, site.is_kraft)
        site.start_kafka()
        self.expect_contents(before)
        if site.is_kraft:
            # Kafka refuses to change the configs of a group that has unknown ones.
            site.run("configs", "set", "group", "delaying", "share.delivery.count.limit=4")
            expect("whether Kafka delivers the waiting record", "waiting" in self.java_reads("delaying", "share", "delayed", 1), True)
        step("given back")

        open_transactions.append(self.use("again"))
        before = self.contents()
        site.stop_kafka()
        site.run("adopt", *["--convert"] * (site.mode == "old"), *(word for node in site.nodes for word in ("--config", site.file(node))))
        site.start_ottla()
        self.expect_contents(before)
        site.run("adopt", "verify")
        self.groups_continue()
        if site.is_kraft:
            values = self.write(self.producer(), "delayed", 1)
            expect("what the group read after its delays", self.java_reads("delaying", "share", "delayed", 1), values)
        site.stop_ottla()
        errors = [line for node in site.brokers for line in site.processes[f"ottla-{node}"].printed() if " ERROR " in line]
        expect("errors of Ottla's brokers", errors, [])
        step("adopted again")


def main(ottla, *modes):
    base = os.path.abspath(os.environ.get("KEEP") or tempfile.mkdtemp(prefix="adopt-"))
    began, count = time.monotonic(), int(os.environ.get("BROKERS", "1"))
    jars = printed(KAFKA, "libs", f"{COMPAT}/exactly_once/streams-pom.xml")
    java = subprocess.Popen(["java", *SMALL_JVM, f"-Dlog4j2.configurationFile={COMPAT}/java/log4j2-tools.properties", "-cp", f"{jars}/*",
                             f"{COMPAT}/adopt/Group.java", f"{base}/streams"], text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    try:
        for mode in modes:
            if mode not in ("kraft", "zookeeper", "old"):
                return f"unknown mode {mode}: expected kraft, zookeeper or old"
            with Site(ottla, f"{base}/{mode}", mode, count, QUICK_GROUPS if mode == "kraft" else {}) as site:
                Story(site, java).run(lambda what: print(f"{mode}: {what} ({time.monotonic() - began:.0f} s)", flush=True))
    except Failed as failed:
        return f"FAILED: {failed}\nlogs: {base}"
    finally:
        java.kill()
    if not os.environ.get("KEEP"):
        shutil.rmtree(base)
    print(f"adoption: passed with {count} broker(s)")


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
