"""A move from Apache Kafka 2.1, with an Ottla coordinator as its ZooKeeper. Yields each check that passes."""

import json
import os

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from records import QUIET, TIMEOUT_S, digests, expect_equal
from servers import Failed, until
from servers.mirrors import Ottla, Side

# Each topic with the version of Kafka whose message format it has.
FORMATS = {"format-0": "0.9.0", "format-1": "0.10.2", "format-2": "2.1"}
CODECS = ["none", "gzip", "snappy", "lz4"]


class OldKafka(Side):
    def __init__(self, binaries, base, jars):
        super().__init__(binaries, base, 1)
        self.add_coordinators()
        with open(os.path.join(base, "server.properties"), "w") as file:
            file.write(f"broker.id=1\nlisteners=PLAINTEXT://{self.bootstrap}\nlog.dirs={base}/data\n"
                       f"zookeeper.connect={self.coordinators}\nzookeeper.session.timeout.ms=30000\n"
                       "offsets.topic.replication.factor=1\noffsets.topic.num.partitions=1\nlog.cleaner.enable=false\n")
        # The SASL code of its ZooKeeper client fails on a current Java.
        self.brokers[1] = self.add("broker-1", ["java", "-Xmx256M", "-XX:TieredStopAtLevel=1", "-Dzookeeper.sasl.client=false",
                                                "-cp", f"{jars}/*", "kafka.Kafka", file.name])


def write(bootstrap, label):
    errors = []
    for codec in CODECS:
        producer = Producer({**QUIET, "bootstrap.servers": bootstrap, "compression.type": codec, "linger.ms": 20})
        for topic in FORMATS:
            for number in range(50):
                producer.produce(topic, f"{label} {codec} {number}" * 5, str(number) if number % 2 else None,
                                 on_delivery=lambda error, _: error and errors.append(error))
        if producer.flush(TIMEOUT_S) or errors:
            raise Failed(f"cannot write to {bootstrap}: {errors[:1]}")
    return len(CODECS) * len(FORMATS) * 50


def group(bootstrap, stack):
    consumer = Consumer({**QUIET, "bootstrap.servers": bootstrap, "group.id": "readers", "enable.auto.commit": False})
    stack.callback(consumer.close)
    return consumer


def run(arguments, base, stack):
    source = stack.enter_context(OldKafka(arguments.binaries, os.path.join(base, "kafka"), arguments.oldest_jars))
    target = stack.enter_context(Ottla(arguments.binaries, os.path.join(base, "ottla"), 1))
    for side in source, target:
        side.start()
    source.brokers[1].until_it_listens(source.ports[1])
    target.until_ready()
    admin = AdminClient({**QUIET, "bootstrap.servers": source.bootstrap})
    until(lambda: admin.list_topics(timeout=TIMEOUT_S).brokers, "Kafka has started")
    topics = [NewTopic(name, 1, 1, config={"message.format.version": version}) for name, version in FORMATS.items()]
    for created in admin.create_topics(topics).values():
        created.result(TIMEOUT_S)
    count = write(source.bootstrap, "direct")
    group(source.bootstrap, stack).commit(offsets=[TopicPartition("format-1", 0, 77)], asynchronous=False)

    target.ottla("mirror", "create", "old", "--from", source.bootstrap)
    target.until_copied("old", len(FORMATS))
    count += write(target.bootstrap, "forwarded")
    reader = group(target.bootstrap, stack)
    until(lambda: reader.committed([TopicPartition("format-1", 0)], TIMEOUT_S)[0].offset == 77, "the group's offset is copied")
    # This Kafka has no request that lists quotas. That must be said, and must not hold up the move.
    checked = target.attempt("mirror", "check", "old", "--wait", "2min")
    found = json.loads(checked.stdout.splitlines()[0])["mismatches"] if checked.stdout else []
    if [(each["aspect"], each["verdict"]) for each in found] != [("quotas", "unknown")]:
        raise Failed(f"check does not find exactly the quotas unknown: {checked.stderr} {checked.stdout}")
    target.ottla("mirror", "promote", "old", "--wait", "2min", "--max-pause", "20s")
    total = target.ottla("mirror", "verify", "old")["total"]
    if total["equal_records"] != count:
        raise Failed(f"verify has not compared all {count} records: {total}")
    views = [digests(side.bootstrap, FORMATS, "read_uncommitted", 1, has_epochs=False) for side in (source, target)]
    expect_equal("the records", *views)
    yield f"Kafka 2.1: {count:,} records of formats 0, 1 and 2 are equal, half of them forwarded, and a group's offset too"
