"""The requests of the test, for one topic on one broker.

Each broker chooses its own producer IDs. Callers see them numbered from 0 in the order of their issue, so that the
answers of two brokers can be equal.
"""

import struct
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import TypeVar

from batches import NO_PRODUCER, Batch, decode, encode
from wire import TIMEOUT_S, Connection, Reader, array, blob, string, structs

T = TypeVar("T")

PRODUCE, FETCH, FIND_COORDINATOR, CREATE_TOPICS = 0, 1, 10, 19
INIT_PRODUCER_ID, ADD_PARTITIONS_TO_TXN, END_TXN, DESCRIBE_TRANSACTIONS = 22, 24, 26, 65

PARTITIONS = range(3)
TRANSACTION_TIMEOUT_MS = 900_000
UNLIMITED = 1 << 20
# One for each round of a sequence.
OLDER_CONNECTIONS = 40

ERRORS = {
    -1: "UNKNOWN_SERVER_ERROR",
    0: "NONE",
    1: "OFFSET_OUT_OF_RANGE",
    3: "UNKNOWN_TOPIC_OR_PARTITION",
    6: "NOT_LEADER_OR_FOLLOWER",
    10: "MESSAGE_TOO_LARGE",
    14: "COORDINATOR_LOAD_IN_PROGRESS",
    15: "COORDINATOR_NOT_AVAILABLE",
    16: "NOT_COORDINATOR",
    18: "RECORD_LIST_TOO_LARGE",
    19: "NOT_ENOUGH_REPLICAS",
    45: "OUT_OF_ORDER_SEQUENCE_NUMBER",
    46: "DUPLICATE_SEQUENCE_NUMBER",
    47: "INVALID_PRODUCER_EPOCH",
    48: "INVALID_TXN_STATE",
    49: "INVALID_PRODUCER_ID_MAPPING",
    51: "CONCURRENT_TRANSACTIONS",
    59: "UNKNOWN_PRODUCER_ID",
    87: "INVALID_RECORD",
    90: "PRODUCER_FENCED",
    120: "TRANSACTION_ABORTABLE",
}
COORDINATOR_IS_BUSY = {ERRORS[code] for code in (14, 15, 16, 51)}


@dataclass(frozen=True)
class Identity:
    producer_id: int = NO_PRODUCER
    epoch: int = -1


@dataclass(frozen=True)
class Fetch:
    # By partition, in the order of the request.
    offsets: dict[int, int]
    read_committed: bool = False
    max_bytes: int = UNLIMITED
    partition_max_bytes: int = UNLIMITED
    min_bytes: int = 0
    max_wait_ms: int = 0


@dataclass(frozen=True)
class Fetched:
    error: str
    high_watermark: int
    last_stable_offset: int
    log_start_offset: int
    # The producer ID and the first offset of each.
    aborted_transactions: list[tuple[int, int]]
    batches: list[Batch]
    ends_in_partial_batch: bool


def error_name(code: int) -> str:
    return ERRORS.get(code, f"error {code}")


def repeat(call: Callable[[], T], until: Callable[[T], bool]) -> T:
    deadline = time.monotonic() + TIMEOUT_S
    while not until(result := call()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"the broker still answers {result} after {TIMEOUT_S} s")
        time.sleep(0.002)
    return result


class Broker:
    def __init__(self, address: str, topic: str) -> None:
        self.address = address
        self.topic = topic
        self._older = [Connection(address) for _ in range(OLDER_CONNECTIONS)]
        self._connection = Connection(address)
        self._producer_ids: list[int] = []

    def close(self) -> None:
        for connection in [*self._older, self._connection]:
            connection.close()

    @contextmanager
    def on_older_connection(self) -> Iterator[None]:
        """Uses one that the client has given up. Each is older than those that were used before."""
        current, self._connection = self._connection, self._older.pop()
        try:
            yield
        finally:
            self._connection.close()
            self._connection = current

    def create_topic(self, configs: dict[str, int]) -> None:
        topic = string(self.topic) + struct.pack(">ih", len(PARTITIONS), 1) + structs([])
        topic += structs(string(key) + string(str(value)) for key, value in configs.items())
        response = self._connection.call(CREATE_TOPICS, 5, structs([topic]) + struct.pack(">i?", TIMEOUT_S * 1000, False))
        _throttle, _count, _name = response.integers("i"), response.uvarint(), response.blob()
        assert response.integers("h") == (0,), f"cannot create the topic {self.topic}: {response.blob().decode()}"
        everything = Fetch(dict.fromkeys(PARTITIONS, 0))
        repeat(lambda: self.fetch(everything), lambda answer: all(part.error == "NONE" for part in answer.values()))

    def produce(
        self, version: int, transactional_id: str | None, requests: list[dict[int, Batch]]
    ) -> list[dict[int, tuple[str, int]]]:
        """Pipelines the requests. Returns the error and the base offset for each partition of each."""

        def body(request: dict[int, Batch]) -> bytes:
            partitions = structs(
                struct.pack(">i", index) + blob(encode(replace(batch, producer_id=self._real_id(batch.producer_id))))
                for index, batch in request.items()
            )
            acks_and_timeout = struct.pack(">hi", -1, TIMEOUT_S * 1000)
            return string(transactional_id) + acks_and_timeout + structs([string(self.topic) + partitions])

        def answer(response: Reader) -> dict[int, tuple[str, int]]:
            def partition() -> tuple[int, tuple[str, int]]:
                index, error, base_offset, _append_time, _log_start_offset = response.integers("ihqqq")
                _record_errors = response.structs(lambda: (response.integers("i"), response.blob()))
                _message = response.blob()
                return index, (error_name(error), base_offset)

            return dict(_partitions(response, partition))

        self._connection.send(PRODUCE, version, *map(body, requests))
        return [answer(self._connection.receive()) for _ in requests]

    def fetch(self, fetch: Fetch) -> dict[int, Fetched]:
        self.send_fetch(self._connection, fetch)
        return self.receive_fetch(self._connection)

    def send_fetch(self, connection: Connection, fetch: Fetch) -> None:
        partitions = structs(
            struct.pack(">iiqiqi", index, -1, offset, -1, -1, fetch.partition_max_bytes)
            for index, offset in fetch.offsets.items()
        )
        # A consumer without a session, forgotten topics or a rack.
        limits = struct.pack(">iiii?ii", -1, fetch.max_wait_ms, fetch.min_bytes, fetch.max_bytes, fetch.read_committed, 0, -1)
        connection.send(FETCH, 12, limits + structs([string(self.topic) + partitions]) + structs([]) + string(""))

    def receive_fetch(self, connection: Connection) -> dict[int, Fetched]:
        response = connection.receive()

        def partition() -> tuple[int, Fetched]:
            index, error, high_watermark, last_stable, log_start = response.integers("ihqqq")
            listed = response.structs(lambda: response.integers("qq"))
            aborted = sorted((self._alias(producer_id), first_offset) for producer_id, first_offset in listed)
            _preferred_replica, records = response.integers("i"), response.blob()
            batches = [replace(batch, producer_id=self._alias(batch.producer_id)) for batch in decode(records)]
            is_partial = len(records) > sum(batch.size for batch in batches)
            return index, Fetched(error_name(error), high_watermark, last_stable, log_start, aborted, batches, is_partial)

        _throttle, error, _session = response.integers("ihi")
        assert error == 0, f"the fetch failed with {error_name(error)}"
        return dict(_partitions(response, partition))

    def init_producer_id(self, transactional_id: str | None, current: Identity) -> tuple[str, Identity]:
        if transactional_id is not None:
            # The first of these requests creates the topic of the transaction coordinator.
            self._ask_coordinator(FIND_COORDINATOR, 3, string(transactional_id) + b"\1")
        body = string(transactional_id) + struct.pack(">i", TRANSACTION_TIMEOUT_MS) + self._encode(current)
        error, response = self._ask_coordinator(INIT_PRODUCER_ID, 4, body)
        return error, self._decode(response)

    def add_partitions(self, transactional_id: str, identity: Identity, partitions: list[int]) -> str:
        topic = string(self.topic) + array(struct.pack(">i", index) for index in partitions)
        body = string(transactional_id) + self._encode(identity) + structs([topic])

        def call() -> set[str]:
            response = self._connection.call(ADD_PARTITIONS_TO_TXN, 3, body)
            _throttle = response.integers("i")
            return {error_name(error) for _, error in _partitions(response, lambda: response.integers("ih"))}

        return " ".join(sorted(repeat(call, COORDINATOR_IS_BUSY.isdisjoint)))

    def end_transaction(self, version: int, transactional_id: str, identity: Identity, commit: bool) -> tuple[str, Identity]:
        """Returns the identity for the next transaction, once the markers are written."""
        body = string(transactional_id) + self._encode(identity) + bytes([commit])
        error, response = self._ask_coordinator(END_TXN, version, body)
        repeat(lambda: self._transaction_state(transactional_id), lambda state: not state.startswith("Prepare"))
        return error, self._decode(response) if version >= 5 else identity

    def _transaction_state(self, transactional_id: str) -> str:
        response = self._connection.call(DESCRIBE_TRANSACTIONS, 0, array([string(transactional_id)]))
        _throttle, _count, _error, _id = response.integers("i"), response.uvarint(), response.integers("h"), response.blob()
        return response.blob().decode()

    def _ask_coordinator(self, key: int, version: int, body: bytes) -> tuple[str, Reader]:
        """Returns the error and the rest of the response."""

        def call() -> tuple[str, Reader]:
            response = self._connection.call(key, version, body)
            _throttle, error = response.integers("ih")
            return error_name(error), response

        return repeat(call, lambda answer: answer[0] not in COORDINATOR_IS_BUSY)

    def _encode(self, identity: Identity) -> bytes:
        return struct.pack(">qh", self._real_id(identity.producer_id), identity.epoch)

    def _decode(self, response: Reader) -> Identity:
        producer_id, epoch = response.integers("qh")
        return Identity(self._alias(producer_id), epoch)

    def _real_id(self, alias: int) -> int:
        return NO_PRODUCER if alias == NO_PRODUCER else self._producer_ids[alias]

    def _alias(self, producer_id: int) -> int:
        if producer_id == NO_PRODUCER:
            return NO_PRODUCER
        if producer_id not in self._producer_ids:
            self._producer_ids.append(producer_id)
        return self._producer_ids.index(producer_id)


def _partitions(response: Reader, read: Callable[[], T]) -> list[T]:
    """Reads an array of topics that has only ours."""
    ((_name, partitions),) = response.structs(lambda: (response.blob(), response.structs(read)))
    return partitions
