"""Reads and writes the JSON at the start of manifests, pages and tails; see broker/bucket/src/format.rs."""

import json
from typing import Any

HEAD_BYTES = 26


def remainder(value: int) -> int:
    for _ in range(8):
        value = (value >> 1) ^ (0x82F63B78 if value & 1 else 0)
    return value


CRC_TABLE = [remainder(byte) for byte in range(256)]


def crc32c(content: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in content:
        crc = CRC_TABLE[(crc & 0xFF) ^ byte] ^ (crc >> 8)
    return crc ^ 0xFFFFFFFF


def encode(value: object) -> bytes:
    return json.dumps(value, separators=(",", ":")).encode()


def head(encoded: bytes) -> bytes:
    return f"ottla 1 {len(encoded):08x} {crc32c(encoded):08x}\n".encode()


def unwrap(content: bytes) -> Any:
    length = int(content[:HEAD_BYTES].split()[2], 16)
    return json.loads(content[HEAD_BYTES : HEAD_BYTES + length])
