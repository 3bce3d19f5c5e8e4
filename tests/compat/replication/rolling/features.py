"""Upgrades three brokers one by one, while a mirror, a queue, transactions, the trash and the registry are in use.

usage: features.py FOLDER EARLIER

These features have requests of Ottla's own, which the command line sends to brokers and brokers send to each other.
After each restart, the command lines of both versions use all of them, so that every mix of sender and receiver occurs.
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile

from servers import Failed, until
from servers.mirrors import Ottla
from servers.ports import free_ports
from servers.registry import Registry, avro_record

NODES = (1, 2, 3)
ROUNDS = len(NODES) + 1
PARTITIONS = 3
SETTINGS = ["offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=3",
            "share.coordinator.state.topic.num.partitions=3", "group.initial.rebalance.delay.ms=0",
            "group.share.min.heartbeat.interval.ms=500", "group.share.heartbeat.interval.ms=500"]


class CommandLine:
    """The `ottla` of one version, for one cluster."""

    def __init__(self, binaries, side):
        self.binaries, self.side = binaries, side

    def __call__(self, *words, lines=(), exit_codes=(0,)):
        command = [f"{self.binaries}/ottla", *map(str, words), "-b", self.side.bootstrap]
        done = subprocess.run(command, input="".join(f"{line}\n" for line in lines), capture_output=True, text=True,
                              timeout=120)
        if done.returncode not in exit_codes:
            raise Failed(f"`{' '.join(command)}` failed: {done.stderr.strip()} {done.stdout[-1000:]}")
        return done.stdout.splitlines()

    def produce(self, topic, tag, *flags):
        """Writes a record to each partition, and so through each broker. Returns the values."""
        values = [f"{tag}-{partition}" for partition in range(PARTITIONS)]
        for partition, value in enumerate(values):
            self("produce", topic, "--partition", partition, *flags, lines=[value])
        return values

    def until_it_has(self, topic, values):
        def has_them():
            return sorted(self("consume", topic, "--from-beginning", "--exit-at-end")) == sorted(values)

        until(has_them, f"{topic} has each of {values} once", pause_s=0.5)


def expect(found, expected, what):
    if found != expected:
        raise Failed(f"{what}: expected {expected}, found {found}")


class Upgrade:
    def __init__(self, source, target, registry_ports):
        self.source, self.target = source, target
        self.registries = [Registry(port) for port in registry_ports]
        self.mirrored, self.paid, self.schema_ids = [], [], {}

    def prepare(self):
        for topic in ["orders", *(f"moving-{number}" for number in range(2 * ROUNDS))]:
            self.source.ottla("topics", "create", topic, "--partitions", PARTITIONS)
        for topic in "jobs", "payments":
            self.target.ottla("topics", "create", topic, "--partitions", PARTITIONS, "--replication-factor", 3)
        self.target.ottla("configs", "set", "group", "workers", "share.auto.offset.reset=earliest")
        self.target.ottla("mirror", "create", "old", "--from", self.source.bootstrap)
        self.target.until_copied("old", 1 + 2 * ROUNDS)

    def use_mirror(self, ottla, number):
        at_source = CommandLine(ottla.binaries, self.source)
        self.mirrored += at_source.produce("orders", f"copied-{number}") + ottla.produce("orders", f"forwarded-{number}")
        ottla.until_it_has("orders", self.mirrored)
        at_source.until_it_has("orders", self.mirrored)
        ottla("mirror", "status", "old")
        topic = f"moving-{number}"
        before = at_source.produce(topic, "before")
        ottla("mirror", "promote", "old", topic)
        ottla.until_it_has(topic, before + ottla.produce(topic, "after"))
        at_source.until_it_has(topic, before)

    def use_queue(self, ottla, number):
        jobs = ottla.produce("jobs", f"job-{number}")
        taken = ottla("consume", "jobs", "--share", "workers", "--max-records", len(jobs))
        expect(sorted(taken), jobs, "the queue's records")

    def use_transactions(self, ottla, number):
        self.paid += ottla.produce("payments", f"paid{number}", "--transactional-id", f"bank-{number}")
        ottla.until_it_has("payments", self.paid)
        expect(len(ottla("search", "payments", f"paid{number}", "--json")), PARTITIONS, "the hits of a search")

    def use_registry(self, number):
        for node, registry in zip(NODES, self.registries):
            name = f"Order{number}At{node}"
            schema = avro_record(name, {"id": "long"})
            status, answer = registry.call("POST", f"/subjects/{name}/versions", {"schema": schema})
            expect((status, answer.get("id") in self.schema_ids), (200, False), f"a new schema at broker {node}")
            self.schema_ids[answer["id"]] = schema
        for registry in self.registries:
            for schema_id, schema in self.schema_ids.items():
                expect(registry.call("GET", f"/schemas/ids/{schema_id}")[1].get("schema"), schema, f"schema {schema_id}")

    def use_trash(self, ottla, number):
        topic = f"mistake-{number}"
        ottla("topics", "create", topic, "--partitions", PARTITIONS, "--replication-factor", 3)
        values = ottla.produce(topic, "kept")
        ottla("topics", "delete", topic)
        ottla("topics", "restore", topic)
        ottla.until_it_has(topic, values)

    def use_all(self, binaries, number):
        ottla = CommandLine(binaries, self.target)
        ottla("cluster", "health", "--wait")
        self.use_mirror(ottla, number)
        self.use_queue(ottla, number)
        self.use_transactions(ottla, number)
        self.use_registry(number)
        self.use_trash(ottla, number)
        # The restarts may count as a problem, which makes the exit code 1.
        json.loads(ottla("why", "cluster", "--json", exit_codes=(0, 1))[-1])

    def restart(self, process, binaries):
        process.terminate()
        process.command[0] = os.path.join(binaries, os.path.basename(process.command[0]))
        process.start()
        self.target.until_ready()
        for registry in self.registries:
            until(lambda: registry.call("GET", "/subjects")[0] == 200, "each registry answers")


def main():
    binaries, earlier = sys.argv[1:]
    base = tempfile.mkdtemp(prefix="rolling-features-")
    registry_ports = free_ports(len(NODES))
    with Ottla(earlier, f"{base}/source", 1, SETTINGS) as source, Ottla(earlier, f"{base}/target", 3, SETTINGS) as target:
        for node, port in zip(NODES, registry_ports):
            target.brokers[node].command += ["--override", f"schema.registry.listen=127.0.0.1:{port}"]
        upgrade = Upgrade(source, target, registry_ports)
        try:
            for side in source, target:
                side.start()
                side.until_ready()
            upgrade.prepare()
            for upgraded in range(ROUNDS):
                if upgraded == 1:
                    upgrade.restart(target.members[1], binaries)
                if upgraded:
                    upgrade.restart(target.brokers[upgraded], binaries)
                upgrade.use_all(earlier, 2 * upgraded)
                upgrade.use_all(binaries, 2 * upgraded + 1)
                print(f"both command lines work with {upgraded} of 3 brokers upgraded", flush=True)
        except Failed as failed:
            sys.exit(f"FAILED: {failed}\nthe logs are in {base}")
    shutil.rmtree(base)
    print("rolling features: 1 passed, 0 failed")


if __name__ == "__main__":
    main()
