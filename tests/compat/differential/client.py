"""The producers of one sequence on one broker. The client records each answer, and reads the logs after each write."""

from dataclasses import dataclass, field

from batches import Batch
from broker import PARTITIONS, Broker, Fetch, Identity
from situations import Situation, batches_of, classify


@dataclass(frozen=True)
class Protocol:
    name: str
    produce_version: int
    # None without transactions.
    end_txn_version: int | None = None

    @property
    def is_transactional(self) -> bool:
        return self.end_txn_version is not None

    @property
    def adds_partitions(self) -> bool:
        return self.is_transactional and self.produce_version < 12


# Ottla's answer to sequence numbers that an ended transaction has used.
REUSED = "UNKNOWN_PRODUCER_ID"

PLAIN = Protocol("plain", 9)
PROTOCOLS = [
    Protocol("idempotent", 9),
    Protocol("idempotent", 12),
    Protocol("transactions v1", 9, 3),
    Protocol("transactions v1", 11, 4),
    Protocol("transactions v2", 12, 5),
]


@dataclass
class Producer:
    protocol: Protocol
    transactional_id: str | None = None
    identity: Identity = field(default_factory=Identity)
    # The partitions of the open transaction.
    partitions: set[int] = field(default_factory=set)


@dataclass(frozen=True)
class Exchange:
    """A request, or one partition of a produce request, and its answer."""

    protocol: Protocol
    # What is asked, without numbers.
    subject: str
    request: str
    error: str
    result: str = ""
    # Whether the batch was appended. None for requests to the coordinator.
    stored: bool | None = None
    # Whether this producer has had reused sequence numbers refused in this partition, or a request refused in part.
    is_after_reuse: bool = field(default=False, compare=False)

    @property
    def is_acknowledged(self) -> bool:
        return self.error in ("NONE", "DUPLICATE_SEQUENCE_NUMBER")

    @property
    def outcome(self) -> str:
        return self.error + (" and stores it" if self.stored else "")


@dataclass(frozen=True)
class Violation:
    kind: str
    detail: str
    # No broker can avoid it.
    is_inevitable: bool = False


class Client:
    def __init__(self, broker: Broker) -> None:
        self.broker = broker
        self.producers: list[Producer] = []
        self.logs: dict[int, list[Batch]] = {partition: [] for partition in PARTITIONS}
        # These two are emptied by the comparison after each step.
        self.exchanges: list[Exchange] = []
        self.violations: list[Violation] = []
        self._reused: set[tuple[int, int, int]] = set()

    def add_producer(self, protocol: Protocol) -> None:
        transactional_id = f"{self.broker.topic}-{len(self.producers)}" if protocol.is_transactional else None
        self.producers.append(Producer(protocol, transactional_id))
        self.init_producer_id(self.producers[-1], Identity())

    def end_offset(self, partition: int) -> int:
        return self.logs[partition][-1].next_offset if self.logs[partition] else 0

    def next_sequence(self, producer: Producer, partition: int) -> int:
        own = batches_of(self.logs[partition], producer.identity.producer_id, producer.identity.epoch)
        return own[-1].next_sequence if own else 0

    def init_producer_id(self, producer: Producer, current: Identity) -> None:
        error, identity = self.broker.init_producer_id(producer.transactional_id, current)
        self.exchanges.append(Exchange(producer.protocol, "InitProducerId", str(current), error, str(identity)))
        if error == "NONE":
            producer.identity = identity
        producer.partitions.clear()
        self._read_logs()

    def end_transaction(self, producer: Producer, commit: bool) -> None:
        version = producer.protocol.end_txn_version
        assert version is not None and producer.transactional_id is not None
        error, identity = self.broker.end_transaction(version, producer.transactional_id, producer.identity, commit)
        subject = ("commit" if commit else "abort") + ("" if producer.partitions else " without a transaction")
        self.exchanges.append(Exchange(producer.protocol, subject, str(producer.identity), error, str(identity)))
        if error == "NONE":
            producer.identity = identity
        producer.partitions.clear()
        self._read_logs()

    def produce(self, producer: Producer, *requests: dict[int, Batch], add_partitions: bool = True) -> list[Exchange]:
        """Pipelines the requests, and returns an exchange for each batch."""
        if add_partitions:
            self._add_partitions(producer, {partition for request in requests for partition in request})
        answers = self.broker.produce(producer.protocol.produce_version, producer.transactional_id, list(requests))
        # The number of batches that each log had when the broker came to a request.
        lengths = {partition: len(log) for partition, log in self.logs.items()}
        self._read_logs()
        refused: set[int] = set()
        exchanges = []
        for request, answer in zip(requests, answers, strict=True):
            for partition, batch in request.items():
                log, length = self.logs[partition], lengths[partition]
                situation = classify(batch, log[:length], partition in refused)
                stored = log[length : length + 1] == [batch]
                lengths[partition] += stored
                error, offset = answer[partition]
                asked = f"partition {partition}, {batch}"
                stream = (batch.producer_id, batch.epoch, partition)
                result = f"offset {offset}"
                exchanges.append(Exchange(producer.protocol, situation, asked, error, result, stored, stream in self._reused))
                if error == REUSED:
                    self._reused.add(stream)
                if not exchanges[-1].is_acknowledged:
                    refused.add(partition)
                self._check(exchanges[-1], [each.offset for each in log if each == batch], offset)
        for request, answer in zip(requests, answers, strict=True):
            if len(request) > 1 and any(error != "NONE" for error, _offset in answer.values()):
                self._reused |= {(batch.producer_id, batch.epoch, partition) for partition, batch in request.items()}
        self.exchanges += exchanges
        return exchanges

    def _check(self, exchange: Exchange, found_at: list[int], answered_offset: int) -> None:
        """Checks an answer against the offsets at which the log has the batch."""
        is_inevitable = False
        if exchange.is_acknowledged and not found_at:
            fault = f"acknowledges with {exchange.error} and does not store"
            # A retry is known only by its sequence numbers.
            is_inevitable = exchange.subject == Situation.REMEMBERED
        elif exchange.error == "NONE" and answered_offset not in found_at:
            fault = "acknowledges with a wrong offset"
            is_inevitable = exchange.subject == Situation.REMEMBERED
        elif exchange.stored and not exchange.is_acknowledged:
            fault = "refuses and stores"
        elif exchange.stored and len(found_at) > 1:
            fault = "stores twice"
        elif exchange.stored and exchange.subject == Situation.OVERTAKING:
            fault = "stores out of order"
        else:
            return
        self.violations.append(Violation(f"{fault}: {exchange.subject}", exchange.request, is_inevitable))

    def _add_partitions(self, producer: Producer, partitions: set[int]) -> None:
        new = sorted(partitions - producer.partitions)
        producer.partitions |= partitions
        if new and producer.protocol.adds_partitions:
            assert producer.transactional_id is not None
            error = self.broker.add_partitions(producer.transactional_id, producer.identity, new)
            self.exchanges.append(Exchange(producer.protocol, "AddPartitionsToTxn", f"{producer.identity} {new}", error))

    def _read_logs(self) -> None:
        behind = list(PARTITIONS)
        while behind:
            answer = self.broker.fetch(Fetch({partition: self.end_offset(partition) for partition in behind}))
            for partition, fetched in answer.items():
                is_stuck = not fetched.batches and fetched.high_watermark != self.end_offset(partition)
                assert not is_stuck, f"cannot read partition {partition} from {self.end_offset(partition)}: {fetched}"
                self.logs[partition] += fetched.batches
            behind = [partition for partition in behind if self.end_offset(partition) < answer[partition].high_watermark]

    def read_everything(self) -> dict[int, list[Batch]]:
        """Reads the logs again from their start."""
        self.logs = {partition: [] for partition in PARTITIONS}
        self._read_logs()
        return self.logs
