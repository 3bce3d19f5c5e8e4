"""Faults that are aimed at transactions."""

import json
import os
import random
import tempfile
import time

from servers import Failed, until
from servers.cluster import TOPIC

INTERNAL_TOPICS = ("__transaction_state", "__consumer_offsets")


def zombies(cluster):
    """Other producers take over all transactional ids in the middle of transactions"""
    # The other cells do without confluent-kafka.
    from confluent_kafka import KafkaException
    from transactions.producer import FENCED, repeat, start

    bootstrap = cluster.bootstrap()
    found = cluster.ottla("transactions", "list")
    if not found:
        raise Failed("`ottla transactions list` shows no transactional ids")
    for each in found:
        start(bootstrap, each["transactional_id"])
        time.sleep(random.uniform(0, 0.2))
    # The records of this one have a sum, which no consumer must see.
    zombie = start(bootstrap, "thief")
    zombie.begin_transaction()
    for partition in range(3):
        zombie.produce(TOPIC, "thief 0 3 1000", partition=partition)
    zombie.flush()
    start(bootstrap, "thief")
    try:
        repeat(zombie.commit_transaction)
    except KafkaException as exception:
        if exception.args[0].code() in FENCED:
            return
        raise
    raise Failed("a producer committed after another one had taken over its transactional id")


def leaders(cluster, topic):
    """The leader of each partition, or nothing while that is not known of all."""
    found = cluster.ottla("topics", "describe", topic)
    partitions = found[0]["partitions"] if found else []
    leading = {each["partition"]: each["leader"] for each in partitions}
    return {} if None in leading.values() else leading


def coordinators_move(cluster):
    """The leaders of all partitions of `__transaction_state` and `__consumer_offsets` change"""
    for topic in INTERNAL_TOPICS:
        until(lambda: leaders(cluster, topic), f"all partitions of {topic} have a leader")
        before = leaders(cluster, topic)
        plan = {"version": 1, "partitions": [
            {"topic": topic, "partition": partition,
             "replicas": [*random.sample(cluster.others(leader), 2), leader]}
            for partition, leader in before.items()]}
        with tempfile.TemporaryDirectory() as folder:
            file = os.path.join(folder, "plan.json")
            with open(file, "w") as text:
                json.dump(plan, text)
            cluster.retry("topics", "reassign", "--execute", file)

        def have_moved():
            cluster.ottla("topics", "elect", topic)
            now = leaders(cluster, topic)
            return now and all(now[partition] != leader for partition, leader in before.items())

        until(have_moved, f"all partitions of {topic} have another leader")
