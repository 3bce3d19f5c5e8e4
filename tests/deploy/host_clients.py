"""librdkafka's clients on the host, for a broker in a container."""

from typing import Any

from confluent_kafka import Consumer, Producer

TIMEOUT_S = 120


def client(address: str, more: dict[str, str] | None = None) -> dict[str, Any]:
    return {"bootstrap.servers": address, "broker.address.family": "v4", "log_level": 0, **(more or {})}


def from_host(address: str, more: dict[str, str] | None = None, topic: str = "host") -> None:
    """Writes a record in a transaction, and reads it in a group."""
    producer = Producer({**client(address, more), "transactional.id": topic})
    producer.init_transactions(TIMEOUT_S)
    producer.begin_transaction()
    producer.produce(topic, b"hello")
    producer.commit_transaction(TIMEOUT_S)
    consumer = Consumer({**client(address, more), "group.id": topic, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    record = consumer.poll(TIMEOUT_S)
    assert record is not None and record.value() == b"hello", record and record.error()
    consumer.close()
