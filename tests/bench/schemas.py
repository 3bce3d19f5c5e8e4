#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Measures what the schema registry of one broker costs: validation of produced records, look-ups, and memory.

Validation: one connection sends the same batch of about 16 KiB again and again, with acks=1 and five requests in flight,
to a topic without validation, with the id check, and with the payload check. The three take turns. The client does
almost no work, so the broker's cost shows in full; with real producers it is a smaller share.

Look-ups: one connection asks for random ids among all schemas, one after the other. The time includes Python's.

Memory: what the broker's resident memory has grown by, after it has registered the schemas (about 600 bytes each), and
after it has loaded them at a restart.
"""

import argparse
import glob
import json
import random
import socket
import statistics
import struct
import subprocess
import tempfile
import time

from confluent_kafka import Producer

from figures import spread
from servers import until
from servers.local import Servers
from servers.ports import free_port
from servers.registry import Registry, avro_record

VALIDATE = "confluent.value.schema.validation=true"
LEVELS = {"off": [], "id": [VALIDATE], "payload": [VALIDATE, "schema.validation.level=payload"]}
# Format, size of a record, codec.
CASES = [("AVRO", 1000, "none"), ("AVRO", 100, "none"), ("AVRO", 1000, "lz4"), ("PROTOBUF", 1000, "none"), ("JSON", 1000, "none")]
NAMES = [f"field_{number}" for number in range(10)]
IN_FLIGHT = 5


def varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def schema_of(kind):
    if kind == "AVRO":
        return avro_record("R", dict.fromkeys(NAMES, "string"))
    if kind == "JSON":
        return json.dumps({"type": "object", "properties": dict.fromkeys(NAMES, {"type": "string"}), "required": NAMES})
    return 'syntax = "proto3"; message R {' + "".join(f"string {name} = {n}; " for n, name in enumerate(NAMES, 1)) + "}"


def payload_of(kind, size):
    """Ten strings of words, which compress to about a half."""
    words = [f"{number * 7919:06x}" for number in range(200)]
    texts = ["".join(random.choices(words, k=size))[:size // 10 - 2].encode() for _ in NAMES]
    if kind == "AVRO":
        return b"".join(varint(len(text) * 2) + text for text in texts)
    if kind == "JSON":
        return json.dumps({name: text[14:].decode() for name, text in zip(NAMES, texts)}).encode()
    return b"\0" + b"".join(varint(n << 3 | 2) + varint(len(text)) + text for n, text in enumerate(texts, 1))


class Bench:
    def __init__(self, arguments, servers):
        self.arguments, port = arguments, free_port()
        self.dev = servers.add_dev([f"schema.registry.listen=127.0.0.1:{port}", "log.trash.retention.ms=0"])
        self.registry = Registry(port)
        self.start()

    def start(self):
        self.dev.start()
        until(lambda: self.registry.call("GET", "/")[0] == 200, "the registry answers")

    def ottla(self, *command):
        subprocess.run([self.arguments.ottla, *command, "-b", self.dev.address], check=True, capture_output=True)

    def register(self, subject, kind, text):
        status, answer = self.registry.call("POST", f"/subjects/{subject}/versions", {"schemaType": kind, "schema": text})
        assert status == 200, answer
        return answer["id"]

    def batch_of(self, topic, kind, size, codec):
        """A batch as a real producer makes it, taken from the log."""
        prefix = struct.pack(">bi", 0, self.register(f"{topic}-value", kind, schema_of(kind)))
        count = 16_000 // size
        self.ottla("topics", "create", topic, "--partitions", "1")
        producer = Producer({"bootstrap.servers": self.dev.address, "compression.type": codec, "linger.ms": 10_000,
                             "batch.num.messages": count})
        producer.list_topics(topic, 60)
        for _ in range(count):
            producer.produce(topic, prefix + payload_of(kind, size), partition=0)
        assert producer.flush(60) == 0
        with open(glob.glob(f"{self.dev.folder}/broker-1/{topic}-0/*.log")[0], "rb") as log:
            head = log.read(61)
            batch = head + log.read(struct.unpack_from(">i", head, 8)[0] - 49)
        assert struct.unpack_from(">i", head, 57)[0] == count
        self.ottla("topics", "delete", topic)
        return batch, count

    def produce(self, topic, batch, configs):
        """Returns the batches per second, and the broker's processor time for each in microseconds."""
        self.ottla("topics", "create", topic, "--partitions", "1", *[word for each in configs for word in ("--config", each)])
        # Produce version 3, without a client id and a transactional id.
        request = struct.pack(f">hhihhhiih{len(topic)}siii", 0, 3, 0, -1, -1, 1, 30_000, 1, len(topic), topic.encode(), 1, 0, len(batch))
        request = struct.pack(">i", len(request) + len(batch)) + request + batch
        with socket.create_connection(("127.0.0.1", self.dev.port)) as connection, connection.makefile("rb") as responses:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

            def error():
                response = responses.read(struct.unpack(">i", responses.read(4))[0])
                return struct.unpack_from(">h", response, 18 + len(topic))[0]

            until(lambda: connection.sendall(request) or error() == 0, "the topic takes records")
            began, cpu = time.monotonic(), self.dev.cpu_seconds()
            for sent in range(self.arguments.batches + IN_FLIGHT):
                if sent >= IN_FLIGHT:
                    assert error() == 0
                if sent < self.arguments.batches:
                    connection.sendall(request)
            took, cpu = time.monotonic() - began, self.dev.cpu_seconds() - cpu
        self.ottla("topics", "delete", topic)
        return self.arguments.batches / took, cpu / self.arguments.batches * 1e6

    def validation(self):
        print("| records | check | 1,000 records/s | of that without | broker's µs per batch |\n|---|---|---|---|---|")
        for number, (kind, size, codec) in enumerate(CASES):
            topic, runs = f"bench-{number}", {level: [] for level in LEVELS}
            batch, count = self.batch_of(topic, kind, size, codec)
            if kind == "JSON" and self.arguments.no_json_payloads:
                del runs["payload"]
            for _ in range(self.arguments.rounds):
                for level in random.sample(list(runs), len(runs)):
                    runs[level].append(self.produce(topic, batch, LEVELS[level]))
            unchecked = statistics.median(rate for rate, _ in runs["off"])
            for level, found in runs.items():
                rates, cpu_us = zip(*found)
                cells = spread([rate * count / 1000 for rate in rates]), f"{statistics.median(rates) / unchecked:.0%}", spread(cpu_us)
                print(f"| {kind}, {size} B, {codec} | {level} | {' | '.join(cells)} |", flush=True)

    def schemas(self):
        count, before = self.arguments.schemas, self.dev.memory_mb()
        fields = {f"a_longer_name_{number}": "string" for number in range(14)}
        began = time.monotonic()
        ids = [self.register(f"topic-{number}-value", "AVRO", avro_record(f"R{number}", fields)) for number in range(count)]
        print(f"registering {count} schemas: {count / (time.monotonic() - began):.0f} a second, one at a time")
        times = []
        for _ in range(count):
            began = time.perf_counter()
            assert self.registry.call("GET", f"/schemas/ids/{random.choice(ids)}")[0] == 200
            times.append((time.perf_counter() - began) * 1000)
        times.sort()
        print(f"look-up by id: median {times[count // 2]:.2f} ms, 99th percentile {times[count * 99 // 100]:.2f} ms")
        print(f"memory after registering: {self.dev.memory_mb() - before:.1f} MB more")
        self.dev.terminate()
        self.dev.start()
        self.ottla("cluster", "describe")
        before, began = self.dev.memory_mb(), time.monotonic()
        until(lambda: self.registry.call("GET", f"/schemas/ids/{ids[-1]}")[0] == 200, "the registry has loaded", pause_s=0.01)
        print(f"loading after a restart: {time.monotonic() - began:.2f} s, {self.dev.memory_mb() - before:.1f} MB more")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--ottla", required=True)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--batches", type=int, default=15_000, help="for each topic and round")
    parser.add_argument("--schemas", type=int, default=10_000)
    parser.add_argument("--no-json-payloads", action="store_true", help="for a build without that feature")
    arguments = parser.parse_args()
    for part in (Bench.schemas, Bench.validation):
        with tempfile.TemporaryDirectory(prefix="bench-schemas-") as base, Servers(arguments.ottla, base) as servers:
            part(Bench(arguments, servers))


main()
