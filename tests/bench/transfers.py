#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Measures how long writes pause when a partition's leader hands over on purpose.

Three coordinators and four brokers have their default settings. librdkafka, with acks=1 and
otherwise its defaults, sends 1,000 records of 1 kB a second to a partition with three replicas.
The pause is the longest time that a record waits for its acknowledgement. The cases alternate, and
one of them changes nothing. At the end, every acknowledged record must be in the log.
"""

import argparse
import collections
import json
import random
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition
from figures import spread
from servers import until
from servers.ensemble import Ensemble
from servers.local import Servers
from servers.ports import free_port

TOPIC, BROKERS, RECORDS_PER_S = "transfers", 4, 1000
PAYLOAD = random.Random(0).randbytes(1000)


class Writer(threading.Thread):
    def __init__(self, config: dict[str, Any]) -> None:
        super().__init__(daemon=True)
        self.producer = Producer({**config, "acks": 1})
        self.sent, self.is_stopping = 0, False
        self.errors: list[KafkaError] = []
        # When each acknowledged record was sent, and how long it waited, by its number.
        self.answers: dict[int, tuple[float, float]] = {}

    def run(self) -> None:
        began = time.monotonic()
        while not self.is_stopping:
            while self.sent < (time.monotonic() - began) * RECORDS_PER_S:
                self.send(self.sent)
                self.sent += 1
            self.producer.poll(0.001)
        self.producer.flush(60)

    def send(self, number: int) -> None:
        sent = time.monotonic()

        def note(error: KafkaError | None, _: Message) -> None:
            if error:
                self.errors.append(error)
            else:
                self.answers[number] = sent, time.monotonic() - sent

        self.producer.produce(TOPIC, PAYLOAD, b"%d" % number, partition=0, on_delivery=note)

    def longest_wait_ms(self, first: int) -> float:
        """Of the records from `first` until a second from now."""
        numbers = range(first, self.sent + RECORDS_PER_S)
        until(lambda: all(number in self.answers for number in numbers), "the records are written")
        return 1000 * max(self.answers[number][1] for number in numbers)


class Site:
    def __init__(self, servers: Servers) -> None:
        self.servers, self.ensemble = servers, Ensemble(servers)
        self.ensemble.start()
        for node in range(1, BROKERS + 1):
            servers.add_broker(node, free_port()).start()
        self.until_healthy()
        self.ottla(f"topics create {TOPIC} -p 1 -r 3")

    def ottla(self, line: str) -> str:
        command = [self.servers.program, *line.split(), "-b", self.ensemble.addresses]
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout

    def until_healthy(self) -> None:
        self.ottla(f"cluster health --wait --brokers {BROKERS}")

    def leader_and_followers(self) -> tuple[int, list[int]]:
        [partition] = json.loads(self.ottla(f"topics describe {TOPIC} --json"))["partitions"]
        leader = partition["leader"]
        return leader, [node for node in partition["replicas"] if node != leader]

    def reassign(self, replicas: list[int]) -> None:
        plan = Path(self.servers.base, "plan.json")
        partitions = [{"topic": TOPIC, "partition": 0, "replicas": replicas}]
        plan.write_text(json.dumps({"version": 1, "partitions": partitions}))
        self.ottla(f"topics reassign --execute {plan} --wait")

    def do_nothing(self) -> None:
        self.leader_and_followers()

    def elect(self) -> None:
        leader, followers = self.leader_and_followers()
        self.reassign([*followers, leader])
        self.ottla(f"topics elect {TOPIC}")

    def move(self) -> None:
        leader, followers = self.leader_and_followers()
        [spare] = set(self.servers.brokers) - {leader, *followers}
        self.reassign([spare, *followers])

    def shut_down(self) -> None:
        self.servers.brokers[self.leader_and_followers()[0]].terminate()


def count_lost(config: dict[str, Any], acknowledged: set[int]) -> int:
    consumer = Consumer({**config, "group.id": "check", "enable.partition.eof": True})
    consumer.assign([TopicPartition(TOPIC, 0, 0)])
    while (record := consumer.poll(60)) is not None and not record.error():
        acknowledged.discard(int(record.key() or b""))
    consumer.close()
    return len(acknowledged)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--ottla", required=True, metavar="PATH", help="the program `ottla`")
    parser.add_argument("--rounds", type=int, default=15, metavar="N", help="default: %(default)s")
    arguments = parser.parse_args()
    pauses = collections.defaultdict(list)
    with tempfile.TemporaryDirectory() as folder, Servers(arguments.ottla, folder) as servers:
        site = Site(servers)
        config = {"bootstrap.servers": site.ensemble.addresses, "log_level": 0}
        writer = Writer(config)
        writer.start()
        cases = {
            "no transfer": site.do_nothing,
            "preferred election": site.elect,
            "move": site.move,
            "shutdown": site.shut_down,
        }
        for name, change in list(cases.items()) * arguments.rounds:
            writer.longest_wait_ms(writer.sent)
            first, (leader, _) = writer.sent, site.leader_and_followers()
            change()
            pauses[name].append(writer.longest_wait_ms(first))
            if (site.leader_and_followers()[0] == leader) != (change == site.do_nothing):
                sys.exit(f"{name}: broker {leader} led, and the leader is not the expected one")
            servers.start()
            site.until_healthy()
        writer.is_stopping = True
        writer.join()
        lost = count_lost(config, set(writer.answers))
    print("| case | longest wait, ms |\n|---|---|")
    for name, values in pauses.items():
        print(f"| {name} | {spread(values)} |")
    print(f"\n{lost} of {len(writer.answers)} acknowledged records are lost")
    if lost or writer.errors:
        sys.exit(f"failed: {writer.errors[:1] or 'records are lost'}")


if __name__ == "__main__":
    main()
