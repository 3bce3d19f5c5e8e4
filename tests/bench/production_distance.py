"""The parts of production.py with a distance between the brokers."""

import random
import statistics
import time
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import KafkaError, Producer
from confluent_kafka.admin import AdminClient, NewTopic
from production_cluster import TOPIC, Figures, Link, cluster, kafka_cluster, produce

BACKLOG_MB = 300


def distance(ottla: str) -> Figures:
    for round_trip_ms in 20, 2:
        with cluster(ottla, 3, link=Link(round_trip_ms)) as target:
            target.create(TOPIC, 1)
            produce(target, 3, "--rate", 5000)
            steady = produce(target, 5, "--rate", 5000, "--in-flight", 64)
            highest = produce(target, 4, "--batch-size", "512KiB", "--connections", 8)
        yield f"{round_trip_ms} ms, 5 MB/s: p50 in round trips", steady["p50_ms"] / round_trip_ms
        yield f"{round_trip_ms} ms, 5 MB/s: p50 ms", steady["p50_ms"]
        yield f"{round_trip_ms} ms, 5 MB/s: CPU s/GB", steady["cpu"]
        yield f"{round_trip_ms} ms, highest rate: MB/s", highest["mb"]
        yield f"{round_trip_ms} ms, highest rate: CPU s/GB", highest["cpu"]
        yield f"{round_trip_ms} ms, highest rate: idle cores", highest["idle"]


def write_ms(producer: Producer) -> float:
    errors: list[KafkaError | None] = []
    began = time.monotonic()
    producer.produce(TOPIC, bytes(1000), on_delivery=lambda error, _: errors.append(error))
    producer.flush()
    if errors != [None]:
        raise RuntimeError(f"a write failed: {errors}")
    return (time.monotonic() - began) * 1000


def catch_up(ottla: str) -> Figures:
    with cluster(ottla, 2, link=Link(20, 60)) as target:
        admin = AdminClient({"bootstrap.servers": target.address, "log_level": 0})
        producer = Producer({"bootstrap.servers": target.address, "linger.ms": 0, "log_level": 0})
        for topic, replicas in (TOPIC, [1, 2]), ("alone", [1]), ("beside-a-writer", [1]):
            new = NewTopic(topic, 1, replica_assignment=[replicas], config={"min.insync.replicas": "1"})
            admin.create_topics([new])[topic].result()
        for backlog in "alone", "beside-a-writer":
            target.run("bench", "produce", backlog, "-n", BACKLOG_MB * 1000, "--in-flight", 64)
            began, writes_ms = time.monotonic(), []
            with ThreadPoolExecutor(1) as pool:
                # The command waits until the new replica is in sync.
                altering = pool.submit(target.run, "topics", "alter", backlog, "--replication-factor", 2)
                while backlog != "alone" and not altering.done():
                    writes_ms.append(write_ms(producer))
                    time.sleep(0.02)
                altering.result()
            yield f"{backlog}: MB/s", BACKLOG_MB / (time.monotonic() - began)
        yield "the writer: p50 ms", statistics.median(writes_ms)


def independent_writes_ms(address: str, writers: int, seconds: int) -> list[float]:
    """Each writer has a connection of its own, since Kafka handles one request of a connection at a time."""

    def write(seed: int) -> list[float]:
        producer = Producer({"bootstrap.servers": address, "linger.ms": 0, "socket.nagle.disable": True, "log_level": 0})
        write_ms(producer)
        chance, end, writes_ms = random.Random(seed), time.monotonic() + seconds, []
        while time.monotonic() < end:
            time.sleep(chance.uniform(0.1, 0.3))
            writes_ms.append(write_ms(producer))
        return writes_ms

    with ThreadPoolExecutor(writers) as pool:
        return [each for writes_ms in pool.map(write, range(writers)) for each in writes_ms]


def beside_kafka(ottla: str) -> Figures:
    link = Link(50)
    for name, servers, warm_up_s in ("Ottla", cluster(ottla, 3, link=link), 1), ("Kafka", kafka_cluster(ottla, link), 20):
        with servers as target:
            # A follower that left the ISR would flatter the figures.
            target.create(TOPIC, 1, ["min.insync.replicas=3"])
            produce(target, warm_up_s, "--acks", 1, "--batch-size", 1000, "--rate", 2000)
            independent_writes_ms(target.address, 40, warm_up_s)
            for case, writers in ("40 writers", 40), ("one writer", 1):
                cpu, began = target.servers.cpu_seconds(), time.monotonic()
                writes_ms = independent_writes_ms(target.address, writers, 6)
                yield f"{name}, {case}: p50 in round trips", statistics.median(writes_ms) / link.round_trip_ms
                yield f"{name}, {case}: cores in use", (target.servers.cpu_seconds() - cpu) / (time.monotonic() - began)
