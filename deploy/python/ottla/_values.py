"""Records and chaos faults, and their form in the control port's JSON."""

import base64
from dataclasses import dataclass
from typing import Any, Self

Payload = bytes | str | None


def to_json(payload: Payload) -> str | dict[str, str] | None:
    if payload is None or isinstance(payload, str):
        return payload
    if not isinstance(payload, bytes | bytearray | memoryview):
        raise TypeError(f"a key or value must be bytes, str or None, not {type(payload).__name__}")
    return {"base64": base64.b64encode(payload).decode()}


def from_json(payload: str | dict[str, str] | None) -> bytes | None:
    if payload is None:
        return None
    return payload.encode() if isinstance(payload, str) else base64.b64decode(payload["base64"])


@dataclass(frozen=True)
class Record:
    """A record of a topic. A `value` of `None` is a tombstone."""

    partition: int
    offset: int
    timestamp_ms: int
    key: bytes | None
    value: bytes | None
    headers: tuple[tuple[str, bytes | None], ...]

    @classmethod
    def parse(cls, fields: dict[str, Any]) -> Self:
        headers = tuple((name, from_json(value)) for name, value in fields["headers"])
        key, value = from_json(fields["key"]), from_json(fields["value"])
        return cls(fields["partition"], fields["offset"], fields["timestamp_ms"], key, value, headers)


@dataclass(frozen=True)
class ChaosFault:
    """What chaos did to one request, and what usually helps an application that fails after it."""

    number: int
    kind: str
    api: str
    client_id: str
    text: str
    remedy: str
