"""Tries each login of a table with confluent-kafka. run.sh describes the table and the output."""

import time
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

PATIENCE_S = 30


def settings_of(address, mechanism, user, secret):
    settings = {"bootstrap.servers": address, "ssl.ca.location": "ca.pem"}
    if mechanism == "certificate":
        return settings | {"security.protocol": "SSL", "ssl.key.location": secret, "ssl.certificate.location": secret}
    settings |= {"security.protocol": "SASL_SSL", "sasl.mechanism": mechanism}
    if mechanism == "OAUTHBEARER":
        return settings | {"oauth_cb": lambda _: (Path(secret).read_text(), time.time() + 600)}
    return settings | {"sasl.username": user, "sasl.password": secret}


def exchange(settings, topic):
    refusals, deliveries = [], []

    def on_error(error):
        if error.code() == KafkaError._AUTHENTICATION or "SSL alert number" in error.str():
            refusals.append(error)

    producer = Producer(settings | {"error_cb": on_error})
    producer.produce(topic, b"confluent", on_delivery=lambda error, record: deliveries.append((error, record.offset())))
    deadline = time.monotonic() + PATIENCE_S
    while not refusals and not deliveries and time.monotonic() < deadline:
        producer.poll(0.1)
    if refusals:
        return f"refused {refusals[0].str()}"
    error, offset = deliveries[0] if deliveries else ("no delivery report", None)
    if error:
        return f"error {error}"
    consumer = Consumer(settings | {"group.id": "confluent", "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, 0, offset)])
    record = consumer.poll(PATIENCE_S)
    value = None if record is None else record.value()
    consumer.close()
    return "accepted" if value == b"confluent" else f"error read {value}"


for line in Path("logins").read_text().splitlines():
    name, address, mechanism, user, secret = line.split()
    # librdkafka cannot log in with a delegation token.
    if mechanism != "token":
        print("confluent-kafka", name, exchange(settings_of(address, mechanism, user, secret), mechanism), flush=True)
