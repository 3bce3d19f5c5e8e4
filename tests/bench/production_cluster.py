"""The clusters that production.py loads: in a folder of its choice, and with a distance between the brokers."""

import argparse
import asyncio
import contextlib
import json
import os
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from production_disks import in_background, run
from servers.local import Servers
from servers.ports import free_ports
from steady_target import Target

ROUND_TRIP_MS = 20
TOPIC = "load"


def written_bytes(folder: str) -> int:
    """To the device of this folder, by all programs."""
    run("sync", "-f", folder)
    device = Path(folder).stat().st_dev
    return int(Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()[6]) * 512


def produce(target: Target, seconds: int, *flags: object) -> dict[str, float]:
    """Loads TOPIC. `written` is what the disk was given for each byte that was acknowledged."""
    written, cpu = written_bytes(target.servers.base), target.servers.cpu_seconds()
    result: Any = json.loads(target.run("--json", "bench", "produce", TOPIC, "-d", f"{seconds}s", *flags))
    return {
        **result["acknowledged_after"],
        "mb": result["megabytes_per_second"],
        "cpu": (target.servers.cpu_seconds() - cpu) / (result["bytes"] / 1e9),
        "written": (written_bytes(target.servers.base) - written) / result["bytes"],
    }


def relay(targets: dict[int, int]) -> None:
    """Passes connections on to other ports, with half of the round trip in each direction."""

    async def carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        later, delay_s = asyncio.get_running_loop().call_later, ROUND_TRIP_MS / 2000
        with contextlib.suppress(OSError):
            while piece := await reader.read(1 << 20):
                later(delay_s, writer.write, piece)
        later(delay_s, writer.close)

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            back, onward = await asyncio.open_connection("127.0.0.1", targets[writer.get_extra_info("sockname")[1]])
        except OSError:
            writer.close()
        else:
            await asyncio.gather(carry(reader, onward), carry(back, writer))

    async def listen() -> None:
        servers = [await asyncio.start_server(serve, "127.0.0.1", port) for port in targets]
        await asyncio.gather(*(server.serve_forever() for server in servers))

    asyncio.run(listen())


def relayed_listeners(port: int, inner_port: int, relay_port: int) -> list[str]:
    listeners = f"listeners=PLAINTEXT://127.0.0.1:{port},PEERS://127.0.0.1:"
    return [
        f"{listeners}{inner_port}",
        f"advertised.{listeners}{relay_port}",
        "inter.broker.listener.name=PEERS",
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,PEERS:PLAINTEXT",
    ]


@contextlib.contextmanager
def cluster(
    ottla: str, brokers: int = 1, folder: str | None = None, configs: Sequence[str] = (), is_distant: bool = False
) -> Iterator[Target]:
    ports, inner_ports, relay_ports = (free_ports(brokers) for _ in range(3))
    with contextlib.ExitStack() as stack:
        base = stack.enter_context(tempfile.TemporaryDirectory(prefix="production-", dir=folder))
        if is_distant:
            stack.enter_context(in_background(lambda: relay(dict(zip(relay_ports, inner_ports, strict=True)))))
        servers = stack.enter_context(Servers(ottla, base))
        servers.add_coordinators()
        for index, port in enumerate(ports):
            listeners = relayed_listeners(port, inner_ports[index], relay_ports[index]) if is_distant else []
            servers.add_broker(index + 1, port, [*configs, *listeners])
        for process in servers.processes:
            # An open file would keep the file system from being unmounted.
            stack.enter_context(process.log)
        servers.start()
        target = Target(argparse.Namespace(ottla=ottla, brokers=brokers, connections=4), servers, f"127.0.0.1:{ports[0]}")
        target.run("cluster", "health", "--wait", "--brokers", brokers)
        yield target
