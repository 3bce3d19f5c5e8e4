"""Real clients, set up as the tests of the fixture need them."""

import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager

from confluent_kafka import Consumer, KafkaError, Message, Producer
from ottla import Cluster

TIMEOUT_S = 60


def until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(0.01)


def settings(config: dict[str, object]) -> dict[str, object]:
    return {key.replace("_", "."): value for key, value in config.items()}


class Writer:
    """A producer that remembers each record's error, or `None`. Underscores in its configs stand for dots."""

    def __init__(self, cluster: Cluster, **config: object) -> None:
        self.producer = Producer({"bootstrap.servers": cluster.bootstrap_servers, **settings(config)})
        self.errors: list[KafkaError | None] = []

    def start(self, topic: str, *values: bytes) -> None:
        for value in values:
            self.producer.produce(topic, value, on_delivery=lambda error, _: self.errors.append(error))

    def send(self, topic: str, *values: bytes) -> list[KafkaError | None]:
        self.start(topic, *values)
        assert self.producer.flush(TIMEOUT_S) == 0
        return self.errors


@contextmanager
def reader(cluster: Cluster, *topics: str, **config: object) -> Iterator[Consumer]:
    """A member of the group `billing`."""
    usual = {"group_id": "billing", "auto_offset_reset": "earliest", "enable_auto_commit": False, "fetch_wait_max_ms": 20}
    with closing(Consumer({"bootstrap.servers": cluster.bootstrap_servers, **settings(usual | config)})) as consumer:
        consumer.subscribe(list(topics))
        yield consumer


def receive(consumer: Consumer) -> Message:
    message = consumer.poll(TIMEOUT_S)
    assert message is not None, "no record has arrived"
    return message


def values(cluster: Cluster, topic: str) -> list[bytes | None]:
    return [record.value for record in cluster.records(topic)]
