#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Three share groups read one topic while members and brokers are killed and the power is cut.

usage: share_crashes.py kill  --binaries FOLDER [--rounds 5] [--seed N] [--keep FOLDER]
       share_crashes.py power --binaries FOLDER [--rounds 5] [--seed N] [--keep FOLDER]

One group is plain, one has delayed delivery, and one order by key. Their members are processes with librdkafka's share
consumer; they release some records and accept the others. A round of `kill` kills a member of each group, then a broker, then
all servers. One of `power` cuts the power instead. These must hold:
- every record that was produced is accepted by a member of each group, and the group's lag ends at 0;
- no record is delivered again after its acceptance was answered;
- no record is delivered before its time in the second group, or before its predecessor of the same key in the third.
"""

import argparse
import collections
import contextlib
import itertools
import os
import random
import shutil
import subprocess
import sys
import tempfile
import threading
import time

from confluent_kafka import AcknowledgeType, KafkaException, Producer, ShareConsumer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

from cells import disks
from servers import Failed, network, power_cut, until
from servers.cluster import NODES, PARTITIONS, TOPIC, Cluster

GROUPS = {"plain": {}, "delayed": {"share.delay.header": "due"}, "ordered": {"share.delivery.order": "key"}}
MEMBERS, KEYS, RECORDS_PER_SECOND, BACKLOG_MAX = 2, 200, 200, 1500
# A killed member keeps its partitions for the session timeout. A lock must outlast a member that waits for a busy processor,
# and a record all its failed deliveries.
SESSION_MS, LOCK_MS, DELIVERIES_MAX = 4000, 15000, 25
INTERNAL_TOPICS = ("__consumer_offsets", "__share_group_state")
PLACES = [(kind, node) for kind in ("coordinator", "broker") for node in NODES]
QUIET = {"log_level": 0, "reconnect.backoff.max.ms": 200}


class ShareCluster(Cluster):
    def broker_settings(self, node):
        return {**super().broker_settings(node), "offsets.topic.num.partitions": 3,
                "share.coordinator.state.topic.num.partitions": 3, "group.share.max.delivery.count.limit": DELIVERIES_MAX,
                "group.share.record.lock.duration.ms": LOCK_MS,
                "group.share.min.session.timeout.ms": SESSION_MS, "group.share.session.timeout.ms": SESSION_MS,
                "group.share.min.heartbeat.interval.ms": 500, "group.share.heartbeat.interval.ms": 500}

    def is_whole(self):
        """Also the internal topics: a group stands still while the only in-sync replica of its coordinator is down."""
        found = self.ottla("topics", "describe", *INTERNAL_TOPICS) or []
        in_sync = [len(partition["isr"]) for topic in found for partition in topic["partitions"]]
        return set(in_sync) == {3} and super().is_whole()


def consume(bootstrap, group, path):
    """A member. Each line of its history is an event, its time, a partition, an offset, and the earliest time at which
    the broker can have acquired the record."""
    history = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
    # The client fetches from one broker at a time, so an idle one holds up the next record of a key elsewhere.
    member = ShareConsumer({"bootstrap.servers": bootstrap, "group.id": group, "share.acknowledgement.mode": "explicit",
                            "fetch.wait.max.ms": 50, **QUIET})
    member.subscribe([TOPIC])
    since = time.time()

    def note(event, records):
        os.write(history, "".join(f"{event} {time.time()} {it.partition()} {it.offset()} {since}\n" for it in records).encode())

    while True:
        try:
            records = [record for record in member.poll(0.2) if not record.error()]
        except KafkaException:
            continue
        if not records:
            continue
        note("delivered", records)
        # The client fetches again only after it has returned what it had.
        since = time.time()
        accepts = [it.delivery_count() > 2 or random.random() > 0.05 for it in records]
        accepted = list(itertools.compress(records, accepts))
        note("accepting", accepted)
        for record, is_accepted in zip(records, accepts):
            member.acknowledge(record, AcknowledgeType.ACCEPT if is_accepted else AcknowledgeType.RELEASE)
        try:
            stored = {partition.partition for partition, error in member.commit_sync(10).items() if error is None}
        except KafkaException:
            continue
        note("answered", [record for record in accepted if record.partition() in stored])


class Group:
    def __init__(self, cluster, base, name):
        self.cluster, self.name, self.path = cluster, name, os.path.join(base, f"{name}.history")
        self.command = [sys.executable, __file__, "member", cluster.bootstrap(), name, self.path]
        self.file, self.rest, self.lock = open(self.path, "a+"), "", threading.Lock()
        # By event, then by partition and offset: pairs of the time and the earliest acquisition.
        self.events = collections.defaultdict(lambda: collections.defaultdict(list))
        self.members = [subprocess.Popen(self.command) for _ in range(MEMBERS)]

    def replace_member(self):
        victim = self.members.pop(0)
        victim.kill()
        victim.wait()
        self.members.append(subprocess.Popen(self.command))

    def stop(self):
        for member in self.members:
            member.kill()
            member.wait()

    def read(self, event):
        with self.lock:
            *lines, self.rest = (self.rest + self.file.read()).split("\n")
            for name, at, partition, offset, since in map(str.split, lines):
                self.events[name][int(partition), int(offset)].append((float(at), float(since)))
        return self.events[event]

    def until(self, condition, what):
        def holds():
            if any(member.poll() is not None for member in self.members):
                raise Failed(f"a member of group {self.name} has exited")
            return condition()

        try:
            until(holds, f"group {self.name} {what}")
        except Failed as failed:
            raise Failed(f"{failed}; {self.cluster.ottla('groups', 'describe', self.name)}; {self.cluster.ended()}") from None

    def has_finished(self):
        lags = self.cluster.ottla("lag", self.name) or []
        return [each["lag"] for each in lags] == [0] * PARTITIONS

    def until_finished(self):
        """Waits for as long as the group makes progress."""
        while not self.has_finished():
            before = len(self.read("accepting"))
            self.until(lambda: len(self.read("accepting")) > before or self.has_finished(), "has no lag")

    def problems(self, produced):
        delivered, accepting, answered = map(self.read, ("delivered", "accepting", "answered"))
        latest = {}
        for place, (key, due_ms) in sorted(produced.items()):
            if place not in accepting:
                yield f"{place} was never accepted"
                continue
            first_at = min(at for at, _ in delivered[place])
            last_since = max(since for _, since in delivered[place])
            if any(at < last_since for at, _ in answered.get(place, [])):
                yield f"{place} was delivered after its acceptance was answered"
            if self.name == "delayed" and first_at * 1000 < due_ms:
                yield f"{place} was delivered {due_ms - first_at * 1000:.0f} ms early"
            if self.name == "ordered" and (earlier := latest.get(key)):
                is_early = first_at < min(at for at, _ in accepting[earlier])
                if is_early or first_at < max(since for _, since in delivered[earlier]):
                    yield f"{place} has overtaken {earlier}"
            latest[key] = place


class Load(threading.Thread):
    """Pauses while a group is far behind, so that a slow machine does not add to the work."""

    def __init__(self, cluster, groups):
        super().__init__(daemon=True)
        self.groups = groups
        self.producer = Producer({"bootstrap.servers": cluster.bootstrap(), "enable.idempotence": True, **QUIET})
        # By partition and offset: key and time.
        self.produced, self.is_over = {}, threading.Event()

    def run(self):
        while not self.is_over.wait(10 / RECORDS_PER_SECOND):
            backlog = len(self.produced) - min(len(group.read("accepting")) for group in self.groups)
            for _ in range(10 if backlog < BACKLOG_MAX else 0):
                key, due_ms = str(random.randrange(KEYS)), int(time.time() * 1000) + random.randrange(-2000, 6000)

                def acknowledged(error, record, facts=(key, due_ms)):
                    if not error and record.offset() is not None:
                        self.produced[record.partition(), record.offset()] = facts

                self.producer.produce(TOPIC, b"job", key, headers={"due": str(due_ms)}, on_delivery=acknowledged)
            self.producer.poll(0)
        self.producer.flush(60)


def configure(cluster):
    cluster.retry("topics", "create", TOPIC, "--partitions", str(PARTITIONS), "--replication-factor", "3",
                  "--config", "min.insync.replicas=2")
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap(), **QUIET})
    common = {"share.auto.offset.reset": "earliest", "share.delivery.count.limit": str(DELIVERIES_MAX)}
    for group, configs in GROUPS.items():
        entries = [ConfigEntry(key, value, incremental_operation=AlterConfigOpType.SET)
                   for key, value in {**common, **configs}.items()]
        for done in admin.incremental_alter_configs([ConfigResource("group", group, incremental_configs=entries)]).values():
            done.result(60)


def until_all_progress(groups):
    for group, before in [(group, len(group.read("answered"))) for group in groups]:
        group.until(lambda: len(group.read("answered")) > before + 100, "accepts more records")


def inject(cluster, groups, with_power):
    for places in ([("broker", random.choice(NODES))], PLACES):
        cluster.heals()
        until_all_progress(groups)
        for group in groups:
            group.replace_member()
        time.sleep(random.random())
        print(f"{'cutting the power of' if with_power else 'killing'} {len(places)} of the servers", flush=True)
        if with_power:
            disks.cut(cluster, places)
        for place in places:
            disks.process_at(cluster, place).kill()
        if len(places) == 1:
            until_all_progress(groups)
        for place in places:
            disks.process_at(cluster, place).start()


def run(arguments, stack):
    base, own_disks = stack.enter_context(tempfile.TemporaryDirectory(prefix="faults-share-")), {}
    if arguments.keep:
        stack.callback(shutil.copytree, base, arguments.keep, ignore=shutil.ignore_patterns("disk-*"), dirs_exist_ok=True)
    for kind, node in PLACES if arguments.fault == "power" else []:
        folder = os.path.join(base, f"disk-{kind}-{node}")
        os.mkdir(folder)
        own_disks[kind, node] = power_cut.Disk(folder, 256 << 20)
        stack.callback(own_disks[kind, node].close)
    cluster = ShareCluster(arguments.binaries, base, network.Loopback(), own_disks)
    stack.callback(cluster.stop)
    cluster.start()
    until(lambda: cluster.are_registered(3), "all brokers are registered")
    configure(cluster)
    groups = []
    for name in GROUPS:
        groups.append(Group(cluster, base, name))
        stack.callback(groups[-1].stop)
    load = Load(cluster, groups)
    stack.callback(load.is_over.set)
    load.start()
    for _ in range(arguments.rounds):
        inject(cluster, groups, arguments.fault == "power")
    cluster.heals()
    until_all_progress(groups)
    load.is_over.set()
    load.join()
    for group in groups:
        group.until_finished()
        if problems := list(group.problems(load.produced)):
            raise Failed(f"group {group.name}, {len(problems)} problems: {problems[:3]}")
        deliveries = sum(map(len, group.read("delivered").values()))
        unanswered = len(load.produced.keys() - group.read("answered").keys())
        print(f"{group.name}: {deliveries} deliveries, {unanswered} acceptances without an answer")
    if complaints := cluster.complaints(None):
        raise Failed(f"the servers have logged errors: {complaints[:3]}")
    print(f"{arguments.fault}: {arguments.rounds} rounds, {len(load.produced)} records, none lost, repeated, early or out of order")


def main():
    if sys.argv[1:2] == ["member"]:
        consume(*sys.argv[2:])
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("fault", choices=["kill", "power"])
    parser.add_argument("--binaries", required=True, type=os.path.abspath)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    parser.add_argument("--keep", metavar="FOLDER", help="keeps the servers' log and the members' histories")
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
