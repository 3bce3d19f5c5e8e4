#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Crashes a broker under load, again and again, and checks every acknowledged record.

usage: crashes.py kill  --ottla PATH [--rounds 50] [--seed N]
       crashes.py power --ottla PATH [--rounds 20] [--seed N]

`kill` ends the process with SIGKILL: the page cache survives. `power` shuts down the file system under it
(FS_IOC_SHUTDOWN of a small ext4 on a loop device, without a flush of the journal), ends the process and
mounts the file system again: only synced data survives. It needs root and loop devices; without them it
exits with status 77.

Idempotent producers write numbered records with acks=all all the time. In the end every acknowledged
record must be at its acknowledged offset, no record may occur twice, and the records of each producer and
partition must be in order. The same must hold after one more restart.
"""

import argparse
import os
import random
import signal
import sys
import tempfile
import threading
import time

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from servers import power_cut
from servers.local import DevServer

TOPIC, PARTITIONS, PRODUCERS = "crashes", 4, 3


class PageCacheSurvives:
    """The fault of `kill`: everything written survives."""

    def __init__(self, base):
        self.folder = os.path.join(base, "data")
        os.mkdir(self.folder)

    def strike(self, server):
        server.kill()

    def close(self):
        pass


class PowerCut:
    """The fault of `power`: a separate disk that loses unsynced data."""

    def __init__(self, base):
        self.disk = power_cut.Disk(base, 4 << 30)
        self.folder = os.path.join(self.disk.mount_point, "data")
        os.mkdir(self.folder)
        power_cut.sync(self.folder)

    def strike(self, server):
        server.signal(signal.SIGSTOP)
        self.disk.cut()
        server.kill()
        self.disk.restore()

    def close(self):
        self.disk.close()


class Load(threading.Thread):
    """An idempotent producer that writes until it is stopped."""

    def __init__(self, port, number):
        super().__init__(daemon=True)
        self.number, self.stopping = number, threading.Event()
        self.acked, self.failed = {}, []
        self.producer = Producer({
            "bootstrap.servers": f"127.0.0.1:{port}",
            "enable.idempotence": True,
            "linger.ms": 1,
            "message.timeout.ms": 300000,
            "reconnect.backoff.ms": 20,
            "reconnect.backoff.max.ms": 100,
            "retry.backoff.ms": 20,
            "queue.buffering.max.messages": 2000,
            # Refused connections are expected here.
            "log_level": 0,
        })

    def run(self):
        sequence = 0
        while not self.stopping.is_set():
            partition = sequence % PARTITIONS
            value = f"{self.number}:{sequence}:".ljust(200, "x")
            try:
                self.producer.produce(
                    TOPIC, value, partition=partition, on_delivery=self.delivered)
                sequence += 1
            except BufferError:
                self.producer.poll(0.05)
            self.producer.poll(0)
        self.producer.flush(120)

    def delivered(self, error, message):
        if error is not None:
            self.failed.append(str(error))
            return
        place = (message.partition(), message.offset())
        self.acked[place] = message.value()


def read_everything(port):
    consumer = Consumer({
        "bootstrap.servers": f"127.0.0.1:{port}", "group.id": "unused",
        "enable.auto.commit": False, "auto.offset.reset": "earliest",
    })
    ends = {}
    for partition in range(PARTITIONS):
        low, high = consumer.get_watermark_offsets(TopicPartition(TOPIC, partition), 30)
        assert low == 0, f"partition {partition} starts at offset {low} instead of 0"
        ends[partition] = high
    consumer.assign([TopicPartition(TOPIC, p, 0) for p in range(PARTITIONS)])
    log, reached = {}, {p: 0 for p in range(PARTITIONS)}
    deadline = time.monotonic() + 120
    while any(reached[p] < ends[p] for p in ends):
        assert time.monotonic() < deadline, f"timed out after reading {reached} of {ends}"
        for message in consumer.consume(10000, 1.0):
            assert message.error() is None, message.error()
            place = (message.partition(), message.offset())
            assert message.offset() == reached[message.partition()], f"there is a gap before {place}"
            log[place] = message.value()
            reached[message.partition()] += 1
    consumer.close()
    return log


def check(log, loads):
    acked = {place: value for load in loads for place, value in load.acked.items()}
    missing = [place for place in acked if place not in log]
    changed = [place for place in acked if place in log and log[place] != acked[place]]
    seen, doubled, disordered, last = set(), [], [], {}
    for place in sorted(log):
        producer, sequence = map(int, log[place].split(b":")[:2])
        if (producer, sequence) in seen:
            doubled.append(place)
        seen.add((producer, sequence))
        key = (producer, place[0])
        if last.get(key, -1) >= sequence:
            disordered.append(place)
        last[key] = max(last.get(key, -1), sequence)
    failed = [error for load in loads for error in load.failed]
    print(f"acknowledged {len(acked)}, read {len(log)}, missing {len(missing)}, changed "
          f"{len(changed)}, duplicated {len(doubled)}, out of order {len(disordered)}, failed "
          f"{len(failed)} {failed[:1]}", flush=True)
    return not (missing or changed or doubled or disordered or failed)


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("fault", choices=["kill", "power"], help="SIGKILL, or a power cut")
    parser.add_argument("--ottla", required=True, metavar="PATH", help="the program `ottla`")
    parser.add_argument("--rounds", type=int, default=None, metavar="N",
                        help="number of crashes (default: 50, or 20 power cuts)")
    parser.add_argument("--seed", type=int, default=None, metavar="N",
                        help="repeats the random times of an earlier run")
    parser.add_argument("--keep-log", metavar="FILE", help="write the server's log to this file")
    arguments = parser.parse_args()
    if arguments.fault == "power":
        power_cut.skip_unless_possible()
    rounds = arguments.rounds or {"kill": 50, "power": 20}[arguments.fault]
    seed = arguments.seed if arguments.seed is not None else random.randrange(1 << 32)
    print(f"{arguments.fault}: {rounds} rounds, seed {seed}", flush=True)
    chance = random.Random(seed)
    with tempfile.TemporaryDirectory(prefix="crashes-") as base:
        log = open(arguments.keep_log or os.path.join(base, "server.out"), "w")
        fault = {"kill": PageCacheSurvives, "power": PowerCut}[arguments.fault](base)
        server = DevServer(arguments.ottla, fault.folder, log)
        try:
            good = crash_repeatedly(server, fault, rounds, chance)
        finally:
            server.kill()
            fault.close()
    print(f"{arguments.fault}: {rounds} passed, 0 failed" if good else f"{arguments.fault}: FAILED")
    sys.exit(0 if good else 1)


def crash_repeatedly(server, fault, rounds, chance):
    server.start()
    admin = AdminClient({"bootstrap.servers": f"127.0.0.1:{server.port}"})
    admin.create_topics([NewTopic(TOPIC, PARTITIONS, 1)])[TOPIC].result(30)
    loads = [Load(server.port, number) for number in range(PRODUCERS)]
    for load in loads:
        load.start()
    slowest = 0.0
    for _ in range(rounds):
        before = sum(len(load.acked) for load in loads)
        deadline = time.monotonic() + 60
        # A crash without load would prove nothing.
        while sum(len(load.acked) for load in loads) < before + 500:
            assert time.monotonic() < deadline, "the producers make no progress"
            time.sleep(0.01)
        time.sleep(chance.uniform(0, 0.5))
        fault.strike(server)
        slowest = max(slowest, server.start())
    for load in loads:
        load.stopping.set()
    for load in loads:
        load.join()
    print(f"slowest restart: {slowest:.2f} s", flush=True)
    good = check(read_everything(server.port), loads)
    server.kill()
    server.start()
    return check(read_everything(server.port), loads) and good


main()
