"""Checks the promise of `ottla cluster health` in each round of `brokers.py`, while the load generator keeps writing.

Only the load generator knows where each record was acknowledged, and it compares that once, in the end. So each round reads
the whole topic, which must have as many records as were acknowledged. The last reading must begin with every earlier one.
"""

from collections.abc import Callable

from servers import until
from servers.cluster import NODES, PARTITIONS, TOPIC, Cluster
from servers.growth import expect_growth
from servers.health import Wrong
from transactions.producer import CLIENT
from transactions.reader import Reader

PATIENCE_S = 90


class Audit:
    def __init__(self, cluster: Cluster, count_acknowledged: Callable[[], int], may_lose: bool) -> None:
        CLIENT.update(cluster.security.librdkafka() if cluster.security else {})
        self.cluster = cluster
        self.count_acknowledged = count_acknowledged
        self.may_lose = may_lose
        self.bootstrap = ",".join(map(cluster.address, NODES))
        # The offsets and values of the latest reading.
        self.seen: dict[tuple[str, int], list[tuple[int, str]]] = {(TOPIC, number): [] for number in range(PARTITIONS)}

    def check_round(self) -> None:
        self.cluster.health().until_promise_holds(self._serve, PATIENCE_S)

    def check_end(self) -> None:
        """Reads what the rounds have read once more, when the load generator makes its own comparison."""
        self._read({partition: len(records) for partition, records in self.seen.items()})

    def _serve(self) -> None:
        acknowledged = self.count_acknowledged()
        ends = expect_growth({**CLIENT, "bootstrap.servers": self.bootstrap}, self.seen, PATIENCE_S)
        if self.may_lose:
            return
        if sum(ends.values()) < acknowledged:
            raise Wrong(f"the topic has {sum(ends.values())} records, though {acknowledged} were acknowledged")
        self._read(ends)

    def _read(self, ends: dict[tuple[str, int], int]) -> None:
        reader = Reader(self.bootstrap, ends)

        def is_done() -> bool:
            reader.poll()
            last_offsets = {partition: records[-1][0] for partition, records in reader.records.items() if records}
            return bool(reader.errors) or all(last_offsets.get(partition, -1) + 1 >= end for partition, end in ends.items())

        try:
            until(is_done, "a new consumer has read everything", PATIENCE_S, pause_s=0)
        finally:
            reader.close()
        if reader.errors:
            raise Wrong(f"a new consumer cannot read {reader.errors[0]}")
        for partition, end in ends.items():
            records = reader.records[partition][:end]
            if [offset for offset, _ in records] != list(range(end)):
                raise Wrong(f"{partition} lacks records below offset {end}")
            if records[: len(self.seen[partition])] != self.seen[partition]:
                raise Wrong(f"{partition} no longer has the records of an earlier round")
            self.seen[partition] = records
