#!/usr/bin/env python3
"""Measures one broker with a topic of many partitions: its creation, the broker's stops and starts, and its memory.

usage: partitions.py --ottla PATH [--partitions N] [--rounds N]

Each round starts a new coordinator and broker. A start lasts until the broker says that it listens, which it does when
all its partitions have a leader. Memory is the broker's resident memory without mapped files, two seconds later.
"""

import argparse
import os
import signal
import statistics
import subprocess
import sys
import tempfile
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "harness"))
from ports import free_ports

SETTLE_SECONDS = 2


class Server:
    def __init__(self, *command):
        self.command, self.process = command, None

    def start(self):
        self.process = subprocess.Popen(self.command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
        if not self.process.stdout.readline():
            sys.exit(f"{' '.join(self.command)} did not start")

    def stop(self, number):
        if self.process:
            self.process.send_signal(number)
            self.process.wait()

    def memory_mb(self):
        time.sleep(SETTLE_SECONDS)
        with open(f"/proc/{self.process.pid}/status") as status:
            return next(int(line.split()[1]) for line in status if line.startswith("RssAnon:")) / 1024


def seconds(work):
    began = time.monotonic()
    work()
    return time.monotonic() - began


def measure(ottla, partitions, folder):
    at_coordinator, at_broker = (f"127.0.0.1:{port}" for port in free_ports(2))
    coordinator = Server(ottla, "coordinator", "serve", "--dir", f"{folder}/coordinator", "--listen", at_coordinator)
    broker = Server(ottla, "broker", "serve", "--id", "1", "--dir", f"{folder}/broker", "--listen", at_broker,
                    "--coordinators", at_coordinator)
    create = [ottla, "-b", at_broker, "topics", "create", "many", "--partitions", str(partitions)]
    try:
        coordinator.start()
        broker.start()
        yield "create the topic | s", seconds(lambda: subprocess.run(create, check=True, capture_output=True))
        yield "memory after that | MB", broker.memory_mb()
        yield "clean stop | s", seconds(lambda: broker.stop(signal.SIGTERM))
        yield "start after a clean stop | s", seconds(broker.start)
        yield "memory after that start | MB", broker.memory_mb()
        broker.stop(signal.SIGKILL)
        yield "start after `kill -9` | s", seconds(broker.start)
    finally:
        broker.stop(signal.SIGKILL)
        coordinator.stop(signal.SIGKILL)


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--ottla", required=True, metavar="PATH", help="the program `ottla`")
    parser.add_argument("--partitions", type=int, default=10_000, metavar="N", help="default: %(default)s")
    parser.add_argument("--rounds", type=int, default=5, metavar="N", help="default: %(default)s")
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    figures = {}
    for _ in range(arguments.rounds):
        with tempfile.TemporaryDirectory(prefix="partitions-") as folder:
            for case, value in measure(arguments.ottla, arguments.partitions, folder):
                figures.setdefault(case, []).append(value)
    print("| case | unit | Ottla |\n|---|---|---|")
    for case, values in figures.items():
        print(f"| {case} | {statistics.median(values):,.2f} |")


main()
