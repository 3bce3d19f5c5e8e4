"""Reads orders as a member of the group "shipping": as many as the argument says, or until Ctrl-C."""

import json
import math
import os
import sys

from confluent_kafka import DeserializingConsumer
from confluent_kafka.serialization import StringDeserializer


def from_json(data, _context):
    return None if data is None else json.loads(data)


consumer = DeserializingConsumer({
    "bootstrap.servers": os.environ.get("OTTLA_BOOTSTRAP_SERVER", "127.0.0.1:9092"),
    "key.deserializer": StringDeserializer(),
    "value.deserializer": from_json,
    "group.id": "shipping",
    "auto.offset.reset": "earliest",
    "enable.auto.commit": False,
})
consumer.subscribe(["orders"])
remaining = int(sys.argv[1]) if len(sys.argv) > 1 else math.inf
try:
    while remaining > 0:
        record = consumer.poll(1.0)
        if record is None:
            continue
        order, source = record.value(), dict(record.headers())["source"].decode()
        print(f"partition {record.partition()}: {record.key()} ordered {order['quantity']} x {order['item']} (from {source})")
        # Committing after the work means that a crash repeats a record, and never skips one.
        consumer.commit(record, asynchronous=False)
        remaining -= 1
finally:
    consumer.close()
