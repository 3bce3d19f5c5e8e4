#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""The latency of acks=all under a load that lasts, for Ottla, a warm Kafka and the bare disk, in alternated rounds.

steady_load.py describes the load. Ottla waits for the disk; Kafka has its defaults, and does not. `disk` is the limit: a
loop that appends the same bytes to one file and syncs it. Ottla starts afresh in each round, so its first checkpoint,
after a minute, is only measured with --seconds 60 or more.

With --jobs, Ottla does heavy work beside the load (steady_jobs.py), and Kafka does not run.
"""

import argparse
import contextlib
import itertools
import json
import signal
import statistics
import sys
from functools import partial

from chart import timeline_chart
from figures import spread
from steady_jobs import JOBS
from steady_load import (
    FIGURES, Result, add_arguments, measure_disk, measure_kafka, measure_ottla, refuse_memory, undisturbed, warm_kafka)
from steady_target import Target

# The rounds of each job, rate, number of partitions and server.
Results = dict[tuple[str, int, int, str], list[Result]]


def run_one(arguments: argparse.Namespace, kafka: Target | None, server: str, job_name: str, megabytes: int, partitions: int) -> Result:
    if server == "disk":
        return measure_disk(megabytes * arguments.brokers, arguments.seconds)
    if server == "kafka":
        assert kafka
        return measure_kafka(kafka, megabytes, partitions, arguments.seconds)
    return measure_ottla(arguments, JOBS[job_name](), megabytes, partitions)


def print_table(results: Results) -> None:
    print("\n| job | MB/s | partitions | server | p50 ms | p99 ms | p99.9 ms | max ms | % sent | % stolen | repeats | MB in each third of the time |")
    print("|---" * 12 + "|")
    for case, rounds in results.items():
        cells = [spread([each[figure] for each in rounds]) for figure in FIGURES]
        cells += [spread([100 * each[share] for each in rounds]) for share in ("sent", "stolen")]
        cells.append(str(sum(each["repeats"] for each in rounds)))
        samples = rounds[-1].get("memory_mb", []) if case[-1] == "ottla" else []
        third = len(samples) // 3
        memory = ", ".join(f"{max(samples[part * third:][:third]):.0f}" for part in range(3)) if third else ""
        print("| " + " | ".join([*map(str, case), *cells, memory]) + " |")


def draw(results: Results, path: str) -> None:
    """The round with the median p99 of each server, at the highest rate and the middle number of partitions."""
    job, megabytes = max(case[:2] for case in results)
    partitions = statistics.median_low({case[2] for case in results})
    lines = {
        case[3].capitalize(): sorted(rounds, key=lambda each: each["p99_ms"])[len(rounds) // 2]["timeline_ms"]
        for case, rounds in results.items() if case[:3] == (job, megabytes, partitions)}
    with open(path, "w") as file:
        file.write(timeline_chart(f"The slowest acknowledgement of each second, at {megabytes} MB/s on {partitions} partitions", lines))


def parsed() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add_arguments(parser)
    parser.add_argument("--mb", type=int, nargs="+", default=[50], help="MB/s; default: %(default)s")
    parser.add_argument("--partitions", type=int, nargs="+", default=[100], help="default: %(default)s")
    parser.add_argument("--seconds", type=int, default=30, help="of each measurement; default: %(default)s")
    parser.add_argument("--brokers", type=int, default=1, choices=(1, 3), help="with 3, each has a copy of every record")
    parser.add_argument("--jobs", nargs="+", default=["none"], choices=JOBS)
    parser.add_argument("--servers", nargs="+", choices=("disk", "kafka", "ottla"), help="default: all that can run")
    parser.add_argument("--chart", metavar="FILE", help="draw the latency over time as SVG")
    parser.add_argument("--json", metavar="FILE", help="write the figures of every round")
    arguments = parser.parse_args()
    is_plain = arguments.jobs == ["none"] and arguments.brokers == 1
    arguments.servers = arguments.servers or ["disk", *["kafka"] * is_plain, "ottla"]
    if "kafka" in arguments.servers and not is_plain:
        parser.error("Kafka runs only as one broker, without --jobs")
    if "catch-up" in arguments.jobs and arguments.brokers == 1:
        parser.error("the job catch-up needs --brokers 3")
    for job in arguments.jobs:
        if arguments.seconds < (least := JOBS[job].seconds_min(min(arguments.mb), max(arguments.partitions))):
            parser.error(f"the job {job} needs --seconds {least} at this rate and with these partitions")
    refuse_memory(parser)
    return arguments


def main() -> None:
    results: Results = {}
    arguments, kafka = parsed(), None
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    with contextlib.ExitStack() as cleanup:
        if "kafka" in arguments.servers:
            kafka = cleanup.enter_context(warm_kafka(arguments))
        for number in range(arguments.rounds):
            for job, megabytes in itertools.product(arguments.jobs, arguments.mb):
                # The disk's loop knows no partitions and no jobs.
                disk: dict[str, Result] = {}
                for partitions, server in itertools.product(arguments.partitions, arguments.servers[::-1 if number % 2 else 1]):
                    attempt = partial(run_one, arguments, kafka, server, job, megabytes, partitions)
                    result = disk.get(server) or undisturbed(attempt, arguments.attempts)
                    if server == "disk":
                        disk[server] = result
                    results.setdefault((job, megabytes, partitions, server), []).append(result)
                    print(f"round {number + 1}, {job}, {megabytes} MB/s, {partitions} partitions, {server}:",
                          *(f"{figure} {result[figure]:.1f}" for figure in FIGURES), flush=True)
                    # Each time, so that a job that fails does not take the earlier figures with it.
                    if arguments.json:
                        with open(arguments.json, "w") as file:
                            json.dump([{"case": case, "rounds": rounds} for case, rounds in results.items()], file)
    print_table(results)
    if arguments.chart:
        draw(results, arguments.chart)


main()
