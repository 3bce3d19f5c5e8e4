#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Compares share groups of Ottla and of Apache Kafka: records a second, and the server's CPU time for each record.

usage: share.py --ottla PATH --kafka tests/compat/java/kafka [--rounds N] [--records N] [--size BYTES]
                [--members 1 10 100] [--only ottla|kafka]

One broker of each kind runs from the beginning to the end, with its default configuration. Each round fills a new topic of six
partitions on each, in turns. Groups of KafkaShareConsumer with default settings (ShareLoad.java) then read it and accept every
record; the first group of a round warms up the clients. Two rounds that are not counted warm up the brokers.
Ottla answers an acknowledgement when it is on disk, Kafka when it is in the page cache.
"""

import argparse
import collections
import contextlib
import os
import signal
import subprocess
import sys
import time

from figures import print_comparison
from single_broker import SingleBroker, fdatasync_ms

LOAD = os.path.join(os.path.dirname(os.path.abspath(__file__)), "ShareLoad.java")
WARM_UP_MEMBERS = 4
WARM_UP_ROUNDS = 2


def measure(server, topic, arguments):
    """For each number of members: records a second, and microseconds of CPU for each record."""
    server.create_topic(topic)
    numbers = [arguments.records, arguments.size, WARM_UP_MEMBERS, *arguments.members]
    command = [arguments.kafka, "source", LOAD, server.bootstrap, topic, *map(str, numbers)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env={"KAFKA_HEAP_OPTS": "-Xmx1G", **os.environ}) as load:
        marks = [(time.monotonic(), server.cpu_seconds()) for line in load.stdout if line.strip() in ("begin", "end")]
    if load.returncode != 0:
        sys.exit(f"{server.kind}: the load has failed with status {load.returncode}")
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
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    figures = collections.defaultdict(lambda: collections.defaultdict(list))
    with contextlib.ExitStack() as running:
        servers = []
        for kind in [arguments.only] if arguments.only else ["ottla", "kafka"]:
            servers.append(SingleBroker(kind, arguments))
            running.callback(servers[-1].stop)
        for number in range(WARM_UP_ROUNDS + arguments.rounds):
            p50, p99 = fdatasync_ms()
            print(f"round {number + 1}: fdatasync p50 {p50:.2f} ms, p99 {p99:.2f} ms, load {os.getloadavg()[0]:.1f}", flush=True)
            for server in servers if number % 2 == 0 else reversed(servers):
                for members, (rate, cpu) in zip(arguments.members, measure(server, f"jobs-{number}", arguments)):
                    case = f"{members} member{'s' * (members > 1)}"
                    print(f"  {case}: {server.kind} {rate:,.0f} records/s, {cpu:.2f} µs each", flush=True)
                    if number >= WARM_UP_ROUNDS:
                        figures[case, "1,000 records/s"][server.kind].append(rate / 1000)
                        figures[case, "broker CPU, µs per record"][server.kind].append(cpu)
    print_comparison(figures)


main()
