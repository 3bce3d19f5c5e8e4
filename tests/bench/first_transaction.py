#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""The cost of a test's own cluster: from the launch of `ottla dev --test` to a group's first record and a committed transaction.

The client is confluent-kafka with its defaults. The CPU time is that of the cluster's process. Needs Linux and an idle machine.
"""

import argparse
import ctypes
import json
import subprocess
import time
from contextlib import closing
from typing import NamedTuple

from confluent_kafka import Consumer, Producer
from figures import spread

TIMEOUT_S = 30


class Reading(NamedTuple):
    elapsed_ms: float
    cpu_ms: float


def cpu_ms(pid: int) -> float:
    """Of all threads, also those that have ended. /proc counts only in steps of 10 ms."""
    clock = ctypes.c_int()
    if ctypes.CDLL(None).clock_getcpuclockid(pid, ctypes.byref(clock)):
        raise OSError(f"process {pid} has no clock")
    return time.clock_gettime(clock.value) * 1000


def one_round(ottla: str, brokers: int) -> dict[str, Reading]:
    command = [ottla, "dev", "--test", "--until-stdin-closes", f"--brokers={brokers}"]
    readings, began = {}, time.monotonic()
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as cluster:

        def note(step: str) -> None:
            readings[step] = Reading((time.monotonic() - began) * 1000, cpu_ms(cluster.pid))

        assert cluster.stdout
        servers = {"bootstrap.servers": json.loads(cluster.stdout.readline())["bootstrap_servers"], "log_level": 0}
        note("ready")
        producer = Producer(servers)
        producer.produce("orders", b"order-1")
        assert producer.flush(TIMEOUT_S) == 0
        note("first acknowledgement")
        with closing(Consumer({**servers, "group.id": "billing", "auto.offset.reset": "earliest"})) as consumer:
            consumer.subscribe(["orders"])
            assert consumer.poll(TIMEOUT_S).value() == b"order-1"
            note("group's first record")
            transactional = Producer({**servers, "transactional.id": "billing"})
            transactional.init_transactions(TIMEOUT_S)
            transactional.begin_transaction()
            transactional.produce("orders", b"order-2")
            transactional.commit_transaction(TIMEOUT_S)
            note("committed transaction")
    return readings


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--ottla", required=True, help="the program")
    parser.add_argument("--brokers", type=int, default=3)
    parser.add_argument("--rounds", type=int, default=21)
    arguments = parser.parse_args()
    rounds = [one_round(arguments.ottla, arguments.brokers) for _ in range(arguments.rounds)]
    print("| step | ms since the launch | ms of CPU time |\n|---|---|---|")
    for step in rounds[0]:
        elapsed, cpu = zip(*(readings[step] for readings in rounds), strict=True)
        print(f"| {step} | {spread(elapsed)} | {spread(cpu)} |")


if __name__ == "__main__":
    main()
