"""Writes to plain, compacted, transactional, trimmed and internal topics, and compares what they serve with the ledger."""

import random
from typing import Any

from accidents.clients import Clients, trying
from accidents.ledger import COMPACTED, INTERNAL, PLAIN, TRANSACTIONAL, Ledger, Record
from confluent_kafka import ConsumerGroupTopicPartitions, TopicPartition
from confluent_kafka.admin import NewTopic
from servers.health import Unavailable, Wrong

from .site import BROKERS, Partition, Site

TRIMMED = "trimmed"
PARTITIONS = [(PLAIN, 0), (PLAIN, 1), (COMPACTED, 0), (TRANSACTIONAL, 0), (TRIMMED, 0)]
SEGMENTS = {"internal.segment.bytes": "1500"}
CONFIGS = {
    PLAIN: {"retention.ms": "-1"},
    COMPACTED: {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.3", "delete.retention.ms": "5000"},
    TRANSACTIONAL: {},
    TRIMMED: {"retention.ms": "-1"},
}
# These topics are created again now and then, which bounds their size. The others live as long as the cluster.
RENEWED = [PLAIN, COMPACTED, TRANSACTIONAL]
TRIMMED_RECORDS = 60
KEYS = [f"name {number}".encode() for number in range(16)]
# Groups and transactional IDs take turns, so that the latest state of some is in old segments of the internal topics.
GROUPS = 12
WRITERS = 8
READ_TIMEOUT_S = 5


class DefaultClients(Clients):
    """Consumers trust the broker, as librdkafka's do by default. All clients retry soon, to keep the rounds short."""

    def __init__(self, site: Site, ledger: Ledger, timeout_s: float) -> None:
        super().__init__(site, ledger, timeout_s)
        self.settings |= {"retry.backoff.ms": 20, "reconnect.backoff.ms": 20, "reconnect.backoff.max.ms": 200}

    def consumer(self, group: str, **settings: object) -> Any:
        quick = {"fetch.error.backoff.ms": 20, "fetch.wait.max.ms": 10}
        return super().consumer(group, **{"check.crcs": False, **quick, **settings})


class Workload:
    def __init__(self, site: Site) -> None:
        self.site = site
        self.ledger = Ledger(PARTITIONS)
        self.writers = DefaultClients(site, self.ledger, site.patience_s)
        self.readers = DefaultClients(site, self.ledger, READ_TIMEOUT_S)
        # Both producers outlive an accident, so the brokers must remember their sequence numbers.
        self.producer: Any = None
        self.transactional: Any = None
        # The partitions, offsets and records of the open transaction.
        self.pending: list[tuple[Partition, int, Record]] = []
        self.producer_ids: dict[str, int] = {}
        self.commits = 0
        self.writers_started = 0

    def renew(self, chance: random.Random) -> None:
        """Replaces the topics that grow, and gives each log several segments and leader epochs."""
        is_first = self.producer is None
        if not is_first:
            self.site.run("topics", "delete", *RENEWED, "--purge", "--yes")
            self.ledger.offsets.pop("copier", None)
            self.ledger.acknowledged |= {partition: {} for partition in PARTITIONS if partition[0] in RENEWED}
            self.site.forget_topics()
        for topic in CONFIGS if is_first else RENEWED:
            replicas = [chance.sample(BROKERS, 3) for partition in PARTITIONS if partition[0] == topic]
            self._create(NewTopic(topic, len(replicas), replica_assignment=replicas, config=SEGMENTS | CONFIGS[topic]))
        self.site.health.until_promise_holds(lambda: None, self.site.patience_s)
        self.producer = self.writers.producer()
        self.write(chance)
        if is_first:
            for topic in INTERNAL:
                self.site.run("configs", "set", "topic", topic, "internal.segment.bytes=1000", "min.cleanable.dirty.ratio=0.7")
        self.change_leaders(chance)
        self.write(chance)
        self.site.insist(self._expect_compacted)

    def _create(self, topic: NewTopic) -> None:
        admin = self.writers.admin()

        def create() -> None:
            with trying(f"create {topic.topic}"):
                admin.create_topics([topic])[topic.topic].result()

        self.site.insist(create)

    def _expect_compacted(self) -> None:
        partition = (COMPACTED, 0)
        if not 0 < len(self.readers.read([partition])[0][partition]) < len(self.ledger.acknowledged[partition]):
            raise Unavailable("compaction has removed nothing")

    def change_leaders(self, chance: random.Random) -> None:
        placements = self.site.insist(self.site.placements)
        self.site.arrange({partition: chance.sample(sorted(each.replicas), 3) for partition, each in placements.items()})

    def write(self, chance: random.Random) -> None:
        """Adds about a segment to each log."""
        for _ in range(4):
            records = []
            for partition in (PLAIN, 0), (PLAIN, 1), (TRIMMED, 0):
                records += self.writers.new_records(partition, chance.randint(2, 6))
            for key in chance.sample(KEYS, 6):
                records.append(((COMPACTED, 0), Record(key, None if chance.random() < 0.25 else self.ledger.new_value())))
            # This key is never written again, so old segments keep records that must not be lost.
            records += self.writers.new_records((COMPACTED, 0), 1)
            self.writers.write(self.producer, records)
        self.transactional = self._start_writer(f"writer-{self.writers_started % WRITERS}")
        self.writers_started += 1
        for index, end in enumerate(chance.sample(["commit", "abort", "commit"], 3)):
            offset = self.ledger.count if index == 0 else None
            self.writers.transaction(self.transactional, chance.randint(2, 6), end, offset)
        self._commit_offset()
        self._trim()
        self.producer_ids = self.site.insist(self._producer_ids)

    def _start_writer(self, name: str) -> Any:
        producer = self.writers.producer(**{"transactional.id": name, "transaction.timeout.ms": 900_000})
        with trying("start a transactional producer"):
            producer.init_transactions(self.site.patience_s)
        return producer

    def _commit_offset(self) -> None:
        self.commits += 1
        self.site.insist(lambda: self.writers.commit(f"group-{self.commits % GROUPS}", {(TRIMMED, 0): self.commits}))

    def _trim(self) -> None:
        start = max(3, max(self.ledger.acknowledged[TRIMMED, 0]) - TRIMMED_RECORDS)

        def trim() -> None:
            admin = self.writers.admin()
            with trying("delete records"):
                for deleted in admin.delete_records([TopicPartition(TRIMMED, 0, start)]).values():
                    deleted.result()

        self.site.insist(trim)
        self.ledger.starts[TRIMMED, 0] = start
        records = self.ledger.acknowledged[TRIMMED, 0]
        # The ledger then takes a deleted record that comes back for one that nobody wrote.
        self.ledger.acknowledged[TRIMMED, 0] = {offset: record for offset, record in records.items() if offset >= start}

    def _producer_ids(self) -> dict[str, int]:
        return {row["transactional_id"]: row["producer_id"] for row in self.site.run("transactions", "list")}

    def open_transaction(self) -> None:
        with trying("begin a transaction"):
            self.transactional.begin_transaction()
        self._extend_transaction()

    def _extend_transaction(self) -> None:
        acknowledged, errors = self.writers.send(self.transactional, self.writers.new_records((TRANSACTIONAL, 0), 2))
        if errors:
            raise Wrong(f"the open transaction cannot continue: {errors[0]}")
        self.pending += acknowledged
        # No consumer may see them yet.
        self.ledger.aborted.update(record for _, _, record in acknowledged)

    def end_transaction(self, commits: bool) -> None:
        """Ends the open transaction, if there is one."""
        if not self.pending:
            return
        with trying("end the open transaction"):
            (self.transactional.commit_transaction if commits else self.transactional.abort_transaction)(self.site.patience_s)
        for partition, offset, record in self.pending if commits else []:
            self.ledger.aborted.remove(record)
            self.ledger.acknowledge(partition, offset, record)
        self.pending = []

    def write_everywhere(self) -> None:
        """Writes to every partition, internal ones too."""
        others = [partition for partition in PARTITIONS if partition[0] != TRANSACTIONAL]
        self.writers.write(self.producer, [each for partition in others for each in self.writers.new_records(partition, 1)])
        if self.pending:
            self._extend_transaction()
            # More records in a partition that the transaction already has write nothing to the coordinator's log.
            self._start_writer("probe")
        else:
            self.open_transaction()
            self.end_transaction(commits=True)
        self._commit_offset()

    def check(self) -> None:
        """Compares records, committed offsets and producer IDs with what was acknowledged."""
        self.readers.check_records(PARTITIONS)
        admin = self.readers.admin()
        answers: dict[str, Any] = {}
        for group in self.ledger.offsets:
            answers |= admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)], request_timeout=READ_TIMEOUT_S)
        for group, answer in answers.items():
            with trying(f"fetch the offsets of group {group}"):
                found = answer.result().topic_partitions
            self.ledger.compare_offsets(group, {(each.topic, each.partition): each.offset for each in found})
        producer_ids = self._producer_ids()
        if not self.producer_ids.items() <= producer_ids.items():
            # A coordinator that has just moved may be missing from the list.
            raise Unavailable(f"the transactional IDs are {producer_ids}, though they were {self.producer_ids}")
