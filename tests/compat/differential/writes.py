"""The steps that write. A step runs once for each broker with the same seed, so equal logs lead to equal requests."""

from collections.abc import Callable
from dataclasses import replace
from random import Random

from batches import NO_PRODUCER, TIMESTAMP_MS, Batch
from broker import PARTITIONS, Identity
from client import PLAIN, Client, Exchange, Producer
from situations import BATCHES_REMEMBERED, MAX_MESSAGE_BYTES, batches_of

DAY_MS = 86_400_000


class Step:
    """One producer, the partition that it writes to, and the source of the step's choices."""

    def __init__(self, client: Client, number: int, seed: float) -> None:
        self.client = client
        self.random = Random(seed)
        self.producer = self.random.choice(client.producers)
        # One partition gets long histories, and one often does not know the producer.
        (self.partition,) = self.random.choices(PARTITIONS, weights=[6, 2, 1])
        self.number = number
        self._records = 0

    def values(self, count: int, size: int) -> tuple[str, ...]:
        """Values that occur once in a sequence: the number of the step, and that of the record."""
        self._records += count
        return tuple(f"{self.number}.{record}".ljust(size, "_") for record in range(self._records - count, self._records))

    def batch(self, sequence: int, count: int | None = None, size: int | None = None) -> Batch:
        values = self.values(count or self.random.randint(1, 3), size or self.random.choice([8, 30, 100]))
        identity = self.producer.identity
        return Batch(identity.producer_id, identity.epoch, sequence, self.producer.protocol.is_transactional, values)

    def batches(self, sequence: int, count: int) -> list[Batch]:
        batches = [self.batch(sequence)]
        while len(batches) < count:
            batches.append(self.batch(batches[-1].next_sequence))
        return batches

    def oversized(self, sequence: int) -> Batch:
        """A batch of two records, each of which would fit alone."""
        return self.batch(sequence, count=2, size=MAX_MESSAGE_BYTES // 2)

    def next_sequence(self) -> int:
        return self.client.next_sequence(self.producer, self.partition)

    def stored(self) -> list[Batch]:
        """The producer's batches in the partition, of all epochs."""
        return batches_of(self.client.logs[self.partition], self.producer.identity.producer_id)

    def send(self, *batches: Batch) -> list[Exchange]:
        return self.client.produce(self.producer, *({self.partition: batch} for batch in batches))

    def abort(self) -> None:
        if self.producer.protocol.is_transactional and self.producer.partitions:
            self.client.end_transaction(self.producer, commit=False)


def produce(step: Step) -> None:
    step.send(*step.batches(step.next_sequence(), step.random.randint(1, 5)))


def produce_plain(step: Step) -> None:
    """The timestamp is at least two days after all earlier ones, so the batch begins a segment if `segment.ms` is a day."""
    values = step.values(step.random.randint(1, 4), 100)
    batch = Batch(NO_PRODUCER, -1, -1, False, values, timestamp_ms=TIMESTAMP_MS + step.number * 2 * DAY_MS)
    step.client.produce(Producer(PLAIN), {step.partition: batch})


def retry_recent(step: Step) -> None:
    _retry(step, step.stored()[-BATCHES_REMEMBERED:])


def retry_older(step: Step) -> None:
    _retry(step, step.stored()[:-BATCHES_REMEMBERED])


def _retry(step: Step, candidates: list[Batch]) -> None:
    if not candidates:
        return produce(step)
    # A late retry arrives when its transaction has ended and no other has begun.
    is_late = step.producer.protocol.adds_partitions and step.random.random() < 0.3
    with step.client.broker.on_older_connection():
        step.client.produce(step.producer, {step.partition: step.random.choice(candidates)}, add_partitions=not is_late)


def restart_sequence(step: Step) -> None:
    """franz-go starts at 0 again after it has purged a topic."""
    step.send(*step.batches(0, step.random.randint(1, 3)))


def skip_sequence(step: Step) -> None:
    step.send(step.batch(step.next_sequence() + step.random.choice([1, 2, 1000])))


def reuse_after_abort(step: Step) -> None:
    """librdkafka aborts while a batch waits for its retry, and gives its sequence numbers to the next records."""
    abandoned = step.batch(step.next_sequence())
    step.send(abandoned)
    step.abort()
    first = step.batch(abandoned.sequence, count=step.random.choice([len(abandoned.values), None]))
    step.send(first, *step.batches(first.next_sequence, 3)[: step.random.randint(0, 3)])


def new_epoch(step: Step) -> None:
    """The producer restarts, or asks for a new epoch, or, without transactions, takes the next one itself."""
    identity = step.producer.identity
    if not step.producer.protocol.is_transactional and step.random.random() < 0.7:
        step.producer.identity = replace(identity, epoch=identity.epoch + 1)
    else:
        step.client.init_producer_id(step.producer, step.random.choice([identity, Identity()]))


def commit(step: Step) -> None:
    _end(step, commit=True)


def abort(step: Step) -> None:
    _end(step, commit=False)


def _end(step: Step, commit: bool) -> None:
    if not step.producer.protocol.is_transactional:
        return produce(step)
    if not step.producer.partitions and step.random.random() < 0.8:
        produce(step)
    step.client.end_transaction(step.producer, commit)


def oversized_then_count_on(step: Step) -> None:
    """aiokafka reads the refusal, gives the records up, and continues after their sequence numbers."""
    oversized = step.oversized(step.next_sequence())
    for batch in [oversized, *step.batches(oversized.next_sequence, step.random.randint(1, 3))]:
        step.send(batch)


def oversized_then_split(step: Step) -> None:
    """Java's client has later batches in flight. It splits the refused one, and sends again what was not acknowledged."""
    oversized = step.oversized(step.next_sequence())
    later = step.batches(oversized.next_sequence, step.random.randint(1, 3))
    _refusal, *answers = step.send(oversized, *later)
    halves = [replace(oversized, sequence=oversized.sequence + at, values=(value,)) for at, value in enumerate(oversized.values)]
    step.send(*halves, *(batch for batch, answer in zip(later, answers, strict=True) if not answer.is_acknowledged))


def partly_refused(step: Step) -> None:
    """One partition of a request is refused. kafkajs then takes back the sequence numbers of all, and aborts."""
    partitions = step.random.sample(PARTITIONS, step.random.randint(2, len(PARTITIONS)))
    sequences = {partition: step.client.next_sequence(step.producer, partition) for partition in partitions}
    request = {partition: step.batch(sequence) for partition, sequence in sequences.items()}
    refused = step.random.choice(partitions)
    request[refused] = step.oversized(sequences[refused])
    step.client.produce(step.producer, request)
    if step.random.random() < 0.5:
        step.abort()
        step.client.produce(step.producer, {partition: step.batch(sequence) for partition, sequence in sequences.items()})


WEIGHTS: dict[Callable[[Step], None], int] = {
    produce: 10,
    produce_plain: 2,
    retry_recent: 4,
    retry_older: 3,
    restart_sequence: 3,
    skip_sequence: 2,
    reuse_after_abort: 2,
    new_epoch: 3,
    commit: 4,
    abort: 4,
    oversized_then_count_on: 2,
    oversized_then_split: 2,
    partly_refused: 2,
}
