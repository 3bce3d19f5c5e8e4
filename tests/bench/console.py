#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Measures the console: the memory that it adds to `ottla dev`, and its list pages on a large cluster.

usage: console.py OTTLA [--topics N] [--groups N] [--requests N]

Memory is the resident size of an empty `ottla dev` without the console, with it, and after a visit to each list page.
Then one broker gets topics of one partition and groups with one committed offset each, and `ottla console` runs beside
it. Each page is requested over a new connection and read to its end, while the console keeps polling the cluster.
"""

import argparse
import statistics
import tempfile
import time
import urllib.request

from confluent_kafka import ConsumerGroupTopicPartitions, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from servers import until
from servers.local import Servers
from servers.ports import free_port

TIMEOUT_S = 1800
AT_ONCE = 500
PAGES = ["/", "/topics", "/topics?sort=-size", "/topics?q=77", "/topics?sort=-name&page=100", "/groups", "/groups?q=77",
         "/brokers", "/brokers/1", "/goto/results?q=77"]


def get(port, path):
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://127.0.0.1:{port}{path}") as answer:
        return answer.read().decode()


def start_dev(servers, name, flags):
    dev = servers.add_dev(name=name, more_flags=["--registry-port", "0", *flags])
    dev.start()
    until(lambda: any("ready in" in line for line in dev.printed()), "ottla dev is ready")
    return dev


def measure_memory(servers):
    port = free_port()
    without = start_dev(servers, "without", ["--no-console"])
    dev = start_dev(servers, "with", ["--console-port", str(port)])
    time.sleep(5)
    base = without.memory_mb()
    print(f"ottla dev --no-console        {base:6.1f} MB")
    print(f"with the console, unvisited   {dev.memory_mb() - base:+6.1f} MB")
    for path in PAGES:
        get(port, path)
    time.sleep(10)
    print(f"with the console, visited     {dev.memory_mb() - without.memory_mb():+6.1f} MB", flush=True)
    without.kill()
    dev.kill()


def fill(address, topics, groups):
    client = {"bootstrap.servers": address, "socket.timeout.ms": 300_000, "log_level": 0}
    admin = AdminClient(client)
    names = [f"topic-{number:05}" for number in range(topics)]
    for first in range(0, topics, AT_ONCE):
        new = [NewTopic(name, 1, 1) for name in names[first:first + AT_ONCE]]
        for created in admin.create_topics(new, request_timeout=TIMEOUT_S, operation_timeout=TIMEOUT_S).values():
            created.result()
    producer = Producer(client)
    for number, name in enumerate(names[:AT_ONCE]):
        producer.produce(name, b"x" * (1 + number * 7919 % 1000))
    assert producer.flush(TIMEOUT_S) == 0

    def commit(number):
        offsets = ConsumerGroupTopicPartitions(f"group-{number:05}", [TopicPartition(names[number % topics], 0, 0)])
        return admin.alter_consumer_group_offsets([offsets], request_timeout=TIMEOUT_S).values()

    for first in range(0, groups, AT_ONCE):
        for committed in [it for number in range(first, min(groups, first + AT_ONCE)) for it in commit(number)]:
            committed.result()


def measure_pages(servers, arguments):
    address = start_dev(servers, "large", ["--no-console"]).address
    fill(address, arguments.topics, arguments.groups)
    port = free_port()
    console = servers.add("console", [servers.program, "console", "-b", address, "--listen", f"127.0.0.1:{port}"])
    console.start()
    console.until_it_listens(port)
    until(lambda: f"group-{arguments.groups - 1:05}" in get(port, "/groups?sort=-name"), "all groups show", TIMEOUT_S, 1)
    began, cpu = time.monotonic(), console.cpu_seconds()
    times = {path: [] for path in PAGES}
    for _ in range(arguments.requests):
        for path in PAGES:
            sent = time.perf_counter()
            get(port, path)
            times[path].append((time.perf_counter() - sent) * 1000)
        time.sleep(0.2)
    print(f"\n{arguments.topics} topics, {arguments.groups} groups\n{'page':30}{'median':>10}{'slowest':>10}")
    for path, took in times.items():
        print(f"{path:30}{statistics.median(took):7.1f} ms{max(took):7.1f} ms")
    share = (console.cpu_seconds() - cpu) / (time.monotonic() - began)
    print(f"the console: {console.memory_mb():.0f} MB, {share:.0%} of a core")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("ottla", help="the program ottla")
    parser.add_argument("--topics", type=int, default=10_000)
    parser.add_argument("--groups", type=int, default=10_000)
    parser.add_argument("--requests", type=int, default=50, help="of each page")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as base, Servers(arguments.ottla, base) as servers:
        measure_memory(servers)
        measure_pages(servers, arguments)


if __name__ == "__main__":
    main()
