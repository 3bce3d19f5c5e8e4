#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Compares share groups of Ottla and of Apache Kafka: records a second, and the server's CPU time for each record.

usage: share.py --ottla PATH --kafka tests/compat/java/kafka [--rounds N] [--records N] [--size BYTES]
                [--members 1 10 100] [--only ottla|kafka]

Each round starts a new server with its default configuration, and fills a topic of six partitions. Groups of
KafkaShareConsumer with default settings (ShareLoad.java) then read it and accept every record; the first group only warms up.
Ottla answers an acknowledgement when it is on disk, Kafka when it is in the page cache.
"""

import argparse
import collections
import os
import statistics
import subprocess
import sys
import time

from single_broker import SingleBroker, fdatasync_ms

LOAD = os.path.join(os.path.dirname(os.path.abspath(__file__)), "ShareLoad.java")
WARM_UP_MEMBERS = 4


def measure(kind, arguments):
    """For each number of members: records a second, and microseconds of CPU for each record."""
    server = SingleBroker(kind, arguments)
    try:
        server.create_topic("jobs")
        numbers = [arguments.records, arguments.size, WARM_UP_MEMBERS, *arguments.members]
        command = [arguments.kafka, "source", LOAD, server.bootstrap, "jobs", *map(str, numbers)]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env={"KAFKA_HEAP_OPTS": "-Xmx1G", **os.environ}) as load:
            marks = [(time.monotonic(), server.cpu_seconds()) for line in load.stdout if line.strip() in ("begin", "end")]
        if load.returncode != 0:
            sys.exit(f"{kind}: the load has failed with status {load.returncode}")
    finally:
        server.stop()
    return [(arguments.records / (end[0] - begin[0]), (end[1] - begin[1]) * 1e6 / arguments.records)
            for begin, end in zip(marks[2::2], marks[3::2])]


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--ottla", required=True, metavar="PATH", help="the program `ottla`")
    parser.add_argument("--kafka", required=True, metavar="PATH", help="the script tests/compat/java/kafka")
    parser.add_argument("--rounds", type=int, default=3, metavar="N", help="default: %(default)s")
    parser.add_argument("--records", type=int, default=2_000_000, metavar="N", help="for each group (default: %(default)s)")
    parser.add_argument("--size", type=int, default=100, metavar="BYTES", help="of a record (default: %(default)s)")
    parser.add_argument("--members", type=int, nargs="+", default=[1, 10, 100], metavar="N", help="default: 1 10 100")
    parser.add_argument("--only", choices=["ottla", "kafka"], help="measure only one of them")
    arguments = parser.parse_args()
    figures = collections.defaultdict(lambda: collections.defaultdict(list))
    for number in range(arguments.rounds):
        p50, p99 = fdatasync_ms()
        print(f"round {number + 1}: fdatasync p50 {p50:.2f} ms, p99 {p99:.2f} ms, load {os.getloadavg()[0]:.1f}", flush=True)
        order = ["ottla", "kafka"] if number % 2 == 0 else ["kafka", "ottla"]
        for kind in [kind for kind in order if arguments.only in (None, kind)]:
            for members, (rate, cpu) in zip(arguments.members, measure(kind, arguments)):
                figures[members, "records a second"][kind].append(rate)
                figures[members, "µs of CPU for each record"][kind].append(cpu)
    print("\n| members | figure | Ottla | Kafka | Ottla : Kafka |\n|---|---|---|---|---|")
    for (members, name), values in figures.items():
        ours, theirs = (statistics.median(values[kind]) if values[kind] else None for kind in ("ottla", "kafka"))
        texts = ["-" if value is None else f"{value:,.{0 if value >= 1000 else 2}f}" for value in (ours, theirs)]
        print(f"| {members} | {name} | {texts[0]} | {texts[1]} | {f'{ours / theirs:.2f}' if ours and theirs else '-'} |")


main()
