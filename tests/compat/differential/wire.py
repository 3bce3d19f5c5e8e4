"""The types of Kafka's protocol and a connection that carries them. Only flexible versions are supported."""

import socket
import struct
from collections.abc import Callable, Iterable
from typing import TypeVar

T = TypeVar("T")

NO_TAGS = b"\0"
# Only catches a hang.
TIMEOUT_S = 60


def uvarint(value: int) -> bytes:
    encoded = bytearray()
    while value >= 0x80:
        encoded.append(value & 0x7F | 0x80)
        value >>= 7
    return bytes([*encoded, value])


def varint(value: int) -> bytes:
    return uvarint(value << 1 ^ value >> 63)


def blob(value: bytes) -> bytes:
    return uvarint(len(value) + 1) + value


def string(value: str | None) -> bytes:
    return uvarint(0) if value is None else blob(value.encode())


def array(items: Iterable[bytes]) -> bytes:
    listed = list(items)
    return uvarint(len(listed) + 1) + b"".join(listed)


def structs(items: Iterable[bytes]) -> bytes:
    return array(item + NO_TAGS for item in items)


class Reader:
    def __init__(self, data: bytes) -> None:
        self._data = data
        self._position = 0

    def remaining(self) -> int:
        return len(self._data) - self._position

    def take(self, size: int) -> bytes:
        assert 0 <= size <= self.remaining(), f"cannot read {size} bytes: {self.remaining()} are left"
        self._position += size
        return self._data[self._position - size : self._position]

    def integers(self, layout: str) -> tuple[int, ...]:
        """Reads big-endian integers. The layout is that of the module `struct`."""
        return struct.unpack(">" + layout, self.take(struct.calcsize(">" + layout)))

    def uvarint(self) -> int:
        value = shift = 0
        while (byte := self.take(1)[0]) >= 0x80:
            value |= (byte & 0x7F) << shift
            shift += 7
        return value | byte << shift

    def varint(self) -> int:
        value = self.uvarint()
        return value >> 1 ^ -(value & 1)

    def blob(self) -> bytes:
        """Reads bytes or a string. Null is returned as empty."""
        return self.take(max(self.uvarint() - 1, 0))

    def structs(self, read: Callable[[], T]) -> list[T]:
        """Reads an array of structs. Null is returned as empty."""
        items = []
        for _ in range(self.uvarint() - 1):
            items.append(read())
            self.skip_tags()
        return items

    def skip_tags(self) -> None:
        for _ in range(self.uvarint()):
            self.uvarint()
            self.take(self.uvarint())


class Connection:
    def __init__(self, address: str) -> None:
        host, port = address.rsplit(":", 1)
        self._socket = socket.create_connection((host, int(port)), TIMEOUT_S)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._sent = 0
        self._received = 0

    def fileno(self) -> int:
        return self._socket.fileno()

    def close(self) -> None:
        self._socket.close()

    def send(self, key: int, version: int, *bodies: bytes) -> None:
        """Sends the requests in one write, so that all have left before the broker answers the first."""
        frames = b""
        for body in bodies:
            self._sent += 1
            request = struct.pack(">hhih", key, version, self._sent, 4) + b"diff" + NO_TAGS + body + NO_TAGS
            frames += struct.pack(">i", len(request)) + request
        self._socket.sendall(frames)

    def receive(self) -> Reader:
        response = Reader(self._read(int.from_bytes(self._read(4))))
        self._received += 1
        (correlation_id,) = response.integers("i")
        assert correlation_id == self._received, f"expected response {self._received}, got {correlation_id}"
        response.skip_tags()
        return response

    def call(self, key: int, version: int, body: bytes) -> Reader:
        self.send(key, version, body)
        return self.receive()

    def _read(self, size: int) -> bytes:
        data = b""
        while len(data) < size:
            part = self._socket.recv(size - len(data))
            if not part:
                raise ConnectionError("the broker closed the connection")
            data += part
        return data
