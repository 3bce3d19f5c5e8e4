#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Checks that clients with many large requests that read one byte a second cannot bring down a broker.

usage: slow_readers.py BINARIES [--connections N] [--topics N] [--cap-mib MIB]

BINARIES holds `ottla-broker` and `ottla-coordinator`. Each connection asks for the metadata of all topics 200
times. The broker must survive, close these connections, and meanwhile answer a client that reads normally. As
root, with control groups, the broker runs with a memory limit of `--cap-mib`. Elsewhere the script says so and
compares the growth of the process with the same number.
"""

import argparse
import os
import select
import socket
import struct
import sys
import tempfile
import time

from servers.local import Servers
from servers.ports import free_port

METADATA, CREATE_TOPICS = 3, 19
TIMEOUT_S = 300
GROUPS = "/sys/fs/cgroup"


def request(api, version, body):
    """A request with a non-flexible header."""
    return struct.pack(">ihhih", 11 + len(body), api, version, 1, 1) + b"x" + body


def exactly(connection, size):
    data = b""
    while len(data) < size:
        part = connection.recv(size - len(data))
        if not part:
            raise ConnectionError("closed by the broker")
        data += part
    return data


def ask(address, message):
    """The response to one request, on a new connection."""
    with socket.create_connection(address, TIMEOUT_S) as connection:
        connection.sendall(message)
        return exactly(connection, struct.unpack(">i", exactly(connection, 4))[0])


ALL_TOPICS = request(METADATA, 4, struct.pack(">i?", -1, False))


def create_topics(address, count):
    def topic(number):
        name = f"topic-with-a-long-name-{number:05}".encode()
        return struct.pack(">h", len(name)) + name + struct.pack(">ihii", 1, 1, 0, 0)

    for first in range(0, count, 100):
        topics = [topic(number) for number in range(first, min(first + 100, count))]
        body = struct.pack(">i", len(topics)) + b"".join(topics) + struct.pack(">i?", 60000, False)
        ask(address, request(CREATE_TOPICS, 2, body))


def until(condition, what):
    deadline = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except OSError:
            pass
        time.sleep(0.1)
    sys.exit(f"timed out after {TIMEOUT_S} s, waiting until {what}")


class ControlGroup:
    """Limits the memory of a process. `path` is None if this machine does not allow that."""

    def __init__(self, cap_mib):
        self.path = None
        for parent, limit in ((f"{GROUPS}/memory", "memory.limit_in_bytes"), (GROUPS, "memory.max")):
            path = f"{parent}/ottla-slow-readers-{os.getpid()}"
            try:
                os.mkdir(path)
                with open(f"{path}/{limit}", "w") as file:
                    file.write(str(cap_mib << 20))
                self.path = path
                return
            except OSError:
                if os.path.isdir(path):
                    os.rmdir(path)

    def enter(self):
        if self.path:
            with open(f"{self.path}/cgroup.procs", "w") as file:
                file.write(str(os.getpid()))

    def remove(self):
        if self.path:
            os.rmdir(self.path)


def resident_mib(process):
    with open(f"/proc/{process.pid}/status") as status:
        return next(int(line.split()[1]) >> 10 for line in status if line.startswith("VmRSS"))


def slow_reader(address):
    connection = socket.socket()
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    connection.connect(address)
    connection.sendall(200 * ALL_TOPICS)
    return connection


def is_closed(connection):
    """Whether the broker has closed the connection. If not, reads a byte."""
    poll = select.poll()
    poll.register(connection, select.POLLIN)
        # Data from before the close is still readable, so recv would report the close much later.
    if any(events & (select.POLLHUP | select.POLLERR) for _, events in poll.poll(0)):
        return True
    try:
        return not connection.recv(1, socket.MSG_DONTWAIT)
    except BlockingIOError:
        return False
    except OSError:
        return True


def trial(arguments, broker, address):
    until(lambda: ask(address, ALL_TOPICS), "the broker answers")
    create_topics(address, arguments.topics)
    size = len(ask(address, ALL_TOPICS))
    before = peak = resident_mib(broker)
    began = time.monotonic()
    slow = [slow_reader(address) for _ in range(arguments.connections)]
    slowest_s = 0
    while slow and time.monotonic() - began < TIMEOUT_S:
        if broker.poll() is not None:
            sys.exit(f"the broker exited with status {broker.returncode}")
        peak = max(peak, resident_mib(broker))
        slow = [connection for connection in slow if not is_closed(connection)]
        asked = time.monotonic()
        if len(ask(address, ALL_TOPICS)) != size:
            sys.exit("the broker truncated a response")
        slowest_s = max(slowest_s, time.monotonic() - asked)
        time.sleep(1)
    took_s = time.monotonic() - began
    print(f"{arguments.connections} slow readers with 200 requests for {size >> 10} KiB each: {len(slow)} still "
          f"connected after {took_s:.0f} s; memory of the broker: {before} MiB before, {peak} MiB at most; "
          f"longest response time of a normal client: {slowest_s:.1f} s")
    return not slow, peak - before


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n", 1)[0])
    parser.add_argument("binaries", help="folder with ottla-broker and ottla-coordinator")
    parser.add_argument("--connections", type=int, default=200, metavar="N", help="number of slow readers")
    parser.add_argument("--topics", type=int, default=3000, metavar="N", help="number of topics")
    parser.add_argument("--cap-mib", type=int, default=256, metavar="MIB", help="memory limit of the broker")
    arguments = parser.parse_args()
    group = ControlGroup(arguments.cap_mib)
    if not group.path:
        print("cannot create a control group: the broker's memory is measured but not limited")
    address = ("127.0.0.1", free_port())
    with tempfile.TemporaryDirectory(prefix="slow-readers-") as base:
        servers = Servers(arguments.binaries, base)
        try:
            servers.add_coordinators([free_port()])
            broker = servers.add_broker(1, address[1], preexec_fn=group.enter)
            servers.start()
            all_closed, grown_mib = trial(arguments, broker.process, address)
        finally:
            servers.stop()
            group.remove()
            print(*[line for line in servers.lines() if "WARN" in line or "ERROR" in line][:5], sep="\n")
    passed = all_closed and grown_mib < arguments.cap_mib
    print("passed" if passed else "failed")
    sys.exit(0 if passed else 1)


if __name__ == "__main__":
    main()
