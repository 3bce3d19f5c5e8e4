#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""The write path in the shape of production: slow disks, file systems with a journal, replicas and distance.

capped    A model of a cloud disk (125 MB/s, 3,000 operations a second, 0.5 ms). The highest rate on 6 and on 100 partitions,
          and the latency of a steady 40 MB/s on 100 partitions, in a new broker and once it is warm.
spinning  A model of a spinning disk (150 MB/s, 8 ms for a sync). The same, with a steady 10 MB/s.
rolls     The capped disk at 40 MB/s, while 100 logs roll together every 2.6 s.
lasting   The capped disk at 40 MB/s for ten minutes, with retention, compaction and a reader. One round.
segments  The CPU time of writing 2,000 and 20,000 segments of one partition.
replicas  The highest rate and the CPU time of one broker, of three with one replica, and of three with three replicas.
distance  One partition with a round trip of 20 and of 2 ms between its brokers: the latency at 5 MB/s, and the highest rate.
catch-up  A new replica of 300 MB, over a link of 20 ms and 60 MB/s: alone, and beside a light writer.
kafka     The latency of 40 writers and of one at 50 ms, with Ottla and with Apache Kafka. Needs Java.

The load is `ottla bench produce` with acks=all, records of 1 kB and batches of 16 KiB. The bare loop appends the same bytes to
one file of the same file system, and syncs it. Several builds take turns in each round.

The models need root, /dev/fuse, mkfs.ext4 and mkfs.xfs, and 3 GB of memory (`lasting`: 10 GB). The other parts use TMPDIR.
"""

import argparse
import contextlib
import itertools
import os
import signal
import sys
import time
from collections.abc import Callable, Iterator

from confluent_kafka import Producer
from figures import spread
from production_cluster import TOPIC, Figures, cluster, produce
from production_disks import MKFS, CappedDisk, Disk, SpinningDisk, in_background, modelled_image, new_file_system
from production_distance import beside_kafka, catch_up, distance
from steady_jobs import Everything, segments
from steady_load import measure, measure_disk, processor_ticks, refuse_memory, stolen_since

STEADY_MB = 40
LASTING_S = 600


def highest_rate(ottla: str, disk: Disk, image: str, kind: str, partitions: int, connections: int) -> Figures:
    with new_file_system(image, kind) as folder, cluster(ottla, folder=folder) as target:
        target.create(TOPIC, partitions)
        produce(target, 1, "--connections", connections)
        result = produce(target, 6, "--connections", connections)
    case = f"{kind}, {partitions} partitions, {connections * 5} requests in flight"
    yield f"{case}: MB/s", result["mb"]
    yield f"{case}: of the disk's bandwidth", result["mb"] / disk.megabytes
    yield f"{case}: bytes written for each", result["written"]


def steady_rate(ottla: str, image: str, megabytes: int, in_flight: int) -> Figures:
    case = f"ext4, 100 partitions, {megabytes} MB/s"
    with new_file_system(image, "ext4") as folder:
        bare_ms = measure_disk(megabytes, 5, folder)["p99_ms"]
        yield f"{case}, the bare loop: p99 ms", bare_ms
        with cluster(ottla, folder=folder) as target:
            target.create(TOPIC, 100)
            for time_span in "the first 12 s", "the next 12 s":
                result = produce(target, 12, "--rate", megabytes * 1000, "--connections", 4, "--in-flight", in_flight)
                yield f"{case}, {time_span}: p50 ms", result["p50_ms"]
                yield f"{case}, {time_span}: p99 ms", result["p99_ms"]
                yield f"{case}, {time_span}: p99 to the bare loop's", result["p99_ms"] / bare_ms


def modelled(ottla: str, disk: Disk, steady_mb: int, in_flight: int) -> Figures:
    with modelled_image(disk, 3 << 30) as image:
        for kind, partitions, connections in ("xfs", 6, 16), ("ext4", 6, 16), ("xfs", 100, 16), ("xfs", 100, 128):
            yield from highest_rate(ottla, disk, image, kind, partitions, connections)
        yield from steady_rate(ottla, image, steady_mb, in_flight)


def capped(ottla: str) -> Figures:
    return modelled(ottla, CappedDisk(), STEADY_MB, in_flight=5)


def spinning(ottla: str) -> Figures:
    return modelled(ottla, SpinningDisk(), 10, in_flight=50)


def rolls(ottla: str) -> Figures:
    with (
        modelled_image(CappedDisk(), 3 << 30) as image,
        new_file_system(image, "ext4") as folder,
        cluster(ottla, folder=folder) as target,
    ):
        target.create(TOPIC, 100, ["segment.bytes=1048576"])
        produce(target, 8, "--rate", STEADY_MB * 1000, "--connections", 4)
        result = produce(target, 12, "--rate", STEADY_MB * 1000, "--connections", 4)
    yield "p99 ms", result["p99_ms"]
    yield "worst ms", result["max_ms"]


def lasting(ottla: str) -> Figures:
    with modelled_image(CappedDisk(), 10 << 30) as image:
        for kind in MKFS:
            job = Everything()
            with new_file_system(image, kind) as folder:
                yield f"{kind}, the bare loop: p99 ms", measure_disk(STEADY_MB, 10, folder)["p99_ms"]
                with cluster(ottla, folder=folder, configs=job.broker_configs) as target:
                    result = measure(target, TOPIC, STEADY_MB, 100, LASTING_S, job)
            yield f"{kind}: p50 ms", result["p50_ms"]
            yield f"{kind}: p99 ms", result["p99_ms"]
            yield f"{kind}: worst ms", result["max_ms"]
            yield f"{kind}: % of the load that was sent", 100 * result["sent"]


def many_segments(ottla: str) -> Figures:
    for count in 2000, 20_000:
        with cluster(ottla) as target:
            target.run("topics", "create", TOPIC, "-p", 1, "--config", "segment.ms=1000", "--config", "retention.ms=-1")
            producer = Producer({"bootstrap.servers": target.address, "linger.ms": 0, "log_level": 0})
            first_ms, cpu = int(time.time() - 2 * count) * 1000, target.servers.cpu_seconds()
            # Each record is too late for the segment of the one before.
            for number in range(count):
                producer.produce(TOPIC, b"record", timestamp=first_ms + 2000 * number)
                producer.flush()
            if (found := len(segments(target, TOPIC))) != count:
                sys.exit(f"the log has {found} segments instead of {count}")
            yield f"{count:,} segments: CPU µs for each", (target.servers.cpu_seconds() - cpu) / count * 1e6


def replicas(ottla: str) -> Figures:
    for case, brokers, copies in ("one broker", 1, 1), ("three brokers, one replica", 3, 1), ("three replicas", 3, 3):
        with cluster(ottla, brokers) as target:
            target.create(TOPIC, 12, replicas=copies)
            produce(target, 3, "--connections", 3 // brokers)
            result = produce(target, 6, "--connections", 3 // brokers)
        yield f"{case}: MB/s", result["mb"]
        yield f"{case}: CPU s/GB", result["cpu"]
        yield f"{case}: bytes written for each one stored", result["written"] / copies


PARTS: dict[str, Callable[[str], Figures]] = {
    "capped": capped,
    "spinning": spinning,
    "rolls": rolls,
    "lasting": lasting,
    "segments": many_segments,
    "replicas": replicas,
    "distance": distance,
    "catch-up": catch_up,
    "kafka": beside_kafka,
}


@contextlib.contextmanager
def processors_awake() -> Iterator[None]:
    """Keeps each processor busy at the lowest priority."""

    def spin() -> None:
        os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
        while True:
            pass

    with contextlib.ExitStack() as stack:
        for _ in os.sched_getaffinity(0):
            stack.enter_context(in_background(spin))
        yield


def parsed() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--ottla", required=True, nargs="+", metavar="PATH", help="the program `ottla` of each build")
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=["capped"], help="default: capped")
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    parser.add_argument(
        "--awake", action="store_true", help="let no processor sleep: the busy host of a virtual machine is slow to wake them"
    )
    arguments = parser.parse_args()
    refuse_memory(parser)
    return arguments


def measured(arguments: argparse.Namespace) -> dict[str, dict[str, list[float]]]:
    """The values of all rounds, by figure and build."""
    results: dict[str, dict[str, list[float]]] = {}
    for part, number in itertools.product(arguments.parts, range(arguments.rounds)):
        if part == "lasting" and number > 0:
            continue
        for ottla in arguments.ottla[:: -1 if number % 2 else 1]:
            for name, value in PARTS[part](ottla):
                results.setdefault(f"{part}, {name}", {}).setdefault(ottla, []).append(value)
                print(f"round {number + 1}, {ottla}, {part}, {name} {spread([value])}", flush=True)
    return results


def main() -> None:
    arguments, ticks = parsed(), processor_ticks()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    with processors_awake() if arguments.awake else contextlib.nullcontext():
        results = measured(arguments)
    print(f"\nThe host took {stolen_since(ticks):.0%} of the processor time.\n")
    print(f"| figure | {' | '.join(arguments.ottla)} |\n|---|{'---|' * len(arguments.ottla)}")
    for name, builds in results.items():
        print(f"| {name} | {' | '.join(spread(builds[ottla]) for ottla in arguments.ottla)} |")


main()
