"""Fills a cluster and stops it. The cluster runs twice; what the first run leaves is the source of older copies."""

import contextlib
import dataclasses
import glob
import os
import random
import shutil
import subprocess
import time
import uuid

from confluent_kafka import TopicPartition
from confluent_kafka.admin import NewTopic

from servers import Failed, power_cut, until

from . import adoption
from .clients import Clients
from .ledger import COMPACTED, DELETED, PLAIN, TIERED, TRANSACTIONAL, Ledger, Record, Unavailable
from .mirror import Source
from .site import BROKERS, BUCKET, COORDINATOR, SERVERS, Site, copy, read_tree

STOPS = ["clean", "kill", "power"]
TIMEOUT_S = 90
SMALL_SEGMENTS = {"internal.segment.bytes": "2500"}
CONFIGS = {
    PLAIN: {**SMALL_SEGMENTS, "retention.ms": "-1"},
    COMPACTED: {**SMALL_SEGMENTS, "cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01", "delete.retention.ms": "1000"},
    TRANSACTIONAL: SMALL_SEGMENTS,
    DELETED: {},
    TIERED: {**SMALL_SEGMENTS, "retention.ms": "-1", "remote.storage.enable": "true", "local.retention.bytes": "2500"},
}
KEYS = [f"name {number}".encode() for number in range(12)]
# The first keys are deleted long enough before the stop for their tombstones to go, the others just before it.
DELETED_EARLY, DELETED_LATE = KEYS[:2], KEYS[2:4]


@dataclasses.dataclass
class Template:
    stop: str
    base: str
    # The broker that led all partitions, and was the last one to stop.
    leader: str
    ledger: Ledger
    tree: dict = None
    older_tree: dict = None
    # What the servers complain of without any accident.
    usual_complaints: list = None

    @property
    def data(self):
        return os.path.join(self.base, "stopped")

    @property
    def older_data(self):
        return os.path.join(self.base, "older")

    @property
    def older_backup(self):
        return os.path.join(self.base, "older.backup")


def lacks(stop):
    if stop == "power" and not (power_cut.is_possible() and succeeds("unshare", "--mount", "true")):
        return "root, mkfs.ext4, loop devices and mount namespaces"
    return None


def succeeds(*command):
    return shutil.which(command[0]) is not None and subprocess.run(command, capture_output=True).returncode == 0


def eventually(step):
    """Repeats a step while the cluster is unavailable."""
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        try:
            return step()
        except Unavailable:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.2)


def build(arguments, stop, base, ports):
    template = Template(stop, os.path.join(base, stop), random.Random(f"{arguments.seed} {stop}").choice(list(BROKERS)), Ledger())
    os.mkdir(template.base)
    with contextlib.ExitStack() as stack:
        disk = None
        if stop == "power":
            disk = power_cut.Disk(template.base, 4 << 30)
            stack.callback(disk.close)
        site = stack.enter_context(Site(arguments.ottla, template.base, ports, disk and os.path.join(disk.mount_point, "data")))
        if disk:
            site.prefixes = dict.fromkeys(SERVERS, in_another_boot(template.base))
        clients = Clients(site, template.ledger, TIMEOUT_S)
        source = stack.enter_context(Source(site, template.ledger, ports[-2:], TIMEOUT_S))
        first_run(site, clients, template, source)
        template.older_tree = halt(site, template, None)
        copy(site.data, template.older_data)
        if disk:
            power_cut.sync(disk.mount_point)
        # It must outlive the stop, or it might end its open transaction.
        producer = second_run(site, clients, template, source)
        template.usual_complaints = site.complaints()
        template.tree = halt(site, template, disk)
        del producer
        copy(site.data, template.data)
        if site.crashes():
            raise Failed(site.crashes()[0])
    return template


def in_another_boot(base):
    """The words before a command that make it see another boot of the machine than later commands do."""
    with open(os.path.join(base, "boot_id"), "w") as file:
        file.write(f"{uuid.uuid4()}\n")
    return ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"', file.name]


def start(site):
    site.start_and_wait(COORDINATOR)
    site.start()
    for name in BROKERS:
        site.start_and_wait(name)


def halt(site, template, disk):
    """Stops all servers. Returns the tree, with the ephemeral nodes that it had while they ran."""
    with site.tree() as client:
        tree = read_tree(client)
        if template.stop == "clean":
            site.stop([*(name for name in BROKERS if name != template.leader), template.leader])
            tree = read_tree(client) | {path: node for path, node in tree.items() if node[1].ephemeralOwner}
    if template.stop == "clean":
        site.stop([COORDINATOR])
        return tree
    site.pause()
    if disk:
        disk.cut()
        if not disk.is_off():
            raise Failed("the power was not cut: the disk still accepts writes")
    site.kill()
    if disk:
        disk.restore()
    return tree


def first_run(site, clients, template, source):
    adoption.adopt(site)
    os.mkdir(site.path(BUCKET))
    start(site)
    admin = clients.admin()
    until(lambda: len(admin.list_topics(timeout=TIMEOUT_S).brokers) == len(BROKERS), "all brokers are registered")
    topics = [NewTopic(name, 2 if name == PLAIN else 1, 3, config=config) for name, config in CONFIGS.items()]
    for created in admin.create_topics(topics).values():
        created.result(TIMEOUT_S)
    source.begin_mirror()
    # These only add kinds of znodes.
    site.run("users", "set", "alice", "--password-stdin", "--iterations", "4096", text="not a secret\n")
    site.run("acls", "add", "alice", "--topic", "other", "--operation", "Read")
    site.run("quotas", "set", "--client-id", "other", "producer_byte_rate=1000000")
    site.run("configs", "set", "broker", "default", "message.max.bytes=2000000")
    site.run("produce", DELETED, text="a record\n")
    fill(clients, KEYS, [], offset=3)
    followers = [number for name, number in BROKERS.items() if name != template.leader]
    eventually(lambda: clients.make_leader(followers[0]))
    site.run("coordinator", "backup", template.older_backup)


def second_run(site, clients, template, source):
    """Changes a little of everything. Returns a producer with an open transaction."""
    start(site)
    eventually(clients.expect_whole)
    eventually(lambda: clients.make_leader(BROKERS[template.leader]))
    source.end_mirror(clients)
    eventually(lambda: clients.make_leader(BROKERS[template.leader]))
    admin = clients.admin()
    admin.delete_topics([DELETED])[DELETED].result(TIMEOUT_S)
    for topic in PLAIN, COMPACTED:
        site.run("configs", "set", "topic", topic, "max.message.bytes=3000000")
    producer = fill(clients, KEYS[len(DELETED_EARLY):], DELETED_EARLY, offset=7)
    for deleted in admin.delete_records([TopicPartition(PLAIN, 1, 5)]).values():
        deleted.result(TIMEOUT_S)
    template.ledger.starts[PLAIN, 1] = 5
    compact(clients)
    clients.write(clients.producer(), [((COMPACTED, 0), Record(key, None)) for key in DELETED_LATE])
    # A producer whose ID is issued again is mistaken for one of these, whose only batch is like its first.
    for _ in range(6):
        clients.write_one_each()
    clients.transaction(producer, 2, "open")
    eventually(clients.check_records)
    eventually(clients.check_offsets)
    until(lambda: len(glob.glob(site.path(f"broker-*/{TIERED}-0/evicted"))) == len(BROKERS), "records are only in the bucket")
    settle(site)
    eventually(clients.expect_whole)
    return producer


def settle(site):
    """Waits until no files come or go, so that a seed finds the same targets each time."""
    listings = []

    def is_settled():
        # The backup never rests.
        folders = [(parent, names) for parent, _, names in os.walk(site.data) if not parent.endswith(("/tails", "/tree"))]
        listings.append(sorted(os.path.join(parent, name) for parent, names in folders for name in names))
        return listings[-4:] == listings[-1:] * 4

    until(is_settled, "compaction has ended", pause_s=0.5)


def fill(clients, keys, deleted_keys, offset):
    """Writes some segments to each partition, and offsets of three groups. Returns the transactional producer."""
    producer, ledger = clients.producer(), clients.ledger
    clients.write(producer, [((COMPACTED, 0), Record(key, None)) for key in deleted_keys])
    for _ in range(2):
        for some_keys in keys[:4], keys[4:8], keys[8:]:
            clients.write(producer, [*clients.new_records((PLAIN, 0), 6), *clients.new_records((PLAIN, 1), 6),
                                     *clients.new_records((TIERED, 0), 6),
                                     *(((COMPACTED, 0), Record(key, ledger.new_value())) for key in some_keys)])
    transactional = clients.transactional_producer()
    for end in "abort", "commit", "abort", "commit":
        clients.transaction(transactional, 5, end)
    clients.transaction(transactional, 2, "commit", offset)
    clients.transaction(transactional, 2, "abort", offset + 1)
    clients.commit("members", {(PLAIN, 0): offset + 2, (PLAIN, 1): offset + 3}, as_member=True)
    clients.commit("alone", {(COMPACTED, 0): offset, (TRANSACTIONAL, 0): offset + 1})
    return transactional


def compact(clients):
    """Writes to the compacted topic until nothing is left of the keys that were deleted early."""
    producer, partition = clients.producer(), (COMPACTED, 0)

    def is_done():
        for _ in range(2):
            clients.write(producer, [(partition, Record(KEYS[-1], clients.ledger.new_value())) for _ in range(10)])
        served = clients.read([partition])[0][partition]
        return served and not any(record.key in DELETED_EARLY for record in served.values())

    until(is_done, "compaction has removed deleted keys and their tombstones", pause_s=0.7)
