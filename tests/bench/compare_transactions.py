#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Compares transactions of Ottla and of Apache Kafka, with the same producers on the same machine.

usage: compare_transactions.py --ottla PATH --kafka tests/compat/java/kafka [--rounds N] [--seconds S] [--warm-up S]
                               [--producers N…] [--intervals MS…] [--config KEY=VALUE…]

One broker of each kind runs from the beginning to the end, with its default configuration. After the warm-up, each
round loads them in turns, and the order changes from round to round. The table has the medians, with their range.

`TransactionLoad.java` is the load for both, with Kafka's Java client: each producer sends 10 records of 100 bytes to 2 of
6 partitions, commits when the interval is over, and begins its next transaction immediately. So a single producer with
an interval of 10 ms reaches at most 100 transactions a second. The end-to-end latency is the time from sending the last
record before the commit until a consumer with `isolation.level=read_committed` has it.

Each line of a round ends with the share of all processors that the load itself used. If it is near 100 %, the load
limits both servers.
"""

import argparse
import json
import os
import signal
import subprocess
import sys

from figures import print_comparison
from single_broker import SingleBroker, fdatasync_ms

HERE = os.path.dirname(os.path.abspath(__file__))
# Enough for the buffers of 100 producers.
LOAD_HEAP = "-Xmx1G"


class Load:
    """The process with the producers and the consumer, which stays warm from run to run."""

    def __init__(self, arguments):
        self.process = subprocess.Popen(
            [arguments.kafka, "source", os.path.join(HERE, "TransactionLoad.java")],
            env={**os.environ, "KAFKA_HEAP_OPTS": LOAD_HEAP},
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def wait_for(self, beginning):
        """Returns the next line with this beginning. Others are errors that Kafka's client logs."""
        for line in self.process.stdout:
            if line.startswith(beginning):
                return line
            print(line, end="", file=sys.stderr)
        sys.exit(f"the load ended with status {self.process.wait()}")

    def run(self, server, producers, interval_ms, seconds):
        """Returns the figures of one run, by the names of the table's rows."""
        self.process.stdin.write(f"{server.bootstrap} transactions {producers} {interval_ms} {seconds}\n")
        self.process.stdin.flush()
        self.wait_for("began")
        before = server.cpu_seconds()
        self.wait_for("ended")
        cpu = server.cpu_seconds() - before
        found = json.loads(self.wait_for("{"))
        return {
            ("transactions", "per s"): found["transactions"] / found["seconds"],
            ("commit p50", "ms"): found["commit_p50"],
            ("commit p99", "ms"): found["commit_p99"],
            ("end-to-end latency p50", "ms"): found["end_to_end_p50"],
            ("end-to-end latency p99", "ms"): found["end_to_end_p99"],
            ("broker CPU for 1,000 transactions", "s"): cpu * 1000 / found["transactions"],
        }, found["load_cpu"] / found["seconds"] / os.cpu_count()

    def stop(self):
        self.process.kill()
        self.process.wait()


def parsed():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--ottla", required=True, metavar="PATH", help="the program `ottla`")
    parser.add_argument("--kafka", required=True, metavar="PATH", help="the script tests/compat/java/kafka")
    parser.add_argument("--rounds", type=int, default=4, metavar="N", help="default: %(default)s")
    parser.add_argument("--seconds", type=int, default=5, metavar="S",
                        help="duration of each measurement (default: %(default)s)")
    parser.add_argument("--warm-up", type=int, default=30, metavar="S",
                        help="duration of the load on each server before the first round (default: %(default)s)")
    parser.add_argument("--producers", type=int, nargs="+", default=[1, 100], metavar="N",
                        help="numbers of producers (default: 1 100)")
    parser.add_argument("--intervals", type=int, nargs="+", default=[10, 100], metavar="MS",
                        help="time from the beginning of a transaction to its commit (default: 10 100)")
    parser.add_argument("--config", nargs="+", default=[], metavar="KEY=VALUE", help="properties of Ottla's broker")
    return parser.parse_args()


def warm_up(load, servers, arguments):
    """Runs the largest load, then the smallest, in turns as in the rounds."""
    for producers in (max(arguments.producers), min(arguments.producers)):
        for server in servers:
            load.run(server, producers, min(arguments.intervals), max(arguments.warm_up // 2, 1))


def one_round(number, load, servers, arguments, figures):
    p50, p99 = fdatasync_ms()
    print(f"round {number + 1}: fdatasync p50 {p50:.2f} ms, p99 {p99:.2f} ms, load {os.getloadavg()[0]:.1f}", flush=True)
    for producers in arguments.producers:
        for interval_ms in arguments.intervals:
            case = f"{producers} producer{'s' if producers > 1 else ''}, {interval_ms} ms"
            for server in servers if number % 2 == 0 else reversed(servers):
                measured, load_share = load.run(server, producers, interval_ms, arguments.seconds)
                for (name, unit), value in measured.items():
                    figures.setdefault((f"{name}, {case}", unit), {}).setdefault(server.kind, []).append(value)
                text = ", ".join(f"{name} {value:.2f} {unit}" for (name, unit), value in measured.items())
                print(f"  {case}: {server.kind} {text}, load {load_share:.0%}", flush=True)


def main():
    arguments = parsed()
    # Print the table even if the run is terminated early.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    subprocess.run([arguments.kafka, "fetch"], check=True, stdout=subprocess.DEVNULL)
    figures, running = {}, []
    try:
        for kind in ("ottla", "kafka"):
            running.append(SingleBroker(kind, arguments, arguments.config if kind == "ottla" else ()))
        servers = list(running)
        for server in servers:
            server.create_topic("transactions")
        running.append(load := Load(arguments))
        warm_up(load, servers, arguments)
        for number in range(arguments.rounds):
            one_round(number, load, servers, arguments, figures)
    finally:
        # The load first, or its clients complain that they have lost their servers.
        for started in reversed(running):
            started.stop()
        print_comparison(figures)


main()
