"""Hosts on a private network, for tests of names and addresses. Needs root and iproute2.

`run_cases` gives each case new namespaces for the network, mounts and processes. So the usual ports are free, nothing
reaches another machine, and every process ends with its case. The case itself runs on the host that has the bridge.
"""

import os
import shlex
import shutil
import socket
import struct
import subprocess
import sys
import tempfile
import threading
import traceback
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import TextIO

from .process import Failed, Process, until

SKIPPED = 77
UNSHARE = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
FOLDER_VARIABLE = "OTTLA_MACHINES_FOLDER"
LOCALHOST = {"localhost": ["::1", "127.0.0.1"]}
COMMAND_TIMEOUT_S = 180
DNS_PORT = 53
TYPE_A = 1


def ip(line: str) -> None:
    subprocess.run(["ip", *line.split()], check=True)


def with_prefix(address: str) -> str:
    return f"{address}/64 nodad" if ":" in address else f"{address}/24"


def new_log(name: str) -> TextIO:
    """It stays open until the case ends, so that a server can be started again."""
    return Path(f"{name}.log").open("w")


class Machine:
    """A network namespace. It runs `ottla` with the words of a line, which are split as by a shell."""

    def __init__(self, site: "Site", name: str, prefix: list[str]) -> None:
        self.site, self.name, self.prefix = site, name, prefix

    def ip(self, line: str) -> None:
        subprocess.run([*self.prefix, "ip", *line.split()], check=True)

    def set_addresses(self, *addresses: str) -> None:
        self.ip("address flush dev eth0 scope global")
        for address in addresses:
            self.ip(f"address add {with_prefix(address)} dev eth0")

    def use_own_names(self, names: Mapping[str, Sequence[str]]) -> None:
        """Gives the processes that start from now on another /etc/hosts than the rest of the site."""
        hosts = self.site.folder / f"hosts-of-{self.name}"
        hosts.write_text(hosts_text(names))
        self.prefix = [*self.prefix, "unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', str(hosts)]

    def command(self, line: str) -> list[str]:
        return [*self.prefix, str(self.site.program), *shlex.split(line)]

    def attempt(self, line: str, text: str = "") -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            self.command(line), input=text, capture_output=True, text=True, timeout=COMMAND_TIMEOUT_S, check=False
        )

    def ottla(self, line: str, text: str = "") -> str:
        """The output of a command that must succeed."""
        result = self.attempt(line, text)
        if result.returncode != 0:
            raise Failed(f"ottla {line} exited with {result.returncode}:\n{result.stdout}{result.stderr}")
        return result.stdout

    def run(self, line: str) -> None:
        """Runs another program, which must succeed."""
        subprocess.run([*self.prefix, *shlex.split(line)], stdout=subprocess.DEVNULL, timeout=COMMAND_TIMEOUT_S, check=True)

    def start(self, name: str, line: str, settings: Mapping[str, object] | None = None) -> Process:
        """Starts a server, with a config file if there are settings."""
        if settings:
            Path(f"{name}.properties").write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
            line += f" --config {name}.properties"
        server = Process(name, self.command(line), name, new_log(name), stdin=subprocess.DEVNULL)
        self.site.servers.append(server)
        server.start()
        return server

    def serve(self, name: str, line: str, settings: Mapping[str, object] | None = None) -> Process:
        """Likewise, and waits until it serves."""
        return until_logged(self.start(name, line, settings), " listens on ")


def has_logged(server: Process, text: str) -> bool:
    return any(text in line for line in server.printed())


def until_logged(server: Process, text: str) -> Process:
    until(lambda: not server.runs() or has_logged(server, text), f"{server.name} logs {text!r}")
    if not has_logged(server, text):
        raise Failed(f"{server.name} ended before it logged {text!r}")
    return server


def hosts_text(names: Mapping[str, Sequence[str]]) -> str:
    return "".join(f"{address} {name}\n" for name, addresses in {**LOCALHOST, **names}.items() for address in addresses)


class Site:
    """The machines of one case. `here` is the one on which the case runs; it has no address but loopback at first."""

    def __init__(self, program: Path, folder: Path) -> None:
        self.program, self.folder = program, folder
        self.servers: list[Process] = []
        os.chdir(folder)
        os.environ.update(HOME=str(folder), OTTLA_COMMAND_CONFIG="")
        subprocess.run(["mount", "-t", "tmpfs", "tmpfs", "/run"], check=True)
        for name, text in {"hosts": hosts_text({}), "resolv.conf": "", "host.conf": "multi on\n"}.items():
            (folder / name).write_text(text)
            subprocess.run(["mount", "--bind", name, f"/etc/{name}"], check=True)
        ip("link add eth0 address 02:00:00:00:00:01 up type bridge")
        ip("link set lo up")
        self.here = Machine(self, "here", [])

    def add(self, name: str, *addresses: str) -> Machine:
        ip(f"netns add {name}")
        ip(f"link add to-{name} master eth0 up type veth peer name eth0 netns {name}")
        machine = Machine(self, name, ["nsenter", f"--net=/run/netns/{name}"])
        machine.ip("link set lo up")
        machine.ip("link set eth0 up")
        machine.set_addresses(*addresses)
        return machine

    def set_names(self, names: Mapping[str, Sequence[str]]) -> None:
        """Replaces /etc/hosts."""
        (self.folder / "hosts").write_text(hosts_text(names))

    def serve_names_slowly(self, names: Mapping[str, str], delay_s: int) -> None:
        """From now on, each lookup of these names waits for a silent name server, and gets an IPv4 address from a second."""
        silent, working = "192.0.2.253", "192.0.2.254"
        sockets = {}
        for address in silent, working:
            ip(f"address add {with_prefix(address)} dev eth0")
            sockets[address] = socket.socket(type=socket.SOCK_DGRAM)
            sockets[address].bind((address, DNS_PORT))

        def answer_forever() -> None:
            while True:
                query, client = sockets[working].recvfrom(512)
                sockets[working].sendto(dns_answer(query, names), client)

        threading.Thread(target=answer_forever, daemon=True).start()
        (self.folder / "resolv.conf").write_text(f"nameserver {silent}\nnameserver {working}\noptions timeout:{delay_s}\n")
        self.set_names({})


def dns_answer(query: bytes, names: Mapping[str, str]) -> bytes:
    """Looks at the first label of the name only."""
    question = query[12 : query.index(0, 12) + 5]
    address = names.get(question[1 : 1 + question[0]].decode())
    records = []
    if address and int.from_bytes(question[-4:-2]) == TYPE_A:
        records.append(struct.pack(">HHHIH4s", 0xC00C, TYPE_A, 1, 0, 4, socket.inet_aton(address)))
    return query[:2] + struct.pack(">5H", 0x8180, 1, len(records), 0, 0) + question + b"".join(records)


def run_here(case: Callable[[Site], None]) -> None:
    site = Site(Path(sys.argv[1]) / "ottla", Path(os.environ[FOLDER_VARIABLE]))
    try:
        case(site)
    except Exception:
        traceback.print_exc()
        for server in site.servers:
            print(f"--- {server.name}", *server.printed()[-15:], sep="\n", flush=True)
        os._exit(1)
    # Clients of servers that are about to end would delay an ordinary exit.
    os._exit(0)


def run_cases(*cases: Callable[[Site], None]) -> int:
    """Runs the cases that the arguments name after the folder of the programs, or all. Returns the exit status."""
    by_name = {case.__name__: case for case in cases}
    if FOLDER_VARIABLE in os.environ:
        run_here(by_name[sys.argv[2]])
    if not sys.argv[1:] or not set(sys.argv[2:]) <= set(by_name):
        sys.exit(f"usage: {sys.argv[0]} FOLDER [CASE…]\ncases: {', '.join(by_name)}")
    if os.geteuid() != 0 or not shutil.which("ip") or subprocess.run([*UNSHARE, "true"], check=False).returncode != 0:
        print("skipped: network namespaces need root and iproute2")
        return SKIPPED
    failed = 0
    for name in sys.argv[2:] or by_name:
        with tempfile.TemporaryDirectory() as folder:
            line = [*UNSHARE, sys.executable, sys.argv[0], str(Path(sys.argv[1]).resolve()), name]
            status = subprocess.run(line, env={**os.environ, FOLDER_VARIABLE: folder}, check=False).returncode
        print(f"{'FAILED' if status else 'ok'}: {name}", flush=True)
        failed += bool(status)
    return int(failed > 0)
