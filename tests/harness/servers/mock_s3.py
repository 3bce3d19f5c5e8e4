"""One S3 bucket in memory, fast enough for millions of objects: PUT, GET with ranges, DELETE and ListObjectsV2."""

import asyncio
import bisect
import collections
import socket
import threading
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from http import HTTPStatus
from typing import NamedTuple, cast
from urllib.parse import unquote

from . import s3

PAGE_KEYS = 1000
OBJECT_HEADERS = 'etag: "0"\r\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n'


@dataclass(frozen=True)
class Generated:
    """Content that is made when it is read."""

    size: int
    make: Callable[[], bytes]

    def __len__(self) -> int:
        return self.size

    def __bytes__(self) -> bytes:
        return self.make()


Content = bytes | Generated


class Objects:
    """A sorted map that the server's thread shares with the test. Keys must need no escaping in XML."""

    def __init__(self) -> None:
        self._contents: dict[str, Content] = {}
        # A deleted key stays here until a listing passes it: removing single keys from a long list is slow.
        self._order: list[str] = []
        self._lock = threading.Lock()

    def __len__(self) -> int:
        return len(self._contents)

    def get(self, key: str) -> Content | None:
        return self._contents.get(key)

    def put(self, key: str, content: Content) -> None:
        with self._lock:
            place = bisect.bisect_left(self._order, key)
            if self._order[place : place + 1] != [key]:
                self._order.insert(place, key)
            self._contents[key] = content

    def delete(self, key: str) -> None:
        with self._lock:
            self._contents.pop(key, None)

    def sizes(self, prefix: str, after: str = "", count: int = PAGE_KEYS) -> dict[str, int]:
        with self._lock:
            start = end = bisect.bisect_left(self._order, max(prefix, f"{after}\0"))
            found: dict[str, int] = {}
            while len(found) < count and end < len(self._order) and (key := self._order[end]).startswith(prefix):
                if key in self._contents:
                    found[key] = len(self._contents[key])
                end += 1
            self._order[start:end] = found
            return found


class Request(NamedTuple):
    method: str
    target: str
    # The names are in lower case.
    headers: Mapping[str, str]
    body: bytes


def response(status: int, body: bytes = b"", headers: str = "") -> bytes:
    return f"HTTP/1.1 {status} {HTTPStatus(status).phrase}\r\n{headers}content-length: {len(body)}\r\n\r\n".encode() + body


def download(content: Content | None, wanted_range: str | None) -> bytes:
    if content is None:
        return response(404, s3.error_body("NoSuchKey"))
    if wanted_range is None:
        return response(200, bytes(content), OBJECT_HEADERS)
    first, last = wanted_range.removeprefix("bytes=").split("-")
    start, end = int(first), min(int(last or len(content)) + 1, len(content))
    if start >= end:
        return response(416, s3.error_body("InvalidRange"))
    return response(206, bytes(content)[start:end], f"{OBJECT_HEADERS}content-range: bytes {start}-{end - 1}/{len(content)}\r\n")


def listing(objects: Objects, query: Mapping[str, str]) -> bytes:
    prefix, delimiter = query.get("prefix", ""), query.get("delimiter")
    after = query.get("continuation-token") or query.get("start-after", "")
    count = min(PAGE_KEYS, int(query.get("max-keys", PAGE_KEYS)))
    entries: list[str] = []
    while len(entries) < count and (found := objects.sizes(prefix, after, 1 if delimiter else count)):
        for key, size in found.items():
            if delimiter and (place := key.find(delimiter, len(prefix))) >= 0:
                folder = key[:place] + delimiter
                entries.append(f"<CommonPrefixes><Prefix>{folder}</Prefix></CommonPrefixes>")
                # Sorts behind all keys in the folder.
                after = f"{folder}~"
            else:
                modified = "<LastModified>2026-01-01T00:00:00Z</LastModified>"
                entries.append(f"<Contents><Key>{key}</Key><Size>{size}</Size>{modified}</Contents>")
                after = key
    end = "<IsTruncated>false</IsTruncated>"
    if objects.sizes(prefix, after, 1):
        end = f"<IsTruncated>true</IsTruncated><NextContinuationToken>{after}</NextContinuationToken>"
    return f"<ListBucketResult>{''.join(entries)}{end}</ListBucketResult>".encode()


class Connection(asyncio.Protocol):
    def __init__(self, handle: Callable[[Request], bytes]) -> None:
        self._handle = handle
        self._received = bytearray()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        self._received += data
        while (head_end := self._received.find(b"\r\n\r\n")) >= 0:
            first, *lines = self._received[:head_end].decode().split("\r\n")
            headers = {name.lower(): value for name, value in (line.split(": ", 1) for line in lines)}
            end = head_end + 4 + int(headers.get("content-length", 0))
            if len(self._received) < end:
                return
            method, target, _ = first.split()
            self._transport.write(self._handle(Request(method, target, headers, bytes(self._received[head_end + 4 : end]))))
            del self._received[:end]


class MockS3:
    """Serves until the process ends. `refusal` returns an error code for a request whose credentials are not valid."""

    def __init__(self, refusal: Callable[[Request], str | None] = lambda _: None) -> None:
        self.objects = Objects()
        self.requests: collections.Counter[str] = collections.Counter()
        self.change_listing: Callable[[bytes], bytes] = lambda page: page
        self._refusal = refusal
        listener = socket.create_server(("127.0.0.1", 0))
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.port: int = listener.getsockname()[1]
        loop = asyncio.new_event_loop()
        loop.run_until_complete(loop.create_server(lambda: Connection(self._handle), sock=listener, backlog=4096))
        threading.Thread(target=loop.run_forever, daemon=True).start()

    def _handle(self, request: Request) -> bytes:
        operation = "LIST" if "list-type=2" in request.target else request.method
        self.requests[operation] += 1
        if code := self._refusal(request):
            return response(400 if code == "ExpiredToken" else 403, s3.error_body(code))
        key = unquote(request.target.partition("?")[0]).removeprefix(f"/{s3.NAME}/")
        match operation:
            case "LIST":
                return response(200, self.change_listing(listing(self.objects, s3.query_of(request.target))))
            case "GET":
                return download(self.objects.get(key), request.headers.get("range"))
            case "PUT":
                self.objects.put(key, request.body)
                return response(200, headers=OBJECT_HEADERS)
            case "DELETE":
                self.objects.delete(key)
                return response(204)
        return response(501, s3.error_body("NotImplemented"))
