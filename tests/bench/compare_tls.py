#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Compares one broker of Ottla and of Apache Kafka over TLS, on the same machine.

usage: compare_tls.py --ottla PATH --kafka tests/compat/java/kafka [--rounds N] [--seconds S] [--connections N]
                      [--only ottla|kafka]

Each round starts a new server of each kind with one SSL listener and the same P-256 certificate, and measures:

- produce (acks=1) and consume of 1 kB records with `ottla bench`: MB/s, and the server's CPU seconds per GB.
  Both keep several requests in flight on one connection, so that the server does not wait for the client;
- new connections, each with a full TLS 1.3 handshake and one ApiVersions request (`ottla bench connect`): per
  second, and the server's CPU milliseconds for each;
- the server's resident memory while many such connections are open and idle, and how much they added.

Each measurement of speed follows a warm-up of the same kind.
"""

import argparse
import json
import os
import resource
import signal
import socket
import ssl
import struct
import subprocess
import sys
import tempfile
import time

from figures import print_comparison
from servers.local import Servers
from servers.ports import free_ports

HERE = os.path.dirname(os.path.abspath(__file__))
FIXTURES = os.path.normpath(os.path.join(HERE, "..", "..", "common", "src", "tls", "fixtures"))
AUTHORITY, KEY = os.path.join(FIXTURES, "ca.pem"), os.path.join(FIXTURES, "broker.pem")
API_VERSIONS = struct.pack(">ihhih", 10, 18, 0, 1, -1)
RECORD_SIZE = 1000
# Java needs this long to compile its ciphers and the path of a request.
WARM_UP_SECONDS = 15


class Server(Servers):
    """One broker with an SSL listener."""

    def __init__(self, kind, arguments):
        self.arguments = arguments
        self.folder = tempfile.TemporaryDirectory(prefix="compare-tls-")
        super().__init__(arguments.ottla, self.folder.name)
        self.port, other_port = free_ports(2)
        self.client = os.path.join(self.folder.name, "client.properties")
        with open(self.client, "w") as file:
            file.write(f"security.protocol=SSL\nssl.truststore.location={AUTHORITY}\n")
        listener, other = f"SSL://127.0.0.1:{self.port}", f"127.0.0.1:{other_port}"
        settings = [
            f"advertised.listeners={listener}", "security.inter.broker.protocol=SSL",
            "ssl.keystore.type=PEM", f"ssl.keystore.location={KEY}",
            "ssl.truststore.type=PEM", f"ssl.truststore.location={AUTHORITY}",
            f"max.connections.per.ip={2 * arguments.connections + 1000}"]
        if kind == "ottla":
            self.add_coordinators([other_port])
            self.add_broker(1, self.port, settings, protocol="SSL")
        else:
            self.add_kafka(arguments.kafka, 1, self.port, [
                *settings, f"listeners={listener},CONTROLLER://{other}", f"controller.quorum.voters=1@{other}",
                "listener.security.protocol.map=SSL:SSL,CONTROLLER:PLAINTEXT"])
        self.start()

    def try_bench(self, *words):
        at = ["--bootstrap-server", f"127.0.0.1:{self.port}", "--command-config", self.client]
        command = [self.arguments.ottla, "bench", *words, *at, "--json"]
        return subprocess.run(command, capture_output=True, text=True, timeout=300)

    def bench(self, *words):
        done = self.try_bench(*words)
        if done.returncode != 0:
            sys.exit(f"ottla bench {' '.join(words)} failed:\n{done.stderr}")
        return json.loads(done.stdout.strip().splitlines()[-1])

    def wait_until_it_answers(self, topic):
        """Creates the topic. Kafka names the leaders of a new topic before they accept records."""
        deadline = time.monotonic() + 90
        while (done := self.try_bench("produce", topic, "-n", "1000")).returncode != 0:
            if time.monotonic() > deadline or not self.all_run():
                sys.exit("\n".join([f"the server does not answer: {done.stderr}", *self.lines()[-20:]]))
            time.sleep(0.5)

    def stop(self):
        super().stop()
        self.folder.cleanup()


def connect(context, port):
    """A new connection whose first request was answered."""
    plain = socket.create_connection(("127.0.0.1", port), timeout=60)
    plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    # Closes with a reset, so that the ports are free again at once.
    plain.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    secured = context.wrap_socket(plain, server_hostname="127.0.0.1")
    secured.sendall(API_VERSIONS)
    with secured.makefile("rb") as response:
        response.read(struct.unpack(">i", response.read(4))[0])
    return secured


def produce(server, topic, seconds):
    return [server.bench("produce", topic, "--record-size", str(RECORD_SIZE), "--acks", "1", "--duration", f"{seconds}s")]


def consume(server, topic, seconds):
    """Reads the whole topic again and again, since one pass may take less than a second."""
    passes = []
    while sum(result["seconds"] for result in passes) < seconds:
        passes.append(server.bench("consume", topic, "--in-flight", "2"))
    return passes


def throughput(server, seconds):
    # Consumers warm up on the topic that is measured, so that both servers have it in the page cache.
    for load, warm_up_topic in (produce, "warm-up"), (consume, "measured"):
        load(server, warm_up_topic, WARM_UP_SECONDS)
        # What earlier loads have left in the page cache must not be written during this one.
        os.sync()
        before = server.cpu_seconds()
        results = load(server, "measured", seconds)
        used = server.cpu_seconds() - before
        gigabytes = sum(result["bytes"] for result in results) / 1e9
        yield f"{load.__name__} | MB/s", gigabytes * 1000 / sum(result["seconds"] for result in results)
        yield f"{load.__name__} | CPU s/GB", used / gigabytes


def handshakes(server, seconds):
    server.bench("connect", "--duration", f"{WARM_UP_SECONDS}s")
    before = server.cpu_seconds()
    result = server.bench("connect", "--duration", f"{seconds}s")
    yield "new connections | per s", result["connections_per_second"]
    yield "new connections | CPU ms each", (server.cpu_seconds() - before) * 1000 / result["connections"]


def memory(server, count):
    context, before = ssl.create_default_context(cafile=AUTHORITY), server.memory_mb()
    connections = [connect(context, server.port) for _ in range(count)]
    after = server.memory_mb()
    for connection in connections:
        connection.close()
    yield f"memory with {count:,} connections | MB", after
    yield "of that, added by the connections | MB", after - before


def measure(kind, arguments):
    server = Server(kind, arguments)
    try:
        for topic in "warm-up", "measured":
            server.wait_until_it_answers(topic)
        # Memory first, before the other loads have made the heap grow.
        return [*memory(server, arguments.connections), *handshakes(server, arguments.seconds),
                *throughput(server, arguments.seconds)]
    finally:
        server.stop()


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--ottla", required=True, metavar="PATH", help="the program `ottla`")
    parser.add_argument("--kafka", required=True, metavar="PATH", help="the script tests/compat/java/kafka")
    parser.add_argument("--rounds", type=int, default=3, metavar="N", help="default: %(default)s")
    parser.add_argument("--seconds", type=int, default=10, metavar="S",
                        help="duration of each measurement (default: %(default)s)")
    parser.add_argument("--connections", type=int, default=10_000, metavar="N",
                        help="idle connections whose memory is measured (default: %(default)s)")
    parser.add_argument("--only", choices=["ottla", "kafka"], help="measure only this server")
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    if files_max < arguments.connections + 1000:
        sys.exit(f"only {files_max} files may be open; raise `ulimit -Hn` or lower --connections")
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    kinds = [arguments.only] if arguments.only else ["ottla", "kafka"]
    figures = {}
    for number in range(arguments.rounds):
        print(f"round {number + 1}", flush=True)
        for kind in kinds if number % 2 == 0 else reversed(kinds):
            for name, value in measure(kind, arguments):
                figures.setdefault(tuple(name.split(" | ")), {}).setdefault(kind, []).append(value)
                print(f"  {name}: {kind} {value:.2f}", flush=True)
    print_comparison(figures)


if __name__ == "__main__":
    main()
