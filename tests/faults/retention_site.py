"""The cluster, the clients and the command line that the tests of retention share."""

import argparse
import contextlib
import http.client
import json
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from clocks import Clocks
from confluent_kafka import ConsumerGroupTopicPartitions, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic, OffsetSpec
from servers import Failed, Process, until
from servers.ensemble import Ensemble
from servers.local import Servers
from servers.ports import free_port

MB = 1_000_000
SETTINGS = [
    "auto.leader.rebalance.enable=false",
    "offsets.topic.num.partitions=4",
    "share.coordinator.state.topic.num.partitions=1",
    "transaction.state.log.num.partitions=1",
]


def require(holds: object, what: str) -> None:
    if not holds:
        raise Failed(f"not true: {what}")


def expect(holds: object, what: str) -> None:
    require(holds, what)
    print(f"ok: {what}", flush=True)


class Site:
    """Three coordinators, and the brokers that a case adds."""

    def __init__(self, servers: Servers) -> None:
        self.servers = servers
        self.ensemble = Ensemble(servers)
        self.clocks = Clocks(servers.base)
        self.addresses: list[str] = []
        self.http_ports: dict[int, int] = {}
        self.partition_counts: dict[str, int] = {}
        self.mounts: list[str] = []

    def add_broker(self, settings: Sequence[str] = (), disk_mb: int | None = None) -> Process:
        node = len(self.servers.brokers) + 1
        port = free_port()
        self.addresses.append(f"127.0.0.1:{port}")
        self.http_ports[node] = free_port()
        listen = f"http.listen=127.0.0.1:{self.http_ports[node]}"
        broker: Process = self.servers.add_broker(node, port, [*SETTINGS, listen, *settings])
        if disk_mb:
            Path(broker.folder).mkdir()
            mount = ["mount", "-t", "tmpfs", "-o", f"size={disk_mb * MB}", "none", broker.folder]
            subprocess.run(mount, check=True)
            self.mounts.append(broker.folder)
        return broker

    def start(self) -> None:
        self.ensemble.start()
        self.servers.start()
        self.until_healthy()
        self.reconnect()

    def reconnect(self) -> None:
        """librdkafka's admin client keeps asking a group's former coordinator."""
        self.admin = AdminClient(self.client_config())

    def close(self) -> None:
        self.servers.stop()
        for folder in self.mounts:
            subprocess.run(["umount", folder], check=True)

    def client_config(self) -> dict[str, Any]:
        return {
            "bootstrap.servers": ",".join(self.addresses),
            "log_level": 0,
            "reconnect.backoff.max.ms": 500,
            "topic.metadata.refresh.interval.ms": 1000,
        }

    def attempt(self, line: str) -> subprocess.CompletedProcess[str]:
        command = [self.servers.program, *line.split(), "--json", "-b", ",".join(self.addresses)]
        return subprocess.run(command, capture_output=True, text=True, timeout=150, check=False)

    def ottla(self, line: str) -> list[Any]:
        """The rows that a command prints."""
        done = self.attempt(line)
        require(not done.returncode, f"`ottla {line}` succeeds: {done.stderr} {done.stdout}")
        return list(map(json.loads, done.stdout.splitlines()))

    def until_healthy(self) -> list[Any]:
        """Returns the warnings."""
        line = f"cluster health --wait --timeout 2m --brokers {len(self.addresses)}"
        return list(self.ottla(line)[-1]["warnings"])

    def create(self, topic: str, replicas: list[list[int]], configs: Mapping[str, object]) -> None:
        texts = {key: str(value) for key, value in configs.items()}
        new = NewTopic(topic, len(replicas), replica_assignment=replicas, config=texts)
        self.admin.create_topics([new])[topic].result()
        self.partition_counts[topic] = len(replicas)
        until(lambda: len(self.starts(topic)) == len(replicas), f"{topic} has its leaders")

    def partitions(self, topic: str) -> list[Any]:
        return list(self.ottla(f"topics describe {topic} --offsets")[0]["partitions"])

    def starts(self, topic: str) -> dict[int, int]:
        """The start offsets of the partitions whose leaders answer."""
        numbers = range(self.partition_counts[topic])
        asked = {TopicPartition(topic, number): OffsetSpec.earliest() for number in numbers}
        starts = {}
        for name, answer in self.admin.list_offsets(asked, request_timeout=2).items():
            with contextlib.suppress(KafkaException):
                starts[name.partition] = answer.result().offset
        return starts

    def until_start(self, topic: str, offset: int) -> None:
        until(lambda: self.starts(topic) == {0: offset}, f"{topic} starts at {offset}")

    def commit(self, group: str, topic: str, partition: int, offset: int) -> None:
        def is_stored() -> bool:
            new = ConsumerGroupTopicPartitions(group, [TopicPartition(topic, partition, offset)])
            answer = self.admin.alter_consumer_group_offsets([new], request_timeout=3)[group]
            with contextlib.suppress(KafkaException):
                if not answer.result().topic_partitions[0].error:
                    return True
            self.reconnect()
            return False

        until(is_stored, f"{group} has committed {offset} in {topic}-{partition}")

    def coordinator(self, group: str) -> int:
        found: list[int] = []

        def answers() -> bool:
            self.reconnect()
            answer = self.admin.describe_consumer_groups([group], request_timeout=3)[group]
            with contextlib.suppress(KafkaException):
                found.append(answer.result().coordinator.id)
            return bool(found)

        until(answers, f"{group} has a coordinator")
        return found[0]

    def page(self, node: int, path: str) -> str:
        connection = http.client.HTTPConnection("127.0.0.1", self.http_ports[node], timeout=30)
        with contextlib.closing(connection):
            connection.request("GET", path)
            return connection.getresponse().read().decode()

    def metric(self, name: str) -> float:
        """The sum over all brokers."""
        lines = "".join(self.page(node, "/metrics") for node in self.http_ports).splitlines()
        series = [line for line in lines if line.startswith(f"ottla_broker_{name}")]
        require(series, f"the brokers export {name}")
        return sum(float(line.split()[-1]) for line in series)

    def used_share(self, node: int) -> float:
        usage = shutil.disk_usage(self.servers.brokers[node].folder)
        return usage.used / usage.total


Case = Callable[[Site], None]


def argument_parser(description: str | None, cases: Mapping[str, Case]) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        description=description, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("binaries", type=Path, help="the folder that has `ottla`")
    parser.add_argument("--case", action="append", choices=list(cases), help="run only this case")
    return parser


def passes(binaries: Path, case: Case) -> bool:
    """Runs a case on a cluster of its own. The logs of a failure are kept."""
    base = tempfile.mkdtemp(prefix="retention-")
    with contextlib.closing(Site(Servers(str(binaries.resolve() / "ottla"), base))) as site:
        try:
            case(site)
            panics = [line for line in site.servers.lines() if "panicked" in line]
            require(not panics, f"no server has panicked: {panics[:3]}")
        except (Failed, KafkaException, subprocess.TimeoutExpired) as failed:
            print(f"FAILED: {failed}\nthe logs are in {base}", flush=True)
            return False
    shutil.rmtree(base)
    return True


def run_cases(suite: str, binaries: Path, cases: Mapping[str, Case]) -> None:
    failures = 0
    for name, case in cases.items():
        print(f"--- {name}", flush=True)
        began = time.monotonic()
        failures += not passes(binaries, case)
        print(f"{name} took {time.monotonic() - began:.0f} s", flush=True)
    print(f"{suite}: {len(cases) - failures} passed, {failures} failed")
    sys.exit(1 if failures else 0)
