#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Loses the answer to a transactional batch, aborts before the batch is repeated, and commits the next transaction.

usage: aborted_retry.py BINARIES

librdkafka gives the sequence number of the abandoned batch to the next one. A broker that takes that for a retry
acknowledges a record that it has not written. Every transaction that commits must be readable.
"""

import contextlib
import json
import os
import socket
import sys
import tempfile
import threading

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from servers.local import Servers
from servers.ports import free_port
from servers.process import until
from transactions.producer import QUIET

TOPIC, UNANSWERED, TIMEOUT_S = "orders", b"this record gets no answer", 60


def relay(source, sink, loses_answer, is_request):
    """Copies one direction of a connection, which ends in place of the answer to UNANSWERED."""
    try:
        while (data := source.recv(65536)) and (is_request or not loses_answer.is_set()):
            if is_request and UNANSWERED in data:
                loses_answer.set()
            sink.sendall(data)
        sink.shutdown(socket.SHUT_RDWR)
    except OSError:  # The other direction has ended first.
        pass


def serve(listener, port):
    with contextlib.suppress(ConnectionRefusedError):  # The test has stopped the broker.
        while True:
            client, _ = listener.accept()
            broker, loses_answer = socket.create_connection(("127.0.0.1", port)), threading.Event()
            for direction in ((client, broker, loses_answer, True), (broker, client, loses_answer, False)):
                threading.Thread(target=relay, args=direction, daemon=True).start()


def commit(producer, value):
    """Whether the transaction has committed."""
    producer.begin_transaction()
    producer.produce(TOPIC, value)
    try:
        producer.commit_transaction(TIMEOUT_S)
    except KafkaException as exception:
        assert exception.args[0].txn_requires_abort(), exception
        producer.abort_transaction(TIMEOUT_S)
        return False
    return True


def check(address):
    common = {"bootstrap.servers": address, "logger": QUIET}
    admin = AdminClient(common)
    admin.create_topics([NewTopic(TOPIC, 1, 1)])[TOPIC].result(TIMEOUT_S)
    waits_for_retry = threading.Event()

    def note_retry(statistics):
        partition = json.loads(statistics)["topics"].get(TOPIC, {}).get("partitions", {}).get("0")
        if partition and partition["txmsgs"] == 2 and partition["msgq_cnt"] + partition["xmit_msgq_cnt"] == 1:
            waits_for_retry.set()

    producer = Producer({**common, "transactional.id": "clerk", "retry.backoff.ms": 3000, "retry.backoff.max.ms": 3000,
                         "statistics.interval.ms": 20, "stats_cb": note_retry})
    producer.init_transactions(TIMEOUT_S)
    assert commit(producer, b"first")
    producer.begin_transaction()
    producer.produce(TOPIC, UNANSWERED)
    until(lambda: producer.poll(0) >= 0 and waits_for_retry.is_set(), "the batch waits for its retry")
    producer.abort_transaction(TIMEOUT_S)
    is_committed = commit(producer, b"second")
    assert commit(producer, b"last"), "the producer does not recover"

    consumer = Consumer({**common, "group.id": "reader"})
    consumer.assign([TopicPartition(TOPIC, 0, 0)])
    values = []
    while b"last" not in values:
        values.append(consumer.poll(TIMEOUT_S).value())
    expected = [b"first", b"second", b"last"] if is_committed else [b"first", b"last"]
    assert values == expected, f"{expected} were committed, but the topic has {values}"
    print(f"aborted retry: 1 passed, 0 failed; the next transaction was {'committed' if is_committed else 'refused'}")


def main(binaries):
    listener, port = socket.create_server(("127.0.0.1", 0)), free_port()
    address = f"127.0.0.1:{listener.getsockname()[1]}"
    with tempfile.TemporaryDirectory() as base, Servers(os.path.abspath(binaries), base) as servers:
        servers.add_coordinators()
        broker = servers.add_broker(1, port, [f"advertised.listeners=PLAINTEXT://{address}"])
        servers.start()
        broker.until_it_listens(port)
        threading.Thread(target=serve, args=(listener, port), daemon=True).start()
        check(address)


main(sys.argv[1])
