"""A proxy that makes a broker offer Redpanda's API versions, and notes each request that Redpanda would not understand."""

import contextlib
import socket
import struct
import threading

API_VERSIONS = 18

# The highest version by API key, from the handlers in Redpanda's public source: release 24.3, and its main branch in June 2026.
OLDER = {0: 7, 1: 11, 2: 4, 3: 8, 8: 8, 9: 7, 10: 3, 11: 6, 12: 4, 13: 4, 14: 4, 15: 5, 16: 4, 17: 1, API_VERSIONS: 3, 19: 6, 20: 5, 21: 2,
         22: 3, 23: 4, 24: 3, 25: 1, 26: 3, 28: 3, 29: 2, 30: 2, 31: 2, 32: 4, 33: 2, 35: 2, 36: 2, 37: 3, 42: 2, 44: 1, 45: 0, 46: 0,
         47: 0, 48: 1, 49: 1, 61: 0, 65: 0, 66: 0}
RELEASES = {"24.3": OLDER, "2026": OLDER | {1: 13, 2: 6, 3: 12, 9: 8, 10: 4, 19: 7, 20: 6, 50: 0, 51: 0, 60: 0}}


def frames(connection):
    stream = connection.makefile("rb")
    while len(head := stream.read(4)) == 4:
        yield stream.read(struct.unpack(">i", head)[0])


def send(connection, frame):
    connection.sendall(struct.pack(">i", len(frame)) + frame)


class StandIn:
    def __init__(self, port, broker_port, highest):
        self.broker_port, self.highest, self.too_new, self.cluster_id = broker_port, highest, set(), None
        self.listener = socket.create_server(("127.0.0.1", port))
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            client, _ = self.listener.accept()
            threading.Thread(target=self.forward, args=(client,), daemon=True).start()

    def forward(self, client):
        with client, contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.broker_port)) as broker:
            # The versions of the ApiVersions requests, by correlation ID.
            greetings = {}
            threading.Thread(target=self.answer, args=(broker, client, greetings), daemon=True).start()
            for frame in frames(client):
                key, version = struct.unpack(">hh", frame[:4])
                if key == API_VERSIONS:
                    greetings[frame[4:8]] = version
                elif version > self.highest.get(key, -1):
                    self.too_new.add((key, version))
                send(broker, frame)
            broker.shutdown(socket.SHUT_RDWR)

    def answer(self, broker, client, greetings):
        with contextlib.suppress(OSError):
            for frame in frames(broker):
                if (version := greetings.pop(frame[:4], None)) is not None:
                    frame = frame[:4] + self.offer(version)
                elif self.cluster_id:
                    # As long as the real one, so that the frame stays valid.
                    frame = frame.replace(self.cluster_id.encode(), b"redpanda.0123-4567-89a")
                send(client, frame)
            client.shutdown(socket.SHUT_RDWR)

    def offer(self, version):
        """The body of an ApiVersions response. A request that is too new gets an error, in version 0."""
        is_known = version <= self.highest[API_VERSIONS]
        is_flexible = is_known and version >= 3
        count = bytes([len(self.highest) + 1]) if is_flexible else struct.pack(">i", len(self.highest))
        entries = b"".join(struct.pack(">hhh", key, 4 * (key == 1), top) + b"\0" * is_flexible for key, top in self.highest.items())
        return struct.pack(">h", 0 if is_known else 35) + count + entries + b"\0" * (4 * (is_known and version >= 1) + is_flexible)
