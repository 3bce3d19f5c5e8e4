"""Tests that use the fixtures of conftest.py."""

from confluent_kafka import Consumer, Producer


def read(bootstrap_servers, topic, count):
    consumer = Consumer({"bootstrap.servers": bootstrap_servers, "group.id": topic, "auto.offset.reset": "earliest"})
    try:
        consumer.subscribe([topic])
        return [record.value() for record in consumer.consume(count, timeout=60)]
    finally:
        consumer.close()


def test_records_with_one_key_keep_their_order(bootstrap_servers, topic):
    producer = Producer({"bootstrap.servers": bootstrap_servers, "enable.idempotence": True})
    for value in (b"placed", b"paid", b"shipped"):
        producer.produce(topic, key=b"order-1", value=value)
    assert producer.flush(60) == 0

    assert read(bootstrap_servers, topic, 3) == [b"placed", b"paid", b"shipped"]


def test_an_aborted_transaction_is_not_read(bootstrap_servers, topic):
    producer = Producer({"bootstrap.servers": bootstrap_servers, "transactional.id": topic})
    producer.init_transactions()
    for value, end in ((b"cancelled", producer.abort_transaction), (b"placed", producer.commit_transaction)):
        producer.begin_transaction()
        producer.produce(topic, key=b"order-1", value=value)
        producer.flush()
        end()

    assert read(bootstrap_servers, topic, 1) == [b"placed"]
