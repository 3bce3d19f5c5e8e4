#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Measures the cost of creating and deleting topics as their number grows.

usage: topics.py --binaries FOLDER [--sizes N…] [--brokers N…] [--batches N…] [--port P]

FOLDER has `ottla-broker` and `ottla-coordinator` (a target folder). Each pair of rows is from a new cluster: it creates
topics with one partition, a batch of them in each request, and then deletes them. CPU is the time of all brokers and
coordinators until the work is done, including the removal of the logs. If the cost of a change does not depend on the
number of topics, the last column stays the same in all rows.
"""

import argparse
import glob
import socket
import struct
import sys
import tempfile
import time

from servers import Failed, until
from servers.local import Servers
from servers.ports import free_ports

CREATE_TOPICS, DELETE_TOPICS = 19, 20
VERSIONS = {CREATE_TOPICS: 2, DELETE_TOPICS: 1}
TIMEOUT_S = 900
PREFIX = "bench.topic_"


def text(value):
    return struct.pack(">h", len(value)) + value.encode()


class Connection:
    """Sends CreateTopics and DeleteTopics requests."""

    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port), TIMEOUT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def read(self, size):
        data = b""
        while len(data) < size:
            more = self.socket.recv(size - len(data))
            if not more:
                raise Failed("the broker closed the connection")
            data += more
        return data

    def change(self, api_key, topics, timeout_ms=TIMEOUT_S * 1000):
        """Sends a request with encoded topics. Fails if any of them fails."""
        body = struct.pack(">i", len(topics)) + b"".join(topics) + struct.pack(">i", timeout_ms)
        if api_key == CREATE_TOPICS:
            body += b"\0"
        header = struct.pack(">hhi", api_key, VERSIONS[api_key], 1) + text("bench")
        self.socket.sendall(struct.pack(">i", len(header + body)) + header + body)
        answer = self.read(struct.unpack(">i", self.read(4))[0])
        (count,), at = struct.unpack_from(">i", answer, 8), 12
        for _ in range(count):
            (size,) = struct.unpack_from(">h", answer, at)
            name = answer[at + 2:at + 2 + size].decode()
            (error,) = struct.unpack_from(">h", answer, at + 2 + size)
            at += 4 + size
            if api_key == CREATE_TOPICS:
                (size,) = struct.unpack_from(">h", answer, at)
                at += 2 + max(size, 0)
            if error:
                raise Failed(f"topic {name}: error code {error}")


class Cluster(Servers):
    """A number of brokers with one coordinator, or with three if there are several brokers."""

    def __init__(self, arguments, brokers):
        self.folder = tempfile.TemporaryDirectory(prefix="bench-topics-")
        super().__init__(arguments.binaries, self.folder.name)
        members = 3 if brokers > 1 else 1
        if arguments.port:
            ports = list(range(arguments.port, arguments.port + 2 * members + brokers))
        else:
            ports = free_ports(2 * members + brokers)
        clients, peers, self.ports = ports[:members], ports[members:2 * members], ports[2 * members:]
        self.add_coordinators(clients, peers if members > 1 else [])
        for node, port in enumerate(self.ports, 1):
            self.add_broker(node, port, ["log.segment.delete.delay.ms=1000"])
        self.start()

    def connect(self):
        until(lambda: sum(" listens on " in line for line in self.lines()) == len(self.processes), "all servers are ready")
        return Connection(self.ports[0])

    def folders(self):
        """The number of partition folders on all brokers."""
        return len(glob.glob(f"{self.folder.name}/broker-*/{PREFIX}*"))

    def until_there_are(self, folders):
        until(lambda: self.folders() == folders, f"there are {folders} partition folders", TIMEOUT_S, pause_s=0.2)

    def stop(self):
        super().stop()
        self.folder.cleanup()


def cpu_seconds(processes):
    return sum(process.cpu_seconds() for process in processes.values())


def measure(arguments, brokers, batch, size):
    cluster = Cluster(arguments, brokers)
    try:
        connection = cluster.connect()
        names = [f"{PREFIX}{number}" for number in range(size)]
        placement = struct.pack(">ihii", 1, min(brokers, 3), 0, 0)
        create = [text(name) + placement for name in names]
        works = [("create", CREATE_TOPICS, create, size * min(brokers, 3)),
                 ("delete", DELETE_TOPICS, [text(name) for name in names], 0)]
        for name, api_key, topics, folders in works:
            before = cpu_seconds(cluster.brokers), cpu_seconds(cluster.members)
            began = time.monotonic()
            for first in range(0, size, batch):
                connection.change(api_key, topics[first:first + batch])
            seconds = time.monotonic() - began
            cluster.until_there_are(folders)
            used = [cpu_seconds(processes) - earlier for processes, earlier in
                    zip((cluster.brokers, cluster.members), before)]
            print(f"| {name} | {brokers} | {batch:,} | {size:,} | {seconds:.1f} | {used[0]:.1f} "
                  f"| {used[1]:.1f} | {sum(used) / size * 1000:.2f} |", flush=True)
    finally:
        cluster.stop()


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--binaries", required=True, metavar="FOLDER",
                        help="folder with ottla-broker and ottla-coordinator")
    parser.add_argument("--sizes", type=int, nargs="+", default=[1250, 2500, 5000, 10000], metavar="N",
                        help="numbers of topics")
    parser.add_argument("--brokers", type=int, nargs="+", default=[1, 3], metavar="N",
                        help="numbers of brokers")
    parser.add_argument("--batches", type=int, nargs="+", default=[1, 1000], metavar="N",
                        help="numbers of topics per request")
    parser.add_argument("--port", type=int, help="first of up to 9 consecutive ports (default: any free ones)")
    arguments = parser.parse_args()
    print("| work | brokers | topics per request | topics | s | CPU s, brokers | CPU s, coordinators "
          "| CPU ms per topic |")
    print("|---|---|---|---|---|---|---|---|", flush=True)
    for brokers in arguments.brokers:
        for batch in arguments.batches:
            for size in arguments.sizes:
                measure(arguments, brokers, batch, size)


if __name__ == "__main__":
    try:
        main()
    except Failed as error:
        sys.exit(f"error: {error}")
