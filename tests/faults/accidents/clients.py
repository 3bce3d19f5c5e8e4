"""Writes to and reads from a site with confluent-kafka, and keeps the ledger. Each call uses new clients, which know
nothing of the cluster's past. Whatever fails raises `Unavailable`."""

import contextlib
import json
import os
import time

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from servers import Failed

from .ledger import COMPACTED, DELETED, INTERNAL, PARTITIONS, PLAIN, TRANSACTIONAL, Record, Unavailable, Wrong, label
from .site import BROKERS

# Older than the default retention: these records survive only as long as their topic's config applies.
AGE_MS = 8 * 86_400_000


@contextlib.contextmanager
def trying(what):
    try:
        yield
    except KafkaException as error:
        raise Unavailable(f"cannot {what}: {error.args[0].str()}") from None


class Clients:
    def __init__(self, site, ledger, timeout_s):
        self.site, self.ledger, self.timeout_s = site, ledger, timeout_s
        self.settings = {"bootstrap.servers": site.bootstrap, "log_level": 0, "reconnect.backoff.max.ms": 500,
                         "retry.backoff.max.ms": 300, "enable.metrics.push": False}
        self.watcher = None

    def admin(self):
        return AdminClient(self.settings)

    def consumer(self, group, **settings):
        return contextlib.closing(Consumer({
            **self.settings, "group.id": group, "enable.auto.commit": False, "isolation.level": "read_committed",
            "enable.partition.eof": True, "auto.offset.reset": "earliest", "fetch.wait.max.ms": 50, "check.crcs": True,
            **settings}))

    def producer(self, **settings):
        producer = Producer({**self.settings, "enable.idempotence": True, "linger.ms": 2,
                             "message.timeout.ms": int(self.timeout_s * 1000), **settings})
        with trying("connect a producer"):
            producer.list_topics(timeout=self.timeout_s)
        return producer

    def partitions(self):
        """The metadata of all partitions, internal ones too."""
        if self.watcher is None:
            self.watcher = self.admin()
        try:
            with trying("get metadata"):
                topics = self.watcher.list_topics(timeout=2).topics
        except Unavailable:
            self.watcher = None
            raise
        return {(name, number): partition for name, topic in topics.items() for number, partition in topic.partitions.items()}

    def expect_whole(self, leader=None):
        """All servers are ready, and all replicas in sync."""
        for name in BROKERS:
            if self.site.get(name, "/ready")[0] != 200:
                raise Unavailable(f"{name} is not ready")
        found = self.partitions()
        for partition in [*PARTITIONS, *((topic, 0) for topic in INTERNAL)]:
            if partition not in found:
                raise Unavailable(f"{label(partition)} is unknown")
            state = found[partition]
            if state.leader < 0 or sorted(state.isrs) != sorted(BROKERS.values()) or leader not in (None, state.leader):
                raise Unavailable(f"{label(partition)} has the leader {state.leader} and the ISR {state.isrs}")

    def led(self):
        return [partition for partition, state in self.partitions().items() if state.leader >= 0]

    def make_leader(self, broker):
        """Makes a broker the preferred leader of all partitions, and elects it."""
        replicas = [broker, *(other for other in BROKERS.values() if other != broker)]
        # A restored tree brings deleted topics back, which have no logs and no leader.
        found = {name: state for name, state in self.partitions().items() if name[0] != DELETED}
        moves = [{"topic": topic, "partition": number, "replicas": replicas}
                 for (topic, number), state in found.items() if state.replicas[0] != broker]
        try:
            if moves:
                with open(os.path.join(self.site.base, "moves.json"), "w") as file:
                    json.dump({"version": 1, "partitions": moves}, file)
                self.site.run("topics", "reassign", "--execute", file.name, "--additional")
            if any(state.leader != broker for state in found.values()):
                self.site.run("topics", "elect", *(f"{topic}:{number}" for topic, number in found))
        except Failed as failed:
            raise Unavailable(str(failed)) from None
        self.expect_whole(broker)

    def send(self, producer, records):
        """Sends pairs of partition and record. Returns the acknowledged ones with their offsets, and the errors."""
        acknowledged, errors = [], []

        def delivered(partition, record, error, message):
            if error:
                errors.append(f"{label(partition)}: {error.str()}")
            elif message.offset() is None or message.offset() < 0:
                acknowledged.append((partition, -1, record))
            else:
                acknowledged.append((partition, message.offset(), record))

        with trying("produce"):
            for partition, record in records:
                self.ledger.doubtful.add(record)
                age_ms = 0 if partition[0] == TRANSACTIONAL else AGE_MS
                producer.produce(partition[0], record.value, record.key, partition[1],
                                 lambda *result, sent=(partition, record): delivered(*sent, *result),
                                 timestamp=int(time.time() * 1000) - age_ms)
            if producer.flush(self.timeout_s + 1):
                errors.append("no answer")
        return acknowledged, errors

    def new_records(self, partition, count):
        values = [self.ledger.new_value() for _ in range(count)]
        return [(partition, Record(b"key " + value.split()[1], value)) for value in values]

    def write(self, producer, records):
        acknowledged, errors = self.send(producer, records)
        for each in acknowledged:
            self.ledger.acknowledge(*each)
        if errors:
            raise Unavailable(f"cannot produce: {errors[0]}")

    def write_one_each(self):
        """A new producer writes a record to each partition without transactions."""
        partitions = [partition for partition in PARTITIONS if partition[0] in (PLAIN, COMPACTED)]
        self.write(self.producer(), [each for partition in partitions for each in self.new_records(partition, 1)])

    def serve(self, mirrors):
        """Reads everything, and writes to every partition that no mirror owns, internal ones too."""
        self.check_records()
        self.check_offsets()
        partitions = [partition for partition in PARTITIONS if partition[0] not in (TRANSACTIONAL, *mirrors)]
        self.write(self.producer(), [each for partition in partitions for each in self.new_records(partition, 1)])
        self.transaction(self.transactional_producer(), 1, "commit")
        self.commit("alone", self.ledger.offsets["alone"])

    def transactional_producer(self):
        """It aborts the transaction that its predecessor has left open."""
        producer = self.producer(**{"transactional.id": "writer", "transaction.timeout.ms": 900_000})
        with trying("start a transactional producer"):
            producer.init_transactions(self.timeout_s)
        return producer

    def transaction(self, producer, count, end, offset=None):
        """Writes a transaction whose `end` is "commit", "abort" or "open", with an offset for the group `copier`."""
        records = self.new_records((TRANSACTIONAL, 0), count)
        if end != "commit":
            self.ledger.aborted.update(record for _, record in records)
        with trying(f"{end} a transaction"):
            producer.begin_transaction()
            acknowledged, errors = self.send(producer, records)
            if errors:
                raise Unavailable(f"cannot produce in a transaction: {errors[0]}")
            if offset is not None:
                with self.consumer("copier") as consumer:
                    producer.send_offsets_to_transaction(
                        [TopicPartition(PLAIN, 0, offset)], consumer.consumer_group_metadata(), self.timeout_s)
            if end == "abort":
                producer.abort_transaction(self.timeout_s)
            if end == "commit":
                producer.commit_transaction(self.timeout_s)
                for each in acknowledged:
                    self.ledger.acknowledge(*each)
                if offset is not None:
                    self.ledger.offsets["copier"] = {(PLAIN, 0): offset}

    def commit(self, group, offsets, as_member=False):
        with trying(f"commit offsets of group {group}"), self.consumer(group) as consumer:
            if as_member:
                consumer.subscribe([PLAIN])
                deadline = time.monotonic() + self.timeout_s
                while not consumer.assignment() and time.monotonic() < deadline:
                    consumer.poll(0.05)
            consumer.commit(offsets=[TopicPartition(*each, offset) for each, offset in offsets.items()], asynchronous=False)
        self.ledger.offsets[group] = offsets

    def read(self, partitions):
        """For each partition the records by offset; and the end offsets of those that were read to their end."""
        served, ends, errors = {partition: {} for partition in partitions}, {}, []
        with self.consumer("reader") as consumer:
            # Not from "the beginning", which costs another request: offset 0 is reset to that if it is gone.
            consumer.assign([TopicPartition(*partition, 0) for partition in partitions])
            deadline = time.monotonic() + self.timeout_s
            while len(ends) < len(partitions) and time.monotonic() < deadline:
                for message in consumer.consume(1000, 0.05):
                    partition, error = (message.topic(), message.partition()), message.error()
                    if error and error.code() == KafkaError._PARTITION_EOF:
                        ends[partition] = message.offset()
                    elif error and error.code() == KafkaError._BAD_MSG:
                        raise Wrong(f"{label(partition)} serves a damaged batch: {error.str()}")
                    elif error:
                        errors.append(error.str())
                    elif message.offset() in served[partition]:
                        raise Wrong(f"{label(partition)} served offset {message.offset()} twice")
                    else:
                        served[partition][message.offset()] = Record(message.key(), message.value())
        return served, ends, errors

    def check_records(self, partitions=PARTITIONS):
        served, ends, errors = self.read(partitions)
        unavailable = []
        for partition in partitions:
            try:
                self.ledger.compare(partition, served[partition], ends.get(partition, max(served[partition], default=0)))
            except Unavailable as reason:
                unavailable.append(str(reason) if partition in ends else f"cannot read {label(partition)} {errors[:1]}")
        if unavailable:
            raise Unavailable(unavailable[0])

    def check_offsets(self):
        for group, committed in self.ledger.offsets.items():
            with trying(f"fetch the offsets of group {group}"), self.consumer(group) as consumer:
                found = consumer.committed([TopicPartition(*each) for each in committed], self.timeout_s)
            for each in found:
                if each.error:
                    raise Unavailable(f"cannot fetch the offsets of group {group}: {each.error.str()}")
            self.ledger.compare_offsets(group, {(each.topic, each.partition): each.offset for each in found})
