#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""The CPU time of durable writes, with one and with three replicas, beside a minimal server in C under the same load.

one      one broker, 15 requests of 16 KiB in flight            lone1    one broker, one request of 1 kB in flight
three    three replicas, 15 requests of 16 KiB in flight        lone3    three replicas, one partition, one request of 1 kB
deep     three replicas, 60 requests of 16 KiB in flight        steady   three replicas, 25 MB/s in batches of 16 KiB
large1   one broker, 15 requests of 128 KiB in flight           burst    one broker, 100 partitions, 4 connections, 50 MB/s
large3   three replicas, 15 requests of 128 KiB in flight       distant  three replicas 20 ms apart, one partition, 5 MB/s

A BUILD is a folder with ottla-broker and ottla-coordinator. The load for all builds is `ottla bench produce` from the first
folder, with acks=all and records of 1 kB. The builds and the floor (replicated_floor.c) take turns in each round. The CPU time
is that of the brokers, or of the floor's servers. The ratio is to the floor, or in a case without one to the first build.

Needs Linux, cc, an idle machine, and TMPDIR on a disk.
"""

import argparse
import json
import platform
import signal
import statistics
import sys
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from figures import spread
from production_cluster import TOPIC, Link, cluster
from production_disks import run


class Case(NamedTuple):
    brokers: int
    partitions: int = 12
    batch_bytes: int = 16 << 10
    connections: int = 1
    """To each leader."""
    in_flight: int = 5
    """On each connection."""
    megabytes: int = 0
    """A second; 0 for no limit."""
    link: Link | None = None

    def has_floor(self) -> bool:
        """The floor has no distance, and spreads the load over all of its servers and at most 12 partitions."""
        return not self.link and self.brokers <= self.partitions <= 12


CASES = {
    "one": Case(1, connections=3),
    "three": Case(3),
    "deep": Case(3, connections=4),
    "large1": Case(1, batch_bytes=128 << 10, connections=3),
    "large3": Case(3, batch_bytes=128 << 10),
    "lone1": Case(1, partitions=1, batch_bytes=1024, in_flight=1),
    "lone3": Case(3, partitions=1, batch_bytes=1024, in_flight=1),
    "steady": Case(3, megabytes=25),
    "burst": Case(1, partitions=100, connections=4, megabytes=50),
    "distant": Case(3, partitions=1, in_flight=64, megabytes=5, link=Link(round_trip_ms=20)),
}


class Round(NamedTuple):
    cpu_seconds_per_gb: float
    megabytes_per_second: float
    p50_ms: float
    p99_ms: float


def measure_build(ottla: str, build: str, case: Case, seconds: float) -> Round:
    with cluster(ottla, case.brokers, link=case.link, servers_program=build) as target:
        target.create(TOPIC, case.partitions)

        def load(seconds: float) -> Any:
            shape = "--batch-size", case.batch_bytes, "--connections", case.connections, "--in-flight", case.in_flight
            pace = "--duration", f"{round(seconds * 1000)}ms", "--rate", case.megabytes * 1000
            return json.loads(target.run("--json", "bench", "produce", TOPIC, *shape, *pace))

        def cpu_seconds() -> float:
            return float(sum(broker.cpu_seconds() for broker in target.servers.brokers.values()))

        # The journal grows.
        load(seconds / 2)
        before = cpu_seconds()
        result = load(seconds)
        cost = (cpu_seconds() - before) / result["bytes"] * 1e9
    waits = result["acknowledged_after"]
    return Round(cost, result["megabytes_per_second"], waits["p50_ms"], waits["p99_ms"])


def build_floor(folder: str) -> str:
    program, source = f"{folder}/floor", Path(__file__).with_name("replicated_floor.c")
    crc_instructions = "-msse4.2" if platform.machine() == "x86_64" else "-march=armv8-a+crc"
    run("cc", "-O2", "-Wall", "-Wextra", crc_instructions, "-pthread", "-o", program, source)
    return program


def measure_floor(program: str, case: Case, seconds: float) -> Round:
    # As `ottla bench` fills a batch. Whole pages would be cheaper to append.
    batch_bytes = case.batch_bytes // 1012 * 1009 + 61
    load = case.brokers, seconds, batch_bytes, case.connections * case.in_flight, case.megabytes
    result = json.loads(run(program, *load, tempfile.gettempdir()))
    gigabytes = result["bytes"] / 1e9
    return Round(result["cpu_seconds"] / gigabytes, gigabytes * 1000 / seconds, result["p50_ms"], result["p99_ms"])


def compare(name: str, servers: dict[str, Callable[[], Round]], count: int) -> None:
    """Prints a row for each of the servers. The first is the base of the ratios."""
    rounds: dict[str, list[Round]] = {server: [] for server in servers}
    for number in range(count):
        for server in reversed(servers) if number % 2 else servers:
            rounds[server].append(servers[server]())
    costs = {server: statistics.median(each.cpu_seconds_per_gb for each in rounds[server]) for server in servers}
    base = next(iter(costs.values()))
    for server, results in rounds.items():
        cost, *others = zip(*results, strict=True)
        cells = [f"{costs[server]:.1f} ({min(cost):.1f} to {max(cost):.1f})", f"{costs[server] / base:.2f}", *map(spread, others)]
        print("|", " | ".join([name, server, *cells]), "|", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("builds", nargs="+", metavar="BUILD")
    usual = ["one", "three", "steady", "distant"]
    parser.add_argument("--cases", nargs="+", choices=CASES, default=usual, help=f"default: {' '.join(usual)}")
    parser.add_argument("--rounds", type=int, default=5, help="default: %(default)s")
    parser.add_argument("--seconds", type=float, default=6, help="of each measurement (default: %(default)s)")
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    ottla = f"{arguments.builds[0]}/ottla"
    for program in ottla, *(f"{build}/ottla-{server}" for build in arguments.builds for server in ("broker", "coordinator")):
        if not Path(program).is_file():
            parser.error(f"{program} is missing")
    print("| case | server | CPU s/GB | ratio | MB/s | p50 ms | p99 ms |\n" + "|---" * 7 + "|")
    with tempfile.TemporaryDirectory(prefix="replicated-") as folder:
        floor = build_floor(folder)
        for name in arguments.cases:
            case = CASES[name]
            servers: dict[str, Callable[[], Round]] = {}
            if case.has_floor():
                servers["floor"] = partial(measure_floor, floor, case, arguments.seconds)
            for build in arguments.builds:
                servers[build] = partial(measure_build, ottla, build, case, arguments.seconds)
            compare(name, servers, arguments.rounds)


if __name__ == "__main__":
    main()
