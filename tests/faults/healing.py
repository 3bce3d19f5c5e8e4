#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Six brokers in three racks, on small disks of unequal size and under load, heal themselves.

usage: healing.py FOLDER      FOLDER has `ottla`

First nothing may move: in a rolling restart, after a stop of all servers, and while a rack is away.
Then one broker dies for good, one is added, and other files fill a disk. Without a command, every
partition must regain three copies in three racks, no acknowledged record may be lost, and no disk
may run out of space. Needs root for the disks; without it, the script exits with status 77.
"""

import collections
import json
import os
import random
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition
from servers import Failed, isolation, until
from servers.ensemble import Ensemble
from servers.local import Servers
from servers.ports import free_port

MB = 1_000_000
TOPIC, PARTITIONS, RECORD_BYTES = "orders", 24, 4000
DISKS_MB = {1: 300, 2: 240, 3: 360, 4: 260, 5: 400, 6: 280}
DELAY_S = 15
SETTINGS = [
    "cluster.healing=on",
    f"cluster.healing.replace.delay.ms={DELAY_S * 1000}",
    f"cluster.healing.fill.delay.ms={DELAY_S * 1000}",
    "min.insync.replicas=2",
    "offsets.topic.num.partitions=6",
]


def expect(holds: object, what: str) -> None:
    if not holds:
        raise Failed(f"not true: {what}")
    print(f"ok: {what}", flush=True)


class Site:
    def __init__(self, servers: Servers) -> None:
        self.servers = servers
        self.ensemble = Ensemble(servers)
        self.racks: dict[int, str] = {}

    def add_broker(self, node: int, rack: str, disk_mb: int) -> None:
        broker = self.servers.add_broker(node, free_port(), [*SETTINGS, f"broker.rack={rack}"])
        Path(broker.folder).mkdir()
        mount = ["mount", "-t", "tmpfs", "-o", f"size={disk_mb * MB}", "none", broker.folder]
        subprocess.run(mount, check=True)
        self.racks[node] = rack
        broker.start()

    def ottla(self, line: str) -> list[Any] | None:
        """The rows that a command prints; `None` if it fails."""
        command = [self.servers.program, *line.split(), "--json", "-b", self.ensemble.addresses]
        done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
        return None if done.returncode else list(map(json.loads, done.stdout.splitlines()))

    def partitions(self) -> list[Any]:
        topics = self.ottla(f"topics describe {TOPIC} __consumer_offsets") or []
        return [partition for topic in topics for partition in topic["partitions"]]

    def counts(self) -> collections.Counter[int]:
        return collections.Counter(node for each in self.partitions() for node in each["replicas"])

    def is_whole(self) -> bool:
        """Whether each partition has three replicas, in sync and running, in three racks."""

        def has_copies(partition: dict[str, list[int]]) -> bool:
            running = [node for node in partition["isr"] if self.servers.brokers[node].runs()]
            return len(partition["replicas"]) == len({self.racks[node] for node in running}) == 3

        partitions = self.partitions()
        return len(partitions) > PARTITIONS and all(map(has_copies, partitions))

    def until_whole(self) -> None:
        until(self.is_whole, "every partition has three copies in three racks", 180, 0.5)

    def until_healing_says(self, words: str) -> None:
        until(lambda: words in str(self.ottla("cluster status")), f"the status has '{words}'")

    def logged(self, pattern: str) -> list[str]:
        return [line for line in self.servers.lines() if re.search(pattern, line)]

    def moves(self) -> list[str]:
        return [line.split("moving a replica")[1] for line in self.logged("moving a replica")]

    def used_share(self, node: int) -> float:
        usage = shutil.disk_usage(self.servers.brokers[node].folder)
        return usage.used / usage.total


class Load:
    """Writes numbered records all the time, and watches the disks."""

    def __init__(self, site: Site) -> None:
        self.site = site
        self.config: dict[str, Any] = {"bootstrap.servers": site.ensemble.addresses, "log_level": 0}
        self.producer = Producer({**self.config, "enable.idempotence": True})
        self.acknowledged: dict[tuple[int | None, int | None], bytes | None] = {}
        self.errors: list[KafkaError] = []
        self.sent, self.fullest = 0, 0.0
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.keep_writing, daemon=True)

    def write(self, count: int) -> None:
        for number in range(self.sent, self.sent + count):
            value = random.Random(number).randbytes(RECORD_BYTES)
            self.producer.produce(
                TOPIC, value, partition=number % PARTITIONS, on_delivery=self.note
            )
        self.sent += count
        self.producer.poll(0)

    def note(self, error: KafkaError | None, message: Message) -> None:
        if error:
            self.errors.append(error)
        else:
            self.acknowledged[message.partition(), message.offset()] = message.value()

    def keep_writing(self) -> None:
        while not self.stopping.wait(0.02):
            self.write(1)
            self.fullest = max(self.fullest, *map(self.site.used_share, list(self.site.racks)))

    def check_records(self) -> None:
        """Reads the whole topic, and commits for a group."""
        unanswered = self.producer.flush(120)
        expect(not unanswered and not self.errors, f"no write has failed {self.errors[:1] or ''}")
        consumer = Consumer({**self.config, "group.id": "shop"})
        consumer.assign([TopicPartition(TOPIC, number, 0) for number in range(PARTITIONS)])
        read = {}

        def has_read_all() -> bool:
            messages = [each for each in consumer.consume(5000, 0.2) if not each.error()]
            read.update({(each.partition(), each.offset()): each.value() for each in messages})
            return len(read) >= self.sent

        until(has_read_all, "all records are read")
        consumer.close()
        expect(read == self.acknowledged, f"all {self.sent} records are at their offsets")


def outlast_the_delay() -> None:
    """The length of a fault, in which healing would act if it took the fault for a dead broker."""
    time.sleep(1.5 * DELAY_S)


def nothing_moves(site: Site) -> None:
    brokers = site.servers.brokers
    for broker in brokers.values():
        broker.terminate()
        broker.start()
        site.until_whole()
    expect(not site.moves(), "a rolling restart moves nothing")

    site.servers.stop()
    outlast_the_delay()
    for server in [*site.servers.members.values(), brokers[1], brokers[2], brokers[3]]:
        server.start()
    site.until_healing_says("over a third of the brokers are down")
    outlast_the_delay()
    for node in (4, 5):
        brokers[node].start()
    site.until_healing_says("broker 6 is down, and is due to be replaced")
    brokers[6].start()
    site.until_whole()
    expect(not site.moves(), "a stop of all servers moves nothing, although they return one by one")

    for node in (1, 4):
        brokers[node].kill()
    site.until_healing_says(f"no broker of rack {site.racks[1]} is running")
    outlast_the_delay()
    brokers[1].start()
    site.until_healing_says("broker 4 is down, and is due to be replaced")
    brokers[4].start()
    site.until_whole()
    expect(not site.moves(), "a rack that is away moves nothing")


def replace_and_add(site: Site) -> int:
    """Returns the broker that has died: the controller."""
    [cluster] = site.ottla("cluster describe") or []
    dead: int = cluster["controller"]
    held = site.counts()[dead]
    site.servers.brokers[dead].kill()
    site.until_whole()
    expect(len(site.moves()) == held, f"each of the {held} replicas of the dead broker moves once")

    site.add_broker(7, site.racks[dead], 220)
    share = len(site.partitions()) // 2
    until(lambda: site.counts()[7] == share, "the new broker has its share", 180, 0.5)
    site.until_whole()
    expect(len(site.moves()) == held + share, f"the new broker gets {share} replicas")
    return dead


def fill_disk(site: Site, node: int) -> None:
    """Other files grow in steps, until they and the broker's first logs would not fit together."""
    folder = Path(site.servers.brokers[node].folder)
    total, _, free_at_first = shutil.disk_usage(folder)
    with (folder / "ballast").open("wb", buffering=0) as ballast:
        while ballast.tell() <= free_at_first:
            lacking = int((0.83 - site.used_share(node)) * total)
            ballast.write(bytes(min(lacking, free_at_first + 1 - ballast.tell())))
            until(lambda: site.used_share(node) <= 0.8, "the disk is relieved", 120)
    site.until_whole()


def run(site: Site) -> None:
    site.ensemble.start()
    for node, disk_mb in DISKS_MB.items():
        site.add_broker(node, "abc"[(node - 1) % 3], disk_mb)
    until(lambda: site.ottla("cluster health --brokers 6"), "all brokers are registered")
    expect(site.ottla(f"topics create {TOPIC} -p {PARTITIONS} -r 3") is not None, "a topic is made")
    load = Load(site)
    load.write(100 * MB // RECORD_BYTES)
    load.check_records()
    site.until_whole()
    load.thread.start()
    nothing_moves(site)
    dead = replace_and_add(site)
    fill_disk(site, 4 if site.racks[dead] == site.racks[2] else 2)
    load.stopping.set()
    load.thread.join()
    load.check_records()
    moves = site.moves()
    expect(len(set(moves)) == len(moves), f"none of {len(moves)} moves is repeated")
    expect(load.fullest < 0.9, f"no disk was nearly full: {load.fullest:.0%} at most")
    complaints = site.logged("panicked|No space|directory is full|reverted the move")
    expect(not complaints, f"no server has lacked space or reverted a move {complaints[:3] or ''}")


def main() -> None:
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    if len(sys.argv) == 2:
        if not isolation.is_possible():
            print("skipped: needs root and namespaces")
            sys.exit(77)
        with tempfile.TemporaryDirectory() as base:
            command = [*isolation.UNSHARE, sys.executable, *sys.argv, base]
            sys.exit(subprocess.run(command, check=False).returncode)
    isolation.prepare()
    with Servers(os.path.realpath(f"{sys.argv[1]}/ottla"), sys.argv[2]) as servers:
        site = Site(servers)
        try:
            run(site)
        except Failed as failed:
            print(*site.logged("mover")[-30:], site.ottla("cluster status"), sep="\n")
            sys.exit(f"failed: {failed}")
    print("healing: 6 passed, 0 failed")


if __name__ == "__main__":
    main()
