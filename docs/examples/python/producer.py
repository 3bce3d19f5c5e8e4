"""Writes three orders as JSON, with the customer as the key and a header."""

import json
import os

from confluent_kafka import KafkaException, SerializingProducer
from confluent_kafka.serialization import StringSerializer

ORDERS = [
    ("ada", {"item": "teapot", "quantity": 1}),
    ("grace", {"item": "cup", "quantity": 6}),
    ("ada", {"item": "saucer", "quantity": 2}),
]


def to_json(order, _context):
    return json.dumps(order).encode()


def check_delivery(error, _record):
    if error:
        raise KafkaException(error)


producer = SerializingProducer({
    "bootstrap.servers": os.environ.get("OTTLA_BOOTSTRAP_SERVER", "127.0.0.1:9092"),
    "key.serializer": StringSerializer(),
    "value.serializer": to_json,
    # A retry then neither duplicates nor reorders records.
    "enable.idempotence": True,
    # The Java client's hash, so that producers in all languages send a key to the same partition.
    "partitioner": "murmur2_random",
})
for customer, order in ORDERS:
    producer.produce("orders", key=customer, value=order, headers={"source": "python"}, on_delivery=check_delivery)
# produce() only queues a record. flush() waits for the broker's answers, and calls check_delivery with each.
producer.flush()
print(f"wrote {len(ORDERS)} orders")
