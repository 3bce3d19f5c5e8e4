#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Compares one broker of Ottla with one of Apache Kafka, under Kafka's Java clients. `cargo dev bench` runs it.

Each case names the durability of `acks=all`: by default Ottla waits for the disk and Kafka does not. For "both
sync" Kafka's topic has `flush.messages=1`, and for "neither syncs" Ottla has `acks.all.durability=page-cache`.
In all cases, a topic is deleted and its blocks are freed before the next measurement, and groups start without the initial rebalance delay.

Kafka and an Ottla of each durability run from the beginning to the end. The load is one Java process (`PerfTools.java`).
Each measurement gets a new topic of 6 partitions, which is first filled (for a producer's throughput, with a
twentieth of the records) and synced. Two shorter rounds give Java time to compile Kafka and the load. Then each round runs every case on Ottla
and on Kafka, in an order that changes from round to round. A broker that has the same settings in two rows is measured
once. The table has the medians, with their range.
"""

import argparse
import json
import os
import random
import re
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from typing import NamedTuple

from chart import ratio_chart
from figures import spread
from single_broker import SingleBroker, fdatasync_ms

HERE = os.path.dirname(os.path.abspath(__file__))
WARM_UP_ROUNDS = 2
DEFAULTS, BOTH_SYNC, NEITHER_SYNCS = "defaults", "both sync", "neither syncs"


class Case(NamedTuple):
    name: str
    settings: str
    record_size: int
    records: int
    # Of the producer. A case without them measures a consumer.
    properties: str = ""
    # Records a second. With a limit, the case measures latency.
    rate: int = -1


CASES = [
    Case("1 kB, acks=all", DEFAULTS, 1000, 1_500_000, "acks=all"),
    Case("1 kB, acks=all", BOTH_SYNC, 1000, 200_000, "acks=all"),
    Case("1 kB, acks=all", NEITHER_SYNCS, 1000, 1_500_000, "acks=all"),
    Case("1 kB, acks=all, lz4, batches of 128 kB", DEFAULTS, 1000, 1_500_000,
         "acks=all compression.type=lz4 batch.size=131072"),
    Case("100 B, acks=all, batches of 300 B", DEFAULTS, 100, 400_000, "acks=all batch.size=300 linger.ms=0"),
    Case("100 B, acks=1", NEITHER_SYNCS, 100, 8_000_000, "acks=1"),
    Case("consume 1 kB", DEFAULTS, 1000, 1_500_000),
    Case("2,000 records/s of 1 kB, acks=all", DEFAULTS, 1000, 20_000, "acks=all linger.ms=0", rate=2000),
    Case("2,000 records/s of 1 kB, acks=all", BOTH_SYNC, 1000, 20_000, "acks=all linger.ms=0", rate=2000),
]


def order(chance: random.Random, size: int) -> str:
    """The start of an order in JSON: the names repeat, and the values do not."""
    items = [
        {"sku": chance.randbytes(6).hex(), "quantity": chance.randrange(1, 20), "cents": chance.randrange(100_000)}
        for _ in range(size // 40)]
    return json.dumps({"id": chance.randbytes(16).hex(), "customer": chance.randrange(10**7), "items": items})[:size]


class Load:
    def __init__(self, arguments):
        self.folder = tempfile.TemporaryDirectory(prefix="compare-")
        self.process = subprocess.Popen(
            [arguments.kafka, "source", os.path.join(HERE, "PerfTools.java")],
            env={**os.environ, "KAFKA_HEAP_OPTS": "-Xmx768M"},
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

    def run(self, *words):
        print(*words, sep="\t", file=self.process.stdin, flush=True)
        output = ""
        for line in self.process.stdout:
            if line == "end of run\n":
                return output
            output += line
        sys.exit(f"the load ended with status {self.process.wait()}:\n{output[-2000:]}")

    def values_file(self, size):
        """Values to choose from, so that the producer does not spend its time on random numbers."""
        path = os.path.join(self.folder.name, f"values-{size}")
        if not os.path.exists(path):
            chance = random.Random(size)
            with open(path, "w") as file:
                file.writelines(order(chance, size) + "\n" for _ in range(10_000))
        return path

    def produce(self, server, topic, case):
        properties = (case.properties or "acks=1").split()
        if case.rate > 0:
            output = self.run("latency", server.bootstrap, topic, case.records, case.rate, case.record_size, *properties)
            return dict(zip(("p50 µs", "p99 µs"), map(float, output.splitlines()[-1].split())))
        output = self.run(
            "producer", "--topic", topic, "--num-records", case.records, "--throughput", -1, "--payload-file",
            self.values_file(case.record_size), "--bootstrap-server", server.bootstrap, "--command-property", *properties)
        summary = re.search(rf"^{case.records} records sent.*\(([\d.]+) MB/sec", output, re.MULTILINE)
        if not summary:
            sys.exit(f"{server.kind}, {case.name}: not all records were sent:\n{output[-2000:]}")
        return {"MB/s": float(summary[1])}

    def consume(self, server, topic, case):
        """Leaves out the time that joining the group takes."""
        output = self.run("consumer", "--topic", topic, "--num-records", case.records, "--bootstrap-server", server.bootstrap)
        names, values = ([cell.strip() for cell in line.split(",")] for line in output.splitlines()[-2:])
        return {"MB/s": float(dict(zip(names, values))["fetch.MB.sec"])}

    def measure(self, server, case):
        """Returns the figures of one run by their units."""
        topic = f"bench-{time.time_ns()}"
        syncs = server.kind == "kafka" and case.settings == BOTH_SYNC
        server.create_topic(topic, ["flush.messages=1"] * syncs)
        # Warms up the partitions for a producer, or writes the records that the consumer reads. Before latency is
        # measured, it also lets time pass: a disk may stall for seconds after the last topic's blocks were freed.
        is_short = case.properties and case.rate < 0
        self.produce(server, topic, case._replace(records=case.records // 20) if is_short else case)
        # Otherwise earlier dirty pages would be written during the measurement.
        os.sync()
        before, began = server.cpu_seconds(), time.monotonic()
        figures = (self.produce if case.properties else self.consume)(server, topic, case)
        if case.rate < 0:
            figures["CPU s/GB"] = (server.cpu_seconds() - before) / (case.records * case.record_size / 1e9)
            figures["s"] = time.monotonic() - began
        server.purge_topic(topic)
        return figures

    def stop(self):
        self.process.kill()
        self.process.wait()
        self.folder.cleanup()


def parsed():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--ottla", required=True, metavar="PATH", help="the program `ottla`")
    parser.add_argument("--kafka", default=os.path.join(HERE, "..", "compat", "java", "kafka"), metavar="PATH",
                        help="the script that runs Kafka (default: tests/compat/java/kafka)")
    parser.add_argument("--rounds", type=int, default=3, metavar="N", help="default: %(default)s")
    parser.add_argument("--only", nargs="+", default=[], metavar="WORD",
                        help="run only the cases whose name and settings contain all of these words")
    parser.add_argument("--config", nargs="+", default=[], metavar="KEY=VALUE", help="properties of Ottla's broker")
    parser.add_argument("--chart", metavar="FILE", help="draw the throughputs as SVG, as in docs/reference/performance.md")
    return parser.parse_args()


def rounds(load, servers, cases, count):
    """Returns the values of each row for Ottla and for Kafka."""
    figures = {}
    for number in range(1 - WARM_UP_ROUNDS, count + 1):
        p50, p99 = fdatasync_ms()
        title = f"round {number}" if number > 0 else "warm-up"
        print(f"{title}: fdatasync p50 {p50:.2f} ms, p99 {p99:.2f} ms, load {os.getloadavg()[0]:.1f}", flush=True)
        measured = {}
        for case in cases:
            pair = [servers["page-cache" if case.settings == NEITHER_SYNCS else "ottla"], servers["kafka"]]
            for side in (0, 1) if number % 2 else (1, 0):
                key = (case.name, pair[side].kind, side == 1 and case.settings == BOTH_SYNC)
                if key not in measured:
                    measured[key] = load.measure(pair[side], case if number > 0 else case._replace(records=case.records // 5))
                for unit, value in measured[key].items():
                    if number > 0:
                        figures.setdefault((case.name, case.settings, unit), ([], []))[side].append(value)
    figures["resident memory at the end", DEFAULTS, "MB"] = [[servers[kind].memory_mb()] for kind in ("ottla", "kafka")]
    return figures


def print_table(figures):
    print("\n| case | settings | unit | Ottla | Kafka | Ottla : Kafka |\n" + "|---" * 6 + "|")
    for row, values in figures.items():
        ours, theirs = map(statistics.median, values)
        cells = list(map(spread, values))
        # Kafka's memory follows from the heap that it is given.
        ratio = f"{ours / theirs:.2f}" if theirs and row[2] not in ("MB", "s") else ""
        print("| " + " | ".join([*row, *cells, ratio]) + " |")


def main():
    arguments = parsed()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    cases = [case for case in CASES if all(word in f"{case.name} {case.settings}" for word in arguments.only)]
    if not cases:
        sys.exit("no case has all of these words: " + "; ".join(f"{case.name} ({case.settings})" for case in CASES))
    subprocess.run([arguments.kafka, "fetch"], check=True, stdout=subprocess.DEVNULL)
    # Deleted topics leave the disk and the page cache at once.
    both = ["log.segment.delete.delay.ms=100", "group.initial.rebalance.delay.ms=0"]
    ours = [*both, "log.trash.retention.ms=0", *arguments.config]
    configs = {
        "ottla": ours, "page-cache": [*ours, "acks.all.durability=page-cache"],
        "kafka": [*both, "log.initial.task.delay.ms=0"]}
    servers, load = {}, None
    try:
        for kind in configs:
            servers[kind] = SingleBroker(kind, arguments, configs[kind])
        load = Load(arguments)
        figures = rounds(load, servers, cases, arguments.rounds)
    finally:
        for each in filter(None, [load, *servers.values()]):
            each.stop()
    print_table(figures)
    if arguments.chart:
        rows = [(*row[:2], *map(statistics.median, values)) for row, values in figures.items() if row[2] == "MB/s"]
        with open(arguments.chart, "w") as file:
            file.write(ratio_chart(rows))


main()
