"""Asks Ottla and a tiered Apache Kafka the same, and compares their offsets and their errors for configs."""

import os
import socket
import struct
import subprocess

from confluent_kafka import KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic

from rig import KAFKA, PATIENCE_S, Rig, expect
from servers import until
from servers.ports import free_ports

ON = "remote.storage.enable=true"
CREATIONS = [
    "", "cleanup.policy=compact", "cleanup.policy=compact,delete", "local.retention.ms=-1", "local.retention.ms=-3",
    "local.retention.bytes=-1", "retention.ms=-1 local.retention.ms=-1", "retention.ms=5 local.retention.ms=6",
    "retention.ms=5 local.retention.ms=5", "retention.bytes=5 local.retention.bytes=6", "retention.bytes=5 local.retention.bytes=-1",
    "retention.bytes=-1 local.retention.bytes=6", "remote.log.copy.disable=true", "remote.log.copy.disable=true local.retention.ms=5",
    "remote.log.copy.disable=true local.retention.bytes=5", "remote.log.copy.disable=true retention.ms=-1 local.retention.ms=5",
    "remote.log.copy.disable=true retention.ms=5 local.retention.ms=5"]
CHANGES = ["remote.storage.enable=false", "remote.storage.enable=false remote.log.delete.on.disable=true", "cleanup.policy=compact"]
FIRST_MS = 1_700_000_000_000


def pairs(text):
    return dict(pair.split("=") for pair in text.split())


def listed(port, topic, timestamp):
    """The error, offset and leader epoch of ListOffsets 11, which librdkafka cannot send."""
    name = topic.encode()
    request = (struct.pack(">hhihb", 2, 11, 1, -1, 0) + struct.pack(">ibbb", -1, 0, 2, len(name) + 1) + name +
               struct.pack(">biiqbbib", 2, 0, -1, timestamp, 0, 0, 30000, 0))
    with socket.create_connection(("127.0.0.1", port), timeout=60) as connection:
        connection.sendall(struct.pack(">i", len(request)) + request)
        stream = connection.makefile("rb")
        response = stream.read(struct.unpack(">i", stream.read(4))[0])
    error, _, offset, epoch = struct.unpack_from(">hqqi", response, 4 + 1 + 4 + 2 + len(name) + 1 + 4)
    return error, offset, epoch


def outcome(future):
    try:
        future.result(PATIENCE_S)
        return "accepted"
    except KafkaException as error:
        return error.args[0].name()


def answers(port):
    address, found = {"bootstrap.servers": f"127.0.0.1:{port}", "log_level": 2}, {}
    admin, producer = AdminClient(address), Producer(address)

    def create(name, configs):
        return outcome(admin.create_topics([NewTopic(name, 1, 1, config=pairs(configs))], request_timeout=PATIENCE_S)[name])

    def alter(name, configs):
        entries = [ConfigEntry(*pair, incremental_operation=AlterConfigOpType.SET) for pair in pairs(configs).items()]
        return outcome(*admin.incremental_alter_configs([ConfigResource("topic", name, incremental_configs=entries)]).values())

    def note(stage, topic):
        until(lambda: listed(port, topic, -1)[0] == 0, f"{topic} has a leader", PATIENCE_S)
        for timestamp in -1, -2, -3, -4, -5, -6, FIRST_MS, FIRST_MS + 15, FIRST_MS + 99:
            found[f"{stage}: ListOffsets {timestamp}"] = listed(port, topic, timestamp)

    for number, configs in enumerate(CREATIONS):
        found[f"create with {configs}"] = create(f"created-{number}", f"{ON} {configs}")
    for number, configs in enumerate(CHANGES):
        create(f"changed-{number}", ON)
        found[f"change to {configs}"] = alter(f"changed-{number}", configs)
    # Two records fill a segment. The last segment stays, since it holds more than the local retention allows to lose.
    segments = "internal.segment.bytes=2500 retention.ms=-1"
    for topic, configs in ("local", segments), ("tiered", f"{ON} {segments} local.retention.bytes=1"):
        create(topic, configs)
        for number in range(41):
            producer.produce(topic, b"x" * 1000, timestamp=FIRST_MS + number)
            producer.flush(PATIENCE_S)
    note("not tiered", "local")
    until(lambda: listed(port, "tiered", -4)[1] == 40, "all closed segments have left the disk", PATIENCE_S)
    note("tiered", "tiered")
    outcome(*admin.delete_records([TopicPartition("tiered", 0, 11)]).values())
    note("after DeleteRecords", "tiered")
    alter("tiered", "remote.storage.enable=false remote.log.delete.on.disable=true")
    until(lambda: listed(port, "tiered", -2)[1] == 40, "the remote records are deleted", PATIENCE_S)
    note("switched off", "tiered")
    return found


def add_kafka(rig):
    here, (port, controller) = os.path.dirname(os.path.abspath(__file__)), free_ports(2)
    libs = subprocess.run([KAFKA, "libs", f"{here}/kafka-pom.xml"], stdout=subprocess.PIPE, text=True, check=True).stdout.strip()
    settings = f"""process.roles=broker,controller node.id=1 controller.quorum.voters=1@127.0.0.1:{controller}
        listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller} controller.listener.names=CONTROLLER
        log.dirs={rig.base}/kafka log.initial.task.delay.ms=500 log.retention.check.interval.ms=500
        remote.log.storage.system.enable=true remote.log.manager.task.interval.ms=500 rsm.config.dir={rig.base}/kafka-remote
        remote.log.storage.manager.class.name=org.apache.kafka.server.log.remote.storage.LocalTieredStorage
        remote.log.metadata.manager.listener.name=PLAINTEXT rlmm.config.remote.log.metadata.topic.replication.factor=1
        rlmm.config.remote.log.metadata.topic.min.isr=1 rlmm.config.remote.log.metadata.topic.num.partitions=1"""
    with open(f"{rig.base}/kafka.properties", "w") as file:
        file.write("\n".join(settings.split()) + "\n")
    java = ["java", "-Xmx400m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{libs}/*"]
    subprocess.run([*java, "kafka.tools.StorageTool", "format", "-t", "b3R0bGEtdGllcmVkLXRlcw", "-c", file.name],
                   capture_output=True, check=True)
    return rig.add("kafka", [*java, "kafka.Kafka", file.name]), port


def compare(arguments, base):
    with Rig(arguments.ottla, base, 1) as rig:
        kafka, port = add_kafka(rig)
        rig.start()
        ours = answers(rig.ports[0])
        kafka.until_it_listens(port)
        theirs = answers(port)
        differences = [f"{name}: {ours[name]}, but Kafka {answer}" for name, answer in theirs.items() if ours[name] != answer]
        expect(not differences, "\n".join(["answers differ:", *differences]))
        print(f"  {len(ours)} answers are equal")
