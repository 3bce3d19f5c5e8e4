#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""The latency of acks=all under a load that lasts, for Ottla, a warm Kafka and the bare disk, in alternated rounds.

The load is `ottla bench produce`: records of 1 kB in batches of at most 16 KiB, on four connections to each broker. A
request's latency counts from the time at which it was due. Ottla waits for the disk; Kafka has its defaults, and does
not. `disk` is the limit: a loop that appends the same bytes to one file and syncs it. Ottla starts afresh in each round,
so its first checkpoint, after a minute, is only measured with --seconds 60 or more.

With --jobs, Ottla does heavy work beside the load (steady_jobs.py), and Kafka does not run.
"""

import argparse
import contextlib
import itertools
import json
import mmap
import os
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time

from chart import timeline_chart
from figures import spread
from servers.local import Servers
from servers.ports import free_ports
from servers.process import until
from single_broker import SingleBroker
from steady_jobs import JOBS, Job

HERE = os.path.dirname(os.path.abspath(__file__))
FIGURES = ("p50_ms", "p99_ms", "p999_ms", "max_ms")
KAFKA_WARM_UP_S = 40


class Target:
    """Runs the command line against a cluster."""

    def __init__(self, ottla, servers, address, brokers=1):
        self.command, self.servers, self.address, self.brokers = [ottla, "-b", address], servers, address, brokers

    def attempt(self, *words):
        return subprocess.run([*self.command, *map(str, words)], capture_output=True, text=True)

    def run(self, *words):
        done = self.attempt(*words)
        if done.returncode != 0:
            sys.exit(f"ottla {' '.join(map(str, words))}: {done.stderr}")
        return done.stdout

    def create(self, topic, partitions, configs=(), replicas=None):
        flags = [word for config in configs for word in ("--config", config)]
        self.run("topics", "create", topic, "-p", partitions, "-r", replicas or self.brokers, *flags)
        # Kafka answers before its logs exist.
        probe = ("bench", "produce", topic, "-n", partitions * 4, "--batch-size", "1KiB")
        if "cleanup.policy=compact" not in configs:
            until(lambda: self.attempt(*probe).returncode == 0, f"{topic} accepts records", pause_s=0.5)

    def load(self, topic, megabytes, seconds):
        return json.loads(self.run(
            "--json", "bench", "produce", topic, "--rate", megabytes * 1000, "--connections", 4, "-d", f"{seconds}s", "--timeline"))


@contextlib.contextmanager
def started_ottla(arguments, configs):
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
        target = Target(arguments.ottla, servers, address, arguments.brokers)
        target.run("cluster", "health", "--wait", "--brokers", arguments.brokers)
        yield target


@contextlib.contextmanager
def memory_samples(servers):
    """The resident memory of all servers in each second, in MB."""
    samples, ended = [], threading.Event()

    def sample():
        while not ended.wait(1):
            samples.append(servers.memory_mb())

    thread = threading.Thread(target=sample)
    thread.start()
    try:
        yield samples
    finally:
        ended.set()
        thread.join()


def measure(target, topic, megabytes, partitions, seconds, job):
    target.create(topic, partitions, job.topic_configs)
    job.prepare(target)
    target.load(topic, megabytes, 3)
    os.sync()
    with memory_samples(target.servers) as memory_mb, job.running(target, topic):
        result = target.load(topic, megabytes, seconds)
    # Requests that were due but not sent by the end have no latency.
    sent = result["records"] / (megabytes * 1000 * seconds)
    return {**result["acknowledged_after"], "sent": sent, "timeline_ms": result["timeline_ms"], "memory_mb": memory_mb}


def measure_disk(megabytes, seconds):
    """Each millisecond's bytes wait from when they were due until a sync has ended."""
    data, waits = memoryview(mmap.mmap(-1, 100 * megabytes * 1000 + 4096)), []
    data[:] = os.urandom(len(data))
    with tempfile.TemporaryDirectory(prefix="steady-") as folder:
        file = os.open(f"{folder}/disk", os.O_CREAT | os.O_WRONLY | os.O_DIRECT)
        os.sync()
        began = time.monotonic()

        def now_ms():
            return (time.monotonic() - began) * 1000

        def whole_blocks(milliseconds):
            return -(-milliseconds * megabytes * 1000 // 4096) * 4096

        while len(waits) < seconds * 1000:
            time.sleep(max(0, len(waits) - now_ms()) / 1000)
            due = range(len(waits), min(int(now_ms()) + 1, len(waits) + 100))
            os.write(file, data[:whole_blocks(due.stop) - whole_blocks(due.start)])
            os.fdatasync(file)
            ended_ms = now_ms()
            waits += [ended_ms - at for at in due]
        os.close(file)
    ranked = sorted(waits)
    figures = [ranked[int(share * (len(ranked) - 1))] for share in (0.5, 0.99, 0.999, 1)]
    return {**dict(zip(FIGURES, figures)), "timeline_ms": [max(waits[at:at + 1000]) for at in range(0, seconds * 1000, 1000)]}


def run_one(arguments, kafka, server, job_name, megabytes, partitions):
    if server == "disk":
        return measure_disk(megabytes * arguments.brokers, arguments.seconds)
    if server == "kafka":
        topic = f"steady-{time.time_ns()}"
        result = measure(kafka, topic, megabytes, partitions, arguments.seconds, Job())
        kafka.run("topics", "delete", topic)
        # Its deletion must not fall into the next measurement.
        data = os.path.join(kafka.servers.base, "broker-1", "data")
        until(lambda: not any(name.startswith(topic) for name in os.listdir(data)), "Kafka has removed the topic")
        return result
    job = JOBS[job_name]()
    with started_ottla(arguments, job.broker_configs) as target:
        return measure(target, "steady", megabytes, partitions, arguments.seconds, job)


def print_table(results):
    print("\n| job | MB/s | partitions | server | p50 ms | p99 ms | p99.9 ms | max ms | MB in each third of the time |")
    print("|---" * 9 + "|")
    for case, rounds in results.items():
        cells = [spread([each[figure] for each in rounds]) for figure in FIGURES]
        samples = rounds[-1].get("memory_mb", []) if case[-1] == "ottla" else []
        third = len(samples) // 3
        memory = ", ".join(f"{max(samples[part * third:][:third]):.0f}" for part in range(3)) if third else ""
        print("| " + " | ".join([*map(str, case), *cells, memory]) + " |")
    for case, rounds in results.items():
        if (sent := min(each.get("sent", 1) for each in rounds)) < 0.99:
            print(f"{', '.join(map(str, case))}: only {sent:.0%} of the load was sent in a round; the latency is too low")


def draw(results, path):
    """The round with the median p99 of each server, at the highest rate and the middle number of partitions."""
    job, megabytes = max(case[:2] for case in results)
    partitions = statistics.median_low({case[2] for case in results})
    lines = {
        case[3].capitalize(): sorted(rounds, key=lambda each: each["p99_ms"])[len(rounds) // 2]["timeline_ms"]
        for case, rounds in results.items() if case[:3] == (job, megabytes, partitions)}
    with open(path, "w") as file:
        file.write(timeline_chart(f"The slowest acknowledgement of each second, at {megabytes} MB/s on {partitions} partitions", lines))


def parsed():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--ottla", required=True, metavar="PATH", help="the program `ottla`")
    parser.add_argument("--kafka", default=os.path.join(HERE, "..", "compat", "java", "kafka"), metavar="PATH")
    parser.add_argument("--mb", type=int, nargs="+", default=[50], help="MB/s; default: %(default)s")
    parser.add_argument("--partitions", type=int, nargs="+", default=[100], help="default: %(default)s")
    parser.add_argument("--seconds", type=int, default=30, help="of each measurement; default: %(default)s")
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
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
    kind = subprocess.run(["stat", "-f", "-c", "%T", tempfile.gettempdir()], capture_output=True, text=True).stdout
    if kind.strip() == "tmpfs":
        parser.error(f"{tempfile.gettempdir()} is in memory, where a sync costs nothing: set TMPDIR to a folder on a disk")
    return arguments


def main():
    arguments, results, kafka = parsed(), {}, None
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    with contextlib.ExitStack() as cleanup:
        if "kafka" in arguments.servers:
            subprocess.run([arguments.kafka, "fetch"], check=True, stdout=subprocess.DEVNULL)
            broker = cleanup.enter_context(SingleBroker("kafka", arguments, ["log.segment.delete.delay.ms=100", "log.initial.task.delay.ms=0"]))
            broker.create_topic("warm-up")
            kafka = Target(arguments.ottla, broker, broker.bootstrap)
            kafka.load("warm-up", 50, KAFKA_WARM_UP_S)
        for number in range(arguments.rounds):
            for job, megabytes in itertools.product(arguments.jobs, arguments.mb):
                # The disk's loop knows no partitions and no jobs.
                disk = {}
                for partitions, server in itertools.product(arguments.partitions, arguments.servers[::-1 if number % 2 else 1]):
                    result = disk.get(server) or run_one(arguments, kafka, server, job, megabytes, partitions)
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
