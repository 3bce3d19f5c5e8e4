"""Encodes and decodes uncompressed record batches of format 2."""

import struct
import time
from dataclasses import dataclass, field

from wire import Reader, varint

NO_PRODUCER = -1
TRANSACTIONAL = 0x10
CONTROL = 0x20
# The base offset and the length, which the length does not count.
PREFIX_BYTES = 12
# Both brokers get the same timestamps.
TIMESTAMP_MS = int(time.time() * 1000)


@dataclass(frozen=True)
class Batch:
    producer_id: int
    epoch: int
    sequence: int
    transactional: bool
    # The values of the records; of a marker, COMMIT or ABORT.
    values: tuple[str, ...]
    is_marker: bool = False
    # A batch in a log equals the batch that was sent.
    offset: int = field(default=-1, compare=False)
    size: int = field(default=0, compare=False)
    timestamp_ms: int = field(default=TIMESTAMP_MS, compare=False)

    @property
    def next_sequence(self) -> int:
        return self.sequence + len(self.values)

    @property
    def next_offset(self) -> int:
        return self.offset + len(self.values)

    def __str__(self) -> str:
        records = " ".join(value.rstrip("_") for value in self.values)
        producer = f"producer {self.producer_id} epoch {self.epoch} " if self.producer_id != NO_PRODUCER else ""
        sequence = f"sequence {self.sequence} " if self.sequence >= 0 else ""
        return f"{producer}{sequence}[{records}]"


def _crc_of_byte(crc: int) -> int:
    for _ in range(8):
        crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc


_CRC_TABLE = [_crc_of_byte(byte) for byte in range(256)]


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc = crc >> 8 ^ _CRC_TABLE[(crc ^ byte) & 0xFF]
    return crc ^ 0xFFFFFFFF


def encode(batch: Batch) -> bytes:
    count = len(batch.values)
    body = struct.pack(">hiqq", TRANSACTIONAL if batch.transactional else 0, count - 1, batch.timestamp_ms, batch.timestamp_ms)
    body += struct.pack(">qhii", batch.producer_id, batch.epoch, batch.sequence, count)
    for offset_delta, value in enumerate(batch.values):
        # No attributes, timestamp delta, key or headers.
        record = b"\0\0" + varint(offset_delta) + varint(-1) + varint(len(value)) + value.encode() + b"\0"
        body += varint(len(record)) + record
    header = struct.pack(">ibI", -1, 2, crc32c(body))
    return struct.pack(">qi", 0, len(header) + len(body)) + header + body


def decode(data: bytes) -> list[Batch]:
    """Returns the whole batches. Like a client, discards a partial batch at the end."""
    reader = Reader(data)
    batches = []
    while reader.remaining() >= PREFIX_BYTES:
        offset, length = reader.integers("qi")
        if length > reader.remaining():
            break
        batches.append(_decode_batch(offset, reader.take(length)))
    return batches


def _decode_batch(offset: int, data: bytes) -> Batch:
    reader = Reader(data)
    _leader_epoch, _magic, crc = reader.integers("ibI")
    assert crc == crc32c(data[-reader.remaining() :]), f"the batch at offset {offset} has a wrong checksum"
    attributes, _last_offset_delta, _first_timestamp, _max_timestamp = reader.integers("hiqq")
    producer_id, epoch, sequence, count = reader.integers("qhii")
    is_marker = bool(attributes & CONTROL)
    values = tuple(_decode_value(Reader(reader.take(reader.varint())), is_marker) for _ in range(count))
    transactional = bool(attributes & TRANSACTIONAL)
    return Batch(producer_id, epoch, sequence, transactional, values, is_marker, offset, PREFIX_BYTES + len(data))


def _decode_value(record: Reader, is_marker: bool) -> str:
    _attributes, _timestamp_delta, _offset_delta = record.take(1), record.varint(), record.varint()
    key = record.take(max(record.varint(), 0))
    if is_marker:
        return "COMMIT" if key[-1] else "ABORT"
    return record.take(record.varint()).decode()
