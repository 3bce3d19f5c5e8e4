#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Measures how long producers wait when one of three brokers is killed or freezes. Servers and clients have their default settings.

Java's producer and librdkafka each send 20 records a second to six partitions with three replicas. The pause is the longest time
that a record waits for its acknowledgement. The rounds take the brokers in turn, and a fault lasts until both write again.
"""

import argparse
import collections
import itertools
import os
import signal
import subprocess
import sys
import tempfile
import threading
import time

from confluent_kafka import Producer

from figures import spread
from servers import Failed, until
from servers.local import Servers
from servers.ports import free_ports

HERE = os.path.dirname(os.path.abspath(__file__))
TOPIC, PARTITIONS, TIMEOUT_S = "pauses", 6, 400
FAULTS = {"`kill -9`": signal.SIGKILL, "freezes": signal.SIGSTOP}


class Writer(threading.Thread):
    """A producer, and its answers: the partition, when the record was sent, and how long it waited."""

    def __init__(self, bootstrap):
        super().__init__(daemon=True)
        self.bootstrap, self.answers, self.failures = bootstrap, [], []

    def has_written(self, since):
        if self.failures or not self.is_alive():
            raise Failed(f"{type(self).__name__} has failed: {self.failures[:1]}")
        return len({partition for partition, sent, _ in self.answers if sent >= since}) == PARTITIONS

    def longest_wait(self, since):
        return max(waited for _, sent, waited in self.answers if sent + waited >= since)


class Java(Writer):
    def start(self):
        command = [f"{HERE}/../compat/java/kafka", "source", f"{HERE}/PacedProducer.java", self.bootstrap, TOPIC, str(PARTITIONS)]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        super().start()

    def run(self):
        for line in self.process.stdout:
            match line.split():
                case ["written", partition, sent, waited]:
                    self.answers.append((int(partition), float(sent), float(waited)))
                case ["failed", *_]:
                    self.failures.append(line)

    def stop(self):
        self.process.kill()
        self.process.wait()


class Librdkafka(Writer):
    is_stopping = False

    def run(self):
        producer = Producer({"bootstrap.servers": self.bootstrap, "log_level": 0})
        for number in itertools.takewhile(lambda _: not self.is_stopping, itertools.count()):
            def answered(error, record, sent=time.time()):
                if error:
                    self.failures.append(error)
                else:
                    self.answers.append((record.partition(), sent, time.time() - sent))

            producer.produce(TOPIC, "record", partition=number % PARTITIONS, on_delivery=answered)
            next_at = time.monotonic() + 0.05
            while (left_s := next_at - time.monotonic()) > 0.002:
                producer.poll(left_s)

    def stop(self):
        self.is_stopping = True
        self.join()


def measure(bootstrap, broker, number):
    """The pause of each kind of producer."""
    writers = [Java(bootstrap), Librdkafka(bootstrap)]
    for writer in writers:
        writer.start()
    try:
        until(lambda: all(writer.has_written(0) for writer in writers), "both producers write", TIMEOUT_S)
        began = time.time()
        broker.signal(number)
        # Later records than any that the broker may still have answered.
        until(lambda: all(writer.has_written(began + 1) for writer in writers), "both producers write again", TIMEOUT_S)
        return [writer.longest_wait(began) for writer in writers]
    finally:
        for writer in writers:
            writer.stop()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--ottla", required=True, metavar="PATH", help="the program `ottla`")
    parser.add_argument("--rounds", type=int, default=6, metavar="N", help="default: %(default)s")
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    ports, figures = free_ports(3), collections.defaultdict(list)
    bootstrap = ",".join(f"127.0.0.1:{port}" for port in ports)

    def ottla(*words):
        subprocess.run([arguments.ottla, "-b", bootstrap, *words], check=True, stdout=subprocess.DEVNULL)

    with tempfile.TemporaryDirectory(prefix="pauses-") as folder, Servers(arguments.ottla, folder) as servers:
        servers.add_coordinators(free_ports(3), free_ports(3))
        brokers = [servers.add_broker(node, port) for node, port in enumerate(ports, 1)]
        servers.start()
        ottla("cluster", "health", "--wait", "--brokers", "3")
        ottla("topics", "create", TOPIC, "--partitions", str(PARTITIONS), "--replication-factor", "3")
        for turn, (fault, number) in itertools.product(range(arguments.rounds), FAULTS.items()):
            broker = brokers[turn % 3]
            figures[fault].append(measure(bootstrap, broker, number))
            print(f"{broker.name}, {fault}: {' and '.join(f'{pause:.2f} s' for pause in figures[fault][-1])}", flush=True)
            broker.kill()
            broker.start()
            ottla("cluster", "health", "--wait", "--brokers", "3")
            ottla("topics", "elect", TOPIC)
    print("\n| a broker | Java, s | librdkafka, s |\n|---|---|---|")
    for fault, rounds in figures.items():
        print(f"| {fault} | {' | '.join(map(spread, zip(*rounds)))} |")


main()
