#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../harness/python" "$0" "$@"'
"""Consumer groups of the consumer protocol (KIP-848), and groups with members of both protocols.

usage: protocols.py OTTLA [KAFKA]     the program `ottla`; the script tests/compat/java/kafka

Members of Java's client 4.4 (each in its own process) and of librdkafka read a topic while they join, leave and are
killed. Every record must be read at least once. Then Kafka's own tools manage these groups, and `dump-log` reads
the broker's records. Without KAFKA, processes with librdkafka replace the Java members, and the tools are left out.
"""

import os
import re
import subprocess
import sys
import tempfile
import threading
import time

import groups
from confluent_kafka import Consumer, KafkaException, Producer
from confluent_kafka.admin import NewTopic
from groups import check, rows, run_until, tool
from servers.groups import GroupServer, admin_of

HERE = os.path.dirname(os.path.abspath(__file__))
PARTITIONS = 6
CONFIGS = ["group.initial.rebalance.delay.ms=100", "group.consumer.min.heartbeat.interval.ms=300",
           "group.consumer.heartbeat.interval.ms=300", "group.consumer.min.session.timeout.ms=4000",
           "group.consumer.session.timeout.ms=4000", "group.min.session.timeout.ms=4000",
           "group.consumer.assignment.interval.ms=200"]
CLASSIC = {"session.timeout.ms": "4000", "heartbeat.interval.ms": "300",
           "partition.assignment.strategy": "org.apache.kafka.clients.consumer.CooperativeStickyAssignor"}
RDKAFKA_CLASSIC = {**CLASSIC, "partition.assignment.strategy": "cooperative-sticky"}


class Writer(threading.Thread):
    """Writes consecutive numbers to all partitions."""

    def __init__(self, server, topic):
        super().__init__()
        self.producer = Producer({"bootstrap.servers": server.address, "log_level": 0})
        self.topic, self.count, self.ends = topic, 0, False

    def run(self):
        while not self.ends:
            for _ in range(20):
                self.producer.produce(self.topic, str(self.count), partition=self.count % PARTITIONS)
                self.count += 1
            self.producer.flush()
            time.sleep(0.1)


class Seen:
    """Everything that the members of a group have read."""

    def __init__(self):
        self.values, self.reads = set(), 0

    def read(self, value):
        self.values.add(value)
        self.reads += 1


class ProcessMember:
    """A member in a process of its own, which can be killed."""

    def __init__(self, place, seen, group, protocol, **configs):
        server, kafka, topic = place
        if kafka:
            program, classic = [kafka, "source", os.path.join(HERE, "Member.java")], CLASSIC
        else:
            program, classic = [sys.executable, os.path.join(HERE, "member.py")], RDKAFKA_CLASSIC
        own = {"group.protocol": protocol, **(classic if protocol == "classic" else {}), **configs}
        self.process = subprocess.Popen(
            [*program, server.address, group, topic, *(f"{k}={v}" for k, v in own.items())],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
            env={**os.environ, "KAFKA_TIER": "1", "KAFKA_HEAP_OPTS": "-Xmx192M"})
        self.assigned, self.seen, self.lines = set(), seen, []
        threading.Thread(target=self.listen, daemon=True).start()

    def listen(self):
        for line in self.process.stdout:
            words = line.split()
            if words[0] == "read":
                self.seen.read(int(words[3]))
            elif words[0] == "assigned":
                self.assigned |= {int(word) for word in words[1:]}
            elif words[0] in ("revoked", "lost"):
                self.assigned -= {int(word) for word in words[1:]}
            if words[0] != "read":
                self.lines.append(line.strip())

    def poll(self):
        time.sleep(0.02)

    def close(self):
        self.process.stdin.close()
        self.process.wait(30)

    def kill(self):
        self.process.kill()
        self.process.wait()


class RdkafkaMember:
    def __init__(self, place, seen, group, protocol, **configs):
        server, _, topic = place
        own = {"group.protocol": protocol, **configs}
        if protocol == "classic":
            own |= RDKAFKA_CLASSIC
        self.assigned, self.seen = set(), seen
        self.consumer = Consumer({
            "bootstrap.servers": server.address, "group.id": group, "auto.offset.reset": "earliest",
            "enable.auto.commit": False, "log_level": 0, **own})
        self.consumer.subscribe([topic], on_assign=self.on_assign, on_revoke=self.on_revoke,
                                on_lost=self.on_revoke)

    def on_assign(self, consumer, partitions):
        self.assigned |= {p.partition for p in partitions}

    def on_revoke(self, consumer, partitions):
        self.assigned -= {p.partition for p in partitions}

    def poll(self):
        messages = [m for m in self.consumer.consume(500, 0.05) if m.error() is None]
        for message in messages:
            self.seen.read(int(message.value()))
        if messages:
            try:
                self.consumer.commit(asynchronous=False)
            except KafkaException:
                pass  # The next owner of the partitions reads these records again.

    def close(self):
        self.consumer.close()


def are_shared(members):
    def condition():
        assigned = [p for member in members for p in member.assigned]
        return all(m.assigned for m in members) and sorted(assigned) == list(range(PARTITIONS))
    return run_until(members, condition, 90)


def kind(place, group):
    server, kafka, _ = place
    if not kafka:
        admin = admin_of(server)
        listed = admin.list_consumer_groups().result().valid
        return next((each.type.name.capitalize() for each in listed if each.group_id == group), None)
    listed = tool(kafka, server, "groups", "--list")
    return next((row[1] for row in rows(listed) if row[0] == group), None)


def finish(name, writer, seen, members):
    writer.ends = True
    writer.join()
    everything = set(range(writer.count))
    check(f"{name}: every record is read",
          run_until(members, lambda: seen.values >= everything, 60), True)
    if not seen.values >= everything:
        print(f"  {len(everything - seen.values)} are missing, first {sorted(everything - seen.values)[:5]}")
    print(f"{name}: {writer.count} records, {seen.reads - writer.count} read more than once", flush=True)


def begin(place):
    writer = Writer(place[0], place[2])
    writer.start()
    return writer, Seen()


def consumers(place):
    """Members of the consumer protocol join, leave and are killed."""
    writer, seen = begin(place)
    group = "new"
    first = ProcessMember(place, seen, group, "consumer")
    check("new: one member", are_shared([first]), True)
    rdkafka = RdkafkaMember(place, seen, group, "consumer")
    check("new: two members", are_shared([first, rdkafka]), True)
    static = {"group.instance.id": "named", "group.remote.assignor": "range"}
    named = ProcessMember(place, seen, group, "consumer", **static)
    check("new: three members", are_shared([first, rdkafka, named]), True)
    first.kill()
    check("new: a member is killed", are_shared([rdkafka, named]), True)
    named.close()
    # If it starts slowly, its session has expired and it joins as a new member. So it names its assignor again.
    named = ProcessMember(place, seen, group, "consumer", **static)
    check("new: a static member restarts", are_shared([rdkafka, named]), True)
    place[0].kill()
    place[0].start()
    check("new: the broker was killed", are_shared([rdkafka, named]), True)
    rdkafka.close()
    check("new: a member leaves", are_shared([named]), True)
    finish("new", writer, seen, [named])
    return named


def mixed(place):
    """A classic group migrates to the consumer protocol, one member at a time, and back."""
    writer, seen = begin(place)
    group = "mixed"
    old = RdkafkaMember(place, seen, group, "classic")
    older = ProcessMember(place, seen, group, "classic")
    check("mixed: two classic members", are_shared([old, older]), True)
    check("mixed: the type is classic", kind(place, group), "Classic")
    new = ProcessMember(place, seen, group, "consumer")
    check("mixed: members of both protocols", are_shared([old, older, new]), True)
    check("mixed: the type is consumer", kind(place, group), "Consumer")
    older.kill()
    check("mixed: a classic member is killed", are_shared([old, new]), True)
    again = RdkafkaMember(place, seen, group, "classic")
    check("mixed: a classic member joins", are_shared([old, new, again]), True)
    new.close()
    check("mixed: the last member of the consumer protocol leaves", are_shared([old, again]), True)
    check("mixed: the type is classic again", kind(place, group), "Classic")
    new = RdkafkaMember(place, seen, group, "consumer")
    check("mixed: a member of the consumer protocol joins again", are_shared([old, again, new]), True)
    old.close()
    again.close()
    check("mixed: the classic members leave", are_shared([new]), True)
    check("mixed: the type is consumer again", kind(place, group), "Consumer")
    finish("mixed", writer, seen, [new])
    new.close()


def operate(place, member):
    server, kafka, topic = place
    described = tool(kafka, server, "consumer-groups", "--describe", "--group", "new")
    lags = [row[5] for row in rows(described) if row[:2] == ["new", topic]]
    check("--describe shows the lag", lags, ["0"] * PARTITIONS)
    described = rows(tool(kafka, server, "consumer-groups", "--describe", "--group", "new", "--members", "--verbose"))
    row = next(row for row in described if row[0] == "new")
    check("--members", (row[2], row[-1].count(",")), ("named", PARTITIONS - 1))
    described = rows(tool(kafka, server, "consumer-groups", "--describe", "--group", "new", "--state"))
    row = next(row for row in described if row[0] == "new")
    check("--state", row[3:], ["range", "Stable", "1"])
    refused = tool(kafka, server, "consumer-groups", "--delete", "--group", "new")
    check("--delete refuses a group with members", "GroupNotEmptyException" in refused, True)
    refused = tool(kafka, server, "consumer-groups", "--reset-offsets", "--group", "new", "--topic", topic,
                   "--to-earliest", "--execute")
    check("--reset-offsets refuses a group with members", "inactive" in refused, True)
    altered = tool(kafka, server, "configs", "--alter", "--entity-type", "groups", "--entity-name", "new",
                   "--add-config", "consumer.session.timeout.ms=5000")
    check("configs --alter for a group", "Completed" in altered, True)
    described = tool(kafka, server, "configs", "--describe", "--entity-type", "groups", "--entity-name", "new")
    check("configs --describe for a group",
          "DYNAMIC_GROUP_CONFIG:consumer.session.timeout.ms=5000" in described, True)
    refused = tool(kafka, server, "configs", "--alter", "--entity-type", "groups", "--entity-name", "new",
                   "--add-config", "consumer.session.timeout.ms=500")
    check("configs --alter refuses a value out of range",
          "must be in the range 4000 to 60000 inclusive" in refused, True)
    member.kill()
    check("the group becomes empty", run_until(
        [], lambda: "has no active members" in tool(kafka, server, "consumer-groups", "--describe", "--group", "new"),
        60), True)
    reset = tool(kafka, server, "consumer-groups", "--reset-offsets", "--group", "new", "--topic", topic,
                 "--to-offset", "3", "--execute")
    offsets = [row[3] for row in rows(reset) if row[:2] == ["new", topic]]
    check("--reset-offsets", offsets, ["3"] * PARTITIONS)
    deleted = tool(kafka, server, "consumer-groups", "--delete", "--group", "new", "--group", "mixed")
    check("--delete", "Deletion of requested consumer groups ('new', 'mixed') was successful." in deleted, True)
    check("--list", tool(kafka, server, "consumer-groups", "--list").split(), [])
    versions = tool(kafka, server, "features", "describe")
    check("group.version", bool(re.search(r"group\.version\s.*FinalizedVersionLevel: 1", versions)), True)


def dumped(place):
    """Reads the broker's group records with Kafka's `dump-log`."""
    server, kafka, _ = place
    data = os.path.join(server.folder, "broker-1")
    logs = [os.path.join(data, folder, "00000000000000000000.log")
            for folder in os.listdir(data) if folder.startswith("__consumer_offsets-")]
    logs = [log for log in logs if os.path.getsize(log) > 0]
    done = subprocess.run([kafka, "dump-log", "--offsets-decoder", "--files", ",".join(logs)], text=True,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, env={**os.environ, "KAFKA_TIER": "1"})
    keys = set(re.findall(r'key: \{"type":"(\d+)"', done.stdout))
    check("dump-log knows all record types", keys, {"1", "2", "3", "5", "6", "7", "8"})
    if os.environ.get("KEEP_DATA"):
        subprocess.run(["cp", "-r", data, os.environ["KEEP_DATA"]])
    check("dump-log reports no errors",
          re.findall(r"(?i).*(?:corrupt|could not|unknown|exception).*", done.stdout)[:3], [])


def main(ottla, kafka=None):
    with tempfile.TemporaryDirectory() as folder:
        server = GroupServer(ottla, folder, CONFIGS)
        try:
            server.start()
            names = ["orders", "events"]
            admin = admin_of(server)
            made = admin.create_topics([NewTopic(n, PARTITIONS, 1) for n in names])
            for future in made.values():
                future.result()
            member = consumers((server, kafka, "orders"))
            mixed((server, kafka, "events"))
            if kafka:
                operate((server, kafka, "orders"), member)
                dumped((server, kafka, "orders"))
            else:
                member.close()
        finally:
            server.kill()
        log = open(os.path.join(folder, "log"), errors="replace").read()
        check("no errors in the server's log", re.findall(r".*(?:ERROR|panicked).*", log)[:3], [])
        if groups.failed and os.environ.get("KEEP_LOG"):
            open(os.environ["KEEP_LOG"], "w").write(log)
    print(f"group protocols: {groups.passed} passed, {groups.failed} failed")
    return groups.failed


if __name__ == "__main__":
    sys.exit(1 if main(*sys.argv[1:3]) else 0)
