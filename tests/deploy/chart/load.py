"""A librdkafka producer that remembers each acknowledged record. It is light enough for an emulated node."""

import threading
import time
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition
from servers import until

BATCH, PAUSE_S = 10, 1


class Load:
    def __init__(self, config: dict[str, str], topic: str, partitions: int, timeout_s: int) -> None:
        self.config, self.topic, self.partitions, self.timeout_s = config, topic, partitions, timeout_s
        # The offset and the value of each partition's records.
        self.acknowledged: list[list[tuple[int, bytes]]] = [[] for _ in range(partitions)]
        self.errors: list[str] = []
        self.producer = Producer({**config, "enable.idempotence": True, "message.timeout.ms": 0})
        self.stopping = threading.Event()
        self.writer = threading.Thread(target=self.write, daemon=True)
        self.writer.start()

    def write(self) -> None:
        sent = [0] * self.partitions
        while not self.stopping.wait(PAUSE_S):
            self.producer.poll(0)
            for partition, count in enumerate(sent):
                # With a backlog for a slow broker, librdkafka polls without a pause, and takes a core from the node.
                if count == len(self.acknowledged[partition]):
                    sent[partition] += BATCH
                    for number in range(count, count + BATCH):
                        self.producer.produce(self.topic, str(number), partition=partition, on_delivery=self.note)

    def note(self, error: object, message: Any) -> None:
        if error is None:
            self.acknowledged[message.partition()].append((message.offset(), message.value()))
        else:
            self.errors.append(str(error))

    def count(self) -> int:
        return sum(map(len, self.acknowledged))

    def until_writing(self) -> None:
        # One batch of each partition may have been acknowledged before this call.
        before = [len(records) + BATCH for records in self.acknowledged]

        def have_all_grown() -> bool:
            assert self.writer.is_alive() and not self.errors, self.errors[:3]
            return all(len(records) > count for records, count in zip(self.acknowledged, before, strict=True))

        until(have_all_grown, "every partition acknowledges records", self.timeout_s)

    def stop_and_check(self) -> None:
        """The topic must hold exactly the acknowledged records, in their order."""
        self.stopping.set()
        self.writer.join()
        assert self.producer.flush(self.timeout_s) == 0 and not self.errors, self.errors[:3]
        consumer = Consumer({**self.config, "group.id": "shop", "enable.auto.commit": False, "enable.partition.eof": True})
        consumer.assign([TopicPartition(self.topic, partition, OFFSET_BEGINNING) for partition in range(self.partitions)])
        read: list[list[tuple[int, bytes]]] = [[] for _ in range(self.partitions)]
        ended: set[int] = set()
        deadline = time.monotonic() + self.timeout_s
        while len(ended) < self.partitions:
            assert time.monotonic() < deadline, f"only the partitions {ended} have been read to their end"
            if (message := consumer.poll(1)) is None:
                continue
            if message.error() is None:
                read[message.partition()].append((message.offset(), message.value()))
            else:
                assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
                ended.add(message.partition())
        consumer.close()
        for partition, (found, expected) in enumerate(zip(read, self.acknowledged, strict=True)):
            assert [value for _, value in found] == [value for _, value in expected], f"partition {partition} differs"
            # The answer to a repeated batch may lack its offset.
            assert {record for record in expected if record[0] >= 0} <= set(found), f"offsets in partition {partition} differ"
