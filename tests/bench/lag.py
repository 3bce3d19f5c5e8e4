#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""How `ottla lag`, a scrape and the brokers' own checks grow with the number of groups.

Three brokers have 50 topics of 6 partitions with 2,000 records each. Each group has committed
random offsets in all partitions of one topic.
"""

import argparse
import random
import re
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable
from functools import partial
from pathlib import Path

from confluent_kafka import ConsumerGroupTopicPartitions, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from figures import spread
from servers import until

TOPICS, PARTITIONS, RECORDS = 50, 6, 2000
TIMEOUT_S = 300
IDLE_S = 30


def fill(ottla: str, address: str) -> None:
    topics = [f"topic-{number}" for number in range(TOPICS)]
    create = [ottla, "-b", address, "topics", "create", *topics, "-p", str(PARTITIONS), "-r", "3"]
    subprocess.run(create, check=True, stdout=subprocess.DEVNULL)
    producer = Producer({"bootstrap.servers": address, "batch.size": 16384})
    for topic in topics:
        for number in range(PARTITIONS * RECORDS):
            producer.produce(topic, b"x" * 200, partition=number % PARTITIONS)
        assert producer.flush(TIMEOUT_S) == 0


def add_groups(address: str, numbers: range) -> None:
    admin = AdminClient({"bootstrap.servers": address})
    chance = random.Random(numbers.start)
    for first in range(0, len(numbers), 100):
        commits = []
        for number in numbers[first : first + 100]:
            topic = f"topic-{number % TOPICS}"
            offsets = [
                TopicPartition(topic, partition, chance.randrange(RECORDS))
                for partition in range(PARTITIONS)
            ]
            group = ConsumerGroupTopicPartitions(f"group-{number}", offsets)
            commits += list(admin.alter_consumer_group_offsets([group]).values())
        for commit in commits:
            commit.result()


def lag(ottla: str, address: str, groups: int) -> None:
    done = subprocess.run([ottla, "-b", address, "lag", "--json"], check=True, capture_output=True)
    assert done.stdout.count(b"\n") == groups * PARTITIONS


def scrape(url: str) -> str:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url) as page:
        return str(page.read().decode())


def cpu_s(pid: int) -> float:
    user, system = Path(f"/proc/{pid}/stat").read_text().split()[13:15]
    return (int(user) + int(system)) / 100


def measure(jobs: dict[str, Callable[[], object]], rounds: int) -> None:
    times_ms: dict[str, list[float]] = {name: [] for name in jobs}
    for number in range(rounds):
        for name in list(jobs)[:: -1 if number % 2 else 1]:
            began = time.monotonic()
            jobs[name]()
            times_ms[name].append((time.monotonic() - began) * 1000)
    for name, times in times_ms.items():
        print(f"  {name}: {spread(times)} ms", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--ottla", required=True, metavar="PATH", help="the program `ottla`")
    parser.add_argument("--other", metavar="PATH", help="another `ottla`, whose `lag` to compare")
    parser.add_argument("--groups", type=int, nargs="+", default=[500, 5000, 20_000])
    parser.add_argument("--rounds", type=int, default=5, help="default: %(default)s")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, Path(folder, "log").open("w") as log:
        command = [arguments.ottla, "dev", "--dir", f"{folder}/data", "--brokers", "3"]
        command += ["--port", "0", "--coordinator-port", "0", "--no-console"]
        server = subprocess.Popen(command, stdout=log, stderr=log)
        try:
            until(lambda: "ready in" in Path(log.name).read_text(), "the cluster is ready")
            printed = Path(log.name).read_text()
            address = re.findall(r"broker 1 +(\S+)", printed)[0]
            urls = re.findall(r"http://\S+/metrics", printed)
            url = next(url for url in urls if "ottla_broker_" in scrape(url))
            fill(arguments.ottla, address)
            existing = 0
            for groups in sorted(arguments.groups):
                add_groups(address, range(existing, groups))
                existing = groups
                print(f"{groups} groups")
                jobs: dict[str, Callable[[], object]] = {"scrape": partial(scrape, url)}
                for ottla in filter(None, [arguments.ottla, arguments.other]):
                    jobs[f"{ottla} lag"] = partial(lag, ottla, address, groups)
                measure(jobs, arguments.rounds)
                before = cpu_s(server.pid)
                time.sleep(IDLE_S)
                print(f"  idle cluster: {(cpu_s(server.pid) - before) / IDLE_S:.1%} of a core")
        finally:
            server.kill()
            server.wait()


main()
