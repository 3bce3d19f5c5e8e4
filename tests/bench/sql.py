#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Measures `ottla sql`: a sum by country over records of 200 B as JSON, and the memory of `ottla` at ten times as many.

Each round also times `ottla consume` of the same topic into /dev/null. Needs `duckdb` on the PATH, and 5 GB of temporary space.
"""

import argparse
import collections
import csv
import json
import re
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from figures import spread
from single_broker import SingleBroker

RECORD_BYTES, COUNTRIES = 200, ["de", "fr", "jp", "pt", "us"]
ORDERS = [{"country": COUNTRIES[number % 5], "total": number, "customer": f"c{number}", "note": ""} for number in range(1000)]


def line(order):
    return json.dumps({**order, "note": "x" * (RECORD_BYTES - len(json.dumps(order)))}).encode() + b"\n"


def fill(command, topic, thousands):
    lines = b"".join(map(line, ORDERS))
    with subprocess.Popen([*command, "produce", topic, "--acks", "1", "--quiet"], stdin=subprocess.PIPE) as producer:
        for _ in range(thousands):
            producer.stdin.write(lines)
    if producer.returncode != 0:
        sys.exit("cannot fill the topic")


def measure(command, output):
    """The seconds of a command, and the most memory of its own process in MB."""
    began, kilobytes = time.monotonic(), 0
    with subprocess.Popen(command, stdout=output, stderr=subprocess.DEVNULL) as process:
        while process.poll() is None:
            found = re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{process.pid}/status").read_text())
            kilobytes = int(found[1]) if found else kilobytes
            time.sleep(0.02)
    if process.returncode != 0:
        sys.exit(f"{command} has failed")
    return time.monotonic() - began, kilobytes / 1000


def aggregate(command, topic, thousands):
    sums = collections.Counter()
    for order in ORDERS:
        sums[order["country"]] += order["total"] * thousands
    with tempfile.TemporaryFile("w+") as output:
        result = measure([*command, "sql", f"select country, sum(total) as total from {topic} group by 1"], output)
        output.seek(0)
        if {row["country"]: int(row["total"]) for row in csv.DictReader(output)} != sums:
            sys.exit("the sums are wrong")
    return result


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--ottla", required=True, help="an optimized ottla")
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    with SingleBroker("ottla", arguments) as server:
        command = [arguments.ottla, "-b", server.bootstrap]
        for topic, thousands in (("small", 1000), ("large", 10_000)):
            server.create_topic(topic)
            fill(command, topic, thousands)
            consume = [*command, "consume", topic, "--from-beginning", "--exit-at-end"]
            rounds = [(*aggregate(command, topic, thousands), measure(consume, subprocess.DEVNULL)[0]) for _ in range(arguments.rounds)]
            seconds, megabytes, reading = map(spread, zip(*rounds))
            print(f"{thousands * 1000:,} records: sql {seconds} s, with {megabytes} MB in ottla; consume {reading} s", flush=True)


if __name__ == "__main__":
    main()
