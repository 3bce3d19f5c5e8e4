#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Measures record search in one broker: a lookup by key with and without the index, and scans for text and fields.

The topic has 6 partitions and the default segments of 1 GiB. Its records are JSON of 1 kB, each with a key of its own. The
scans cover the newest `--scan-megabytes`, which should fit into the page cache, and find nothing. Times are those that
`ottla search` reports: from its first request about the topic to the last hit, without the start of the process.

The last case produces to another topic, alone and while two scans run.
"""

import argparse
import json
import random
import signal
import statistics
import subprocess
import sys
import threading
import time
from pathlib import Path

from figures import spread
from single_broker import PARTITIONS, SingleBroker

RECORD_BYTES = 1000
WORDS = "order customer shipped pending invoice Berlin Lisbon express standard refund voucher warehouse parcel".split()


def values(count):
    choose = random.Random(1)
    for number in range(count):
        order = {"state": choose.choice(WORDS), "items": [{"sku": f"A{choose.randrange(10**6)}", "count": 2}] * 3, "note": ""}
        order["total"] = number
        room = RECORD_BYTES - len(json.dumps(order))
        order["note"] = " ".join(choose.choices(WORDS, k=200))[:room]
        yield json.dumps(order).encode()


class Bench:
    def __init__(self, arguments):
        self.arguments = arguments
        self.server = SingleBroker("ottla", arguments)
        self.records = int(arguments.gigabytes * 1e9 / RECORD_BYTES)

    def command(self, *words):
        return [self.arguments.ottla, *map(str, words), "-b", self.server.bootstrap]

    def fill(self):
        self.server.create_topic("orders")
        some = list(values(1000))
        command = self.command("produce", "orders", "-K", "\\t", "--acks", "1", "--quiet")
        with subprocess.Popen(command, stdin=subprocess.PIPE) as producer:
            for first in range(0, self.records, len(some)):
                numbers = range(first, min(first + len(some), self.records))
                producer.stdin.write(b"".join(b"order-%d\t%s\n" % pair for pair in zip(numbers, some)))
        if producer.returncode != 0:
            sys.exit("cannot fill the topic")

    def search(self, text, hits):
        done = subprocess.run(self.command("search", "orders", text, "--json"), capture_output=True, text=True, check=True)
        report = json.loads(done.stderr.splitlines()[-1])
        if report["records"] != hits or not report["in_broker"]:
            sys.exit(f"{text}: expected {hits} records from a search in the broker, got {report}")
        return report

    def bytes_of(self, extension):
        return sum(file.stat().st_size for file in Path(self.server.folder.name).rglob(f"orders-*/*.{extension}"))

    def wait_for_index(self):
        """Until a lookup reads no more than the newest records of each partition."""
        deadline, size = time.monotonic() + 600, -1
        while True:
            while size != (size := self.bytes_of("keyindex")):
                time.sleep(2)
            if self.search("key:absent", 0)["bytes_scanned"] < PARTITIONS * 9e6 + self.records:
                return
            if time.monotonic() > deadline:
                sys.exit("the index is not built")
            size = -1

    def keys(self):
        first = self.search("key:order-0", 1)
        print(f"first lookup, without an index: {first['seconds']:.1f} s", flush=True)
        self.wait_for_index()
        choose = random.Random(2)
        reports = [self.search(f"key:order-{choose.randrange(self.records)}", 1) for _ in range(self.arguments.lookups)]
        times = [report["seconds"] * 1000 for report in reports]
        scanned = statistics.median(report["bytes_scanned"] for report in reports)
        print(f"lookup with the index: {spread(times)} ms, {scanned / 1e6:.1f} MB scanned")
        log, index = self.bytes_of("log"), self.bytes_of("keyindex")
        print(f"index: {index / 1e6:.1f} MB, {100 * index / log:.2f} % of a log of {log / 1e9:.1f} GB", flush=True)

    def newest(self):
        skipped = max(0, self.records - self.arguments.scan_megabytes * 10**6 // RECORD_BYTES)
        return f"offset>={skipped // PARTITIONS}"

    def scans(self):
        self.search(f"{self.newest()} warming", 0)
        for name, text in [("text", "Timeout"), ("digits", "99887766"), ("field", "value.total>5000"), ("regex", r"/refund\d/")]:
            scope = self.newest() if name != "regex" else f"offset>={max(0, self.records - 50_000) // PARTITIONS}"
            before = self.server.cpu_seconds()
            reports = [self.search(f"{scope} {text}", 0) for _ in range(3)]
            cores = (self.server.cpu_seconds() - before) / sum(report["seconds"] for report in reports)
            rate = spread([report["offsets_searched"] / report["seconds"] / 1e6 for report in reports])
            print(f"{name} ({text}): {rate} million records/s, on {cores:.1f} cores of the broker", flush=True)

    def producers(self):
        def latency():
            command = self.command("bench", "latency", "beside", "--duration", f"{self.arguments.seconds}s", "--json")
            return subprocess.run(command, capture_output=True, text=True, check=True).stdout.splitlines()[-1]

        def scan():
            while not is_done.is_set():
                self.search(f"{self.newest()} Timeout", 0)

        self.server.create_topic("beside")
        print("producer alone:", latency(), flush=True)
        is_done = threading.Event()
        scans = [threading.Thread(target=scan) for _ in range(2)]
        for thread in scans:
            thread.start()
        try:
            print("producer beside two scans:", latency(), flush=True)
        finally:
            is_done.set()
            for thread in scans:
                thread.join()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--ottla", required=True, help="an optimized ottla")
    parser.add_argument("--gigabytes", type=float, default=10, help="the size of the topic, in the temporary folder")
    parser.add_argument("--scan-megabytes", type=int, default=1000)
    parser.add_argument("--lookups", type=int, default=20)
    parser.add_argument("--seconds", type=int, default=5, help="of each producer's run")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    bench = Bench(parser.parse_args())
    try:
        bench.fill()
        bench.scans()
        bench.producers()
        bench.keys()
    finally:
        bench.server.stop()


if __name__ == "__main__":
    main()
