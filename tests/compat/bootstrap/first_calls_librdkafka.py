"""confluent-kafka or Quix Streams produces, consumes in a group and administers, each with a new client.

usage: first_calls_librdkafka.py confluent-kafka|quix HOST:PORT,…
"""

import os
import sys
import tempfile
from pathlib import Path

TIMEOUT_S = 60
topic = f"first-{os.getpid()}"
settings = {"bootstrap.servers": sys.argv[2]}
if "KCAT_PROPERTIES" in os.environ:
    settings |= dict(line.split("=", 1) for line in Path(os.environ["KCAT_PROPERTIES"]).read_text().splitlines())


def confluent_kafka():
    from confluent_kafka import Consumer, Producer
    from confluent_kafka.admin import AdminClient, NewTopic

    admin = AdminClient(settings)
    admin.create_topics([NewTopic(f"{topic}-created", 2, 1)])[f"{topic}-created"].result(TIMEOUT_S)
    # The broker creates this topic.
    producer = Producer(settings | {"transactional.id": topic})
    producer.init_transactions(TIMEOUT_S)
    producer.begin_transaction()
    producer.produce(topic, b"one")
    producer.commit_transaction(TIMEOUT_S)
    for protocol in ("classic", "consumer"):
        consumer = Consumer(settings | {"group.id": topic + protocol, "group.protocol": protocol, "auto.offset.reset": "earliest"})
        consumer.subscribe([topic])
        assert consumer.poll(TIMEOUT_S).value() == b"one"
        consumer.commit(asynchronous=False)
        consumer.close()
    admin = AdminClient(settings)
    assert len(admin.list_consumer_groups().result(TIMEOUT_S).valid) == 2


def quix():
    from quixstreams import Application
    from quixstreams.kafka.configuration import ConnectionConfig

    with tempfile.TemporaryDirectory() as folder:
        app = Application(broker_address=ConnectionConfig.from_librdkafka_dict(settings), consumer_group=topic,
                          auto_offset_reset="earliest", state_dir=folder, loglevel="WARNING")
        # Creates the topic with an administrative call.
        source = app.topic(topic, value_deserializer="str")
        with app.get_producer() as producer:
            producer.produce(source.name, b"one")
        values = []
        app.dataframe(source).update(values.append)
        app.run(count=1, timeout=TIMEOUT_S)
        assert values == ["one"], values


{"confluent-kafka": confluent_kafka, "quix": quix}[sys.argv[1]]()
