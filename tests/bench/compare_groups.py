#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Compares consumer groups of Ottla and of Apache Kafka, with the same members on the same machine.

usage: compare_groups.py --ottla PATH --kafka tests/compat/java/kafka [--rounds N] [--seconds S]
                         [--many GROUPS MEMBERS PARTITIONS] [--large MEMBERS PARTITIONS]
                         [--rebalances N] [--protocols classic consumer] [--only ottla|kafka]

Each case runs on a new server: a broker of Ottla with a coordinator in the same process (`ottla dev`), or a Kafka
broker that is its own KRaft controller, with the default configuration (which limits neither `group.max.size` nor
`group.consumer.max.size`) and a heap of 1 GB, as its scripts set it. The load runs twice, first as a warm-up.
`ottla bench groups` is the load for both, with one connection per member. Members send heartbeats at the interval of
their protocol, but every 200 ms during a rebalance, so that the server and not the interval decides the result.
"""

import argparse
import json
import os
import resource
import signal
import statistics
import subprocess
import sys
import time

from figures import print_comparison
from single_broker import SingleBroker, fdatasync_ms


class Server(SingleBroker):
    def __init__(self, kind, arguments):
        # All members connect from one address, for which the default limit is 4,096 connections.
        super().__init__(kind, arguments, configs=["max.connections.per.ip.overrides=127.0.0.1:16000"])
        self.wait_until_it_answers()

    def ottla(self, *command):
        full = [self.arguments.ottla, *command, "-b", self.bootstrap, "--json"]
        return subprocess.run(full, capture_output=True, text=True, timeout=1500)

    def wait_until_it_answers(self):
        """Waits until a group with one member works, which is long after the port is open."""
        deadline = time.monotonic() + 240
        group = ["bench", "groups", "ready", "--groups", "1", "--members", "1", "--seconds", "0"]
        while True:
            done = self.ottla(*group, "--replication-factor", "1", "--rebalances", "0")
            if done.returncode == 0:
                return
            if time.monotonic() > deadline:
                self.give_up(f"{self.kind}: a group with one member does not work after 240 s: {done.stderr}")
            time.sleep(0.5)

    def give_up(self, reason):
        self.stop()
        sys.exit(reason)

    def bench(self, groups, members, partitions, *more):
        done = self.ottla(
            "bench", "groups", f"groups-{partitions}", "--groups", str(groups),
            "--members", str(members), "--partitions", str(partitions),
            "--replication-factor", "1", *more)
        if done.returncode != 0:
            self.give_up(f"{self.kind}: {done.stderr}")
        return json.loads(done.stdout.strip().splitlines()[-1])


def measure(kind, arguments, case):
    groups, members, partitions, protocol = case
    server = Server(kind, arguments)
    try:
        load = [groups, members, partitions, "--protocol", protocol, "--seconds", str(arguments.seconds),
                "--rebalances", str(arguments.rebalances)]
        server.bench(*load)
        before = server.cpu_seconds()
        figures = server.bench(*load)
        figures["cpu"] = server.cpu_seconds() - before
        figures["memory"] = server.memory_mb("VmHWM")
        return figures
    finally:
        server.stop()


def rows(figures):
    """The rows of the table: name, unit, value."""
    yield "time until all groups are stable", "ms", figures["stable_ms"]
    for name in ("heartbeat", "commit"):
        if figures[f"{name}s"] == 0:
            continue
        for key, text in (("p50_ms", "p50"), ("p99_ms", "p99"), ("p999_ms", "p99.9"), ("max_ms", "max")):
            if name == "heartbeat" or key == "p99_ms":
                yield f"{name} {text}", "ms", figures[name][key]
    for name in ("leave", "join"):
        if figures[f"{name}_ms"]:
            yield f"rebalance after a member {name}s", "ms", statistics.median(figures[f"{name}_ms"])
    yield "CPU time of the server", "s", figures["cpu"]
    yield "peak resident memory", "MB", figures["memory"]
    yield "errors", "", sum(figures["errors"].values())


def cases(arguments):
    many, large = arguments.many, arguments.large
    for protocol in arguments.protocols:
        if large[0] > 0:
            text = f"1 group of {large[0]:,} on {large[1]:,} partitions, {protocol}"
            yield text, (1, *large, protocol)
    for protocol in arguments.protocols:
        if many[0] > 0:
            yield f"{many[0]:,} groups of {many[1]}, {protocol}", (*many, protocol)


def parsed():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--ottla", required=True, metavar="PATH", help="the program `ottla`")
    parser.add_argument("--kafka", required=True, metavar="PATH", help="the script tests/compat/java/kafka")
    parser.add_argument("--rounds", type=int, default=3, metavar="N", help="default: %(default)s")
    parser.add_argument("--seconds", type=int, default=20, metavar="S",
                        help="duration of each measurement (default: %(default)s)")
    parser.add_argument("--rebalances", type=int, default=3, metavar="N",
                        help="number of members that leave and join (default: %(default)s)")
    parser.add_argument("--many", type=int, nargs=3, default=[1000, 10, 10],
                        metavar=("GROUPS", "MEMBERS", "PARTITIONS"), help="the case with many groups; 0 omits it")
    parser.add_argument("--large", type=int, nargs=2, default=[1000, 1000], metavar=("MEMBERS", "PARTITIONS"),
                        help="the case with one large group; 0 omits it")
    parser.add_argument("--protocols", nargs="+", default=["classic", "consumer"], metavar="PROTOCOL",
                        help="classic, consumer or both (default)")
    parser.add_argument("--only", choices=["ottla", "kafka"], help="measure only one of them")
    return parser.parse_args()


def one_round(arguments, number, figures):
    p50, p99 = fdatasync_ms()
    load = os.getloadavg()[0]
    print(f"round {number + 1}: fdatasync p50 {p50:.2f} ms, p99 {p99:.2f} ms, load {load:.1f}",
          flush=True)
    order = ["ottla", "kafka"] if number % 2 == 0 else ["kafka", "ottla"]
    for name, case in cases(arguments):
        for kind in [kind for kind in order if arguments.only in (None, kind)]:
            measured = measure(kind, arguments, case)
            for what, unit, value in rows(measured):
                found = figures.setdefault((f"{what}, {name}", unit), {})
                found.setdefault(kind, []).append(value)
                print(f"  {name}: {kind} {what} {value:.2f} {unit}", flush=True)
            if measured["errors"]:
                print(f"  {name}: {kind} errors {measured['errors']}", flush=True)


def main():
    arguments = parsed()
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    # Print the table even if the run is terminated early.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    figures = {}
    try:
        for number in range(arguments.rounds):
            one_round(arguments, number, figures)
    finally:
        print_comparison(figures)


main()
