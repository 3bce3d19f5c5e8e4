#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Measures the cost per partition of work on many partitions, beside the same work on a tenth of them.

usage: many_partitions_cost.py FOLDER [--create N] [--clean N] [--ratio-max X]

FOLDER has `ottla-broker` and `ottla-coordinator`. Each case starts a new broker with two log directories.

    create    topics of up to 10,000 partitions, until all their logs exist
    trim      one DeleteRecords request for all partitions
    compact   from switching the topic to `cleanup.policy=compact` until all partitions are checkpointed as compacted

A cost that grows with the square of the partitions shows as a ratio near 10, a linear one as a ratio near 1.
"""

import argparse
import contextlib
import os
import signal
import sys
import tempfile
import time

from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic
from servers import Failed, until
from servers.local import Servers
from servers.ports import free_port

TOPIC = "many"
TOPIC_PARTITIONS_MAX = 10_000
TIMEOUT_S = 1800


class Bench:
    def __init__(self, servers):
        port = free_port()
        self.dirs = [os.path.join(servers.base, name) for name in ("first", "second")]
        servers.add_coordinators()
        self.broker = servers.add("broker", [
            f"{servers.program}/ottla-broker", "serve", "--id", "1", "--coordinators", servers.coordinators,
            "--override", f"listeners=PLAINTEXT://127.0.0.1:{port}", "--override", f"log.dirs={','.join(self.dirs)}",
            "--override", "log.cleaner.backoff.ms=100"])
        servers.start()
        self.broker.until_it_listens(port)
        self.client = {"bootstrap.servers": f"127.0.0.1:{port}", "socket.timeout.ms": 300_000, "log_level": 0}
        self.admin = AdminClient(self.client)
        self.admin.list_topics(timeout=60)

    def measure(self, work):
        """The time that `work` takes and the broker's CPU time meanwhile, in seconds."""
        began, cpu = time.monotonic(), self.broker.cpu_seconds()
        work()
        return time.monotonic() - began, self.broker.cpu_seconds() - cpu

    def create(self, count):
        for first in range(0, count, TOPIC_PARTITIONS_MAX):
            name = f"{TOPIC}-{first}" if first else TOPIC
            topic = NewTopic(name, min(count - first, TOPIC_PARTITIONS_MAX), 1, config={"segment.ms": "1000", "retention.ms": "-1"})
            self.admin.create_topics([topic], request_timeout=TIMEOUT_S, operation_timeout=TIMEOUT_S)[name].result()
        # The answer may come first if the disk is slow.
        until(lambda: sum(name.startswith(f"{TOPIC}-") for each in self.dirs for name in os.listdir(each)) == count,
              "all logs exist", TIMEOUT_S)

    def fill(self, count):
        """Gives each partition a closed segment with three values of one key."""
        errors, now_ms = [], int(time.time() * 1000)
        producer = Producer({**self.client, "acks": "all", "message.timeout.ms": TIMEOUT_S * 1000,
                             "queue.buffering.max.messages": 0})
        # A record that is younger by more than segment.ms begins a new segment.
        for records, timestamp in [(3, now_ms - 60_000), (1, now_ms)]:
            for partition in list(range(count)) * records:
                producer.produce(TOPIC, b"value", b"key", partition, timestamp=timestamp,
                                 on_delivery=lambda error, _: error and errors.append(error))
            producer.flush()
        if errors:
            raise Failed(f"{len(errors)} records were not written: {errors[0]}")

    def trim(self, count):
        wanted = [TopicPartition(TOPIC, partition, 1) for partition in range(count)]
        for answer in self.admin.delete_records(wanted, request_timeout=TIMEOUT_S, operation_timeout=TIMEOUT_S).values():
            answer.result()

    def compact(self, count):
        policy = ConfigEntry("cleanup.policy", "compact", incremental_operation=AlterConfigOpType.SET)
        topic = ConfigResource(ConfigResource.Type.TOPIC, TOPIC, incremental_configs=[policy])
        self.admin.incremental_alter_configs([topic])[topic].result()
        until(lambda: sum(map(compacted_logs, self.dirs)) == count, "all logs are compacted", TIMEOUT_S, pause_s=0.05)


def compacted_logs(folder):
    with contextlib.suppress(FileNotFoundError), open(os.path.join(folder, "cleaner-offset-checkpoint")) as file:
        file.readline()
        return int(file.readline())
    return 0


@contextlib.contextmanager
def new_broker(programs):
    with tempfile.TemporaryDirectory(prefix="many-partitions-") as base, Servers(programs, base) as servers:
        yield Bench(servers)


def costs(programs, created, cleaned):
    """For each case: the number of partitions, the time and the CPU time."""
    with new_broker(programs) as bench:
        yield "create", created, *bench.measure(lambda: bench.create(created))
    with new_broker(programs) as bench:
        bench.create(cleaned)
        bench.fill(cleaned)
        yield "trim", cleaned, *bench.measure(lambda: bench.trim(cleaned))
        yield "compact", cleaned, *bench.measure(lambda: bench.compact(cleaned))


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("programs", metavar="FOLDER", type=os.path.abspath)
    parser.add_argument("--create", type=int, default=35_000, metavar="N", help="partitions to create (%(default)s)")
    parser.add_argument("--clean", type=int, default=8_000, metavar="N", help="to trim and compact (%(default)s)")
    parser.add_argument("--ratio-max", type=float, default=2, metavar="X",
                        help="fail if the CPU time per partition grows by more than this factor (%(default)s)")
    arguments = parser.parse_args()
    if min(arguments.create, arguments.clean) < 10:
        parser.error("--create and --clean must be at least 10")
    if arguments.clean > TOPIC_PARTITIONS_MAX:
        parser.error(f"--clean must be at most {TOPIC_PARTITIONS_MAX}, which one topic can have")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    few = list(costs(arguments.programs, arguments.create // 10, arguments.clean // 10))
    many = list(costs(arguments.programs, arguments.create, arguments.clean))
    print("| case | partitions | ms per partition | ratio | CPU ms per partition | ratio |\n|---|---|---|---|---|---|")
    ratios = []
    for (case, small, small_s, small_cpu), (_, large, large_s, large_cpu) in zip(few, many):
        cells = []
        for of_small, of_large in [(small_s / small, large_s / large), (small_cpu / small, large_cpu / large)]:
            cells.append(f"{of_small * 1000:.3f} and {of_large * 1000:.3f} | {of_large / of_small:.2f}")
        ratios.append(large_cpu / large / (small_cpu / small))
        print(f"| {case} | {small:,} and {large:,} | {' | '.join(cells)} |")
    sys.exit(max(ratios) > arguments.ratio_max)


main()
