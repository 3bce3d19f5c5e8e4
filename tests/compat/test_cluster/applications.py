"""Eight small applications for `--ottla-chaos` to judge. Four have a planted bug that only a fault brings out."""

import asyncio
import threading
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress

import aiokafka
import confluent_kafka as confluent
import kafka

POLL_S = 0.05

Service = Callable[[str, threading.Event, Counter[bytes]], None]


@contextmanager
def running(service: Service, servers: str) -> Iterator[Counter[bytes]]:
    """Runs a service on a thread, and yields its ledger: how often it has booked each order. Its error fails the test."""
    stop, errors = threading.Event(), []
    ledger: Counter[bytes] = Counter()

    def run() -> None:
        try:
            service(servers, stop, ledger)
        except Exception as error:
            errors.append(error)

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield ledger
    finally:
        stop.set()
        thread.join()
        if errors:
            raise errors[0]


def confluent_consumer(servers: str, **config: object) -> confluent.Consumer:
    usual = {"bootstrap.servers": servers, "group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False}
    consumer = confluent.Consumer({**usual, **config})
    consumer.subscribe(["orders"])
    return consumer


def send_without_idempotence(servers: str, orders: Sequence[bytes]) -> None:
    """Bug: librdkafka's default is no idempotence."""
    producer = confluent.Producer({"bootstrap.servers": servers})
    for order in orders:
        producer.produce("orders", order)
    if producer.flush(60):
        raise TimeoutError("some orders are not delivered")


def send_with_acks_1(servers: str, orders: Sequence[bytes]) -> None:
    """Bug: the leader alone acknowledges."""

    async def send() -> None:
        async with aiokafka.AIOKafkaProducer(bootstrap_servers=servers, acks=1) as producer:
            for order in orders:
                await producer.send_and_wait("orders", order)

    asyncio.run(send())


def count_each_delivery(servers: str, stop: threading.Event, ledger: Counter[bytes]) -> None:
    """Bug: it books an order again when it receives it again."""
    consumer = kafka.KafkaConsumer(
        "orders", bootstrap_servers=servers, group_id="billing", auto_offset_reset="earliest", enable_auto_commit=False
    )
    try:
        while not stop.is_set():
            if batches := consumer.poll(timeout_ms=POLL_S * 1000):
                ledger.update(record.value for batch in batches.values() for record in batch)
                with suppress(kafka.errors.CommitFailedError):
                    consumer.commit()
    finally:
        consumer.close()


def commit_before_the_work(servers: str, stop: threading.Event, ledger: Counter[bytes]) -> None:
    """Bug: it takes a failed commit to mean that the orders will come again."""
    consumer = confluent_consumer(servers)
    try:
        while not stop.is_set():
            if messages := [message for message in consumer.consume(100, POLL_S) if not message.error()]:
                with suppress(confluent.KafkaException):
                    consumer.commit(asynchronous=False)
                    for message in messages:
                        ledger[message.value()] = 1
    finally:
        consumer.close()


def send_idempotently(servers: str, orders: Sequence[bytes]) -> None:
    producer = kafka.KafkaProducer(bootstrap_servers=servers, enable_idempotence=True, acks="all")
    try:
        for order in orders:
            producer.send("orders", order).get(timeout=60)
    finally:
        producer.close()


def book_then_commit(servers: str, stop: threading.Event, ledger: Counter[bytes]) -> None:
    async def serve() -> None:
        async with aiokafka.AIOKafkaConsumer(
            "orders", bootstrap_servers=servers, group_id="billing", auto_offset_reset="earliest", enable_auto_commit=False
        ) as consumer:
            while not stop.is_set():
                if batches := await consumer.getmany(timeout_ms=POLL_S * 1000):
                    for batch in batches.values():
                        for record in batch:
                            ledger[record.value] = 1
                    with suppress(aiokafka.errors.CommitFailedError, aiokafka.errors.IllegalStateError):
                        await consumer.commit()

    asyncio.run(serve())


def book_with_the_consumer_protocol(servers: str, stop: threading.Event, ledger: Counter[bytes]) -> None:
    consumer = confluent_consumer(servers, **{"group.protocol": "consumer"})
    is_uncommitted = False
    try:
        while not stop.is_set():
            if (message := consumer.poll(POLL_S)) and not message.error():
                ledger[message.value()] = 1
                is_uncommitted = True
            if is_uncommitted:
                with suppress(confluent.KafkaException):
                    consumer.commit(asynchronous=False)
                    is_uncommitted = False
    finally:
        consumer.close()


def retried(call: Callable[[], object]) -> None:
    while True:
        try:
            call()
            return
        except confluent.KafkaException as error:
            if not error.args[0].retriable():
                raise


def invoice_in_transactions(servers: str, stop: threading.Event, _: Counter[bytes]) -> None:
    """Copies each order to `invoices`, exactly once."""
    consumer = confluent_consumer(servers)
    producer = confluent.Producer({"bootstrap.servers": servers, "transactional.id": "billing"})
    try:
        retried(producer.init_transactions)
        while not stop.is_set():
            if not (message := consumer.poll(POLL_S)) or message.error():
                continue
            try:
                invoice(consumer, producer, message)
            except confluent.KafkaException as error:
                if not error.args[0].txn_requires_abort():
                    raise
                retried(producer.abort_transaction)
                # The new member starts at the committed offsets.
                consumer.close()
                consumer = confluent_consumer(servers)
    finally:
        consumer.close()


def invoice(consumer: confluent.Consumer, producer: confluent.Producer, message: confluent.Message) -> None:
    offsets = [confluent.TopicPartition(message.topic(), message.partition(), message.offset() + 1)]
    membership = consumer.consumer_group_metadata()
    producer.begin_transaction()
    producer.produce("invoices", message.value())
    # Otherwise librdkafka's abort can wait for a retry that it never sends, until the transaction times out.
    producer.flush()
    retried(lambda: producer.send_offsets_to_transaction(offsets, membership))
    retried(producer.commit_transaction)
