"""The fixture's records, waits and brokers, with real clients."""

import asyncio
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from threading import Event

import aiokafka
import kafka
import pytest
from confluent_kafka import ShareConsumer
from confluent_kafka.admin import AdminClient
from ottla import Cluster, OttlaError, WaitTimeoutError

from clients import TIMEOUT_S, Writer, reader, receive, until, values


def leader(cluster: Cluster, topic: str) -> int:
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap_servers, "client.id": "ottla-cli"})
    return int(admin.list_topics(topic, TIMEOUT_S).topics[topic].partitions[0].leader)


def test_records_keep_their_bytes_and_go_where_a_client_would_put_them(ottla: Cluster) -> None:
    ottla.create_topics("orders", partitions=7, config={"retention.ms": -1, "preallocate": False})
    ottla.produce("orders", "é", b"\xff\0", b"", None, key="k", headers=[("h", b"\xfe"), ("h", None)], timestamp_ms=5)
    writer = Writer(ottla, partitioner="murmur2")
    writer.producer.produce("orders", b"last", key=b"k")
    writer.send("orders")
    records = ottla.records("orders")
    assert [record.value for record in records] == ["é".encode(), b"\xff\0", b"", None, b"last"]
    assert [record.offset for record in records] == [0, 1, 2, 3, 4]
    assert (records[0].key, records[0].timestamp_ms, records[0].headers) == (b"k", 5, (("h", b"\xfe"), ("h", None)))


def test_a_missing_topic_is_not_an_empty_one(ottla: Cluster) -> None:
    with pytest.raises(OttlaError, match="ordres"):
        ottla.records("ordres")
    with pytest.raises(WaitTimeoutError, match="ordres"):
        ottla.wait_consumed("billing", "ordres", timeout=0)
    ottla.produce("orders", b"a")
    with pytest.raises(WaitTimeoutError, match="has 1 of 2 records"):
        ottla.records("orders", at_least=2, timeout=0)
    with pytest.raises(OttlaError, match="exists"):
        ottla.create_topics("orders")


def test_what_is_acknowledged_is_read_at_once(ottla: Cluster) -> None:
    ottla.create_topics("plain", "committed")
    plain, transactional = Writer(ottla, acks=1, linger_ms=0), Writer(ottla, transactional_id="t", linger_ms=0)
    transactional.producer.init_transactions(TIMEOUT_S)
    for count in range(1, 21):
        plain.send("plain", b"a")
        assert len(ottla.records("plain")) == count
        transactional.producer.begin_transaction()
        transactional.start("committed", b"a")
        transactional.producer.commit_transaction(TIMEOUT_S)
        assert len(ottla.records("committed")) == count


def test_a_group_has_consumed_a_topic_that_ends_in_markers_and_aborted_records(ottla: Cluster) -> None:
    ottla.create_topics("orders")
    writer = Writer(ottla, transactional_id="t")
    writer.producer.init_transactions(TIMEOUT_S)
    for end in (writer.producer.commit_transaction, writer.producer.abort_transaction):
        writer.producer.begin_transaction()
        writer.send("orders", b"a")
        end(TIMEOUT_S)
    with reader(ottla, "orders") as consumer:
        message = receive(consumer)
        with pytest.raises(WaitTimeoutError, match="uncommitted records: 1 in orders-0"):
            ottla.wait_consumed("billing", "orders", timeout=0)
        consumer.commit(message=message, asynchronous=False)
        ottla.wait_consumed("billing", "orders", timeout=0)


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_an_assigned_group_that_starts_at_the_end_gets_the_next_record(ottla: Cluster, protocol: str) -> None:
    ottla.produce("orders", b"old")
    # The member looks for the end long after it has its partition.
    held = ottla.fault("ListOffsets", "hold")
    with reader(ottla, "orders", auto_offset_reset="latest", group_protocol=protocol) as consumer:
        until(lambda: consumer.poll(0) is None and held.hits)
        with pytest.raises(WaitTimeoutError, match="has not fetched it"):
            ottla.wait_assigned("billing", timeout=0)
        held.release()
        ottla.wait_assigned("billing")
        ottla.produce("orders", b"new")
        assert receive(consumer).value() == b"new"
        assert ottla.evict("billing") == 1


def test_a_group_is_not_assigned_while_a_member_looks_for_its_position_after_a_rebalance(ottla: Cluster) -> None:
    ottla.create_topics("orders", partitions=2)
    config = {"auto_offset_reset": "latest", "heartbeat_interval_ms": 100}
    with reader(ottla, "orders", client_id="first", **config) as first:
        fetches = ottla.fault("Fetch", "delay", delay=0, client_id="first", times=None)
        until(lambda: first.poll(0) is None and fetches.hits > 10)
        held = ottla.fault("ListOffsets", "hold", client_id="first", times=None)
        with reader(ottla, "orders", client_id="second", **config) as second:
            fetches = ottla.fault("Fetch", "delay", delay=0, client_id="second")
            until(lambda: first.poll(0) is None and second.poll(0) is None and held.hits and fetches.hits)
            with pytest.raises(WaitTimeoutError, match='to "first", which has not fetched it'):
                ottla.wait_assigned("billing", members=2, timeout=0)
            held.release()
            ottla.wait_assigned("billing", members=2)


def test_a_share_group_is_waited_for_and_evicted(ottla: Cluster) -> None:
    ottla.create_topics("jobs")
    stop = Event()

    def work() -> None:
        consumer = ShareConsumer({"bootstrap.servers": ottla.bootstrap_servers, "group.id": "workers"})
        consumer.subscribe(["jobs"])
        while not stop.is_set():
            consumer.poll(0.05)
        consumer.close()

    with ThreadPoolExecutor() as pool:
        worker = pool.submit(work)
        try:
            ottla.wait_assigned("workers")
            ottla.produce("jobs", b"a", b"b")
            ottla.wait_consumed("workers", "jobs")
            assert ottla.evict("workers") == 1
        finally:
            stop.set()
        worker.result()


def test_no_acknowledged_record_is_lost_while_brokers_end_and_leaders_move(ottla: Cluster) -> None:
    ottla.create_topics("orders")
    writer, stop = Writer(ottla, enable_idempotence=True, retry_backoff_ms=5, reconnect_backoff_max_ms=100), Event()
    sent: list[bytes] = []

    def write() -> None:
        while not stop.is_set():
            sent.append(b"%d" % len(sent))
            writer.send("orders", sent[-1])

    def continues() -> None:
        count = len(writer.errors)
        until(lambda: len(writer.errors) > count + 2)

    with ThreadPoolExecutor() as pool:
        writing = pool.submit(write)
        try:
            for broker in ottla.brokers:
                for end in (broker.stop, broker.kill):
                    assert ottla.move_leader("orders", to=broker.id) == broker.id
                    continues()
                    end()
                    continues()
                    broker.start()
        finally:
            stop.set()
        writing.result()
    assert (writer.errors, values(ottla, "orders")) == ([None] * len(sent), sent)
    assert "ERROR" not in ottla.log()


def test_a_cluster_that_is_killed_whole_has_its_records_again(ottla: Cluster) -> None:
    ottla.produce("orders", b"a")
    for broker in ottla.brokers:
        broker.kill()
    host, port = ottla.broker(1).address.split(":")
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection((host, int(port)))
    with socket.socket() as other, pytest.raises(OSError, match="in use"):
        other.bind((host, int(port)))
    with pytest.raises(OttlaError, match="cannot kill broker 1: it is down"):
        ottla.broker(1).kill()
    with pytest.raises(OttlaError, match="has stopped all brokers"):
        ottla.produce("orders", b"b")
    for broker in ottla.brokers:
        broker.start()
    assert values(ottla, "orders") == [b"a"]


@pytest.mark.parametrize("is_killed", [False, True])
def test_a_frozen_broker_keeps_its_leaders_and_leaves_clients_waiting(ottla: Cluster, is_killed: bool) -> None:
    ottla.create_topics("orders")
    writer = Writer(ottla, enable_idempotence=True, linger_ms=0)
    writer.send("orders", b"before")
    broker = ottla.broker(leader(ottla, "orders"))
    broker.freeze()
    writer.start("orders", b"waits")
    ottla.produce("orders", b"of the fixture")
    assert (leader(ottla, "orders"), writer.producer.flush(0.2)) == (broker.id, 1)
    (broker.kill if is_killed else broker.thaw)()
    assert (writer.send("orders"), values(ottla, "orders")) == ([None, None], [b"before", b"of the fixture", b"waits"])


@pytest.mark.ottla(brokers=1, config={"num.partitions": 2, "auto.create.topics.enable": False})
def test_the_marker_shapes_the_cluster(ottla: Cluster) -> None:
    ottla.produce("orders", b"a", partition=1)
    assert (len(ottla.brokers), ottla.records("orders")[0].partition) == (1, 1)
    with pytest.raises(OttlaError, match="no other in-sync replica"):
        ottla.move_leader("orders")


def test_only_a_topic_with_a_retention_loses_its_old_records(ottla: Cluster) -> None:
    ottla.create_topics("brief", config={"retention.ms": 1})
    for topic in ("orders", "brief", "brief"):
        ottla.produce(topic, b"a", timestamp_ms=1000)
        # Once that record has gone, retention has seen the other topic too.
        until(lambda: not ottla.records("brief"))
    assert values(ottla, "orders") == [b"a"]


def test_an_acknowledged_record_that_nobody_can_read_yet_is_not_passed_over(ottla: Cluster) -> None:
    ottla.create_topics("orders", config={"min.insync.replicas": 3})
    ottla.broker(3).stop()
    assert Writer(ottla, acks=1).send("orders", b"a") == [None]
    with pytest.raises(WaitTimeoutError, match="orders-0 has records that too few replicas have"):
        ottla.records("orders", timeout=0)
    with pytest.raises(WaitTimeoutError, match="too few replicas"):
        ottla.wait_consumed("billing", "orders", timeout=0)
    ottla.broker(3).start()
    assert values(ottla, "orders") == [b"a"]


@pytest.mark.ottla(chaos=1)
def test_chaos_drops_no_batch_that_a_broker_would_refuse(ottla: Cluster) -> None:
    ottla.create_topics("compacted", config={"cleanup.policy": "compact"})
    (error,) = Writer(ottla, acks=1).send("compacted", b"without a key")
    assert error is not None and error.name() == "INVALID_RECORD"


@pytest.mark.ottla(chaos=1)
def test_a_consumer_that_commits_as_it_closes_ends_under_chaos(ottla: Cluster) -> None:
    """aiokafka would never finish closing if that commit lost its connection."""
    ottla.produce("orders", b"a")

    async def read_one() -> None:
        config = {"bootstrap_servers": ottla.bootstrap_servers, "group_id": "billing", "auto_offset_reset": "earliest"}
        async with aiokafka.AIOKafkaConsumer("orders", **config) as consumer:
            await consumer.getone()

    for _ in range(2):
        asyncio.run(asyncio.wait_for(read_one(), TIMEOUT_S))
    assert [fault.kind for fault in ottla.chaos_faults() if fault.api == "OffsetCommit"] == ["evict", "evict_after_commit"]


def test_kafka_python_knows_its_topics_when_it_has_joined(ottla: Cluster, caplog: pytest.LogCaptureFixture) -> None:
    """Otherwise it assigns nothing, and can hang in the join that follows."""
    ottla.produce("orders", b"a")
    config = {"bootstrap_servers": ottla.bootstrap_servers, "group_id": "billing", "auto_offset_reset": "earliest"}
    with closing(kafka.KafkaConsumer("orders", **config)) as consumer:
        until(lambda: consumer.poll(timeout_ms=50))
    assert "No partition metadata" not in caplog.text
