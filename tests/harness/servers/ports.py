#!/usr/bin/env python3
"""Finds ports for servers that restart on the same address. As a program it prints them: ports.py COUNT

Linux takes the local ports of connections from 32768 upwards. A server's port must be lower: while the server is down,
a connection could take its port, even a client's own attempt to connect to that server.
"""

import random
import socket
import sys

FIRST, LAST = 22000, 32700
# Independent of `random.seed`: a test that repeats a seed must still get other ports.
RANDOM = random.SystemRandom()
# Ports that were returned before: their servers may not listen yet.
GIVEN = set()


def free_ports(count):
    found = []
    while len(found) < count:
        port = RANDOM.randrange(FIRST, LAST)
        if port in GIVEN:
            continue
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
        GIVEN.add(port)
        found.append(port)
    return found


def free_port():
    return free_ports(1)[0]


if __name__ == "__main__":
    print(*free_ports(int(sys.argv[1])))
