#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../harness/python" "$0" "$@"'
"""A word count in a streams group with standby tasks. One of its two instances is killed: the other takes over
without reading a changelog again, although its stores exist only in memory, and the counts continue."""

import argparse
import os
import re
import subprocess
import sys

from programs import HERE, STEP_TIMEOUT_S, STREAMS_GROUPS, Failed, JavaProgram, committed, three_brokers, until

PARTITIONS, WORDS, ROUNDS = 2, 50, 20
# No broker is killed here, and none may seem lost on a busy machine: a failed transaction makes a task rebuild its state.
SETTINGS = {**STREAMS_GROUPS, "group.streams.num.standby.replicas": 1,
            "coordinator.session.timeout.ms": 30000, "replica.lag.time.max.ms": 30000}


def options():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", help="a folder with ottla, ottla-broker and ottla-coordinator")
    parser.add_argument("class_path", help="the class path of Kafka Streams")
    return parser.parse_args()


def instance(cluster, base, class_path, number):
    folder = os.path.join(base, f"instance-{number}")
    os.mkdir(folder)
    properties = os.path.join(folder, "streams.properties")
    with open(properties, "w") as file:
        # The endpoint is only a name: nothing listens there.
        file.write(f"bootstrap.servers={cluster.bootstrap()}\napplication.id=word-count\ngroup.protocol=streams\n"
                   f"processing.guarantee=exactly_once_v2\nstate.dir={folder}/state\nreplication.factor=3\n"
                   f"application.server=127.0.0.1:{number}\ntransaction.timeout.ms=60000\n")
    return JavaProgram(f"instance {number}", folder, class_path, os.path.join(HERE, "WordCount.java"), properties)


def state(program):
    """The figures that an instance has printed last."""
    if not program.runs():
        program.fail(f"exited with status {program.process.returncode}")
    lines = [line for line in program.printed() if line.startswith("STATE ")]
    return {name: int(value) for name, value in re.findall(r"(\w+)=(\d+)", lines[-1])} if lines else {}


def wait_for(program, **figures):
    until(lambda: figures.items() <= state(program).items(), f"{program.name} shows {figures}",
          timeout_s=STEP_TIMEOUT_S, pause_s=0.3)


def count_words(cluster, total):
    """Writes each word ROUNDS times, and waits until it was counted `total` times, in steps of one."""
    line = " ".join(f"word{number}" for number in range(WORDS))
    subprocess.run([f"{cluster.binaries}/ottla", "produce", "lines", "-b", cluster.bootstrap()],
                   input=f"{line}\n" * ROUNDS, text=True, capture_output=True, check=True, timeout=120)
    expected = sorted(f"word{number}={count + 1}" for number in range(WORDS) for count in range(total))
    until(lambda: len(committed(cluster, "counts", 0)) >= len(expected), f"each word is counted {total} times",
          timeout_s=STEP_TIMEOUT_S, pause_s=1)
    if sorted(committed(cluster, "counts", 0)) != expected:
        raise Failed(f"the counts are not 1 to {total} for each word")


def main():
    given = options()
    with three_brokers(given.binaries, SETTINGS) as (cluster, base):
        cluster.retry("topics", "create", "lines", "-p", str(PARTITIONS), "-r", "3", "--if-not-exists")
        cluster.retry("topics", "create", "counts", "-p", "1", "-r", "3", "--if-not-exists")
        lost, heir = instances = [instance(cluster, base, given.class_path, number) for number in (1, 2)]
        try:
            for program in instances:
                program.start()
            for program in instances:
                wait_for(program, active=PARTITIONS, endpoints=2)
            count_words(cluster, ROUNDS)
            until(lambda: sum(state(program)["replicated"] for program in instances) >= WORDS * ROUNDS,
                  "the standby tasks have all counts", timeout_s=STEP_TIMEOUT_S, pause_s=0.3)
            before = state(heir)
            lost.kill()
            wait_for(heir, active=2 * PARTITIONS, standby=0, endpoints=1)
            count_words(cluster, 2 * ROUNDS)
            restored = state(heir)["restored"] - before["restored"]
            if restored > 0 or before["replicated"] == 0:
                raise Failed(f"{heir.name} restored {restored} records, after it had shown {before}")
        finally:
            for program in instances:
                program.kill()
    print(f"standby: took over {before['replicated']} replicated records, and restored none")


if __name__ == "__main__":
    try:
        main()
    except Failed as failed:
        sys.exit(f"FAILED standby: {failed}")
