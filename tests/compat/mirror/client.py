"""An application that moves between clusters: an idempotent producer and a consumer in a group, with confluent-kafka.

usage: client.py TOPIC

Obeys the lines of its standard input. `produce BOOTSTRAP` closes the producer and starts one for that cluster, and
prints "producing" at its first acknowledgement. `consume BOOTSTRAP` does the same with the consumer, and prints
"consuming" at its first record. At the end of the input it stops producing, reads the rest, and prints
"acknowledged N lost N duplicates N errors N".
"""

import collections
import itertools
import sys
import threading
import time

from confluent_kafka import Consumer, Producer

TIMEOUT_S = 60
topic = sys.argv[1]
numbers, errors, acknowledged, read = itertools.count(), [], set(), collections.Counter()


def note(error):
    errors.append(error)
    print(f"error: {error}", file=sys.stderr, flush=True)


def say(word):
    sys.stdout.write(f"{word}\n")
    sys.stdout.flush()


def produce(bootstrap, stopped):
    is_first = True

    def delivered(error, message):
        nonlocal is_first
        if error:
            return note(error)
        acknowledged.add(message.value())
        if is_first:
            say("producing")
        is_first = False

    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True})
    while not stopped.wait(0.005):
        producer.produce(topic, str(next(numbers)).encode(), on_delivery=delivered)
        producer.poll(0)
    if producer.flush(TIMEOUT_S):
        note(f"some records have no outcome after {TIMEOUT_S} s")


def consume(bootstrap, stopped):
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": f"{topic}-readers", "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    is_first = True
    while not stopped.is_set():
        message = consumer.poll(0.1)
        if message is not None and message.error():
            note(message.error())
        elif message is not None:
            read[message.value()] += 1
            if is_first:
                say("consuming")
            is_first = False
    consumer.close()


class Task:
    def __init__(self, work):
        self.work, self.thread, self.stopped = work, None, threading.Event()

    def stop(self):
        self.stopped.set()
        if self.thread:
            self.thread.join()

    def move(self, bootstrap):
        self.stop()
        self.stopped.clear()
        self.thread = threading.Thread(target=self.run, args=[bootstrap])
        self.thread.start()

    def run(self, bootstrap):
        try:
            self.work(bootstrap, self.stopped)
        except Exception as error:
            note(error)


tasks = {"produce": Task(produce), "consume": Task(consume)}
for line in sys.stdin:
    order, servers = line.split()
    tasks[order].move(servers)
tasks["produce"].stop()
deadline = time.monotonic() + TIMEOUT_S
while not all(value in read for value in acknowledged) and time.monotonic() < deadline:
    time.sleep(0.1)
tasks["consume"].stop()
say(f"acknowledged {len(acknowledged)} lost {len(acknowledged - read.keys())} "
    f"duplicates {sum(read.values()) - len(read)} errors {len(errors)}")
