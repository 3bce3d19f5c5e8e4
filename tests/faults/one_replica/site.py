"""Three coordinators and four brokers. Each partition has three replicas, so one broker is always its spare."""

import json
import re
import subprocess
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, TypeVar

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient
from servers import Failed, Process
from servers.ensemble import Ensemble
from servers.health import Health, Unavailable
from servers.local import Servers
from servers.ports import free_port

Partition = tuple[str, int]
Result = TypeVar("Result")

BROKERS = (1, 2, 3, 4)
SETTINGS = [
    "default.replication.factor=3",
    "min.insync.replicas=2",
    "auto.create.topics.enable=false",
    "auto.leader.rebalance.enable=false",
    "offsets.topic.num.partitions=1",
    "transaction.state.log.num.partitions=1",
    # Checkpoints, compaction and retention get their turn in each round.
    "log.flush.offset.checkpoint.interval.ms=1000",
    "log.cleaner.backoff.ms=300",
    "log.retention.check.interval.ms=500",
    "log.segment.delete.delay.ms=100",
    "log.trash.retention.ms=20000",
    "replica.fetch.backoff.ms=100",
    # Small logs get entries in their indexes, and the directory is quick to copy.
    "log.index.interval.bytes=256",
    "log.index.size.max.bytes=65536",
    f"log.journal.bytes={2 << 20}",
    f"log.cleaner.dedupe.buffer.size={2 << 20}",
]
POLL_S = 0.03


@dataclass
class Placement:
    leader: int
    replicas: list[int]
    isr: list[int]


class Site:
    def __init__(self, ottla: Path, base: Path, patience_s: float) -> None:
        self.ottla = str(ottla)
        self.base = base
        self.patience_s = patience_s
        self.servers = Servers(self.ottla, str(base))
        self.ensemble = Ensemble(self.servers)
        ports = {node: free_port() for node in BROKERS}
        self.brokers: dict[int, Process] = {node: self.servers.add_broker(node, ports[node], SETTINGS) for node in BROKERS}
        self.bootstrap = ",".join(f"127.0.0.1:{port}" for port in ports.values())
        self.health = Health(self.ottla, self.bootstrap, ["--brokers", str(len(BROKERS))])
        self._watcher: AdminClient | None = None
        # How many bytes of each log were searched for crashes.
        self._searched: dict[str, int] = {}

    def start(self) -> None:
        self.ensemble.start()
        self.servers.start()
        self.health.until_promise_holds(lambda: None, self.patience_s)

    def note(self, event: str) -> None:
        with (self.base / "story.log").open("a") as story:
            story.write(f"{datetime.now(UTC):%H:%M:%S.%f} {event}\n")

    def run(self, *words: str) -> list[Any]:
        """Runs a command of `ottla`. Returns the rows that it prints."""
        command = [self.ottla, *words, "--json", "-b", self.bootstrap]
        try:
            done = subprocess.run(
                command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=self.patience_s, check=False
            )
        except subprocess.TimeoutExpired:
            raise Unavailable(f"`ottla {' '.join(words)}` does not end") from None
        if done.returncode != 0:
            raise Unavailable(f"`ottla {' '.join(words)}` fails: {done.stderr.strip()} {done.stdout.strip()}")
        return [json.loads(line) for line in done.stdout.splitlines() if line.startswith("{")]

    def insist(self, step: Callable[[], Result], may_exit: Process | None = None) -> Result:
        """Repeats a step while the cluster is unavailable. Fails at once if a server exits, except for `may_exit`."""
        deadline = time.monotonic() + self.patience_s
        while True:
            try:
                return step()
            except Unavailable as unavailable:
                self.expect_running(may_exit)
                if time.monotonic() > deadline:
                    verdict = self.health.problems()[:3] or "passes"
                    raise Failed(f"{unavailable} after {self.patience_s:.0f} s; health: {verdict}") from None
                time.sleep(POLL_S)

    def expect_running(self, may_exit: Process | None = None) -> None:
        for server in self.servers.processes:
            if server is not may_exit and not server.runs():
                raise Failed(f"{server.name} has exited with status {server.process.returncode}: {server.printed()[-1:]}")

    def expect_no_crash(self) -> None:
        for server in self.servers.processes:
            with Path(server.log.name).open("rb") as log:
                log.seek(self._searched.get(server.name, 0))
                crash = re.search(rb".*(panicked|overflowed its stack).*\n?.*", log.read())
                self._searched[server.name] = log.tell()
            if crash:
                raise Failed(f"{server.name} has crashed: {crash[0].decode(errors='replace')}")

    def forget_topics(self) -> None:
        """librdkafka remembers leader epochs by the topic's name, and a new topic of that name starts again at 0."""
        self._watcher = None

    def placements(self) -> dict[Partition, Placement]:
        """All partitions, internal ones too."""
        if self._watcher is None:
            self._watcher = AdminClient({"bootstrap.servers": self.bootstrap, "log_level": 0, "reconnect.backoff.max.ms": 200})
        try:
            topics = self._watcher.list_topics(timeout=2).topics
        except KafkaException as error:
            self._watcher = None
            raise Unavailable(f"cannot get metadata: {error}") from None
        return {
            (name, number): Placement(state.leader, state.replicas, state.isrs)
            for name, topic in sorted(topics.items())
            for number, state in sorted(topic.partitions.items())
        }

    def arrange(self, wanted: Mapping[Partition, list[int]]) -> None:
        """Gives partitions these replicas. Returns when all are in sync and the first of each leads."""
        self.note(f"arranging {dict(wanted)}")
        plan = self.base / "moves.json"
        moves = [{"topic": topic, "partition": number, "replicas": replicas} for (topic, number), replicas in wanted.items()]
        plan.write_text(json.dumps({"version": 1, "partitions": moves}))
        self.insist(lambda: self.run("topics", "reassign", "--execute", str(plan), "--additional"))
        self.insist(lambda: self.elect(wanted))

    def elect(self, wanted: Mapping[Partition, list[int]]) -> None:
        """Raises `Unavailable` until the partitions have these replicas, in sync, and the first of each leads."""
        found = self.placements()
        for partition, replicas in wanted.items():
            placement = found.get(partition)
            if not placement or placement.replicas != replicas or sorted(placement.isr) != sorted(replicas):
                raise Unavailable(f"{partition} should have the replicas {replicas} in sync, but has {placement}")
        others = [partition for partition, replicas in wanted.items() if found[partition].leader != replicas[0]]
        if others:
            self.run("topics", "elect", *(f"{topic}:{number}" for topic, number in others))
            raise Unavailable(f"the preferred replicas of {others} do not lead")
