"""The topics of `healing.py`, the producers that write to them all the time, and their checks."""

import itertools
import random
import threading
from collections.abc import Callable, Iterable
from typing import Any

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition
from healing_site import MB, Site, expect
from servers import until

RECORD_BYTES, KEYS = 4000, 60
PLAIN, FLOOR, COMPACTED, TIERED, NAMED_GROUP, ACKS_ONE = (
    "orders",
    "audit",
    "prices",
    "events",
    "invoices",
    "clicks",
)
SMALL_SEGMENTS = "segment.bytes=1048576"
# The partitions, the first megabytes and the configs of each.
TOPICS: dict[str, tuple[int, int, list[str]]] = {
    PLAIN: (24, 70, []),
    FLOOR: (4, 12, ["retention.min.ms=1000", SMALL_SEGMENTS]),
    COMPACTED: (
        4,
        2,
        [
            "cleanup.policy=compact",
            "segment.ms=3000",
            "min.cleanable.dirty.ratio=0.01",
            "delete.retention.ms=1000",
        ],
    ),
    TIERED: (4, 12, ["remote.storage.enable=true", SMALL_SEGMENTS]),
    NAMED_GROUP: (
        4,
        2,
        ["retention.groups=billing", "retention.ms=1000", "retention.bytes=1GB", "segment.ms=9000"],
    ),
    ACKS_ONE: (6, 0, []),
}

# A partition and an offset.
Place = tuple[int, int]
# A key and a value.
Record = tuple[bytes | None, bytes | None]


def record_of(topic: str, number: int, is_first_load: bool) -> tuple[int, Record]:
    """The partition and the record. A compacted key lives for three values, and is then deleted."""
    size = RECORD_BYTES if is_first_load or topic == PLAIN else 100
    value = b"%d " % number + random.Random(number).randbytes(size)
    if topic != COMPACTED:
        return number % TOPICS[topic][0], (None, value)
    key = number // (4 * KEYS) * KEYS + number % KEYS
    is_deletion = number // KEYS % 4 == 3 and key % 10 != 0
    return key % TOPICS[topic][0], (b"%d" % key, None if is_deletion else value)


def place_of(message: Message) -> Place:
    return message.partition() or 0, message.offset() or 0


def state_of(records: dict[Place, Record]) -> dict[bytes | None, bytes]:
    """The keys that exist in a compacted topic."""
    latest = dict(record for _, record in sorted(records.items()))
    return {key: value for key, value in latest.items() if value is not None}


class Load:
    def __init__(self, site: Site) -> None:
        self.site = site
        self.config: dict[str, Any] = {"bootstrap.servers": site.ensemble.addresses, "log_level": 0}
        self.producer = Producer({**self.config, "enable.idempotence": True})
        self.hasty_producer = Producer({**self.config, "acks": 1, "linger.ms": 0})
        self.acknowledged: dict[str, list[tuple[Place, Record]]] = {topic: [] for topic in TOPICS}
        self.sent = dict.fromkeys(TOPICS, 0)
        self.errors: list[KafkaError] = []
        # Of ACKS_ONE: a partition, its high watermark before a kill, and the count sent after it.
        self.kills: list[tuple[int, int, int]] = []
        self.fullest = 0.0
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.keep_writing, daemon=True)

    def create_topics(self) -> None:
        for topic, (partitions, megabytes, configs) in TOPICS.items():
            self.site.create(topic, partitions, *configs)
            self.write(topic, megabytes * MB // RECORD_BYTES)
            self.producer.flush(120)

    def write(self, topic: str, count: int) -> None:
        def note(error: KafkaError | None, message: Message) -> None:
            if error:
                self.errors.append(error)
            else:
                record = message.key(), message.value()
                self.acknowledged[topic].append((place_of(message), record))

        producer = self.hasty_producer if topic == ACKS_ONE else self.producer
        for number in range(self.sent[topic], self.sent[topic] + count):
            partition, (key, value) = record_of(topic, number, not self.thread.is_alive())
            self.sent[topic] += 1
            producer.produce(topic, value, key, partition=partition, on_delivery=note)
        producer.poll(0)

    def keep_writing(self) -> None:
        others = itertools.cycle([FLOOR, COMPACTED, TIERED, COMPACTED, NAMED_GROUP])
        for tick in itertools.takewhile(lambda _: not self.stopping.wait(0.005), itertools.count()):
            self.write(ACKS_ONE, 1)
            if tick % 4 == 0:
                self.write(PLAIN, 1)
                self.write(next(others), 1)
            if tick % 100 == 0:
                self.fullest = max(self.fullest, *map(self.site.used_share, list(self.site.racks)))

    def during_kill(self, nodes: Iterable[int], kill: Callable[[], None]) -> None:
        """Notes which `acks=1` records these brokers may not have replicated yet."""
        killed, partitions = set(nodes), self.site.describe(ACKS_ONE)["partitions"]
        kill()
        self.kills += [
            (each["partition"], each["end_offset"], self.sent[ACKS_ONE])
            for each in partitions
            if each["leader"] in killed
        ]

    def read(self, topic: str) -> dict[Place, Record]:
        """Reads the whole topic, and commits for a group."""
        config = {**self.config, "group.id": "shop", "enable.partition.eof": True}
        consumer = Consumer({**config, "auto.offset.reset": "earliest"})
        unfinished = set(range(TOPICS[topic][0]))
        consumer.assign([TopicPartition(topic, number, 0) for number in unfinished])
        records = {}

        def has_read_all() -> bool:
            for each in consumer.consume(5000, 0.2):
                if not (error := each.error()):
                    records[place_of(each)] = each.key(), each.value()
                elif error.name() == "_PARTITION_EOF":
                    unfinished.discard(place_of(each)[0])
            return not unfinished

        until(has_read_all, f"all records of {topic} are read")
        consumer.close()
        return records

    def check_records(self) -> None:
        unanswered = self.producer.flush(120) + self.hasty_producer.flush(120)
        expect(not unanswered and not self.errors, f"no write has failed {self.errors[:1] or ''}")
        for topic in (PLAIN, FLOOR, TIERED, NAMED_GROUP):
            is_whole = self.read(topic) == dict(self.acknowledged[topic])
            expect(is_whole, f"all {self.sent[topic]} records of {topic} are at their offsets")
        state = state_of(dict(self.acknowledged[COMPACTED]))
        is_same = state_of(self.read(COMPACTED)) == state
        expect(is_same, f"{COMPACTED} has its {len(state)} keys, and no deleted one")
        self.check_acks_one()

    def check_acks_one(self) -> None:
        def is_excused(place: Place, record: Record) -> bool:
            number = int((record[1] or b"").split()[0])
            return any(
                place[0] == partition and place[1] >= committed and number < sent
                for partition, committed, sent in self.kills
            )

        read = set(self.read(ACKS_ONE).values())
        missing = [each for each in self.acknowledged[ACKS_ONE] if each[1] not in read]
        lost = [place for place, record in missing if not is_excused(place, record)]
        expect(
            not lost,
            f"of {self.sent[ACKS_ONE]} acks=1 records, only {len(missing)} unreplicated ones of "
            f"killed brokers are missing {lost[:5] or ''}",
        )

    def check_that_the_features_were_at_work(self) -> None:
        expect(len(self.read(COMPACTED)) < self.sent[COMPACTED] / 2, f"{COMPACTED} is compacted")
        expect(self.site.describe(TIERED)["bucket_bytes"] > 10 * MB, f"{TIERED} is in the bucket")
        self.site.ottla(f"groups reset billing --topic {NAMED_GROUP} --to latest --execute")

        def has_expired() -> bool:
            partitions = self.site.describe(NAMED_GROUP)["partitions"]
            return all(each["start_offset"] for each in partitions)

        until(has_expired, f"{NAMED_GROUP} expires once its group has read it")
