"""A chain: members of a consumer group copy the committed transfers to another topic, each batch in one
transaction with the offsets up to which it was read."""

import random
import threading
import traceback

from confluent_kafka import Consumer, KafkaException, TopicPartition

from servers.cluster import TOPIC

from .producer import ABORT_EVERY, CALL_TIMEOUT_S, CLIENT, COMMITTED, Transactions, repeat

COPIES, GROUP = "copies", "chain"
BATCH = 500


def transformed(value):
    return f"copy of {value}"


class Copier(threading.Thread):
    def __init__(self, bootstrap, name):
        super().__init__(daemon=True)
        self.name, self.stopping, self.failure = name, threading.Event(), None
        self.chance = random.Random(random.random())
        self.batch = []
        self.transactions = Transactions(bootstrap, name)
        self.consumer = Consumer({
            **CLIENT, "bootstrap.servers": bootstrap, "group.id": GROUP, "enable.auto.commit": False,
            "isolation.level": "read_committed", "auto.offset.reset": "earliest",
            "session.timeout.ms": 10_000, "heartbeat.interval.ms": 1000})

    def run(self):
        try:
            self.consumer.subscribe([TOPIC], on_assign=self.forget, on_revoke=self.forget, on_lost=self.forget)
            while not self.stopping.is_set():
                self.fill()
                if self.batch and self.transactions.run(self.copy, self.aborts()) != COMMITTED:
                    self.rewind()
                self.batch = []
            self.consumer.close()
        except Exception:  # The main thread reports it.
            self.failure = traceback.format_exc()

    def aborts(self):
        return self.chance.randrange(ABORT_EVERY) == 0

    def forget(self, _consumer, _partitions):
        """Partitions change hands: another member may copy what this one has read."""
        self.batch = []

    def fill(self):
        message = self.consumer.poll(0.1)
        while message is not None:
            if message.error() is None:
                self.batch.append(message)
            message = self.consumer.poll(0) if len(self.batch) < BATCH else None

    def copy(self, producer):
        ends = {}
        for message in self.batch:
            producer.produce(COPIES, transformed(message.value().decode()), partition=message.partition())
            ends[message.partition()] = message.offset() + 1
        repeat(producer.send_offsets_to_transaction,
               [TopicPartition(TOPIC, partition, end) for partition, end in ends.items()],
               self.consumer.consumer_group_metadata())

    def rewind(self):
        """Returns to the committed offsets."""
        while not self.stopping.is_set():
            try:
                for place in self.consumer.committed(self.consumer.assignment(), CALL_TIMEOUT_S):
                    if place.error is not None:
                        raise KafkaException(place.error)
                    self.consumer.seek(TopicPartition(place.topic, place.partition, max(place.offset, 0)))
                return
            except KafkaException:
                # A rebalance may have to be served first. The partitions then start at their committed offsets.
                self.consumer.poll(0.1)
