#!/usr/bin/env python3
"""Finds ports for servers that restart on the same address. As a program it prints them: ports.py COUNT

Linux takes the local ports of connections from 32768 upwards. A server's port must be lower: while the server is down,
a connection could take its port, even a client's own attempt to connect to that server. `ottla dev` chooses ports of
its own from 22000 upwards.

The port of a stopped server looks free, so tests that run side by side need ranges of their own:
OTTLA_TEST_PORTS=FIRST-LAST.
"""

import os
import random
import socket
import sys
from collections.abc import Iterable

FIRST, LAST = map(int, os.environ.get("OTTLA_TEST_PORTS", "10000-21999").split("-"))
# Independent of `random.seed`: a test that repeats a seed must still get other ports.
RANDOM = random.SystemRandom()
# No port is returned twice: its server may not listen yet.
UNUSED = list(range(FIRST, LAST + 1))


def is_free(port: int, hosts: Iterable[str] = ("127.0.0.1",)) -> bool:
    for host in hosts:
        with socket.socket() as probe:
            try:
                probe.bind((host, port))
            except OSError:
                return False
    return True


def free_port(hosts: Iterable[str] = ("127.0.0.1",)) -> int:
    """A port that is free on all these hosts."""
    while UNUSED:
        if is_free(port := UNUSED.pop(RANDOM.randrange(len(UNUSED))), hosts):
            return port
    raise OSError(f"all ports from {FIRST} to {LAST} are in use, or were given out before")


def free_ports(count: int) -> list[int]:
    return [free_port() for _ in range(count)]


if __name__ == "__main__":
    print(*free_ports(int(sys.argv[1])))
