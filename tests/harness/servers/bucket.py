"""MinIO on the loopback interface, behind a proxy that delays, fails, stalls and loses answers."""

import collections
import http.client
import http.server
import os
import random
import subprocess
import threading
import time

from .ports import free_port
from .process import Failed, Process, until

NAME, KEY, SECRET = "records", "ottla", "ottla-secret"


def program():
    """Installs MinIO from conda-forge into $SUITES_DIR, unless it is there."""
    folder = os.path.join(os.environ["SUITES_DIR"], "minio")
    if not os.path.exists(f"{folder}/bin/minio"):
        try:
            package = "minio-server=2025.01.20.14.49.07"
            subprocess.run(["micromamba", "create", "-qy", "-p", folder, "-c", "conda-forge", package], check=True)
        except FileNotFoundError:
            raise Failed("micromamba is needed, to install MinIO") from None
    return f"{folder}/bin/minio"


class Relay(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    upstream = None

    def log_message(self, *_):
        pass

    def relay(self):
        proxy = self.server
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        proxy.requests["LIST" if "list-type" in self.path else self.command] += 1
        proxy.ranges += "range" in self.headers and ".log" in self.path
        fault = proxy.fault if proxy.chance.random() < proxy.share else None
        time.sleep(proxy.delay_s)
        while fault == proxy.fault == "stall":
            time.sleep(0.05)
        if fault == "fail":
            return self.answer(503, [], b"")
        self.upstream = self.upstream or http.client.HTTPConnection("127.0.0.1", proxy.target)
        self.upstream.request(self.command, self.path, body, dict(self.headers))
        response = self.upstream.getresponse()
        content = response.read()
        if fault == "lose":
            self.close_connection = True
            return None
        if fault == "corrupt" and response.status == 206:
            content = content[:-1] + bytes([content[-1] ^ 1])
        return self.answer(response.status, response.getheaders(), content, is_cut=fault == "cut")

    def answer(self, status, headers, content, is_cut=False):
        self.send_response_only(status)
        for name, value in headers:
            if name.lower() not in ("content-length", "transfer-encoding", "connection"):
                self.send_header(name, value)
        self.send_header("content-length", len(content))
        self.end_headers()
        self.wfile.write(content[:len(content) // 2] if is_cut else content)
        self.close_connection = is_cut

    do_GET = do_PUT = do_DELETE = relay


class Proxy(http.server.ThreadingHTTPServer):
    """`fault` hits the `share` of all requests: fail, stall, lose (the answer), cut or corrupt (its body)."""

    request_queue_size = 512

    def __init__(self, target):
        super().__init__(("127.0.0.1", 0), Relay)
        self.target, self.delay_s, self.fault, self.share = target, 0, None, 1
        # `ranges` counts the reads of records.
        self.chance, self.requests, self.ranges = random.Random(1), collections.Counter(), 0
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, *_):
        """Brokers are killed in the middle of requests."""


class Minio(Process):
    def __init__(self, base):
        self.port, folder = free_port(), os.path.join(base, "minio")
        os.makedirs(os.path.join(folder, NAME))
        environment = {"PATH": os.environ["PATH"], "HOME": base, "MINIO_ROOT_USER": KEY, "MINIO_ROOT_PASSWORD": SECRET,
                       "MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "MINIO_CALLHOME_ENABLE": "off", "MINIO_CI_CD": "on"}
        super().__init__("minio", [program(), "server", "--quiet", "--address", f"127.0.0.1:{self.port}", folder], folder,
                         open(f"{folder}.log", "ab"), env=environment)
        self.proxy = Proxy(self.port)

    def start(self):
        super().start()
        self.until_it_listens(self.port)
        until(self.is_ready, "MinIO is ready")

    def is_ready(self):
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=30)
        connection.request("GET", "/minio/health/cluster")
        return connection.getresponse().status == 200

    def settings(self, prefix="cluster"):
        """A broker's, with static keys and the proxy's address."""
        return [f"bucket.url=s3://{NAME}/{prefix}", f"bucket.s3.endpoint=http://127.0.0.1:{self.proxy.server_port}",
                "bucket.s3.credentials=static", f"bucket.s3.access.key.id={KEY}", f"bucket.s3.secret.access.key={SECRET}"]
