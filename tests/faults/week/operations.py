"""What operators do. An operation is a generator with three parts, separated by `yield`: it prepares on a healthy
cluster, works while the fault comes and goes, and verifies once the cluster is healthy again. Its commands may fail
while the fault lasts, and are repeated."""

import dataclasses
import json
import os
import re
import time

from confluent_kafka import KafkaException

from servers import Failed
from servers.registry import avro_record
from transactions import producer as transactional
from transactions.producer import ABORTED, COMMITTED, UNKNOWN

from .clients import FAR, MIRROR, STEADY, MirroredWriter, Writer, client_config, expect, expect_whole, read
from .site import BROKERS

OPERATIONS = {}


@dataclasses.dataclass
class Operation:
    steps: object
    # The commands of `ottla` that it must run.
    commands: tuple
    # Operations that name the same thing here do not overlap.
    occupies: str


def operation(*commands, occupies=None):
    def register(function):
        name = function.__name__.replace("_", "-")
        OPERATIONS[name] = Operation(function, commands, occupies or name)

    return register


def write_file(site, name, text):
    with open(os.path.join(site.base, name), "w") as file:
        file.write(text)
    return file.name


def busy_topic(site, topic, partitions=2):
    """Creates a topic, and returns a producer that keeps writing to it."""
    site.insist("topics", "create", topic, "-p", partitions, "--if-not-exists")
    writer = Writer(site, topic, partitions, per_second=6).start()
    writer.until_written(2 * partitions)
    return writer


def purge(site, *topics):
    site.insist("topics", "delete", *topics, "--purge", "--if-exists")


def conclude(writer, first_offset=0):
    writer.until_written(2)
    writer.finish()
    writer.verify(first_offset)
    purge(writer.site, writer.topic)


def move(site, topic, replicas):
    """Moves partition N to `replicas[N]`, and waits for that."""
    plan = [{"topic": topic, "partition": number, "replicas": each} for number, each in enumerate(replicas)]
    file = write_file(site, f"{topic}.json", json.dumps({"version": 1, "partitions": plan}))
    site.insist("topics", "reassign", "--execute", file, "--additional", "--wait")


def config_of(site, topic, key):
    rows = site.insist("configs", "describe", "topic", topic, "--all")
    return next(row["value"] for row in rows if key in row.values())


def end_transaction(site, producer, transactional_id, commits):
    try:
        transactional.repeat(producer.commit_transaction if commits else producer.abort_transaction)
        return COMMITTED if commits else ABORTED
    except KafkaException as error:
        site.note(f"{transactional_id}: {error}")
        # A successor ends what is still open.
        transactional.Transactions(site.bootstrap(), transactional_id, client_config(site))
        return UNKNOWN if commits else ABORTED


@operation("topics create", "topics delete", "topics restore")
def delete_and_restore(site, name, _chance):
    """Three transactions are open in the topic and in another one. Two end while it is in the trash, one afterwards."""
    other, producers, outcomes = f"{name}-other", {}, {}
    site.insist("topics", "create", other, "-p", 1, "--if-not-exists")
    writer = busy_topic(site, name, 1)
    writer.finish()
    for each in "aborts", "commits", "commits-later":
        producer = producers[each] = transactional.Transactions(site.bootstrap(), f"{name}-{each}", client_config(site)).producer
        producer.begin_transaction()
        for topic in name, other:
            producer.produce(topic, each)
    site.until(lambda: not sum(producer.flush(0.1) for producer in producers.values()), "the transactions are open")
    yield
    site.insist("topics", "delete", name, "--if-exists")
    for each in "aborts", "commits":
        outcomes[each] = end_transaction(site, producers[each], f"{name}-{each}", each == "commits")
    site.insist("topics", "restore", name, unless=lambda: site.has_znode(f"/brokers/topics/{name}"))
    outcomes["commits-later"] = end_transaction(site, producers["commits-later"], f"{name}-commits-later", True)
    yield
    expect_whole(site, [name, other], outcomes)
    writer.verify()
    purge(site, name, other)


@operation("topics reassign", "topics elect")
def reassign(site, name, chance):
    writer = busy_topic(site, name)
    move(site, name, [[1, 2], [2, 3]])
    yield
    target = [chance.sample([1, 2], 1) + [3], [1] + chance.sample([2, 3], 1)]
    move(site, name, target)
    site.insist("topics", "elect", name)
    yield
    conclude(writer)


@operation("cluster drain", "cluster moves", "cluster undrain", "cluster remove", "cluster pause", "cluster resume", occupies="brokers")
def drain(site, name, _chance):
    """A fourth broker gets replicas, is drained, and leaves."""
    spare, writer = site.add_spare_broker(), busy_topic(site, name)
    # With two replicas there is a broker to drain to, whichever the fault takes.
    move(site, name, [[spare.node, 1], [3, spare.node]])
    yield
    site.insist("cluster", "pause")
    site.insist("cluster", "drain", spare.node, "--no-wait")
    site.insist("cluster", "resume")
    site.insist("cluster", "moves", "--cancel")
    site.insist("cluster", "undrain", spare.node)
    site.insist("cluster", "drain", spare.node)
    with site.claim(lambda: [spare]):
        spare.terminate()
        del site.brokers[spare.node]
    site.insist("cluster", "remove", spare.node, unless="does not exist")
    yield
    expect((each["partition"] for each in site.partitions(name) if spare.node in each["replicas"]), "replicas were not drained")
    conclude(writer)


@operation("cluster balance", occupies="brokers")
def balance(site, name, _chance):
    writer = busy_topic(site, name, 3)
    move(site, name, [[1, 2]] * 3)
    yield
    site.insist("cluster", "balance", "--execute")
    yield
    conclude(writer)


@operation(occupies="brokers")
def rolling_restart(site, _name, chance):
    yield
    for node in chance.sample(BROKERS, len(BROKERS)):
        site.until_healthy()
        with site.claim(lambda: [site.brokers[node]]) as [broker]:
            site.note(f"restarting {broker.name}")
            site.disturbed_at = float("inf")
            broker.terminate()
            broker.start()
            broker.until_it_listens(broker.http_port)
            site.disturbed_at = time.monotonic()
    yield


@operation("topics alter")
def add_partitions(site, name, _chance):
    writer = busy_topic(site, name)
    yield
    site.insist("topics", "alter", name, "--partitions", 4, unless=lambda: len(site.partitions(name)) == 4)
    # From here on the client chooses the partition, so records come out of order.
    writer.partitions = None
    site.until(lambda: writer.failure or any(place[0] >= 2 for place in writer.acknowledged.copy().values()),
               "a new partition takes records")
    yield
    conclude(writer)


@operation("topics trim")
def trim(site, name, _chance):
    writer = busy_topic(site, name, 1)
    writer.until_written(3)
    yield
    site.insist("topics", "trim", name, "--before", 3, "--yes")
    yield
    expect((place for place in read(site, name) if place[1] < 3), "trimmed records are back")
    conclude(writer, first_offset=3)


@operation("configs set", "configs unset", "quotas set", "quotas delete")
def change_configs(site, name, chance):
    retention_ms = chance.randrange(10 ** 9, 2 * 10 ** 9)
    yield
    site.insist("configs", "set", "topic", STEADY, "segment.ms=2000", f"retention.ms={retention_ms}")
    site.insist("configs", "set", "broker", "default", f"log.retention.ms={retention_ms}")
    site.insist("quotas", "set", "--client-id", name, "producer_byte_rate=1000000")
    site.insist("quotas", "delete", "--client-id", name, unless="no quota")
    site.insist("configs", "unset", "topic", STEADY, "segment.ms")
    yield
    site.until(lambda: str(config_of(site, STEADY, "retention.ms")) == str(retention_ms), "the topic has its new config")


@operation("apply")
def apply(site, name, _chance):
    """The second file names the registry's topic. It may be refused, but must not end that topic's compaction."""
    writer = busy_topic(site, name)
    topics = {name: {"partitions": 3, "configs": {"retention.ms": 123456789}}, f"{name}-new": {"partitions": 1}}
    careless = {"_schemas": {"configs": {"min.insync.replicas": 2}}}
    yield
    site.insist("apply", write_file(site, f"{name}.yaml", json.dumps({"topics": topics})), "--prune")
    site.ottla("apply", write_file(site, f"{name}-careless.yaml", json.dumps({"topics": careless})), "--prune")
    yield
    site.until(lambda: len(site.partitions(name)) == 3 and site.partitions(f"{name}-new"), "the file is applied")
    if (policy := config_of(site, "_schemas", "cleanup.policy")) != "compact":
        raise Failed(f"_schemas has cleanup.policy={policy}, so its schemas will expire")
    conclude(writer)
    purge(site, f"{name}-new")


@operation("groups reset", "groups delete")
def reset_offsets(site, name, _chance):
    site.insist("groups", "reset", f"{name}-old", "--topic", STEADY, "--to", 1, "--execute")
    yield
    site.insist("groups", "reset", name, "--topic", f"{STEADY}:0", "--to", 1, "--execute")
    site.insist("groups", "delete", f"{name}-old", unless="(?i)not exist|not.found")
    yield
    if [row["offset"] for row in site.insist("groups", "offsets", name)] != [1]:
        raise Failed(f"the group has lost its offset: {site.thread.said}")
    if site.ottla("groups", "offsets", f"{name}-old"):
        raise Failed("the deleted group has offsets")


@operation("schemas register", "schemas compatibility", "schemas delete")
def change_schemas(site, name, _chance):
    record = re.sub(r"\W", "_", name)
    files = [write_file(site, f"{name}-{kind}.avsc", avro_record(record, {"field": kind})) for kind in ("int", "string")]
    yield
    site.insist("schemas", "register", name, files[0])
    site.insist("schemas", "compatibility", name, "--set", "NONE")
    site.insist("schemas", "register", name, files[1])
    site.insist("schemas", "delete", name, "--version", 1, unless="(?i)deleted|not found")
    yield
    site.until(lambda: [row["version"] for row in site.insist("schemas", "list", name)] == [2], "only version 2 is left")


@operation("coordinator add", "coordinator remove")
def replace_coordinators(site, _name, _chance):
    """All three, one after the other. Nobody tells the brokers."""
    def oldest_unharmed():
        return [member for member in list(site.members.values()) if member not in site.claimed][:1]

    yield
    for turn in range(3):
        site.add_member()
        # A broker that has been away all the time knows only the last of the old members.
        if turn == 2:
            site.until_healthy()
        with site.claim(oldest_unharmed) as [member]:
            site.remove_member(member)
    yield
    site.until(lambda: site.voters() == set(site.members), "the new coordinators vote")


@operation("coordinator transfer-leader", "coordinator snapshot", "coordinator rotate-secret")
def tend_coordinators(site, _name, _chance):
    yield
    site.insist("coordinator", "rotate-secret")
    site.insist("coordinator", "transfer-leader")
    site.insist("coordinator", "snapshot")
    yield


def open_mirrored(site, name, *command):
    """The mirror copies a new topic, which the command opens for writes."""
    topic = f"{FAR}-{name}"
    site.insist("topics", "create", topic, "-p", 1, "--if-not-exists", at=site.source.address)
    far = MirroredWriter(site, topic).start()
    far.until_written(3)
    far.finish()
    far.until_copied()
    yield
    site.insist("mirror", *command[:1], MIRROR, topic, *command[1:], unless="already")
    near = Writer(site, topic, 1, per_second=6)
    near.numbers = iter(range(1000, 1 << 30))
    near.start().until_written(2)
    yield
    far.verify()
    site.insist("topics", "delete", topic, "--purge", "--if-exists", at=site.source.address)
    conclude(near)


@operation("mirror promote", occupies="mirror")
def promote(site, name, _chance):
    yield from open_mirrored(site, name, "promote", "--quiet-for", "0", "--max-pause", f"{site.limit_s:.0f}s")


@operation("mirror failover", occupies="mirror")
def fail_over(site, name, _chance):
    yield from open_mirrored(site, name, "failover", "--yes")


@operation("mirror pause", "mirror alter", "mirror resume", occupies="mirror")
def tend_mirror(site, _name, chance):
    yield
    site.insist("mirror", "pause", MIRROR, unless="already")
    site.insist("mirror", "alter", MIRROR, "--throttle", f"{chance.randrange(10, 100)}MB")
    site.insist("mirror", "resume", MIRROR, unless="not paused")
    yield


@operation("bucket status", "bucket verify", "bucket restore-topic", occupies="bucket")
def tier(site, name, _chance):
    """A topic is tiered and copied from the bucket. Then tiering is switched off without loss."""
    def is_stored(state):
        tiers = (site.ottla("bucket", "status") or [{"topics": {}}])[0]["topics"].get(name, {})
        return tiers.get("partitions") == 1 and bool(tiers["evicted_replicas"]) == (state == "evicted")

    def use_bucket(*words, unless=None):
        site.insist("bucket", *words, "--bucket", site.bucket, unless=unless)

    writer, copy = busy_topic(site, name, 1), f"{name}-copy"
    site.insist("configs", "set", "topic", name, "remote.storage.enable=true", "local.retention.ms=1000", "segment.ms=1000")
    site.until(lambda: is_stored("evicted"), "records are only in the bucket")
    yield
    use_bucket("restore-topic", name, "--as", copy, unless=lambda: site.has_znode(f"/brokers/topics/{copy}"))
    use_bucket("verify")
    writer.until_written(2)
    yield
    original, copied = read(site, name), read(site, copy)
    expect((place for place, value in copied.items() if original.get(place) != value), "the copy differs")
    expect([copy] * (not copied), "the copy is empty")
    use_bucket("verify", "--deep")
    site.insist("configs", "set", "topic", name, "remote.storage.enable=false", "remote.log.download.on.disable=true")
    site.until(lambda: is_stored("local"), "all records are on the disks again")
    conclude(writer)
    purge(site, copy)
