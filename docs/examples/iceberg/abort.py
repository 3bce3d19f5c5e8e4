"""Writes order 3 to the topic in a transaction, and aborts that."""

import os

from confluent_kafka import Producer

producer = Producer({"bootstrap.servers": os.environ["OTTLA_BOOTSTRAP_SERVER"], "transactional.id": "shop"})
producer.init_transactions()
producer.begin_transaction()
producer.produce("orders", '{"id": 3, "customer": "ada", "amount": 999}')
producer.flush()
producer.abort_transaction()
