#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Measures a mirror of one Apache Kafka broker, and MirrorMaker 2 beside it.

throughput: the mirror and MirrorMaker 2 each copy a topic with six partitions into the same Ottla broker. In turns, one
      of them is suspended, a backlog of records of 1 kB is written, and the time runs from its release until the
      copy has the last record. A first round warms both up and is not counted. CPU is that of the Ottla cluster, plus
      that of MirrorMaker when it copies; the source's is shown apart. MirrorMaker has two tasks, batches of 256 kB,
      and no heartbeats or checkpoints.
promote: an idempotent producer sends 500 records a second through three Ottla brokers, which forward them, while the
      topic is promoted. The pause is the longest time that a record waits for its acknowledgement.
offsets: the time from the acknowledgement of a commit at the source until three Ottla brokers return that offset.
failover: the source is suspended. The time runs from the start of `ottla mirror failover` until each partition, with
      three replicas, has acknowledged a record.
"""

import argparse
import collections
import contextlib
import os
import random
import resource
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time

from confluent_kafka import Consumer, Producer, TopicPartition

from figures import spread
from servers import Failed, until
from servers.mirrors import KAFKA, TIMEOUT_S, Kafka, Ottla

HERE = os.path.dirname(os.path.abspath(__file__))
PARTITIONS, RECORD_SIZE = 6, 1000
MIRROR_MAKER = """clusters=source,target
source.bootstrap.servers={source}
target.bootstrap.servers={target}
source->target.enabled=true
source->target.topics=by-mirror-maker
replication.policy.class=org.apache.kafka.connect.mirror.IdentityReplicationPolicy
tasks.max=2
target.producer.batch.size=262144
emit.heartbeats.enabled=false
emit.checkpoints.enabled=false
sync.topic.acls.enabled=false
replication.factor=1
offset-syncs.topic.replication.factor=1
config.storage.replication.factor=1
offset.storage.replication.factor=1
status.storage.replication.factor=1
source.session.timeout.ms=120000
target.session.timeout.ms=120000
"""


class Bench:
    def __init__(self, arguments, base, source):
        self.arguments, self.base, self.source = arguments, base, source
        self.results = collections.defaultdict(list)

    def put(self, name, value):
        self.results[name].append(value)
        print(f"  {name}: {value:,.2f}", flush=True)

    @contextlib.contextmanager
    def target(self, brokers):
        with tempfile.TemporaryDirectory(dir=self.base) as folder, \
                Ottla(self.arguments.binaries, os.path.join(folder, "ottla"), brokers) as target:
            target.start()
            target.until_ready()
            try:
                yield target
            except Failed as failed:
                raise Failed("\n".join([str(failed), *target.lines()[-15:]])) from None

    def create(self, topic, partitions):
        """Creates a topic at the source, with some records. Kafka refuses them until it knows that it leads."""
        until(lambda: self.source.attempt("bench", "produce", topic, "-p", partitions, "--records", 1000).returncode == 0,
              f"{topic} can be written to", pause_s=0.5)

    def mirror(self, target, topic, topics=1):
        target.ottla("mirror", "create", "bench", "--from", self.source.bootstrap, "--topics", topic, "-r", len(target.ports))
        target.until_copied("bench", topics)


def consumer_of(cluster, group="bench"):
    return contextlib.closing(Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": group, "log_level": 0,
                                        "enable.auto.commit": False}))


def record_count(consumer, topic):
    ends = consumer.offsets_for_times([TopicPartition(topic, partition, -1) for partition in range(PARTITIONS)], TIMEOUT_S)
    return sum(end.offset for end in ends)


def start_mirror_maker(bench, target):
    jars = subprocess.run([KAFKA, "libs", os.path.join(HERE, "mirror-maker-pom.xml")], check=True, text=True,
                          stdout=subprocess.PIPE).stdout.strip()
    with open(os.path.join(target.base, "mirror-maker.properties"), "w") as file:
        file.write(MIRROR_MAKER.format(source=bench.source.bootstrap, target=target.bootstrap))
    logging = os.path.join(os.path.dirname(KAFKA), "log4j2-tools.properties")
    process = target.add("mirror-maker", [
        "java", "-Xms1G", "-Xmx1G", *bench.arguments.java_flags, f"-Dlog4j2.configurationFile={logging}", "-cp", f"{jars}/*",
        "org.apache.kafka.connect.mirror.MirrorMaker", file.name, "--clusters", "target"])
    process.start()
    return process


def throughput(bench):
    source, topics = bench.source, {"Ottla": "by-ottla", "MirrorMaker 2": "by-mirror-maker"}
    for topic in topics.values():
        bench.create(topic, PARTITIONS)
    with bench.target(1) as target, consumer_of(source) as at_source, consumer_of(target) as in_copy:
        bench.mirror(target, topics["Ottla"])
        maker = start_mirror_maker(bench, target)
        until(lambda: topics["MirrorMaker 2"] in in_copy.list_topics(timeout=TIMEOUT_S).topics
              and record_count(in_copy, topics["MirrorMaker 2"]), "MirrorMaker copies", TIMEOUT_S, pause_s=0.5)
        for number in range(bench.arguments.rounds + 1):
            for name in sorted(topics, reverse=number % 2 == 1):
                topic, is_ours = topics[name], name == "Ottla"
                maker.pause()
                target.ottla("mirror", "pause", "bench")
                before = record_count(at_source, topic)
                source.ottla("bench", "produce", topic, "--records", bench.arguments.records, "--record-size", RECORD_SIZE)
                end = record_count(at_source, topic)
                # Neither has to wait for the other's pages to reach the disk.
                os.sync()
                began, cpu, source_cpu = time.monotonic(), target.cpu_seconds(), source.cpu_seconds()
                if is_ours:
                    target.ottla("mirror", "resume", "bench")
                else:
                    maker.signal(signal.SIGCONT)
                until(lambda: record_count(in_copy, topic) >= end, f"{name} has copied the backlog", TIMEOUT_S, pause_s=0.02)
                seconds, gigabytes = time.monotonic() - began, (end - before) * RECORD_SIZE / 1e9
                if number > 0:
                    bench.put(f"{name}: throughput (MB/s)", gigabytes * 1000 / seconds)
                    bench.put(f"{name}: CPU of copying and storing (s/GB)", (target.cpu_seconds() - cpu) / gigabytes)
                    bench.put(f"{name}: CPU of the source (s/GB)", (source.cpu_seconds() - source_cpu) / gigabytes)
                maker.signal(signal.SIGCONT)


def promote(bench):
    topics = [f"moved-{number}" for number in range(bench.arguments.rounds)]
    for topic in topics:
        bench.source.ottla("topics", "create", topic, "-p", PARTITIONS)
    with bench.target(3) as target:
        bench.mirror(target, "moved-.*", len(topics))
        for topic in topics:
            producer = Producer({"bootstrap.servers": target.bootstrap, "enable.idempotence": True, "log_level": 0})
            waits, errors, stopped = [], [], threading.Event()

            def send():
                while not stopped.wait(0.002):
                    producer.produce(topic, b"x" * 100, os.urandom(4), on_delivery=lambda error, message: (
                        errors.append(error) if error else waits.append(message.latency() * 1000)))
                    producer.poll(0)
                producer.flush(TIMEOUT_S)

            sender = threading.Thread(target=send, daemon=True)
            sender.start()
            until(lambda: len(waits) > 1200 or errors, "records are forwarded")
            forwarded = len(waits)
            target.ottla("mirror", "promote", "bench", topic)
            promoted = len(waits)
            until(lambda: len(waits) > promoted + 500 or errors, "records are written to the promoted topic")
            stopped.set()
            sender.join()
            if errors:
                raise Failed(f"the producer got an error: {errors[0]}")
            bench.put("wait of a forwarded record, median (ms)", statistics.median(waits[forwarded // 2:forwarded]))
            bench.put("longest wait of a record at promote (ms)", max(waits[forwarded:]))


def offsets(bench):
    bench.create("committed", 1)
    with bench.target(3) as target, consumer_of(bench.source, "moving") as committer, consumer_of(target, "moving") as reader:
        def age_ms(offset):
            committer.commit(offsets=[TopicPartition("committed", 0, offset)], asynchronous=False)
            return 1000 * until(lambda: reader.committed([TopicPartition("committed", 0)], TIMEOUT_S)[0].offset == offset,
                                "the offset is copied", pause_s=0.005)

        bench.mirror(target, "committed")
        bench.put("first offset of a new group is copied after (ms)", age_ms(1))
        ages = []
        for offset in range(2, 2 + 8 * bench.arguments.rounds):
            # At any moment between two polls of the brokers.
            time.sleep(random.random() / 2)
            ages.append(age_ms(offset))
        bench.put("age of group offsets, median (ms)", statistics.median(ages))
        bench.put("age of group offsets, largest (ms)", max(ages))


def failover(bench):
    count, source = bench.arguments.partitions, bench.source

    def write_to_each(producer):
        errors = []
        for partition in range(count):
            producer.produce("wide", b"x", partition=partition, on_delivery=lambda error, _: error and errors.append(error))
        if producer.flush(TIMEOUT_S) or errors:
            raise Failed(f"cannot write to every partition: {errors[:1]}")

    source.ottla("topics", "create", "wide", "-p", count)
    write_to_each(Producer({"bootstrap.servers": source.bootstrap, "log_level": 0}))
    for _ in range(bench.arguments.rounds):
        with bench.target(3) as target:
            bench.mirror(target, "wide")
            source.brokers[1].pause()
            try:
                began = time.monotonic()
                target.ottla("mirror", "failover", "bench", "--yes")
                bench.put(f"failover of {count:,} partitions: the command (s)", time.monotonic() - began)
                producer = Producer({"bootstrap.servers": target.bootstrap, "log_level": 0})
                producer.list_topics("wide", TIMEOUT_S)
                write_to_each(producer)
                bench.put(f"failover of {count:,} partitions: until each has taken a record (s)", time.monotonic() - began)
            finally:
                source.brokers[1].signal(signal.SIGCONT)


PARTS = {"throughput": throughput, "promote": promote, "offsets": offsets, "failover": failover}


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binaries", default="target/release", metavar="FOLDER",
                        help="has ottla, ottla-broker and ottla-coordinator (default: %(default)s)")
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=list(PARTS))
    parser.add_argument("--rounds", type=int, help="(default: 3)")
    parser.add_argument("--records", type=int, help="of a backlog (default: 400,000)")
    parser.add_argument("--partitions", type=int, help="that fail over (default: 1,000)")
    parser.add_argument("--quick", action="store_true", help="tiny defaults, to try the script; the figures mean nothing")
    arguments = parser.parse_args()
    for name, usual, quick in ("rounds", 3, 1), ("records", 400_000, 5000), ("partitions", 1000, 20):
        setattr(arguments, name, getattr(arguments, name) or (quick if arguments.quick else usual))
    arguments.java_flags = ["-XX:TieredStopAtLevel=1"] if arguments.quick else []
    arguments.binaries = os.path.abspath(arguments.binaries)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended by SIGTERM"))
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    subprocess.run([KAFKA, "fetch"], check=True, stdout=subprocess.DEVNULL)
    # The long session lets the broker be suspended.
    settings = ["offsets.topic.num.partitions=3", "broker.session.timeout.ms=120000"]
    java_flags = " ".join(["-Xms1G", "-Xmx1G", *arguments.java_flags])
    failures = 0
    with tempfile.TemporaryDirectory(prefix="bench-mirror-") as base, \
            Kafka(arguments.binaries, os.path.join(base, "kafka"), 1, settings, java_flags) as source:
        source.start()
        source.until_ready()
        bench = Bench(arguments, base, source)
        for name in arguments.parts:
            print(name, flush=True)
            try:
                PARTS[name](bench)
            except Failed as failed:
                print(f"FAILED {name}: {failed}", flush=True)
                failures += 1
    print("\n| case | result |\n|---|---|")
    for name, values in bench.results.items():
        print(f"| {name} | {spread(values)} |")
    return failures > 0


if __name__ == "__main__":
    sys.exit(main())
