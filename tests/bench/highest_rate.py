#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""The highest rate that one broker holds for a minute with a p99 under 100 ms, for Ottla and a warm Kafka, in alternated rounds.

steady_load.py describes the load. Ottla waits for the disk; Kafka has its defaults, and does not. A round begins at the rate
that the last one found, and goes up or down in steps until it has one rate that holds and the next higher one that does not.
"""

import argparse
import signal
import sys
from collections.abc import Callable
from functools import partial

from figures import print_comparison
from steady_jobs import Job
from steady_load import Result, add_arguments, measure_kafka, measure_ottla, refuse_memory, undisturbed, warm_kafka

P99_MS_MAX = 100


def highest(holds: Callable[[int], bool], megabytes: int, step: int) -> int:
    """0 if not even one step holds."""
    if holds(megabytes):
        while holds(megabytes + step):
            megabytes += step
        return megabytes
    return next((lower for lower in range(megabytes - step, 0, -step) if holds(lower)), 0)


def holds(server: str, measure: Callable[[int], Result], attempts: int, megabytes: int) -> bool:
    result = undisturbed(partial(measure, megabytes), attempts)
    print(f"{server}, {megabytes} MB/s: p99 {result['p99_ms']:.1f} ms, {result['sent']:.0%} sent, {result['stolen']:.1%} stolen", flush=True)
    return bool(result["p99_ms"] < P99_MS_MAX and result["sent"] >= 0.99)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add_arguments(parser)
    parser.add_argument("--partitions", type=int, default=6, help="default: %(default)s")
    parser.add_argument("--seconds", type=int, default=60, help="of each measurement; default: %(default)s")
    parser.add_argument("--start", type=int, default=100, metavar="MB", help="the first rate, in MB/s; default: %(default)s")
    parser.add_argument("--step", type=int, default=25, metavar="MB", help="default: %(default)s")
    parser.set_defaults(brokers=1)
    arguments = parser.parse_args()
    if min(arguments.start, arguments.step) < 1:
        parser.error("--start and --step must be at least 1")
    refuse_memory(parser)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    found: dict[str, list[int]] = {"ottla": [], "kafka": []}
    with warm_kafka(arguments) as kafka:
        measures = {
            "ottla": partial(measure_ottla, arguments, Job(), partitions=arguments.partitions),
            "kafka": partial(measure_kafka, kafka, partitions=arguments.partitions, seconds=arguments.seconds)}
        for number in range(arguments.rounds):
            for server in sorted(found, reverse=number % 2 == 0):
                start = max(found[server][-1], arguments.step) if number else arguments.start
                found[server].append(highest(partial(holds, server, measures[server], arguments.attempts), start, arguments.step))
    print_comparison({(f"held for {arguments.seconds} s on {arguments.partitions} partitions", "MB/s"): found})


main()
