"""aiokafka administers, produces and consumes in a group, each with a new client.

usage: first_calls_aiokafka.py HOST:PORT,…
"""

import asyncio
import os
import ssl
import sys

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from aiokafka.admin import AIOKafkaAdminClient, NewTopic

topic = f"first-{os.getpid()}"
settings = {"bootstrap_servers": sys.argv[1]}
if "CA_FILE" in os.environ:
    settings |= {"security_protocol": "SASL_SSL", "ssl_context": ssl.create_default_context(cafile=os.environ["CA_FILE"]),
                 "sasl_mechanism": "SCRAM-SHA-512", "sasl_plain_username": "admin", "sasl_plain_password": os.environ["ADMIN_PASSWORD"]}


async def main():
    admin = AIOKafkaAdminClient(**settings)
    await admin.start()
    await admin.create_topics([NewTopic(f"{topic}-created", 2, 1)])
    assert f"{topic}-created" in await admin.list_topics()
    await admin.close()
    # The broker creates this topic.
    async with AIOKafkaProducer(enable_idempotence=True, **settings) as producer:
        assert (await producer.send_and_wait(topic, b"one")).offset == 0
    async with AIOKafkaConsumer(topic, group_id=topic, auto_offset_reset="earliest", **settings) as consumer:
        assert (await consumer.getone()).value == b"one"
        await consumer.commit()


asyncio.run(main())
