#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Measures the downtime of an adoption. One Kafka 4.4 is filled and stopped; the time runs from the end of its process,
through `ottla adopt` and the broker's start, to the first write that Ottla acknowledges with acks=all.

Exits with 1 if that takes longer than --limit. Kafka's own stop is shown, and not counted.
"""

import argparse
import os
import resource
import sys
import tempfile
import time

from confluent_kafka import Producer

from servers import Failed, until
from servers.adoption import Site

PARTITIONS_PER_TOPIC = 500
TIMEOUT_S = 900


def write(site, partitions, count, size):
    """Writes `count` records to each of the partitions, and waits for their acknowledgements."""
    errors = []
    producer = Producer({"bootstrap.servers": site.bootstrap, "acks": "all", "log_level": 0, "message.timeout.ms": TIMEOUT_S * 1000})
    for topic, partition in partitions:
        for _ in range(count):
            while len(producer) > 50_000:
                producer.poll(0.05)
            producer.produce(topic, b"x" * size, partition=partition,
                             on_delivery=lambda error, _: errors.extend([error] if error else []))
    if producer.flush(TIMEOUT_S) or errors:
        raise Failed(f"records were not acknowledged: {errors[:1]}")


def measure(site, arguments):
    site.prepare()
    site.start_kafka()
    partitions = [(f"topic-{number // PARTITIONS_PER_TOPIC}", number % PARTITIONS_PER_TOPIC) for number in range(arguments.partitions)]
    for topic, last in dict(partitions).items():
        site.run("topics", "create", topic, "--partitions", str(last + 1))
    write(site, partitions, arguments.records, 1000)
    marks = [("", time.monotonic())]
    kafka = site.processes["kafka-1"].process
    kafka.terminate()
    until(lambda: kafka.poll() is not None, "Kafka has stopped", TIMEOUT_S, pause_s=0.01)
    marks.append(("Kafka's stop", time.monotonic()))
    for name, step in [("ottla adopt", lambda: site.on_each_node("adopt")), ("the broker's start", site.start_ottla),
                       ("the first write", lambda: write(site, partitions[-1:], 1, 1000)),
                       ("ottla adopt verify", lambda: site.run("adopt", "verify"))]:
        step()
        marks.append((name, time.monotonic()))
    for (_, began), (name, ended) in zip(marks, marks[1:]):
        print(f"{name:<20} {ended - began:6.1f} s")
    return dict(marks)["the first write"] - dict(marks)["Kafka's stop"]


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--ottla", default="target/release/ottla", metavar="PATH", help="default: %(default)s")
    parser.add_argument("--partitions", type=int, default=10_000, metavar="N", help="default: %(default)s")
    parser.add_argument("--records", type=int, default=20, metavar="N", help="of 1 kB, in each partition (default: %(default)s)")
    parser.add_argument("--mode", choices=["kraft", "zookeeper"], default="kraft", help="zookeeper runs Kafka 3.9")
    parser.add_argument("--limit", type=float, default=60, metavar="SECONDS", help="default: %(default)s")
    arguments = parser.parse_args()
    # Kafka keeps a file open for each partition.
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with tempfile.TemporaryDirectory(prefix="adoption-") as base:
        try:
            with Site(os.path.abspath(arguments.ottla), f"{base}/site", arguments.mode, 1, jvm=["-Xmx2g"],
                      settings={"broker.session.timeout.ms": 120_000} if arguments.mode == "kraft" else {}) as site:
                downtime = measure(site, arguments)
        except Failed as failed:
            return f"error: {failed}"
    print(f"{arguments.partitions:,} partitions: {downtime:.1f} s from Kafka's stop to the first acknowledged write")
    return int(downtime > arguments.limit)


if __name__ == "__main__":
    sys.exit(main())
