"""kafka-python produces, commits a transaction, consumes in a group and administers, each with a new client.

usage: first_calls.py HOST:PORT,…
"""

import os
import sys
import time
from contextlib import closing

from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer
from kafka.admin import ConfigResource, ConfigResourceType, NewTopic

TIMEOUT_S = 60
topic = f"first-{os.getpid()}"
security = {}
if "CA_FILE" in os.environ:
    security = {"security_protocol": "SASL_SSL", "ssl_cafile": os.environ["CA_FILE"], "sasl_mechanism": "SCRAM-SHA-512",
                "sasl_plain_username": "admin", "sasl_plain_password": os.environ["ADMIN_PASSWORD"]}


def connect(kind, *topics, **options):
    return closing(kind(*topics, bootstrap_servers=sys.argv[1], **security, **options))


with connect(KafkaAdminClient) as admin:
    admin.create_topics([NewTopic(f"{topic}-created", 2, 1)])

# The broker creates this topic.
with connect(KafkaProducer) as producer:
    assert producer.send(topic, b"one").get(TIMEOUT_S).offset == 0

with connect(KafkaProducer, transactional_id=topic) as producer:
    producer.init_transactions()
    producer.begin_transaction()
    producer.send(topic, b"two").get(TIMEOUT_S)
    producer.commit_transaction()

# A consumer of 3.0.12 can miss a subscription until it next refreshes its metadata.
with connect(KafkaConsumer, topic, group_id=topic, auto_offset_reset="earliest", isolation_level="read_committed",
             metadata_max_age_ms=2000) as consumer:
    values, deadline = [], time.monotonic() + TIMEOUT_S
    while len(values) < 2 and time.monotonic() < deadline:
        values += [record.value for records in consumer.poll(1000).values() for record in records]
    assert values == [b"one", b"two"], values
    consumer.commit()

with connect(KafkaAdminClient) as admin:
    groups = admin.list_groups() if hasattr(admin, "list_groups") else admin.list_consumer_groups()
    assert topic in str(groups), groups

# This call goes to any server that the client knows.
with connect(KafkaAdminClient) as admin:
    assert topic in str(admin.describe_configs([ConfigResource(ConfigResourceType.TOPIC, topic)]))

with connect(KafkaAdminClient) as admin:
    assert f"{topic}-created" in admin.list_topics()
    admin.delete_topics([f"{topic}-created"])
