"""The clusters that production.py loads: in a folder of its choice, and with a distance between the brokers."""

import argparse
import asyncio
import contextlib
import json
import math
import os
import selectors
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from production_disks import in_background, run
from servers.local import Servers
from servers.ports import free_ports
from servers.process import until
from steady_target import Target

TOPIC = "load"

# The name of each figure that one build has in one round, and its value.
Figures = Iterator[tuple[str, float]]


class Link(NamedTuple):
    """Between any two brokers. The bandwidth is that of each connection and direction."""

    round_trip_ms: int
    megabytes: float = math.inf


def written_bytes(folder: str) -> int:
    """To the device of this folder, by all programs."""
    run("sync", "-f", folder)
    device = Path(folder).stat().st_dev
    return int(Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()[6]) * 512


def idle_seconds() -> float:
    """Of all processors together, with their waits for the disk."""
    idle, waiting = Path("/proc/stat").read_text().split()[4:6]
    return (int(idle) + int(waiting)) / os.sysconf("SC_CLK_TCK")


def produce(target: Target, seconds: int, *flags: object) -> dict[str, float]:
    """Loads TOPIC. `written` is what the disk was given for each byte that was acknowledged."""
    written, cpu = written_bytes(target.servers.base), target.servers.cpu_seconds()
    idle, began = idle_seconds(), time.monotonic()
    result: Any = json.loads(target.run("--json", "bench", "produce", TOPIC, "-d", f"{seconds}s", *flags))
    return {
        **result["acknowledged_after"],
        "mb": result["megabytes_per_second"],
        "cpu": (target.servers.cpu_seconds() - cpu) / (result["bytes"] / 1e9),
        "idle": (idle_seconds() - idle) / (time.monotonic() - began),
        "written": (written_bytes(target.servers.base) - written) / result["bytes"],
    }


def relay(targets: dict[int, int], link: Link) -> None:
    """Passes connections on to other ports, with half of the round trip in each direction."""

    async def carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        loop, delay_s, free_at = asyncio.get_running_loop(), link.round_trip_ms / 2000, 0.0
        with contextlib.suppress(OSError):
            while piece := await reader.read(1 << 20):
                free_at = max(free_at, loop.time()) + len(piece) / link.megabytes / 1e6
                loop.call_at(free_at + delay_s, writer.write, piece)
        loop.call_at(max(free_at, loop.time()) + 2 * delay_s, writer.close)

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

    # The default selector rounds each delay up to a whole millisecond.
    asyncio.SelectorEventLoop(selectors.SelectSelector()).run_until_complete(listen())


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
    ottla: str,
    brokers: int = 1,
    folder: str | None = None,
    configs: Sequence[str] = (),
    link: Link | None = None,
    servers_program: str | None = None,
) -> Iterator[Target]:
    """`servers_program` is another build for the servers: its `ottla`, or the folder of its programs."""
    ports, inner_ports, relay_ports = (free_ports(brokers) for _ in range(3))
    with contextlib.ExitStack() as stack:
        base = stack.enter_context(tempfile.TemporaryDirectory(prefix="production-", dir=folder))
        if link:
            stack.enter_context(in_background(lambda: relay(dict(zip(relay_ports, inner_ports, strict=True)), link)))
        servers = stack.enter_context(Servers(servers_program or ottla, base))
        servers.add_coordinators()
        for index, port in enumerate(ports):
            listeners = relayed_listeners(port, inner_ports[index], relay_ports[index]) if link else []
            servers.add_broker(index + 1, port, [*configs, *listeners])
        for process in servers.processes:
            # An open file would keep the file system from being unmounted.
            stack.enter_context(process.log)
        servers.start()
        target = Target(argparse.Namespace(ottla=ottla, brokers=brokers, connections=4), servers, f"127.0.0.1:{ports[0]}")
        target.run("cluster", "health", "--wait", "--brokers", brokers)
        yield target


@contextlib.contextmanager
def kafka_cluster(ottla: str, link: Link) -> Iterator[Target]:
    """Three brokers of Apache Kafka. Their controllers are not delayed."""
    script = str(Path(__file__).parent / "../compat/java/kafka")
    ports, inner_ports, relay_ports, controllers = (free_ports(3) for _ in range(4))
    voters = ",".join(f"{node}@127.0.0.1:{port}" for node, port in enumerate(controllers, 1))
    with (
        tempfile.TemporaryDirectory(prefix="production-") as base,
        in_background(lambda: relay(dict(zip(relay_ports, inner_ports, strict=True)), link)),
        Servers(ottla, base) as servers,
    ):
        for index, port in enumerate(ports):
            listeners, *others, protocols = relayed_listeners(port, inner_ports[index], relay_ports[index])
            settings = [f"{listeners},CONTROLLER://127.0.0.1:{controllers[index]}", *others, f"{protocols},CONTROLLER:PLAINTEXT"]
            servers.add_kafka(script, index + 1, port, [*settings, f"node.id={index + 1}", f"controller.quorum.voters={voters}"])
        servers.start()
        target = Target(argparse.Namespace(ottla=ottla, brokers=3, connections=4), servers, f"127.0.0.1:{ports[0]}")
        until(lambda: target.attempt("topics", "create", "probe", "-p", 1, "-r", 3).returncode == 0, "Kafka runs", 180, pause_s=2)
        yield target
