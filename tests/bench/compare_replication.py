#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Compares three brokers of Ottla and of Apache Kafka, with the same load on the same machine.

usage: compare_replication.py --binaries FOLDER --kafka tests/compat/java/kafka
                              [--rounds N] [--seconds S] [--warm-up S] [--parts load catch-up failover]
                              [--partitions N…] [--failover N…] [--only ottla|kafka]

FOLDER has `ottla`, `ottla-broker`, `ottla-coordinator` and `failover-probe` (a target folder). Ottla also runs three
coordinators; Kafka's brokers are KRaft controllers too, with a heap of 1 GB each, as Kafka's scripts set it. Topics
have three replicas and min.insync.replicas=2, and the load uses acks=all.

load: throughput with records of 1 kB, and latency at 1,000 records a second, for one topic after the other in the same
      cluster after a warm-up. CPU is the time of all processes of a cluster per MB of records.
catch-up: kills a follower, writes records without it and starts it again. The rate is what was written in between,
      divided by the time from its start until it is in every ISR again.
failover: kills a broker with SIGKILL and writes to every partition until the last one has acknowledged a record. Then
      starts the broker again, stops it with SIGTERM and starts it once more; each start is measured until the broker
      is in every ISR.
"""

import argparse
import json
import os
import resource
import signal
import subprocess
import sys
import tempfile
import time

from figures import print_comparison
from servers import Failed, until
from servers.local import Servers
from servers.ports import free_ports
from single_broker import fdatasync_ms

NODES = (1, 2, 3)
STEP = 5000
SENT = ["--acks", "all", "--record-size", "1000"]


class Cluster(Servers):
    """Three brokers with their coordinators."""

    def __init__(self, kind, arguments, durability):
        self.kind, self.arguments, self.durability = kind, arguments, durability
        self.folder = tempfile.TemporaryDirectory(prefix="compare-replication-")
        super().__init__(arguments.binaries, self.folder.name)
        self.ports = dict(zip(NODES, free_ports(3)))
        if kind == "ottla":
            self.add_ottla(durability)
        else:
            self.add_kafkas()
        self.start()
        self.bootstrap = ",".join(f"127.0.0.1:{port}" for port in self.ports.values())
        try:
            self.until(lambda: self.live_brokers() == 3, "all brokers are registered")
        except Failed:
            self.stop()
            raise

    def add_ottla(self, durability):
        self.add_coordinators(free_ports(3), free_ports(3))
        for node, port in self.ports.items():
            self.add_broker(node, port, [f"acks.all.durability={durability}"])

    def add_kafkas(self):
        controllers = dict(zip(NODES, free_ports(3)))
        voters = ",".join(f"{node}@127.0.0.1:{port}" for node, port in controllers.items())
        for node, port in self.ports.items():
            self.add_kafka(self.arguments.kafka, node, port, [
                f"node.id={node}", f"controller.quorum.voters={voters}",
                f"listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controllers[node]}",
            ], env={**os.environ, "KAFKA_PLAIN": "1"})

    def kill(self, node, number):
        self.brokers[node].signal(number)
        self.brokers[node].process.wait()

    def start_again(self, node, topic, partitions):
        """Starts a broker. Returns the time until it is in every ISR, in seconds."""
        began = time.monotonic()
        self.brokers[node].start()
        self.wait_until_whole(topic, partitions, self.others(node))
        return time.monotonic() - began

    def others(self, node):
        return [port for other, port in self.ports.items() if other != node]

    def ottla(self, *command, check=True):
        full = [f"{self.arguments.binaries}/ottla", *command]
        done = subprocess.run(full, capture_output=True, text=True, timeout=600)
        if check and done.returncode != 0:
            raise Failed(f"{' '.join(full)}: {done.stderr.strip()}")
        return done.stdout

    def live_brokers(self):
        out = self.ottla("cluster", "describe", "-b", self.bootstrap, "--json", check=False)
        brokers = json.loads(out)["brokers"] if out.startswith("{") else []
        # Kafka also lists brokers that are down.
        return sum(not broker["fenced"] for broker in brokers)

    def is_whole(self, described, partitions):
        found = json.loads(described)["partitions"] if described.startswith("{") else []
        led = [each for each in found if each["leader"] is not None and len(each["isr"]) == 3]
        return len(led) >= partitions

    def create(self, topic, partitions):
        """Creates a topic in steps, since Kafka writes at most 10,000 metadata records at a time."""
        self.ottla(
            "topics", "create", topic, "-b", self.bootstrap, "--partitions", str(min(partitions, STEP)),
            "--replication-factor", "3", "--config", "min.insync.replicas=2")
        for count in range(2 * STEP, partitions + STEP, STEP):
            self.ottla("topics", "alter", topic, "-b", self.bootstrap,
                       "--partitions", str(min(count, partitions)))
        self.wait_until_whole(topic, partitions, self.ports.values())

    def wait_until_whole(self, topic, partitions, ports):
        """Waits until each of these brokers knows every leader and has all replicas in sync."""
        for port in ports:
            describe = ["topics", "describe", topic, "-b", f"127.0.0.1:{port}", "--json"]
            self.until(lambda: self.is_whole(self.ottla(*describe, check=False), partitions),
                       f"every replica of {topic} is in sync")

    def bench(self, *command):
        out = self.ottla("bench", *command, "-b", self.bootstrap, "--json")
        return json.loads(out.strip().splitlines()[-1])

    def warm_up(self, topic, seconds):
        """Applies a load that is not measured. It may fail at first: leaders learn late that they lead."""
        def is_done():
            try:
                return self.bench("produce", topic, "--duration", f"{seconds}s", *SENT)
            except Failed:
                return False

        self.until(is_done, f"{topic} can be written to")

    def until(self, condition, what):
        until(condition, what, self.arguments.timeout, pause_s=0.2)

    def last_errors(self):
        return [line[:300] for line in self.lines() if " ERROR " in line or " WARN " in line or "panicked" in line][-12:]

    def stop(self):
        super().stop()
        self.folder.cleanup()


def load(cluster, put):
    """Measures throughput, latency and their cost."""
    arguments = cluster.arguments
    cluster.create("warm-up", 12)
    cluster.warm_up("warm-up", arguments.warm_up)
    for partitions in arguments.partitions:
        topic, case = f"load-{partitions}", f"{partitions:,} partitions, {cluster.durability}"
        cluster.create(topic, partitions)
        cluster.warm_up(topic, 2)
        before = cluster.cpu_seconds()
        produced = cluster.bench("produce", topic, "--duration", f"{arguments.seconds}s", *SENT)
        spent = cluster.cpu_seconds() - before
        megabytes = produced["megabytes_per_second"] * arguments.seconds
        latency = cluster.bench("latency", topic, "--duration", f"{arguments.seconds}s", *SENT)
        acknowledged = latency["acknowledged_after"]
        put(f"produce, {case}|MB/s", produced["megabytes_per_second"])
        put(f"produce, {case}|CPU ms/MB", spent * 1000 / max(megabytes, 0.001))
        put(f"latency, {case}|p50 ms", acknowledged["p50_ms"])
        put(f"latency, {case}|p99 ms", acknowledged["p99_ms"])
        put(f"latency, {case}|p99.9 ms", acknowledged["p999_ms"])
    put(f"memory of all processes after that, {cluster.durability}|MB", cluster.memory_mb())


def catch_up(cluster, put):
    """Measures how fast a follower fetches the records that it missed."""
    cluster.create("missed", 12)
    cluster.warm_up("missed", cluster.arguments.warm_up)
    cluster.kill(3, signal.SIGKILL)
    cluster.bootstrap = ",".join(f"127.0.0.1:{port}" for port in cluster.others(3))
    cluster.until(lambda: cluster.live_brokers() == 2, "the cluster has noticed that a broker is down")
    cluster.warm_up("missed", 2)
    seconds = 2 * cluster.arguments.seconds
    produced = cluster.bench("produce", "missed", "--duration", f"{seconds}s", *SENT)
    missed = produced["megabytes_per_second"] * seconds
    took = cluster.start_again(3, "missed", 12)
    put("records that a follower missed|MB", missed)
    put("time until the follower is in sync, from its start|s", took)
    put("rate of catching up|MB/s", missed / took)


def failover(cluster, put):
    """Measures how long partitions cannot be written to after SIGKILL of a broker, and how long it takes to start."""
    for partitions in cluster.arguments.failover:
        topic, case = f"failover-{partitions}", f"{partitions:,} partitions"
        began = time.monotonic()
        cluster.create(topic, partitions)
        put(f"creation of {case}|s", time.monotonic() - began)
        time.sleep(3)
        # Memory of the whole cluster, not the growth: a heap that has grown before would hide that.
        put(f"memory of all processes with {case}|MB", cluster.memory_mb())
        probe = subprocess.Popen([
            f"{cluster.arguments.binaries}/failover-probe", "--topic", topic,
            "--bootstrap-server", ",".join(f"127.0.0.1:{port}" for port in cluster.others(1)),
            "--partitions", str(partitions)],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        if probe.stdout.readline().strip() != "ready":
            raise Failed("failover-probe could not write to every partition")
        cluster.kill(1, signal.SIGKILL)
        probe.stdin.write("killed\n")
        probe.stdin.flush()
        times = json.loads(probe.stdout.readline())
        probe.wait()
        put(f"SIGKILL of a broker until the last of {case} accepts records|ms", times["last_ms"])
        put(f"SIGKILL of a broker until half of {case} accept records|ms", times["p50_ms"])
        put(f"restart after SIGKILL with {case}|s", cluster.start_again(1, topic, partitions))
        began = time.monotonic()
        cluster.kill(1, signal.SIGTERM)
        put(f"clean shutdown with {case}|s", time.monotonic() - began)
        put(f"restart after a clean shutdown with {case}|s", cluster.start_again(1, topic, partitions))


PARTS = {"load": load, "catch-up": catch_up, "failover": failover}


def measure(kind, arguments, part, durability, put):
    cluster = None
    try:
        cluster = Cluster(kind, arguments, durability)
        PARTS[part](cluster, put)
    except Failed as failed:
        # Keep the results so far and continue with the other cluster.
        print(f"  {kind}, {part}, {durability}: {failed}", flush=True)
        for line in cluster.last_errors() if cluster is not None else []:
            print(f"    {line}", flush=True)
    finally:
        if cluster is not None:
            cluster.stop()


def allow_files(count):
    """Raises the limit of open files, since each partition needs some on every broker."""
    try:
        resource.setrlimit(resource.RLIMIT_NOFILE, (count, count))
    except (OSError, ValueError):
        print(f"cannot raise the limit of open files above {resource.getrlimit(resource.RLIMIT_NOFILE)[1]}")


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--binaries", required=True, metavar="FOLDER",
                        help="folder with ottla, ottla-broker, ottla-coordinator and failover-probe")
    parser.add_argument("--kafka", required=True, metavar="PATH", help="the script tests/compat/java/kafka")
    parser.add_argument("--rounds", type=int, default=3, metavar="N", help="default: %(default)s")
    parser.add_argument("--seconds", type=int, default=5, metavar="S",
                        help="duration of each measurement (default: %(default)s)")
    parser.add_argument("--warm-up", type=int, default=20, metavar="S",
                        help="seconds of load before the first measurement (default: %(default)s)")
    parser.add_argument("--timeout", type=int, default=180, metavar="S",
                        help="timeout for each state that the cluster must reach (default: %(default)s)")
    parser.add_argument("--parts", nargs="*", choices=PARTS, default=list(PARTS), help="default: all")
    parser.add_argument("--partitions", type=int, nargs="*", default=[1, 12, 120, 1200], metavar="N",
                        help="sizes of the topics for the load")
    parser.add_argument("--failover", type=int, nargs="*", default=[1000, 10000], metavar="N",
                        help="sizes of the topics for the failover")
    parser.add_argument("--only", choices=["ottla", "kafka"], help="measure only one of them")
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    tasks = [(part, durability) for part in arguments.parts
             for durability in (["disk", "page-cache"] if part == "load" else ["disk"])]
    allow_files(200_000)
    figures = {}
    for number in range(arguments.rounds):
        p50, p99 = fdatasync_ms()
        print(f"round {number + 1}: fdatasync p50 {p50:.2f} ms, p99 {p99:.2f} ms", flush=True)
        order = ["ottla", "kafka"] if number % 2 == 0 else ["kafka", "ottla"]
        for part, durability in tasks:
            for kind in [kind for kind in order if arguments.only in (None, kind)]:
                def put(what, value, kind=kind):
                    figures.setdefault(tuple(what.split("|")), {}).setdefault(kind, []).append(value)
                    print(f"  {kind}: {what} {value:.2f}", flush=True)

                measure(kind, arguments, part, durability, put)
    print_comparison(figures)


main()
