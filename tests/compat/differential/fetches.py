"""Chooses fetches with odd limits, sends each to both brokers, and finds what differs in the answers."""

from collections.abc import Iterator
from dataclasses import replace
from random import Random
from select import select

from batches import Batch
from broker import PARTITIONS, UNLIMITED, Fetch, Fetched
from client import Client
from report import Difference
from wire import Connection

# No fetch waits this long: the test closes its connection first.
MAX_WAIT_MS = 120_000
# If neither broker answers in this time, both count as waiting. On a slow machine that can only hide a difference.
BOTH_WAIT_S = 0.05
# If one broker has answered, the other counts as waiting once it has answered this many later fetches, with a pause
# before each. A broker that stalls delays these too.
LATER_FETCHES = 50
PAUSE_S = 0.01


def choose(random: Random, client: Client) -> Fetch:
    partitions = random.sample(PARTITIONS, random.choice([1, 1, 2, 3]))
    offsets = {partition: _choose_offset(random, client, partition) for partition in partitions}
    sizes = [batch.size for batch in client.logs[partitions[0]] if batch.next_offset > offsets[partitions[0]]]

    def limit() -> int:
        at_boundary = max(sum(sizes[: random.randint(1, 4)]) + random.randint(-1, 1), 0)
        return random.choice([0, 1, at_boundary, at_boundary, random.randint(2, 2000), UNLIMITED, UNLIMITED, UNLIMITED])

    return Fetch(offsets, read_committed=random.random() < 0.5, max_bytes=limit(), partition_max_bytes=limit())


def choose_waiting(random: Random, client: Client) -> Fetch:
    fetch = choose(random, client)
    available = sum(
        batch.size for index, offset in fetch.offsets.items() for batch in client.logs[index] if batch.next_offset > offset
    )
    limits = [1, fetch.partition_max_bytes, fetch.max_bytes, available, available + 1, random.randint(0, 2000)]
    return replace(fetch, min_bytes=random.choice(limits), max_wait_ms=MAX_WAIT_MS)


def _choose_offset(random: Random, client: Client, partition: int) -> int:
    end = client.end_offset(partition)
    starts = [batch.offset for batch in client.logs[partition]] or [0]
    offsets = [0, random.choice(starts), random.randint(0, end), end, end + 1, -1]
    return random.choices(offsets, weights=[6, 6, 8, 4, 1, 0.3])[0]


class Race:
    """A fetch that may wait, in flight on both brokers. It has its own connections, since it blocks them."""

    def __init__(self, clients: list[Client], fetch: Fetch) -> None:
        self._clients = clients
        self._fetch = fetch
        self._connections = [Connection(client.broker.address) for client in clients]
        for client, connection in zip(clients, self._connections, strict=True):
            client.broker.send_fetch(connection, fetch)

    def close(self) -> None:
        for connection in self._connections:
            connection.close()

    def answered(self) -> list[bool]:
        """Which brokers answer without a further write."""
        if not select(self._connections, [], [], BOTH_WAIT_S)[0]:
            return [False, False]
        return [self._answers(client, connection) for client, connection in zip(self._clients, self._connections, strict=True)]

    def _answers(self, client: Client, connection: Connection) -> bool:
        for _ in range(LATER_FETCHES):
            if select([connection], [], [], PAUSE_S)[0]:
                return True
            client.broker.fetch(replace(self._fetch, max_wait_ms=0))
        return False

    def receive(self, side: int) -> dict[int, Fetched]:
        return self._clients[side].broker.receive_fetch(self._connections[side])


def wait_difference(fetch: Fetch, answered: list[bool], answer: dict[int, Fetched]) -> Difference:
    """Describes that only one broker has answered."""

    def has_more(partition: int, fetched: Fetched) -> bool:
        position = fetched.batches[-1].next_offset if fetched.batches else fetch.offsets[partition]
        return position < (fetched.last_stable_offset if fetch.read_committed else fetched.high_watermark)

    if any(fetched.error != "NONE" for fetched in answer.values()):
        case = "with an error"
    elif answered[0] and fetch.read_committed and any(fetch.offsets[at] > each.last_stable_offset for at, each in answer.items()):
        # Only Kafka answers for this reason. An answer of Ottla needs one of those below.
        case = "from above the last stable offset"
    elif any(has_more(partition, fetched) for partition, fetched in answer.items()):
        case = "with more records than one response takes"
    elif fetch.partition_max_bytes < fetch.min_bytes and any(fetched.batches for fetched in answer.values()):
        case = "above partition_max_bytes, with records"
    elif fetch.min_bytes > fetch.max_bytes:
        case = "above max_bytes"
    else:
        case = "that reaches the end"
    kafka, ottla = ("answers" if each else "waits" for each in answered)
    details = (str({index: _fields(fetched) for index, fetched in answer.items()}) if each else "waits" for each in answered)
    return Difference(f"fetch with min_bytes {case}: Kafka {kafka}, Ottla {ottla}", *details)


def compare_answers(fetch: Fetch, kafka: dict[int, Fetched], ottla: dict[int, Fetched]) -> Iterator[Difference]:
    if list(kafka) != list(ottla):
        yield Difference("fetch: partitions", str(list(kafka)), str(list(ottla)))
        return
    may_have_more = False
    for partition, expected in kafka.items():
        expected_fields, actual_fields = _fields(expected), _fields(ottla[partition])
        names = [name for name, value in expected_fields.items() if value != actual_fields[name]]
        if names:
            yield Difference(
                f"fetch: {_kind(names, expected, ottla[partition], may_have_more)}",
                f"partition {partition}: {[expected_fields[name] for name in names]}",
                f"partition {partition}: {[actual_fields[name] for name in names]}",
            )
        may_have_more |= expected.ends_in_partial_batch and _is_within_limits(fetch, ottla)


def _kind(names: list[str], kafka: Fetched, ottla: Fetched, may_have_more: bool) -> str:
    """`names` are those of the fields that differ."""
    if kafka.error != ottla.error:
        return f"Kafka {kafka.error}, Ottla {ottla.error}"
    if kafka.error != "NONE":
        return f"{', '.join(names)} with {kafka.error}"
    # Only the transactions that begin before the end of Kafka's records matter to a consumer of these.
    end = kafka.batches[-1].next_offset if kafka.batches else 0
    kafka_aborted, ottla_aborted = ([txn for txn in each.aborted_transactions if txn[1] < end] for each in (kafka, ottla))
    if kafka_aborted == ottla_aborted and {"records", "aborted transactions"}.issuperset(names):
        if "records" not in names:
            return "aborted transactions that begin after the returned records"
        if may_have_more and describe(ottla.batches[: len(kafka.batches)]) == describe(kafka.batches):
            return "more records after a partition that Kafka ends with a partial batch"
    return ", ".join(names)


def _is_within_limits(fetch: Fetch, answer: dict[int, Fetched]) -> bool:
    """The first batch of a response may exceed both limits."""
    sizes = [[batch.size for batch in fetched.batches] for fetched in answer.values() if fetched.batches]
    limited = sizes[1:] if sizes and len(sizes[0]) == 1 else sizes
    fits_response = not limited or sum(map(sum, sizes)) <= fetch.max_bytes
    return fits_response and all(sum(partition) <= fetch.partition_max_bytes for partition in limited)


def _fields(fetched: Fetched) -> dict[str, object]:
    return {
        "error": fetched.error,
        "high watermark": fetched.high_watermark,
        "last stable offset": fetched.last_stable_offset,
        "log start offset": fetched.log_start_offset,
        "records": describe(fetched.batches),
        "aborted transactions": fetched.aborted_transactions,
    }


def describe(batches: list[Batch]) -> list[str]:
    return [f"{batch.offset}: {batch}{' transactional' * batch.transactional}, {batch.size} bytes" for batch in batches]
