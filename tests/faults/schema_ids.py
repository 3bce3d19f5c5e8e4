#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Eight clients register schemas at three brokers while the leader of `_schemas` is killed and the power is cut.

usage: schema_ids.py kill  --binaries FOLDER [--rounds 10] [--seed N]
       schema_ids.py power --binaries FOLDER [--rounds 10] [--seed N]

A round of `kill` kills the leader. One of `power` kills it too, then cuts the power of the next leader, and then that of
all brokers and coordinators. It needs root and loop devices; without them it exits with status 77.

Each client turns to a random broker, and repeats a request until it is answered. Some schemas are registered by several
clients at once, and some are deleted permanently. In the end, and again after all processes were killed, no id may have
named two schemas, no schema may have two ids, and every broker must serve each acknowledged schema under its id.
"""

import argparse
import contextlib
import itertools
import os
import random
import sys
import tempfile
import threading
import time

from cells import disks
from servers import Failed, network, power_cut, until
from servers.cluster import NODES, Cluster
from servers.registry import Registry, avro_record

CLIENTS = 8
PLACES = [(kind, node) for kind in ("coordinator", "broker") for node in NODES]


class RegistryCluster(Cluster):
    def broker_settings(self, node):
        return {**super().broker_settings(node), "min.insync.replicas": 2,
                "schema.registry.listen": self.network.address("broker", node, 8081)}

    def registry(self, node):
        return Registry(int(self.network.address("broker", node, 8081).rsplit(":", 1)[1]))

    def partitions(self):
        found = self.ottla("topics", "describe", "_schemas")
        return found[0]["partitions"] if found else []

    def is_whole(self):
        return [len(partition["isr"]) for partition in self.partitions() if partition["leader"]] == [3]


class Client(threading.Thread):
    def __init__(self, cluster, number, is_over):
        super().__init__(daemon=True)
        self.registries = [cluster.registry(node) for node in NODES]
        self.number, self.is_over, self.random = number, is_over, random.Random(random.random())
        # The names of schemas with the ids that were acknowledged, and the names whose deletion has begun.
        self.acknowledged, self.deleted, self.problems = [], set(), []

    def call(self, method, path, body=None):
        while not self.is_over.is_set():
            status, answer = self.random.choice(self.registries).call(method, path, body)
            if 0 < status < 500:
                return status, answer
            time.sleep(0.1)
        return None, None

    def run(self):
        for count in itertools.count():
            name = f"shared_{count}" if count % 3 == 0 else f"own_{self.number}_{count}"
            status, answer = self.call("POST", f"/subjects/{name}/versions", {"schema": avro_record(name, {})})
            if status is None:
                return
            if status != 200:
                self.problems.append(f"registering {name}: {answer}")
                continue
            self.acknowledged.append((name, answer["id"]))
            # The highest id is the one that a registry would be tempted to use again.
            if count % 6 == 1:
                self.deleted.add(name)
                self.call("DELETE", f"/subjects/{name}")
                self.call("DELETE", f"/subjects/{name}?permanent=true")
            time.sleep(0.05)


def until_all_progress(clients):
    before = [len(client.acknowledged) for client in clients]
    until(lambda: all(len(client.acknowledged) > count + 1 for client, count in zip(clients, before)),
          "every client registers schemas")


def inject(cluster, clients, with_power):
    def kill_leader():
        leader = cluster.brokers[cluster.leader()]
        leader.kill()
        until_all_progress(clients)
        leader.start()

    def cut(places):
        disks.cut(cluster, places)
        for place in places:
            disks.process_at(cluster, place).start()

    faults = [kill_leader, lambda: cut([("broker", cluster.leader())]), lambda: cut(PLACES)]
    for fault in faults if with_power else faults[:1]:
        cluster.heals()
        until_all_progress(clients)
        time.sleep(random.uniform(0, 0.3))
        fault()


def served_by(registry):
    """The ids and texts of all schemas, by name; `None` if the broker cannot say yet."""
    found = {}
    while True:
        status, page = registry.call("GET", f"/schemas?offset={len(found)}")
        if status != 200:
            return None
        if not page:
            return found
        found.update({each["subject"]: (each["id"], each["schema"]) for each in page})


def check(cluster, clients):
    pairs = {pair for client in clients for pair in client.acknowledged}
    deleted = {name for client in clients for name in client.deleted}
    problems = [problem for client in clients for problem in client.problems]
    for node in NODES:
        served = {}
        until(lambda: served.update(served_by(cluster.registry(node)) or {}) or served, f"broker {node} lists schemas")
        problems += [f"broker {node} has {served.get(name)} for {name}, not the id {number}" for name, number in pairs
                     if name not in deleted and served.get(name) != (number, avro_record(name, {}))]
        pairs_of_both = pairs | {(name, number) for name, (number, _) in served.items()}
        for what, index in [("schema has two ids", 0), ("id names two schemas", 1)]:
            if len({pair[index] for pair in pairs_of_both}) != len(pairs_of_both):
                problems.append(f"broker {node}: one {what}")
    if problems:
        raise Failed("; ".join(problems[:10]))
    return len(pairs)


def run(arguments, stack):
    base, own_disks = stack.enter_context(tempfile.TemporaryDirectory(prefix="faults-schemas-")), {}
    for kind, node in PLACES if arguments.fault == "power" else []:
        folder = os.path.join(base, f"disk-{kind}-{node}")
        os.mkdir(folder)
        own_disks[kind, node] = power_cut.Disk(folder, 256 << 20)
        stack.callback(own_disks[kind, node].close)
    cluster = RegistryCluster(arguments.binaries, base, network.Loopback(), own_disks)
    stack.callback(cluster.stop)
    cluster.start()
    until(lambda: cluster.are_registered(3), "all brokers are registered")
    is_over = threading.Event()
    stack.callback(is_over.set)
    clients = [Client(cluster, number, is_over) for number in range(CLIENTS)]
    for client in clients:
        client.start()
    for _ in range(arguments.rounds):
        inject(cluster, clients, arguments.fault == "power")
    cluster.heals()
    until_all_progress(clients)
    is_over.set()
    for client in clients:
        client.join()
    check(cluster, clients)
    cluster.stop()
    cluster.start()
    count = check(cluster, clients)
    if complaints := cluster.complaints(None):
        raise Failed(f"the servers have logged errors: {complaints[:3]}")
    print(f"{arguments.fault}: {arguments.rounds} rounds, {count} schemas acknowledged, no id lost or issued twice")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("fault", choices=["kill", "power"])
    parser.add_argument("--binaries", required=True, type=os.path.abspath)
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    arguments = parser.parse_args()
    if arguments.fault == "power":
        power_cut.skip_unless_possible()
    print(f"seed {arguments.seed}", flush=True)
    random.seed(arguments.seed)
    try:
        with contextlib.ExitStack() as stack:
            run(arguments, stack)
    except Failed as failed:
        sys.exit(f"failed: {failed}")


main()
