#!/usr/bin/env python3
"""Compares Ottla's coordinator and Apache ZooKeeper: three servers of each, with the same load on the same machine.

usage: compare_zookeeper.py --coordinator PATH --load PATH [--rounds N] [--seconds S]
           [--parts throughput failover million sessions snapshots] [--nodes N] [--only ottla|zookeeper]
           [--works create set get mixed] [--sessions 1 64 1024] [--sizes 100 1000]

tests/compat/zookeeper/zookeeper starts both with the same zoo.cfg: ZooKeeper's sample with maxClientCnxns=0, since all
clients connect from one address. ZooKeeper has a heap of 1 GB (-Xmx1000m, as its zkServer.sh sets it). `zookeeper-load`
is the load for both. Each round runs every part on new servers, Ottla first in even rounds and ZooKeeper first in odd
ones. The table has the medians of all rounds with their range; for failovers and snapshots, those of all
attempts. Each round also prints how long an `fdatasync` of 4 KiB takes.

parts: throughput   requests a second and latency; watch events to 1,000 sessions; memory after that
       failover     SIGKILL of the leader until writes succeed again
       million      memory, a snapshot and a restart with a million nodes
       sessions     memory with 10,000 sessions
       snapshots    how much snapshots delay the slowest request. The disk has pauses of its own, so equal periods with
                    and without snapshots alternate. Ottla only, since ZooKeeper decides itself when it takes them
"""

import argparse
import glob
import json
import os
import resource
import subprocess
import sys
import tempfile
import time

from figures import print_comparison

HERE = os.path.dirname(os.path.abspath(__file__))
RUNNER = os.path.join(HERE, "..", "compat", "zookeeper", "zookeeper")
KINDS = ["ottla", "zookeeper"]
WORKS = ["create", "set", "get", "mixed"]
# Of each kind of work on new servers, so that ZooKeeper's code is compiled.
FIRST_WARM_UP_SECONDS = 10


class Servers:
    """Three servers of one kind, in their own folder."""

    def __init__(self, kind, arguments):
        self.folder = tempfile.TemporaryDirectory(prefix=f"compare-{kind}-", dir=arguments.dir)
        self.kind, self.load = kind, arguments.load
        self.environment = dict(os.environ, ZOOKEEPER_HEAP="-Xmx1000m")
        self.environment.pop("SERVER_COMMAND", None)
        if kind == "ottla":
            coordinator = os.path.abspath(arguments.coordinator)
            self.environment["SERVER_COMMAND"] = f"{coordinator} serve --zoo-cfg"
        self.addresses = self.runner("start", "3", self.folder.name, "maxClientCnxns=0").split()[-1]

    def runner(self, *command):
        done = subprocess.run(
            [RUNNER, *command], env=self.environment, capture_output=True, text=True, timeout=300)
        if done.returncode != 0:
            sys.exit(f"{RUNNER} {' '.join(command)} failed: {done.stdout}{done.stderr}")
        return done.stdout.strip()

    def ask(self, *command, timeout=900):
        full = [self.load, "--servers", self.addresses, *map(str, command)]
        done = subprocess.run(full, capture_output=True, text=True, timeout=timeout)
        if done.returncode != 0:
            sys.exit(f"{' '.join(full)} failed:\n{done.stderr}")
        return json.loads(done.stdout.strip().splitlines()[-1])

    def members(self):
        return sorted(os.listdir(self.folder.name))

    def pid(self, member):
        with open(os.path.join(self.folder.name, member, "pid")) as file:
            return int(file.read())

    def memory_mb(self):
        total = 0
        for member in self.members():
            with open(f"/proc/{self.pid(member)}/status") as status:
                total += sum(int(line.split()[1]) for line in status if line.startswith("VmRSS:"))
        return total / 1024

    def snapshots(self):
        found = glob.glob(os.path.join(self.folder.name, "*", "data", "**", "*snap*"), recursive=True)
        return {(path, os.stat(path).st_mtime_ns) for path in found if os.path.isfile(path)}

    def start_again(self):
        """Stops all servers cleanly and starts them together. Returns the time until all answer, in seconds."""
        self.runner("stop", self.folder.name)
        began = time.monotonic()
        starting = [
            subprocess.Popen([RUNNER, "restart", self.folder.name, member], env=self.environment,
                             stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            for member in self.members()
        ]
        self.ask("wait")
        took = time.monotonic() - began
        for one in starting:
            one.wait()
        return took

    def end(self):
        for member in self.members():
            try:
                os.kill(self.pid(member), 9)
            except OSError:
                pass
        time.sleep(0.5)
        self.folder.cleanup()


def fdatasync_ms(folder):
    with tempfile.NamedTemporaryFile(prefix="compare-", dir=folder) as file:
        times = []
        for _ in range(200):
            os.write(file.fileno(), b"x" * 4096)
            began = time.perf_counter()
            os.fdatasync(file.fileno())
            times.append((time.perf_counter() - began) * 1000)
    times.sort()
    return times[100], times[198]


def throughput(servers, arguments, put):
    for work in arguments.works:
        servers.ask("run", "--work", work, "--sessions", 64, "--size", 100, "--warm-up", 0, "--seconds", FIRST_WARM_UP_SECONDS)
    for work in arguments.works:
        for sessions in arguments.sessions:
            for size in arguments.sizes:
                got = servers.ask(
                    "run", "--work", work, "--sessions", sessions, "--size", size,
                    "--warm-up", arguments.warm_up, "--seconds", arguments.seconds)
                case = f"{work}, {sessions} sessions, {size} B"
                if got["refused"] or got["reconnects"]:
                    print(f"    {case}: {got['refused']} refused, {got['reconnects']} reconnects")
                put(f"{case} | ops/s", got["ops_per_second"])
                for share in ("p50", "p99", "p999"):
                    put(f"{case} | {share} ms", got[f"{share}_ms"])
    got = servers.ask("fan-out", "--watchers", 1000, "--rounds", 20)
    put("watch event to the last of 1,000 sessions | p50 ms", got["p50_ms"])
    put("watch event to the last of 1,000 sessions | p99 ms", got["p99_ms"])
    put("memory of three servers after this load | MB", servers.memory_mb())


def failover(servers, arguments, put):
    for _ in range(arguments.kills):
        leader = servers.runner("leader", servers.folder.name)
        got = servers.ask("failover", "--pid", servers.pid(leader))
        put("SIGKILL of the leader until the next write | ms", got["first_ms"])
        put("SIGKILL of the leader until clients of all servers can write | ms", got["all_ms"])
        servers.runner("restart", servers.folder.name, leader)
        servers.ask("wait")


RATE = ["run", "--work", "set", "--sessions", 16, "--rate", 2000, "--warm-up", 0]


def million(servers, arguments, put):
    servers.ask(*RATE, "--seconds", 5)
    longest = servers.ask(*RATE, "--seconds", 15)["longest_ms"]
    put("slowest request in 15 s at 2,000/s, without a snapshot | ms", longest)
    took = servers.ask("fill", "--nodes", arguments.nodes, "--size", 100, timeout=3600)["seconds"]
    put(f"creation of {arguments.nodes:,} nodes | s", took)
    put(f"memory of three servers with {arguments.nodes:,} nodes | MB", servers.memory_mb())
    before = servers.snapshots()
    longest = 0
    for _ in range(15):
        got = servers.ask(*RATE, "--seconds", 10)
        longest = max(longest, got["longest_ms"])
        if got["refused"] or got["reconnects"]:
            print(f"    {got['refused']} refused, {got['reconnects']} reconnects")
        if len({os.path.dirname(path) for path, _ in servers.snapshots() - before}) == 3:
            put(f"slowest request at 2,000/s during snapshots of {arguments.nodes:,} nodes | ms", longest)
            break
    else:
        print("    some servers took no snapshot", flush=True)
    put(f"restart with {arguments.nodes:,} nodes | s", servers.start_again())
    put("memory of three servers after that restart | MB", servers.memory_mb())


def snapshots(servers, arguments, put):
    if servers.kind != "ottla":
        return
    servers.ask("fill", "--nodes", arguments.nodes, "--size", 100, timeout=3600)
    # So few requests that the members take no snapshots by themselves.
    load = ["run", "--work", "set", "--sessions", 16, "--rate", 200, "--warm-up", 0, "--seconds", 5]
    asked = [arguments.ottla, "coordinator", "-c", servers.addresses, "snapshot"]

    def taken(before):
        return len({os.path.dirname(path) for path, _ in servers.snapshots() - before})

    turns = 12
    for _ in range(arguments.windows):
        before, longest, used = servers.snapshots(), [], 0
        subprocess.run(asked, check=True, capture_output=True)
        while used < turns and (used == 0 or taken(before) < 3):
            longest.append(servers.ask(*load)["longest_ms"])
            used += 1
        if taken(before) < 3:
            print("    some servers took no snapshot", flush=True)
            continue
        put(f"slowest request in about 20 s with snapshots of {arguments.nodes:,} nodes | ms", max(longest))
        before = servers.snapshots()
        longest = [servers.ask(*load)["longest_ms"] for _ in range(used)]
        if taken(before) == 0:
            put("slowest request in about 20 s without a snapshot | ms", max(longest))


def sessions(servers, arguments, put):
    before = servers.memory_mb()
    full = [servers.load, "--servers", servers.addresses, "hold", "--sessions", "10000"]
    with subprocess.Popen(full, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as holding:
        opened = json.loads(holding.stdout.readline())
        time.sleep(5)
        put("creation of 10,000 sessions | s", opened["seconds"])
        put("memory of three servers with 10,000 sessions | MB", servers.memory_mb())
        put("part of it for the sessions | MB", servers.memory_mb() - before)
        put("sessions lost meanwhile | count", json.loads(holding.communicate("")[0])["lost"])


PARTS = {"throughput": throughput, "failover": failover, "million": million, "sessions": sessions,
         "snapshots": snapshots}


def earlier(path):
    """The figures and fdatasync times of earlier rounds in a file."""
    if not path or not os.path.exists(path):
        return {}, []
    with open(path) as file:
        read = json.load(file)
    return read["figures"], read["fdatasync_ms"]


def print_table(figures, flushes):
    for share, times in zip(("p50", "p99"), zip(*flushes)):
        print(f"fdatasync {share}: {min(times):.2f} to {max(times):.2f} ms")
    print_comparison({tuple(name.split(" | ")): values for name, values in figures.items()}, "ZooKeeper")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--coordinator", default="target/release/ottla-coordinator", metavar="PATH",
                        help="default: %(default)s")
    parser.add_argument("--load", default="target/release/zookeeper-load", metavar="PATH",
                        help="default: %(default)s")
    parser.add_argument("--rounds", type=int, default=3, metavar="N", help="default: %(default)s")
    parser.add_argument("--seconds", type=float, default=4, metavar="S",
                        help="duration of each throughput measurement (default: %(default)s)")
    parser.add_argument("--warm-up", type=float, default=1, metavar="S",
                        help="seconds before each of them (default: %(default)s)")
    parser.add_argument("--works", nargs="*", choices=WORKS, default=WORKS, help="kinds of throughput load")
    parser.add_argument("--sessions", nargs="*", type=int, default=[1, 64, 1024], metavar="N",
                        help="numbers of sessions for the throughput")
    parser.add_argument("--sizes", nargs="*", type=int, default=[100, 1000], metavar="BYTES",
                        help="sizes of the nodes' data for the throughput")
    parser.add_argument("--kills", type=int, default=20, metavar="N",
                        help="failovers of each kind per round (default: %(default)s)")
    parser.add_argument("--nodes", type=int, default=1_000_000, metavar="N",
                        help="nodes in the parts million and snapshots (default: %(default)s)")
    parser.add_argument("--windows", type=int, default=10, metavar="N",
                        help="periods with and without snapshots (default: %(default)s)")
    parser.add_argument("--ottla", default="target/release/ottla", metavar="PATH",
                        help="needed for the part snapshots (default: %(default)s)")
    parser.add_argument("--parts", nargs="*", choices=PARTS, default=list(PARTS), help="default: all")
    parser.add_argument("--only", choices=KINDS, help="measure only one of them")
    parser.add_argument("--dir", metavar="FOLDER", help="folder for the servers' data (default: a temporary one)")
    parser.add_argument("--json", metavar="FILE", help="add all figures to this file; the table has the medians of all runs")
    parser.add_argument("--table", action="store_true", help="print the table of the --json file and measure nothing")
    arguments = parser.parse_args()
    files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    figures, flushes = earlier(arguments.json)
    if arguments.table:
        return print_table(figures, flushes)
    for number in range(len(flushes), len(flushes) + arguments.rounds):
        p50, p99 = fdatasync_ms(arguments.dir)
        flushes.append([p50, p99])
        print(f"round {number + 1}: fdatasync p50 {p50:.2f} ms, p99 {p99:.2f} ms", flush=True)
        order = KINDS if number % 2 == 0 else KINDS[::-1]
        for part in arguments.parts:
            for kind in [kind for kind in order if arguments.only in (None, kind)]:

                def put(name, value, kind=kind):
                    figures.setdefault(name, {kind: [] for kind in KINDS})[kind].append(value)
                    print(f"  {kind}: {name.replace(' | ', ': ')} {value:.2f}", flush=True)

                servers = Servers(kind, arguments)
                try:
                    PARTS[part](servers, arguments, put)
                finally:
                    servers.end()
        if arguments.json:
            with open(arguments.json, "w") as file:
                json.dump({"figures": figures, "fdatasync_ms": flushes}, file, indent=1)
    print_table(figures, flushes)


main()
