#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../harness/python" "$0" "$@"'
"""Kafka Connect with `exactly.once.source.support=enabled`: a worker copies the lines of a file to a topic, and is
killed and started again while it does. The topic must have each line once, in the file's order."""

import argparse
import http.client
import json
import os
import random
import sys

from programs import STEP_TIMEOUT_S, Failed, JavaProgram, committed, compare, three_brokers, until
from servers.ports import free_port

TOPIC = "lines"


def options():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", help="a folder with ottla, ottla-broker and ottla-coordinator")
    parser.add_argument("class_path", help="the class path of Kafka Connect")
    parser.add_argument("--lines", type=int, default=100000)
    parser.add_argument("--batch", type=int, default=100, help="lines in a transaction")
    parser.add_argument("--kills", type=int, default=8, help="kills of the worker")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    return parser.parse_args()


def worker(cluster, base, class_path, port):
    properties = os.path.join(base, "worker.properties")
    with open(properties, "w") as file:
        # A killed worker's tasks move after the session timeout.
        file.write(f"""bootstrap.servers={cluster.bootstrap()}
group.id=connect
exactly.once.source.support=enabled
key.converter=org.apache.kafka.connect.storage.StringConverter
value.converter=org.apache.kafka.connect.storage.StringConverter
config.storage.topic=connect-configs
offset.storage.topic=connect-offsets
offset.storage.partitions=5
status.storage.topic=connect-status
listeners=http://127.0.0.1:{port}
session.timeout.ms=6000
heartbeat.interval.ms=1000
scheduled.rebalance.max.delay.ms=0
plugin.discovery=service_load
""")
    return JavaProgram("worker", base, class_path, "org.apache.kafka.connect.cli.ConnectDistributed", properties)


def check_running(program):
    if not program.runs():
        program.fail(f"exited with status {program.process.returncode}")


def create_connector(program, port, path, batch):
    """Returns whether the worker has accepted the connector. It refuses during a rebalance."""
    check_running(program)
    config = {
        "connector.class": "org.apache.kafka.connect.file.FileStreamSourceConnector", "tasks.max": "1",
        "file": path, "topic": TOPIC, "batch.size": str(batch), "exactly.once.support": "required",
        "transaction.boundary": "poll",
    }
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=90)
    try:
        connection.request("PUT", "/connectors/file/config", json.dumps(config),
                           {"Content-Type": "application/json"})
        response = connection.getresponse()
        said = response.read().decode()
    except OSError:
        return False
    finally:
        connection.close()
    if response.status == 400:
        raise Failed(f"Connect refuses the connector: {said}")
    return response.status in (200, 201)


def copied(cluster, program):
    check_running(program)
    return len(committed(cluster, TOPIC, 0))


def main():
    given = options()
    random.seed(given.seed)
    print(f"connect: seed {given.seed}", flush=True)
    lines = [f"line {number}" for number in range(given.lines)]
    with three_brokers(given.binaries) as (cluster, base):
        cluster.retry("topics", "create", TOPIC, "-p", "1", "-r", "3", "--if-not-exists")
        path, port = os.path.join(base, "in"), free_port()
        with open(path, "w") as file:
            file.write("\n".join(lines) + "\n")
        program = worker(cluster, base, given.class_path, port)
        try:
            program.start()
            until(lambda: create_connector(program, port, path, given.batch), "Connect accepts the connector",
                  timeout_s=STEP_TIMEOUT_S, pause_s=0.5)
            # At random places of the file. If the worker is faster than this program, it has passed some of them.
            for place in sorted(random.sample(range(given.lines * 9 // 10), given.kills)):
                until(lambda: copied(cluster, program) > place, f"Connect has copied {place} lines",
                      timeout_s=STEP_TIMEOUT_S, pause_s=0.5)
                program.kill()
                program.start()
            until(lambda: copied(cluster, program) >= given.lines, "Connect has copied all lines",
                  timeout_s=STEP_TIMEOUT_S, pause_s=0.5)
        finally:
            if program.runs():
                program.kill()
        compare(lines, committed(cluster, TOPIC, 0), TOPIC)
    print(f"connect: {given.lines} lines in, as many out, {given.kills} kills")


if __name__ == "__main__":
    try:
        main()
    except Failed as failed:
        sys.exit(f"FAILED connect: {failed}")
