#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../harness/python" "$0" "$@"'
"""Kafka's TransactionalMessageCopier, killed and started again while it copies, with random aborts. The brokers are
killed too. The output must equal the input, in its order."""

import argparse
import json
import random
import subprocess
import sys

from programs import STEP_TIMEOUT_S, Failed, JavaProgram, committed, compare, three_brokers, until

PARTITIONS, TRANSACTION_SIZE = 2, 20
# Committed transactions between two kills of a copier.
PROGRESS = (1, 25)


def options():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", help="a folder with ottla, ottla-broker and ottla-coordinator")
    parser.add_argument("class_path", help="the class path of Kafka's tools")
    parser.add_argument("--records", type=int, default=20000, help="records for each of 2 copiers")
    parser.add_argument("--kills", type=int, default=20, help="kills of copiers; every third time also a broker")
    parser.add_argument("--group", action="store_true", help="the copiers share the partitions as a consumer group")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    return parser.parse_args()


def copier(cluster, base, given, number):
    mode = ["--group-mode", "--use-group-metadata"] if given.group else []
    return JavaProgram(
        f"copier {number}", base, given.class_path, "org.apache.kafka.tools.TransactionalMessageCopier",
        "--broker-list", cluster.bootstrap(), "--input-topic", "in", "--input-partition", str(number),
        "--output-topic", "out", "--consumer-group", "copiers" if given.group else f"copier-{number}",
        "--transactional-id", f"copier-{number}", "--transaction-size", str(TRANSACTION_SIZE),
        "--transaction-timeout", "10000", "--enable-random-aborts", *mode)


def processed(program, since):
    """How many records the run has copied whose output starts at line `since`."""
    found = [json.loads(line)["totalProcessed"] for line in program.printed()[since:]
             if line.startswith('{"') and "totalProcessed" in line]
    return max(found, default=0)


def kill_amid_work(program, transactions):
    """Returns whether the program was killed before it was done."""
    since = len(program.printed())
    program.start()
    until(lambda: not program.runs() or processed(program, since) >= transactions * TRANSACTION_SIZE,
          f"{program.name} has committed {transactions} transactions", timeout_s=STEP_TIMEOUT_S)
    if not program.runs():
        return False
    program.kill()
    return True


def copy(cluster, copiers, kills):
    killed, broker = 0, None
    for round_number in range(kills):
        if round_number % 3 == 2:
            broker = random.choice(list(cluster.brokers.values()))
            broker.kill()
        killed += kill_amid_work(copiers[round_number % PARTITIONS], random.randint(*PROGRESS))
        if broker:
            broker.start()
            broker = None
    for program in copiers:
        program.start()
    for program in copiers:
        until(lambda: not program.runs(), f"{program.name} has copied the rest", timeout_s=STEP_TIMEOUT_S)
        if program.process.returncode != 0:
            program.fail(f"exited with status {program.process.returncode}")
    return killed


def main():
    given = options()
    random.seed(given.seed)
    print(f"copier: seed {given.seed}", flush=True)
    with three_brokers(given.binaries) as (cluster, base):
        for topic in ("in", "out"):
            cluster.retry("topics", "create", topic, "-p", str(PARTITIONS), "-r", "3", "--if-not-exists")
        lines = [[f"{number}-{partition}" for number in range(given.records)] for partition in range(PARTITIONS)]
        for partition in range(PARTITIONS):
            subprocess.run([f"{cluster.binaries}/ottla", "produce", "in", "-q", "-p", str(partition),
                            "-b", cluster.bootstrap()], input="\n".join(lines[partition]) + "\n",
                           text=True, check=True, timeout=60)
        copiers = [copier(cluster, base, given, number) for number in range(PARTITIONS)]
        try:
            killed = copy(cluster, copiers, given.kills)
        finally:
            for program in copiers:
                if program.runs():
                    program.kill()
        for partition in range(PARTITIONS):
            compare(lines[partition], committed(cluster, "out", partition), f"partition {partition}")
    print(f"copier: {PARTITIONS * given.records} records in, as many out, {killed} kills")


if __name__ == "__main__":
    try:
        main()
    except Failed as failed:
        sys.exit(f"FAILED copier: {failed}")
