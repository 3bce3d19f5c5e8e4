#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Checks that leaders keep their new batches within the budget while a follower is frozen.

Brokers 1 and 2 lead 1,000 busy partitions. Broker 3 is suspended and stays in the ISR, so nothing is committed.
As root, with control groups, broker 1 has a memory limit of 256 MiB, which its budget must follow. When broker 3
continues, the leaders must release the memory, and all replicas must have the same bytes. Housekeeping also releases it
once a minute, so only the storage crate's tests show that a commit does.
"""

import argparse
import filecmp
import re
import signal
import subprocess
import sys
import tempfile
import urllib.request
from pathlib import Path
from typing import Any

from confluent_kafka.admin import AdminClient, NewTopic
from servers.local import Servers
from servers.ports import free_ports
from servers.process import Failed, until
from slow_readers import ControlGroup

PARTITIONS = 1000
LIMIT_MIB = 256
MIB = 1 << 20
# For requests, responses, indexes and the allocator's own waste.
OTHER_GROWTH_MIB = 64


def metric(port: int, name: str) -> float:
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=60) as page:
        found = re.search(rf"^\w*{name} (\S+)$", page.read().decode(), re.MULTILINE)
    if not found:
        raise Failed(f"the broker has no metric {name}")
    return float(found[1])


def trial(ottla: list[str], servers: Any, http_ports: dict[int, int], is_limited: bool) -> None:
    subprocess.run([*ottla, "cluster", "health", "--wait", "--brokers", "3"], check=True, stdout=subprocess.DEVNULL)
    admin = AdminClient({"bootstrap.servers": ottla[-1]})
    replicas = [[1 + number % 2, 2 - number % 2, 3] for number in range(PARTITIONS)]
    admin.create_topics([NewTopic("busy", PARTITIONS, replica_assignment=replicas)])["busy"].result(120)
    produce = [*ottla, "bench", "produce", "busy", "--records"]
    subprocess.run([*produce, "32000"], check=True, stdout=subprocess.DEVNULL)

    leaders = {node: servers.brokers[node] for node in (1, 2)}
    before = {node: broker.memory_mb("RssAnon") for node, broker in leaders.items()}
    kept, grown = dict.fromkeys(leaders, 0.0), dict.fromkeys(leaders, 0.0)
    servers.brokers[3].pause()
    with subprocess.Popen([*produce, "500000", "--acks", "1"], stdout=subprocess.DEVNULL) as load:

        def sample_until_done() -> bool:
            for node, broker in leaders.items():
                kept[node] = max(kept[node], metric(http_ports[node], "recent_batch_bytes") / MIB)
                grown[node] = max(grown[node], broker.memory_mb("RssAnon") - before[node])
            return load.poll() is not None

        try:
            until(sample_until_done, "the load has ended", 300, pause_s=0.2)
        finally:
            load.kill()
    if load.returncode != 0:
        raise Failed("the load has failed")
    for node in leaders:
        limit = metric(http_ports[node], "process_memory_limit_bytes") / MIB
        budget = min(max(limit / 64, 2), 64)
        print(f"broker {node}: kept {kept[node]:.1f} MiB of {budget:.1f} at most, and grew by {grown[node]:.0f} MiB")
        if node == 1 and is_limited and limit != LIMIT_MIB:
            raise Failed(f"broker 1 takes {limit} MiB for its limit")
        if not budget / 2 < kept[node] <= budget or grown[node] > budget + OTHER_GROWTH_MIB:
            raise Failed(f"the memory of broker {node} does not fit its budget")

    servers.brokers[3].signal(signal.SIGCONT)
    segments = [f"busy-{number}/{0:020}.log" for number in range(PARTITIONS)]
    folders = [Path(broker.folder) for broker in servers.brokers.values()]

    def are_equal() -> bool:
        return all(len({(folder / name).stat().st_size for folder in folders}) == 1 for name in segments)

    until(are_equal, "all replicas have the same size", 300, pause_s=1)
    until(lambda: not any(metric(port, "recent_batch_bytes") for port in http_ports.values()), "the memory is released", 30)
    for folder in folders[1:]:
        _, different, unreadable = filecmp.cmpfiles(folders[0], folder, segments, shallow=False)
        if different or unreadable:
            raise Failed(f"these segments of {folder.name} differ: {different + unreadable}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binaries", help="folder with ottla, ottla-broker and ottla-coordinator")
    binaries = parser.parse_args().binaries
    group = ControlGroup(LIMIT_MIB)
    if not group.path:
        print("cannot create a control group: the budget is checked only for the machine's memory")
    ports = free_ports(6)
    http_ports = dict(enumerate(ports[3:], 1))
    patience = ["coordinator.session.timeout.ms=600000", "replica.lag.time.max.ms=600000"]
    try:
        with tempfile.TemporaryDirectory(prefix="stopped-follower-") as base, Servers(binaries, base) as servers:
            servers.add_coordinators()
            for node, port in enumerate(ports[:3], 1):
                settings = [*patience, f"http.listen=127.0.0.1:{http_ports[node]}"]
                servers.add_broker(node, port, settings, preexec_fn=group.enter if node == 1 else None)
            servers.start()
            trial([f"{binaries}/ottla", "-b", f"127.0.0.1:{ports[0]}"], servers, http_ports, bool(group.path))
    except Failed as failure:
        sys.exit(f"failed: {failure}")
    finally:
        group.remove()
    print("passed")


if __name__ == "__main__":
    main()
