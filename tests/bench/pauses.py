#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Measures how long producers wait when one of three brokers is killed, freezes or vanishes with its host. Needs root.

Servers have their default settings, and so have clients, apart from librdkafka with short timeouts. Each producer sends 20 records a
second to six partitions with three replicas. The pause is the longest time that a record waits for its acknowledgement. The rounds take
the brokers in turn, and a fault lasts until all producers write again. A broker that vanishes freezes, and its packets are dropped.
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
from servers import Failed, isolation, until
from servers.local import Servers
from servers.ports import free_ports

HERE = os.path.dirname(os.path.abspath(__file__))
TOPIC, PARTITIONS, TIMEOUT_S = "pauses", 6, 400
FAULTS = {"is killed": signal.SIGKILL, "freezes": signal.SIGSTOP, "vanishes": signal.SIGSTOP}
# Those of docs/develop/clients.md.
SHORT_TIMEOUTS = {"enable.idempotence": True, "socket.timeout.ms": 10000, "socket.connection.setup.timeout.ms": 5000}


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
    is_stopping, settings = False, {}

    def run(self):
        producer = Producer({"bootstrap.servers": self.bootstrap, "log_level": 0, **self.settings})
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


class ImpatientLibrdkafka(Librdkafka):
    settings = SHORT_TIMEOUTS


PRODUCERS = {"java": Java, "librdkafka": Librdkafka, "librdkafka-short": ImpatientLibrdkafka}


def measure(writers, broker, node, fault):
    """The pause of each producer."""
    for writer in writers:
        writer.start()
    try:
        until(lambda: all(writer.has_written(0) for writer in writers), "all producers write", TIMEOUT_S)
        began = time.time()
        if fault == "vanishes":
            isolation.cut(node)
        broker.signal(FAULTS[fault])
        # Later records than any that the broker may still have answered.
        until(lambda: all(writer.has_written(began + 1) for writer in writers), "all producers write again", TIMEOUT_S)
        return [writer.longest_wait(began) for writer in writers]
    finally:
        for writer in writers:
            writer.stop()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--ottla", required=True, metavar="PATH", help="the program `ottla`")
    parser.add_argument("--rounds", type=int, default=6, metavar="N", help="default: %(default)s")
    parser.add_argument("--producers", nargs="+", choices=PRODUCERS, default=list(PRODUCERS), help="default: all")
    parser.add_argument("--faults", nargs="+", choices=FAULTS, default=list(FAULTS), help="default: all")
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if not arguments.isolated:
        if not isolation.is_possible():
            sys.exit("needs root, unshare, setpriv and ip")
        os.execvp(isolation.UNSHARE[0], [*isolation.UNSHARE, sys.executable, *sys.argv, "--isolated"])
    isolation.prepare()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    ports, figures = free_ports(3), collections.defaultdict(list)
    bootstrap = ",".join(f"127.0.0.1:{port}" for port in ports)

    def ottla(*words):
        subprocess.run([arguments.ottla, "-b", bootstrap, *words], check=True, stdout=subprocess.DEVNULL)

    with tempfile.TemporaryDirectory(prefix="pauses-") as folder, Servers(arguments.ottla, folder) as servers:
        servers.add_coordinators(free_ports(3), free_ports(3))
        brokers = [servers.add_broker(node, port) for node, port in enumerate(ports, 1)]
        for node, broker in enumerate(brokers, 1):
            broker.command = [*isolation.as_user(node), *broker.command]
        servers.start()
        ottla("cluster", "health", "--wait", "--brokers", "3")
        ottla("topics", "create", TOPIC, "--partitions", str(PARTITIONS), "--replication-factor", "3")
        for turn, fault in itertools.product(range(arguments.rounds), arguments.faults):
            node, broker = turn % 3 + 1, brokers[turn % 3]
            figures[fault].append(measure([PRODUCERS[name](bootstrap) for name in arguments.producers], broker, node, fault))
            print(f"{broker.name}, {fault}: {', '.join(f'{pause:.2f} s' for pause in figures[fault][-1])}", flush=True)
            broker.kill()
            if fault == "vanishes":
                isolation.reconnect(node)
            broker.start()
            ottla("cluster", "health", "--wait", "--brokers", "3")
            ottla("topics", "elect", TOPIC)
    print(f"\n| a broker | {' | '.join(f'{name}, s' for name in arguments.producers)} |\n|---|{'---|' * len(arguments.producers)}")
    for fault, rounds in figures.items():
        print(f"| {fault} | {' | '.join(map(spread, zip(*rounds)))} |")


main()
