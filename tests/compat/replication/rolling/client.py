"""A producer with acks=all and a consumer in a group, with confluent-kafka. Runs until its standard input ends.

usage: client.py [--idempotent] BOOTSTRAP TOPIC      prints "ready", then "acknowledged N read N errors N"

With --idempotent, the producer is idempotent, as Java's and franz-go's are by default, and the group rebalances
cooperatively, as franz-go's does.
"""

import faulthandler
import signal
import sys
import threading
import time

from confluent_kafka import Consumer, Producer

TIMEOUT_S = 60
bootstrap, topic = sys.argv[-2:]
is_idempotent = "--idempotent" in sys.argv[1:-2]
# Standard error gets a trace, which is kept if the test fails.
COMMON = {"bootstrap.servers": bootstrap, "debug": "broker,topic,cgrp"}
errors, acknowledged, read = [], set(), set()
stopped = threading.Event()


def note(error):
    errors.append(str(error))
    print(f"error: {error}", file=sys.stderr, flush=True)


def delivered(error, message):
    if error is None:
        acknowledged.add(message.value())
    else:
        note(error)


def produce():
    producer, number = Producer({**COMMON, "acks": "all", "enable.idempotence": is_idempotent}), 0
    while not stopped.is_set():
        producer.produce(topic, f"{number}".encode(), on_delivery=delivered)
        number += 1
        producer.poll(0.002)
    if producer.flush(TIMEOUT_S) > 0:
        note(f"some records have no outcome after {TIMEOUT_S} s")


def main():
    faulthandler.register(signal.SIGQUIT)
    consumer = Consumer({
        **COMMON, "group.id": f"{topic}-readers", "auto.offset.reset": "earliest",
        "partition.assignment.strategy": "cooperative-sticky" if is_idempotent else "range,roundrobin",
        # librdkafka 2.16 can deadlock when it discards the handle of a stopped broker on which an OffsetForLeaderEpoch
        # request still waits (https://github.com/confluentinc/librdkafka/issues/5476). Requests wait that long if the
        # pause before a reconnect, by default up to 10 s, lasts until the next restart of that broker.
        "reconnect.backoff.max.ms": 100,
        # librdkafka also reports every lost connection here, which is no error for the application.
        "error_cb": lambda error: note(error) if error.fatal() else None})
    consumer.subscribe([topic])
    producing = threading.Thread(target=produce)
    producing.start()
    threading.Thread(target=lambda: (sys.stdin.read(), stopped.set()), daemon=True).start()
    end = None
    while end is None or (time.monotonic() < end and not acknowledged <= read):
        message = consumer.poll(0.2)
        if message is not None and message.error():
            note(message.error())
        elif message is not None:
            if not read:
                print("ready", flush=True)
            read.add(message.value())
        if end is None and stopped.is_set():
            producing.join()
            end = time.monotonic() + TIMEOUT_S
    outcome = f"acknowledged {len(acknowledged)} read {len(acknowledged & read)} errors {len(errors)}"
    print(f"closes the consumer: {outcome}", file=sys.stderr, flush=True)
    consumer.close()
    print(outcome)


main()
