"""Runs the chart's scripts against mocks of the brokers' HTTP servers, for states that real brokers are in only briefly."""

import os
import subprocess
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

from kubernetes import WORK, attempt, run

FILES = Path(__file__).resolve().parents[3] / "deploy/helm/ottla/files"


def page(brokers: int, partitions: int = 6, under_replicated: int = 0, registered: int = 1) -> str:
    figures = {"brokers": brokers, "partitions": partitions, "under_replicated_partitions": under_replicated}
    figures |= {"registered": registered, "offline_partitions": 0}
    return "".join(f"ottla_broker_{name} {value}\n" for name, value in figures.items())


def serve(ordinal: int, pages: list[str]) -> HTTPServer:
    """Repeats the last page."""

    class Broker(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self) -> None:
            self.send_response_only(200)
            self.end_headers()
            if self.path == "/metrics":
                self.wfile.write((pages.pop(0) if len(pages) > 1 else pages[0]).encode())

    server = HTTPServer((f"127.0.2.{ordinal + 1}", 9180), Broker)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server


def run_script(name: str, listed: int, brokers: list[list[str]]) -> subprocess.CompletedProcess[str]:
    """`listed` is the number of brokers in the ConfigMap. `drained` is to keep three."""
    secrets, hosts = WORK / "mock.secrets", WORK / "mock.hosts"
    secrets.write_text("http.auth.token=token\n")
    hosts.unlink(missing_ok=True)
    if listed:
        hosts.write_text("".join(f"broker-{ordinal}.broker\n" for ordinal in range(listed)))
    arguments = (secrets, hosts, 3) if name == "drained" else (secrets, "127.0.2.1", hosts)
    script = (FILES / "brokers.sh").read_text() + (FILES / name).read_text()
    servers = [serve(ordinal, list(pages)) for ordinal, pages in enumerate(brokers) if pages]
    result: subprocess.CompletedProcess[str] = attempt(
        "bash", "-c", script, name, *arguments, env={**os.environ, "NAMESPACE": "mock"}
    )
    for server in servers:
        server.shutdown()
        server.server_close()
    return result


def script_checks() -> Iterator[tuple[str, bool, object]]:
    """Yields the arguments of `check`."""
    (WORK / "mock-names").write_text("".join(f"127.0.2.{n + 1} broker-{n}.broker.mock.svc\n" for n in range(5)))
    run("mount", "--bind", WORK / "mock-names", "/etc/hosts")
    of_three, of_four, missing_one = ([[figures]] * 3 for figures in (page(3), page(4), page(3, under_replicated=2)))
    holds = "broker-3 (broker ID 4) still holds replicas (6)"
    cases: list[tuple[str, str, int, list[list[str]], str]] = [
        ("drained", "an empty broker may go", 4, [*of_four, [page(4, partitions=0)]], ""),
        ("drained", "a dead broker that nobody misses may go", 4, of_three, ""),
        ("drained", "a cluster that is down may keep its size", 3, [], ""),
        ("drained", "an uninstalled release may return", 0, [], ""),
        ("drained", "a broker with replicas stays", 4, [*of_four, [page(4)]], holds),
        ("drained", "it stays if it answers only the second time", 4, [*[[page(3), page(4)]] * 3, ["", page(4)]], holds),
        ("drained", "it stays if the ConfigMap no longer lists it", 3, [*of_four, [page(4)]], holds),
        ("drained", "also behind one that is down", 3, [*of_four, [], [page(4)]], "broker-4 (broker ID 5) still holds"),
        ("drained", "a dead broker with replicas stays", 4, missing_one, "under_replicated_partitions 2"),
        ("drained", "a live broker without metrics stays", 4, of_four, "no metrics from broker-3"),
        ("drained", "no broker of a cluster that is down may go", 4, [], "no metrics from"),
        ("in-sync", "a broker that healing has replaced holds up nobody", 4, of_three, ""),
        ("in-sync", "a broker that has only just gone does", 4, [[page(3), page(3, under_replicated=1)]] * 3, "partitions 1"),
        ("in-sync", "so does one that is not registered yet", 4, [*of_four, [page(4, registered=0)]], "no metrics from broker-3"),
        ("in-sync", "so does a live one that is not listed", 3, of_four, "does not list"),
    ]
    for name, what, listed, brokers, refusal in cases:
        result = run_script(name, listed, brokers)
        yield what, (result.returncode, result.stderr) == (bool(refusal), "") and refusal in result.stdout, result
    run("umount", "/etc/hosts")
