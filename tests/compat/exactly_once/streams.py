#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../harness/python" "$0" "$@"'
"""Kafka's StreamsSmokeTest with `exactly_once_v2`: two applications count, sum and join what a driver writes, while a
broker or an application is killed every few seconds. The driver checks the results."""

import argparse
import os
import random
import re
import sys
import time

from programs import HERE, STEP_TIMEOUT_S, STREAMS_GROUPS, Failed, JavaProgram, three_brokers, until

TOPICS = ["data", "echo", "max", "min", "min-suppressed", "min-raw", "dif", "sum", "sws-raw", "sws-suppressed",
          "cnt", "avg", "tagg", "fk"]
PACKAGE = "org.apache.kafka.streams.tests"


def options():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", help="a folder with ottla, ottla-broker and ottla-coordinator")
    parser.add_argument("class_path", help="the class path of Kafka Streams and its tests")
    parser.add_argument("--seconds", type=int, default=600, help="how long the driver writes")
    parser.add_argument("--every", type=float, default=20, help="seconds between two kills")
    parser.add_argument("--partitions", type=int, default=3, help="partitions of each topic")
    parser.add_argument("--protocol", choices=["classic", "streams"], default="classic", help="the group.protocol")
    parser.add_argument("--keys", type=int, default=20)
    parser.add_argument("--records", type=int, default=1000, help="records for each key")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    return parser.parse_args()


def application(cluster, base, class_path, number, protocol):
    folder = os.path.join(base, f"application-{number}")
    os.mkdir(folder)
    properties = os.path.join(folder, "streams.properties")
    with open(properties, "w") as file:
        # A killed application leaves its group after the session timeout. On a busy machine a transaction takes
        # longer than the 10 s that are the default of Kafka Streams.
        file.write(f"bootstrap.servers={cluster.bootstrap()}\nprocessing.guarantee=exactly_once_v2\n"
                   f"state.dir={folder}/state\nreplication.factor=3\ntransaction.timeout.ms=60000\n"
                   f"group.protocol={protocol}\n")
        # In a streams group, the brokers' configs decide these.
        if protocol == "classic":
            file.write("session.timeout.ms=6000\nheartbeat.interval.ms=1000\nprobing.rebalance.interval.ms=60000\n")
    return JavaProgram(f"application {number}", folder, class_path, f"{PACKAGE}.StreamsSmokeTest", properties,
                       "process")


def check_running(programs):
    """An application whose threads end with an error ends itself."""
    for program in programs:
        if not program.runs():
            raise Failed(f"{program.name} exited with status {program.process.returncode}")


def kill_by_turns(programs, driver, every):
    """Kills a random program every few seconds, until the driver has written everything. Returns how many."""
    killed = 0
    while True:
        deadline = time.monotonic() + every
        while time.monotonic() < deadline:
            if not driver.runs() or "GENERATED" in driver.printed():
                return killed
            check_running(programs)
            time.sleep(0.2)
        program = random.choice(programs)
        print(f"streams: kills {program.name}", flush=True)
        program.kill()
        # Long enough for the others to notice a missing broker.
        time.sleep(min(every / 3, 5))
        program.start()
        killed += 1


def check(driver, applications):
    """The driver waits by itself, for up to 10 minutes without progress."""
    def is_done():
        check_running(applications)
        return not driver.runs()
    try:
        until(is_done, "the driver has checked the results", timeout_s=900, pause_s=0.5)
        printed = driver.printed()
        doubled = "PROCESSED-MORE-THAN-GENERATED" in printed
        if driver.process.returncode != 0 or doubled or "ALL-RECORDS-DELIVERED" not in printed:
            said = [line[:300] for line in printed if re.search("GENERATED|fail|FAIL|missed|Exception|record.*=", line)]
            raise Failed(f"the driver exited with status {driver.process.returncode}: {said[-12:]}")
    finally:
        for program in applications:
            errors = [line for line in program.printed() if "SMOKE-TEST-CLIENT-EXCEPTION" in line or "FATAL" in line]
            if errors:
                print(f"{program.name}: {errors[:4]}", flush=True)


def main():
    given = options()
    random.seed(given.seed)
    print(f"streams: seed {given.seed}", flush=True)
    with three_brokers(given.binaries, STREAMS_GROUPS) as (cluster, base):
        cluster.retry("topics", "create", *TOPICS, "-p", str(given.partitions), "-r", "3", "--if-not-exists")
        applications = [application(cluster, base, given.class_path, number, given.protocol) for number in (1, 2)]
        driver = JavaProgram("driver", base, given.class_path, os.path.join(HERE, "SmokeTest.java"),
                             cluster.bootstrap(), str(given.keys), str(given.records), str(given.seconds))
        try:
            for program in applications:
                program.start()
            until(lambda: all("SMOKE-TEST-CLIENT-STARTED" in "".join(program.printed()) for program in applications),
                  "the applications have started", timeout_s=STEP_TIMEOUT_S)
            driver.start()
            killed = kill_by_turns([*cluster.brokers.values(), *applications], driver, given.every)
            check(driver, applications)
        finally:
            for program in [driver, *applications]:
                if program.runs():
                    program.kill()
    print(f"streams: {given.keys * given.records} records verified, {killed} kills, group.protocol={given.protocol}")


if __name__ == "__main__":
    try:
        main()
    except Failed as failed:
        sys.exit(f"FAILED streams: {failed}")
