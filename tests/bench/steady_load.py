"""The steady load, and the servers that steady.py and highest_rate.py put it on.

The load is `ottla bench produce`: records of 1 kB, in batches of what is due on a connection in 5 ms, up to 16 KiB. Each
connection has up to five requests in flight. A request's latency counts from the time at which it was due.
"""

import argparse
import contextlib
import mmap
import os
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from servers.local import Servers
from servers.ports import free_ports
from single_broker import SingleBroker
from steady_jobs import Job
from steady_target import Target

KAFKA = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "compat", "java", "kafka")
KAFKA_WARM_UP_S = 40
FIGURES = ("p50_ms", "p99_ms", "p999_ms", "max_ms")
# A virtual machine whose host takes more of its processor time measures the host.
STOLEN_MAX = 0.02

Result = dict[str, Any]


@contextlib.contextmanager
def started_ottla(arguments: argparse.Namespace, configs: Sequence[str]) -> Iterator[Target]:
    with tempfile.TemporaryDirectory(prefix="steady-") as base, Servers(arguments.ottla, base) as servers:
        if arguments.brokers == 1:
            address = servers.add_dev(configs).address
        else:
            servers.add_coordinators()
            ports = free_ports(arguments.brokers)
            for node, port in enumerate(ports, 1):
                servers.add_broker(node, port, configs)
            address = f"127.0.0.1:{ports[0]}"
        servers.start()
        target = Target(arguments, servers, address)
        target.run("cluster", "health", "--wait", "--brokers", arguments.brokers)
        yield target


@contextlib.contextmanager
def memory_samples(servers: Any) -> Iterator[list[float]]:
    """The resident memory of all servers in each second, in MB."""
    samples: list[float] = []
    ended = threading.Event()

    def sample() -> None:
        while not ended.wait(1):
            samples.append(servers.memory_mb())

    thread = threading.Thread(target=sample)
    thread.start()
    try:
        yield samples
    finally:
        ended.set()
        thread.join()


def measure(target: Target, topic: str, megabytes: int, partitions: int, seconds: int, job: Job) -> Result:
    target.create(topic, partitions, job.topic_configs)
    job.prepare(target)
    target.load(topic, megabytes, 3)
    os.sync()
    with memory_samples(target.servers) as memory_mb, job.running(target, topic):
        ticks = processor_ticks()
        result = target.load(topic, megabytes, seconds)
        stolen = stolen_since(ticks)
        # Requests that were due but not sent by the end have no latency.
        sent = result["records"] / (megabytes * 1000 * seconds)
        if sent < 0.99:
            print(f"only {sent:.0%} of the load was sent, so the latency is too low; the host took {stolen:.0%} of the time", flush=True)
    return {**result["acknowledged_after"], "sent": sent, "stolen": stolen, "timeline_ms": result["timeline_ms"], "memory_mb": memory_mb}


def measure_disk(megabytes: int, seconds: int, parent_folder: str | None = None) -> Result:
    """Each millisecond's bytes wait from when they were due until a sync has ended."""
    waits: list[float] = []
    data = memoryview(mmap.mmap(-1, 100 * megabytes * 1000 + 4096))
    data[:] = os.urandom(len(data))
    with tempfile.TemporaryDirectory(prefix="steady-", dir=parent_folder) as folder:
        file = os.open(f"{folder}/disk", os.O_CREAT | os.O_WRONLY | os.O_DIRECT)
        os.sync()
        began, ticks = time.monotonic(), processor_ticks()

        def now_ms() -> float:
            return (time.monotonic() - began) * 1000

        def whole_blocks(milliseconds: int) -> int:
            return -(-milliseconds * megabytes * 1000 // 4096) * 4096

        while len(waits) < seconds * 1000:
            time.sleep(max(0, len(waits) - now_ms()) / 1000)
            due = range(len(waits), min(int(now_ms()) + 1, len(waits) + 100))
            os.write(file, data[:whole_blocks(due.stop) - whole_blocks(due.start)])
            os.fdatasync(file)
            ended_ms = now_ms()
            waits += [ended_ms - at for at in due]
        stolen = stolen_since(ticks)
        os.close(file)
    ranked = sorted(waits)
    figures = [ranked[int(share * (len(ranked) - 1))] for share in (0.5, 0.99, 0.999, 1)]
    timeline_ms = [max(waits[at:at + 1000]) for at in range(0, seconds * 1000, 1000)]
    return {**dict(zip(FIGURES, figures)), "sent": 1, "stolen": stolen, "timeline_ms": timeline_ms}


@contextlib.contextmanager
def warm_kafka(arguments: argparse.Namespace) -> Iterator[Target]:
    subprocess.run([arguments.kafka, "fetch"], check=True, stdout=subprocess.DEVNULL)
    with SingleBroker("kafka", arguments, ["log.segment.delete.delay.ms=100", "log.initial.task.delay.ms=0"]) as broker:
        broker.create_topic("warm-up")
        kafka = Target(arguments, broker, broker.bootstrap)
        kafka.load("warm-up", 50, KAFKA_WARM_UP_S)
        yield kafka


def measure_kafka(kafka: Target, megabytes: int, partitions: int, seconds: int) -> Result:
    topic = f"steady-{time.time_ns()}"
    result = measure(kafka, topic, megabytes, partitions, seconds, Job())
    kafka.servers.purge_topic(topic)
    return result


def measure_ottla(arguments: argparse.Namespace, job: Job, megabytes: int, partitions: int) -> Result:
    with started_ottla(arguments, job.broker_configs) as target:
        return measure(target, "steady", megabytes, partitions, arguments.seconds, job)


def processor_ticks() -> tuple[int, int]:
    """Those that the host has taken, and all."""
    with open("/proc/stat") as file:
        ticks = [int(word) for word in file.readline().split()[1:9]]
    return ticks[-1], sum(ticks)


def stolen_since(before: tuple[int, int]) -> float:
    stolen, total = (now - then for now, then in zip(processor_ticks(), before))
    return stolen / total


def undisturbed(attempt: Callable[[], Result], attempts: int) -> Result:
    """Repeats a measurement while the host disturbs it, whatever its figures are. The last attempt counts."""
    for repeats in range(attempts):
        result = attempt()
        if result["stolen"] <= STOLEN_MAX:
            break
        print(f"the host took {result['stolen']:.0%} of the processor time; the p99 was {result['p99_ms']:.1f} ms", flush=True)
    return {**result, "repeats": repeats}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--ottla", required=True, metavar="PATH", help="the program `ottla`")
    parser.add_argument("--kafka", default=KAFKA, metavar="PATH")
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    parser.add_argument("--connections", type=int, default=4, help="to each broker; more of them make smaller batches; default: %(default)s")
    parser.add_argument("--attempts", type=int, default=3, choices=range(1, 100), metavar="N",
                        help=f"of a measurement in which the host takes over {STOLEN_MAX:.0%}% of the processor time; default: %(default)s")


def refuse_memory(parser: argparse.ArgumentParser) -> None:
    kind = subprocess.run(["stat", "-f", "-c", "%T", tempfile.gettempdir()], capture_output=True, text=True).stdout
    if kind.strip() == "tmpfs":
        parser.error(f"{tempfile.gettempdir()} is in memory, where a sync costs nothing: set TMPDIR to a folder on a disk")
