"""A move from the current Apache Kafka: the copy under faults, then the applications. Yields each check that passes."""

import os
import queue
import subprocess
import sys
import threading

from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from records import (COMPACTED, PARTITIONS, PLAIN, QUIET, TIMEOUT_S, TOPICS, TRANSACTIONAL, TRIMMED, Load, digests,
                     expect_equal, file_digest, latest_values)
from servers import Failed, until
from servers.mirrors import KAFKA, Kafka, Ottla

HERE = os.path.dirname(os.path.abspath(__file__))
MIRROR = "old"
COMMON = ["offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=3", "group.initial.rebalance.delay.ms=0",
          "log.cleaner.backoff.ms=1000", "auto.create.topics.enable=false"]
COMPACTION = {"cleanup.policy": "compact", "segment.ms": "2000", "min.cleanable.dirty.ratio": "0.01"}


class Application:
    """One of the clients; client.py says what they understand."""

    def __init__(self, name, command, base):
        self.name, self.lines = name, queue.Queue()
        with open(os.path.join(base, f"{name}.log"), "w") as log:
            self.process = subprocess.Popen([*command, name], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log,
                                            text=True, bufsize=1, env={**os.environ, "KAFKA_TIER": "1"})
        threading.Thread(target=lambda: [*map(self.lines.put, self.process.stdout), self.lines.put("")], daemon=True).start()

    def line(self, expected):
        try:
            line = self.lines.get(timeout=TIMEOUT_S).strip()
        except queue.Empty:
            line = f"nothing for {TIMEOUT_S} s"
        if not line.startswith(expected):
            raise Failed(f"{self.name} says {line!r} instead of {expected!r}")
        return line


def move_all(applications, role, cluster):
    for application in applications:
        application.process.stdin.write(f"{role} {cluster.bootstrap}\n")
    for application in applications:
        application.line(f"{role[:-1]}ing")


def create_topics(source, names):
    admin, factor = AdminClient({**QUIET, "bootstrap.servers": source.bootstrap}), len(source.ports)
    topics = [NewTopic(name, PARTITIONS, factor, config={
        "min.insync.replicas": str(min(factor, 2)), **(COMPACTION if name == COMPACTED else {})}) for name in names]
    for created in admin.create_topics(topics).values():
        created.result(TIMEOUT_S)


def verify(target, *topics):
    """Returns the sums."""
    return target.ottla("mirror", "verify", MIRROR, *topics)["total"]


def offsets(cluster, topics, which):
    """The starts (-2) or the ends (-1) of the topics' partitions."""
    consumer = Consumer({**QUIET, "bootstrap.servers": cluster.bootstrap, "group.id": "comparison"})
    try:
        asked = [TopicPartition(topic, partition, which) for topic in topics for partition in range(PARTITIONS)]
        return {(each.topic, each.partition): each.offset for each in consumer.offsets_for_times(asked, TIMEOUT_S)}
    finally:
        consumer.close()


def kill_and_restart(cluster, node, load):
    cluster.brokers[node].kill()
    if len(cluster.ports) > 1:
        until(load.continues(4000), "the load continues", TIMEOUT_S)
    cluster.brokers[node].start()
    cluster.until_ready()
    until(load.continues(4000), "the load continues", TIMEOUT_S)


def copy(source, target, is_full):
    records = 2_000_000 if is_full else 60_000
    create_topics(source, TOPICS)
    load = Load(source.bootstrap)
    load.fill(records // 2)
    # In the middle of a batch.
    source.ottla("topics", "trim", TRIMMED, "--before", "37", "--yes")
    load.start(pause_s=0.05 if is_full else 0.5)
    target.ottla("mirror", "create", MIRROR, "--from", source.bootstrap, "-r", "3")
    until(lambda: target.ottla("mirror", "status", MIRROR)["progress"]["share"] > 0, "the mirror copies", TIMEOUT_S)
    for node in source.ports:
        kill_and_restart(target, node, load)
        kill_and_restart(source, node, load)
    if not is_full:
        kill_and_restart(target, 2, load)
    until(load.continues(records - load.sent), "all records are written", 10 * TIMEOUT_S)
    # A Kafka that is killed forgets a start that it has not written to its checkpoint, and then has more than its copy.
    source.ottla("topics", "trim", TRIMMED, "--before", "37", "--yes")
    until(lambda: target.attempt("mirror", "verify", MIRROR, TRIMMED).returncode == 0, "the mirror sees that start", TIMEOUT_S)
    total = verify(target)
    if not total["equal_records"]:
        raise Failed(f"verify has compared nothing: {total}")
    yield f"verify under load, after kills on both sides: {total['equal_records']:,} records are equal"

    load.stop()
    source.ottla("topics", "trim", TRIMMED, "--before", "73", "--yes")
    until(lambda: all(offsets(source, *asked) == offsets(target, *asked) for asked in ((TOPICS, -1), ([TRIMMED], -2))),
          "both sides start and end at the same offsets", TIMEOUT_S, pause_s=0.5)
    total = verify(target)
    # All but the compacted topic, and the start of the trimmed one.
    if total["uncopied_offsets"] or total["equal_records"] < load.sent * 0.94:
        raise Failed(f"verify has left out too much of {load.sent} records: {total}")
    yield f"verify at rest: {total['equal_records']:,} of {load.sent:,} records are equal, the rest compacted or trimmed"

    target.ottla("mirror", "check", MIRROR, "--wait", "2min")
    yield "check finds topics, records, configs, groups and rights equal"


def compare(source, target):
    partitions = [(topic, partition) for topic in [*PLAIN, *TRANSACTIONAL] for partition in range(PARTITIONS)]

    def differing():
        folders = [os.path.join(source.brokers[1].folder, "data"), *(broker.folder for broker in target.brokers.values())]
        return [each for each in partitions if len({file_digest(folder, *each) for folder in folders}) > 1]

    try:
        # A follower that was killed may still be catching up.
        until(lambda: not differing(), "the segments are equal", pause_s=1)
    except Failed:
        raise Failed(f"the segments of {differing()} differ") from None
    yield "the segments of all replicas have Kafka's bytes"

    for isolation in "read_committed", "read_uncommitted":
        views = [digests(side.bootstrap, [TRIMMED, *TRANSACTIONAL], isolation) for side in (source, target)]
        expect_equal(f"the records at {isolation}", *views)
    expect_equal("the latest values", latest_values(source.bootstrap), latest_values(target.bootstrap))
    yield "librdkafka reads the same from transactional, trimmed and compacted topics"


def cut_over(source, target, applications):
    names = [application.name for application in applications]

    def status():
        return target.ottla("mirror", "status", MIRROR)

    def have_direct_producers():
        return set(names) <= {topic["name"] for topic in status()["topics"] if topic["direct_producers"]}

    def is_refused():
        attempt = target.attempt("mirror", "promote", MIRROR, "--wait", "2s", "--quiet-for", "2min")
        if attempt.returncode == 0:
            raise Failed("topics were promoted while producers wrote to the source")
        return "still writes" in attempt.stderr

    create_topics(source, names)
    move_all(applications, "produce", source)
    move_all(applications, "consume", source)
    until(have_direct_producers, "the status names the producers at the source", TIMEOUT_S, pause_s=0.5)
    until(is_refused, "promote names a producer at the source", TIMEOUT_S)
    yield "the status names the producers at the source, and promote waits for them"

    move_all(applications, "produce", target)
    # The last group stays at the source until the topics are promoted.
    move_all(applications[:-1], "consume", target)
    promoted = target.ottla("mirror", "promote", MIRROR, "--wait", "2min", "--max-pause", "20s")
    at_promotion = {topic["name"]: sum(each["end_offset"] for each in topic["partitions"]) for topic in promoted["topics"]}
    move_all(applications[-1:], "consume", target)

    def have_written(name):
        return sum(offsets(target, [name], -1).values()) > at_promotion[name] + 100

    until(lambda: all(map(have_written, names)), "the producers write to the promoted topics", TIMEOUT_S, pause_s=0.5)
    for application in applications:
        application.process.stdin.close()
    for application in applications:
        outcome = application.line("acknowledged")
        if not outcome.endswith(" lost 0 duplicates 0 errors 0"):
            raise Failed(f"{application.name}: {outcome}")
        yield f"{application.name} has moved: {outcome}"
    verify(target, *names)
    target.ottla("mirror", "delete", MIRROR, "--yes")
    yield f"the source has nothing that the promoted topics lack; writes were held for {promoted['paused_ms']} ms"


def run(arguments, base, stack):
    is_full = arguments.form == "full"
    source = stack.enter_context(Kafka(arguments.binaries, os.path.join(base, "kafka"), 3 if is_full else 1, COMMON,
                                       None if is_full else "-Xmx512M -XX:TieredStopAtLevel=1"))
    target = stack.enter_context(Ottla(arguments.binaries, os.path.join(base, "ottla"), 3, COMMON))
    for side in source, target:
        side.start()
    for side in source, target:
        side.until_ready()
    yield from copy(source, target, is_full)
    yield from compare(source, target)
    commands = {"librdkafka": [sys.executable, os.path.join(HERE, "client.py")], "franz-go": [arguments.go_client],
                "java": [KAFKA, "source", os.path.join(HERE, "Client.java")]}
    applications = [Application(name, command, base) for name, command in commands.items()]
    for application in applications:
        stack.callback(application.process.kill)
    yield from cut_over(source, target, applications)
    crashes = [line for line in target.lines() if "panicked" in line]
    if crashes:
        raise Failed(crashes[0])
