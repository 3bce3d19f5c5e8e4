#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Compares one broker of Ottla with one of Apache Kafka that is warmed up, under Kafka's own benchmark tools.

usage: compare.py --ottla PATH [--kafka PATH] [--rounds N] [--only WORD…] [--other PATH…] [--config KEY=VALUE…]

All brokers run from the beginning to the end, with their default configuration. The load is `ProducerPerformance` and
`ConsumerPerformance` in one Java process (`PerfTools.java`), on topics of 6 partitions. Two rounds that do not count
give Java time to compile Kafka and the load. Then each round runs every case on each broker in turn, and the order
changes from round to round. The table has the medians. `--other` adds other builds of Ottla, for measuring a change.
"""

import argparse
import os
import random
import re
import signal
import statistics
import subprocess
import sys
import tempfile
from typing import NamedTuple

from single_broker import SingleBroker, fdatasync_ms

HERE = os.path.dirname(os.path.abspath(__file__))
WARM_UP_ROUNDS = 2


class Case(NamedTuple):
    name: str
    record_size: int
    records: int
    # Of the producer. A case without them reads what it has written before the first round.
    properties: str = ""
    # Records a second. With a limit, the case measures latency.
    rate: int = -1


CASES = [
    Case("1 kB, acks=all", 1000, 200_000, "acks=all"),
    Case("1 kB, acks=all, lz4, batches of 128 kB", 1000, 300_000,
         "acks=all compression.type=lz4 batch.size=131072"),
    Case("100 B, acks=all, batches of 300 B", 100, 30_000, "acks=all batch.size=300 linger.ms=0"),
    Case("1 kB, acks=1", 1000, 200_000, "acks=1"),
    Case("100 B, acks=1", 100, 800_000, "acks=1"),
    Case("consume 1 kB", 1000, 400_000),
    Case("2,000 records/s of 1 kB, acks=all", 1000, 4_000, "acks=all linger.ms=0", rate=2000),
]


def topic_of(case):
    return f"case-{CASES.index(case)}"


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
        """Values to choose from, so that the producer does not spend its time on random numbers. They compress well."""
        path = os.path.join(self.folder.name, f"values-{size}")
        words = random.Random(size)
        with open(path, "w") as file:
            for _ in range(100):
                print((words.randbytes(10).hex() * size)[:size], file=file)
        return path

    def produce(self, server, case):
        """Returns MB/s and the latency's p99 in ms."""
        output = self.run(
            "producer", "--topic", topic_of(case), "--num-records", case.records, "--throughput", case.rate,
            "--payload-file", self.values_file(case.record_size), "--bootstrap-server", server.bootstrap,
            "--command-property", *(case.properties or "acks=1").split())
        summary = re.search(rf"^{case.records} records sent.*\(([\d.]+) MB/sec.* (\d+) ms 99th", output, re.MULTILINE)
        if not summary:
            sys.exit(f"{server.kind}, {case.name}: not all records were sent:\n{output[-2000:]}")
        return float(summary[1]), float(summary[2])

    def consume(self, server, case):
        """Returns MB/s, without the time that joining the group takes."""
        output = self.run(
            "consumer", "--topic", topic_of(case), "--num-records", case.records, "--bootstrap-server", server.bootstrap)
        names, values = ([cell.strip() for cell in line.split(",")] for line in output.splitlines()[-2:])
        return float(dict(zip(names, values))["fetch.MB.sec"])

    def measure(self, server, case):
        """Returns the figures of one run by their units."""
        before = server.cpu_seconds()
        speed, p99 = self.produce(server, case) if case.properties else (self.consume(server, case), None)
        cpu = (server.cpu_seconds() - before) / (case.records * case.record_size / 1e9)
        return {"p99 ms": p99, "CPU s/GB": cpu} if case.rate > 0 else {"MB/s": speed, "CPU s/GB": cpu}

    def stop(self):
        self.process.kill()
        self.process.wait()
        self.folder.cleanup()


def parsed():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--ottla", required=True, metavar="PATH", help="the program `ottla`")
    parser.add_argument("--kafka", default=os.path.join(HERE, "..", "compat", "java", "kafka"), metavar="PATH",
                        help="the script that runs Kafka (default: tests/compat/java/kafka)")
    parser.add_argument("--rounds", type=int, default=5, metavar="N", help="default: %(default)s")
    parser.add_argument("--only", nargs="+", default=[], metavar="WORD",
                        help="run only the cases whose names contain all of these words")
    parser.add_argument("--other", nargs="+", default=[], metavar="PATH", help="other builds of `ottla`")
    parser.add_argument("--config", nargs="+", default=[], metavar="KEY=VALUE", help="properties of Ottla's broker")
    return parser.parse_args()


def rounds(load, servers, cases, count):
    """Returns the values of each row for each server."""
    figures = {}
    for number in range(1 - WARM_UP_ROUNDS, count + 1):
        p50, p99 = fdatasync_ms()
        title = f"round {number}" if number > 0 else "warm-up"
        print(f"{title}: fdatasync p50 {p50:.2f} ms, p99 {p99:.2f} ms, load {os.getloadavg()[0]:.1f}", flush=True)
        for case in cases:
            for server in servers if number % 2 else reversed(servers):
                # Otherwise one broker's dirty pages would be written while the next is measured.
                os.sync()
                for unit, value in load.measure(server, case).items():
                    if number > 0:
                        figures.setdefault((case.name, unit), {}).setdefault(server.kind, []).append(value)
    figures["resident memory at the end", "MB"] = {server.kind: [server.memory_mb()] for server in servers}
    return figures


def print_table(figures, others):
    head = ["case", "unit", "Ottla", "Kafka", "Ottla : Kafka", *others]
    print("\n| " + " | ".join(head) + " |\n" + "|---" * len(head) + "|")
    for (name, unit), values in figures.items():
        ours, theirs, *more = (statistics.median(values[kind]) for kind in ("ottla", "kafka", *others))
        cells = [f"{ours:,.2f}", f"{theirs:,.2f}", f"{ours / theirs:.2f}" if theirs else "-"]
        print("| " + " | ".join([name, unit, *cells, *(f"{value:,.2f}" for value in more)]) + " |")


def main():
    arguments = parsed()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    cases = [case for case in CASES if all(word in case.name for word in arguments.only)]
    if not cases:
        sys.exit("no case has all of these words: " + "; ".join(case.name for case in CASES))
    subprocess.run([arguments.kafka, "fetch"], check=True, stdout=subprocess.DEVNULL)
    running = []
    try:
        for kind in ("ottla", "kafka"):
            running.append(SingleBroker(kind, arguments, configs=arguments.config))
        for program in arguments.other:
            running.append(SingleBroker(program, arguments, program, arguments.config))
        servers = list(running)
        running.append(load := Load(arguments))
        for server in servers:
            for case in cases:
                server.create_topic(topic_of(case))
                if not case.properties:
                    load.produce(server, case)
        print_table(rounds(load, servers, cases, arguments.rounds), arguments.other)
    finally:
        for each in reversed(running):
            each.stop()


main()
