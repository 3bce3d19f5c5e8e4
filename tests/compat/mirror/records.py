"""The load on the source, and comparisons of the two clusters that use none of Ottla's code."""

import glob
import hashlib
import itertools
import os
import threading
import time

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

from servers import Failed

TIMEOUT_S = 240
CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
PLAIN = [f"plain-{number}" for number in range(16)]
COMPACTED, TRIMMED, TRANSACTIONAL = "compacted", "trimmed", ["payments", "ledger"]
TOPICS = [*PLAIN, COMPACTED, TRIMMED, *TRANSACTIONAL]
PARTITIONS = 2
QUIET = {"log_level": 0, "reconnect.backoff.max.ms": 500}


class Load:
    """Writes to all topics, in rounds of 100 records each. A codec's producer serves every fifth topic."""

    def __init__(self, bootstrap):
        settings = {**QUIET, "bootstrap.servers": bootstrap, "enable.idempotence": True}
        self.producers = [Producer({**settings, "compression.type": codec}) for codec in CODECS]
        self.transactional = Producer({**settings, "transactional.id": "load"})
        self.transactional.init_transactions(TIMEOUT_S)
        self.rounds, self.sent, self.errors = itertools.count(), 0, []
        self.stopped, self.thread = threading.Event(), None

    def delivered(self, error, _):
        if error:
            self.errors.append(error)

    def send(self, producer, topic, round_number):
        for number in range(round_number * 100, round_number * 100 + 100):
            is_tombstone = topic == COMPACTED and number % 7 == 0
            producer.produce(topic, None if is_tombstone else f"{topic} {number}".ljust(100, "."), str(number % 211),
                             headers={"round": str(round_number)}, on_delivery=self.delivered)
        self.sent += 100

    def round(self):
        number = next(self.rounds)
        self.transactional.begin_transaction()
        for topic, producer in zip(TOPICS, itertools.cycle(self.producers)):
            self.send(self.transactional if topic in TRANSACTIONAL else producer, topic, number)
        for producer in [*self.producers, self.transactional]:
            if producer.flush(TIMEOUT_S):
                raise Failed("the source does not acknowledge the load")
        try:
            (self.transactional.commit_transaction if number % 3 else self.transactional.abort_transaction)(TIMEOUT_S)
        except KafkaException as failure:
            if not failure.args[0].txn_requires_abort():
                raise
            self.transactional.abort_transaction(TIMEOUT_S)

    def fill(self, records):
        while self.sent < records:
            self.round()

    def start(self, pause_s):
        def run():
            try:
                while not self.stopped.wait(pause_s):
                    self.round()
            except (Failed, KafkaException) as error:
                self.errors.append(error)

        self.thread = threading.Thread(target=run, daemon=True)
        self.thread.start()

    def continues(self, records):
        """A condition: the load has written this many more records."""
        target = self.sent + records

        def has_written():
            if not self.thread.is_alive():
                raise Failed(f"the load has ended: {self.errors[-1:]}")
            return self.sent >= target

        return has_written

    def stop(self):
        self.stopped.set()
        self.thread.join()
        if self.errors:
            raise Failed(f"the load had {len(self.errors)} errors: {self.errors[0]}")


def read(bootstrap, topics, isolation, partitions=PARTITIONS):
    """Yields the messages of the topics, up to their ends."""
    consumer = Consumer({**QUIET, "bootstrap.servers": bootstrap, "group.id": "comparison", "enable.auto.commit": False,
                         "isolation.level": isolation, "enable.partition.eof": True, "check.crcs": True,
                         "fetch.wait.max.ms": 20, "fetch.queue.backoff.ms": 10})
    unread = {(topic, partition) for topic in topics for partition in range(partitions)}
    consumer.assign([TopicPartition(*each, -2) for each in unread])
    deadline = time.monotonic() + TIMEOUT_S
    try:
        while unread:
            if time.monotonic() > deadline:
                raise Failed(f"cannot read {sorted(unread)} of {bootstrap} to the end")
            for message in consumer.consume(10_000, 0.05):
                if not message.error():
                    yield message
                elif message.error().code() == KafkaError._PARTITION_EOF:
                    unread.discard((message.topic(), message.partition()))
                else:
                    raise Failed(f"cannot read {message.topic()} of {bootstrap}: {message.error()}")
    finally:
        consumer.close()


def digests(bootstrap, topics, isolation, partitions=PARTITIONS, has_epochs=True):
    """For each partition, the number of records that a consumer gets, and a hash of all that it sees of them."""
    found = {}
    for message in read(bootstrap, topics, isolation, partitions):
        entry = found.setdefault((message.topic(), message.partition()), [0, hashlib.sha256()])
        entry[0] += 1
        # For a record without a timestamp, librdkafka reports 0 in format 0, and -1 in format 2.
        timestamp = max(message.timestamp()[1], 0)
        entry[1].update(repr((message.offset(), timestamp, message.key(), message.value(), message.headers(),
                              has_epochs and message.leader_epoch())).encode())
    return {partition: (count, digest.hexdigest()) for partition, (count, digest) in found.items()}


def latest_values(bootstrap):
    """The offset and the value of each key of the compacted topic."""
    latest = {message.key(): (message.offset(), message.value()) for message in read(bootstrap, [COMPACTED], "read_uncommitted")}
    return {key: found for key, found in latest.items() if found[1] is not None}


def file_digest(folder, topic, partition):
    """A hash of a replica's segments, one after the other."""
    digest, paths = hashlib.sha256(), sorted(glob.glob(os.path.join(folder, f"{topic}-{partition}", "*.log")))
    if not paths:
        raise Failed(f"{folder} has no segment of {topic}-{partition}")
    for path in paths:
        with open(path, "rb") as file:
            digest.update(file.read())
    return digest.hexdigest()


def expect_equal(what, at_source, in_copy):
    differing = sorted(key for key in at_source.keys() | in_copy.keys() if at_source.get(key) != in_copy.get(key))
    if differing or not at_source:
        raise Failed(f"{what} differ: {[(key, at_source.get(key), in_copy.get(key)) for key in differing[:3]] or 'none exist'}")
