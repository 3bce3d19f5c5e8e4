#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Measures one broker with a topic of many partitions: its creation, the broker's stops and starts, and its memory.

usage: partitions.py --ottla PATH [--partitions N] [--rounds N]

Each round starts a new coordinator and broker. A start lasts until the broker says that it listens, which it does when
all its partitions have a leader. Memory is the broker's resident memory without mapped files, two seconds later.
"""

import argparse
import os
import signal
import subprocess
import sys
import tempfile
import time

from figures import spread
from servers import Failed, until
from servers.local import Servers
from servers.ports import free_port

SETTLE_SECONDS = 2


def start(server):
    """Starts a server and waits until it says that it listens."""
    size = os.path.getsize(server.log.name)

    def listens():
        if not server.runs():
            raise Failed(f"{server.name} did not start: {server.printed()[-3:]}")
        with open(server.log.name, "rb") as log:
            log.seek(size)
            return b" listens on " in log.read()

    server.start()
    until(listens, f"{server.name} listens", timeout_s=900, pause_s=0.005)


def stop(server):
    server.signal(signal.SIGTERM)
    # Without a timeout, with which Python would poll and add up to 50 ms.
    server.process.wait()


def memory_mb(server):
    time.sleep(SETTLE_SECONDS)
    return server.memory_mb("RssAnon")


def seconds(work):
    began = time.monotonic()
    work()
    return time.monotonic() - began


def measure(ottla, partitions, folder):
    port = free_port()
    create = [ottla, "-b", f"127.0.0.1:{port}", "topics", "create", "many", "--partitions", str(partitions)]
    with Servers(ottla, folder) as servers:
        servers.add_coordinators()
        broker = servers.add_broker(1, port)
        start(servers.members[1])
        start(broker)
        yield "create the topic | s", seconds(lambda: subprocess.run(create, check=True, capture_output=True))
        yield "memory after that | MB", memory_mb(broker)
        yield "clean stop | s", seconds(lambda: stop(broker))
        yield "start after a clean stop | s", seconds(lambda: start(broker))
        yield "memory after that start | MB", memory_mb(broker)
        broker.kill()
        yield "start after `kill -9` | s", seconds(lambda: start(broker))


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
        print(f"| {case} | {spread(values)} |")


main()
