"""A proxy in front of an S3 server. It injects faults, throttles, slows the line, shortens listings' pages and hides objects."""

import collections
import http.client
import http.server
import random
import re
import socket
import threading
import time
from collections.abc import Iterable
from urllib.parse import unquote, urlsplit

from . import s3

CHUNK_BYTES = 8192


class Throttle:
    """A token bucket that holds the requests of one second."""

    def __init__(self, requests_per_s: float) -> None:
        self.refused = 0
        self._rate = self._tokens = requests_per_s
        self._filled_at = time.monotonic()
        self._lock = threading.Lock()

    def admits(self) -> bool:
        with self._lock:
            now = time.monotonic()
            self._tokens = min(self._rate, self._tokens + (now - self._filled_at) * self._rate)
            self._filled_at = now
            if self._tokens < 1:
                self.refused += 1
                return False
            self._tokens -= 1
            return True


class Line:
    """Bandwidth that the bodies of all requests and responses share, chunk by chunk."""

    def __init__(self, bytes_per_s: int) -> None:
        self.carried_bytes = 0
        self._rate = bytes_per_s
        self._free_at = 0.0
        self._lock = threading.Lock()

    def carry(self, chunk: bytes) -> bytes:
        with self._lock:
            now = time.monotonic()
            self._free_at = max(self._free_at, now) + len(chunk) / self._rate
            self.carried_bytes += len(chunk)
            wait_s = self._free_at - now
        time.sleep(wait_s)
        return chunk


class Relay(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: "Proxy"
    upstream: http.client.HTTPConnection | None = None

    def log_message(self, format: str, *args: object) -> None:
        pass

    def relay(self) -> None:
        proxy = self.server
        body = self.read_body()
        is_listing = "list-type" in self.path
        proxy.requests["LIST" if is_listing else self.command] += 1
        proxy.ranges += "range" in self.headers and ".log" in self.path
        proxy.later_pages += "continuation-token" in self.path
        fault = proxy.fault if proxy.chance.random() < proxy.share else None
        time.sleep(proxy.delay_s)
        while fault == proxy.fault == "stall":
            time.sleep(0.05)
        if fault == "fail":
            return self.answer(503, [], b"")
        if (throttle := proxy.throttle) and not throttle.admits():
            return self.answer(503, [], s3.error_body("SlowDown"))
        if self.command == "GET" and unquote(self.path).removeprefix(f"/{s3.NAME}/") in proxy.hidden:
            return self.answer(404, [], s3.error_body("NoSuchKey"))
        response = self.forward(body, proxy.page_keys if is_listing else None)
        content = response.read()
        if is_listing and proxy.hidden:
            content = re.sub(rb"<Contents><Key>(.*?)</Key>.*?</Contents>", self.unless_hidden, content)
        if fault == "lose":
            self.close_connection = True
            return None
        if fault == "corrupt" and response.status == 206:
            content = content[:-1] + bytes([content[-1] ^ 1])
        return self.answer(response.status, response.getheaders(), content, is_cut=fault == "cut")

    def unless_hidden(self, entry: re.Match[bytes]) -> bytes:
        return b"" if entry[1].decode() in self.server.hidden else entry[0]

    def read_body(self) -> bytes:
        chunks = []
        left = int(self.headers.get("content-length", 0))
        while left:
            line = self.server.line
            chunks.append(line.carry(self.rfile.read(min(left, CHUNK_BYTES))) if line else self.rfile.read(left))
            if not chunks[-1]:
                raise ConnectionAbortedError
            left -= len(chunks[-1])
        return b"".join(chunks)

    def forward(self, body: bytes, page_keys: int | None) -> http.client.HTTPResponse:
        target, headers = self.path, dict(self.headers)
        if page_keys:
            query = s3.query_of(target)
            query["max-keys"] = str(min(page_keys, int(query.get("max-keys", page_keys))))
            target = f"{urlsplit(target).path}?{s3.encode_query(query)}"
            headers = s3.sign(self.command, target, {"host": self.headers["host"]})
        self.upstream = self.upstream or http.client.HTTPConnection("127.0.0.1", self.server.target)
        self.upstream.request(self.command, target, body, headers)
        return self.upstream.getresponse()

    def answer(self, status: int, headers: Iterable[tuple[str, str]], content: bytes, is_cut: bool = False) -> None:
        self.send_response_only(status)
        for name, value in headers:
            if name.lower() not in ("content-length", "transfer-encoding", "connection"):
                self.send_header(name, value)
        self.send_header("content-length", str(len(content)))
        self.end_headers()
        if is_cut:
            content = content[: len(content) // 2]
        if line := self.server.line:
            for start in range(0, len(content), CHUNK_BYTES):
                self.wfile.write(line.carry(content[start : start + CHUNK_BYTES]))
        else:
            self.wfile.write(content)
        self.close_connection = is_cut

    do_GET = do_PUT = do_DELETE = relay


class Proxy(http.server.ThreadingHTTPServer):
    request_queue_size = 512

    def __init__(self, target: int) -> None:
        super().__init__(("127.0.0.1", 0), Relay)
        self.target = target
        self.delay_s = 0.0
        # Hits the `share` of all requests: fail, stall, lose (the answer), cut or corrupt (its body).
        self.fault: str | None = None
        self.share = 1.0
        self.chance = random.Random(1)
        self.throttle: Throttle | None = None
        self.line: Line | None = None
        # The most keys in one page of a listing.
        self.page_keys: int | None = None
        # Keys that reads and listings do not find, as in a partly copied bucket.
        self.hidden: set[str] = set()
        self.requests: collections.Counter[str] = collections.Counter()
        # The reads of records, and the requests that continue a listing.
        self.ranges = self.later_pages = 0
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def slow_down(self, bytes_per_s: int) -> Line:
        """Must be called before clients connect."""
        # With loopback's 64 KiB segments the kernel buffers megabytes, and a sender would not notice the line.
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1460)
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 * CHUNK_BYTES)
        self.line = Line(bytes_per_s)
        return self.line

    def handle_error(self, request: object, client_address: object) -> None:
        """Brokers are killed in the middle of requests."""
