"""Consumers with isolation level `read_committed`, and the ends of partitions."""

import threading

from confluent_kafka import Consumer, IsolationLevel, KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec

from servers import Failed, until

from .producer import CALL_TIMEOUT_S, CLIENT


class Reader:
    """Reads partitions from their first offset on."""

    def __init__(self, bootstrap, partitions):
        self.records = {place: [] for place in partitions}
        self.reached = dict.fromkeys(partitions, 0)
        self.errors = []
        self.consumer = Consumer({
            **CLIENT, "bootstrap.servers": bootstrap, "group.id": "unused", "enable.auto.commit": False,
            "isolation.level": "read_committed", "auto.offset.reset": "error", "enable.partition.eof": True})
        self.consumer.assign([TopicPartition(*place, 0) for place in partitions])

    def poll(self):
        for message in self.consumer.consume(1000, 0.1):
            place, error = (message.topic(), message.partition()), message.error()
            if error is None:
                self.records[place].append((message.offset(), message.value().decode()))
            elif error.code() == KafkaError._PARTITION_EOF:
                # The last stable offset. Markers before it are no messages, but count.
                self.reached[place] = message.offset()
            elif error.code() == KafkaError._AUTO_OFFSET_RESET:
                self.errors.append(f"{place}: {error}")

    def values(self, topic):
        """The values in each partition of a topic."""
        return {partition: [value for _, value in records]
                for (of, partition), records in sorted(self.records.items()) if of == topic}

    def has_reached(self, ends):
        return all(self.reached[place] >= ends[place] for place in self.records)

    def close(self):
        self.consumer.close()


class Follower(threading.Thread):
    """A reader that reads all the time."""

    def __init__(self, bootstrap, partitions):
        super().__init__(daemon=True)
        self.reader, self.stopping = Reader(bootstrap, partitions), threading.Event()

    def run(self):
        while not self.stopping.is_set():
            self.reader.poll()
        self.reader.close()


def read_all(bootstrap, ends):
    """What a new reader sees."""
    reader = Reader(bootstrap, ends)

    def is_done():
        reader.poll()
        return reader.has_reached(ends)

    until(is_done, "a new consumer has read everything", pause_s=0)
    reader.close()
    return reader


def ends_of(bootstrap, partitions, isolation):
    """The end offset of each partition: the high watermark or the last stable offset."""
    client = AdminClient({**CLIENT, "bootstrap.servers": bootstrap})
    found = {}

    def are_known():
        asked = [place for place in partitions if place not in found]
        answers = client.list_offsets({TopicPartition(*place): OffsetSpec.latest() for place in asked},
                                      isolation_level=isolation, request_timeout=CALL_TIMEOUT_S)
        for place, answer in answers.items():
            try:
                found[place.topic, place.partition] = answer.result().offset
            except KafkaException:
                continue
        return len(found) == len(partitions)

    until(are_known, "the end offsets of all partitions are known")
    return found


def stable_ends(bootstrap, partitions):
    """The end offsets, once no transaction is open."""
    ends = hanging = None

    def are_stable():
        nonlocal ends, hanging
        stable = ends_of(bootstrap, partitions, IsolationLevel.READ_COMMITTED)
        ends = ends_of(bootstrap, partitions, IsolationLevel.READ_UNCOMMITTED)
        hanging = {place: (stable[place], ends[place]) for place in ends if stable[place] != ends[place]}
        return not hanging

    try:
        until(are_stable, "the last stable offsets reach the end")
    except Failed as failed:
        raise Failed(f"{failed}; last stable offset and end: {hanging}") from None
    return ends
