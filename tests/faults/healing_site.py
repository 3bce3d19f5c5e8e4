"""The cluster of `healing.py`: three coordinators, and brokers on XFS volumes of their own."""

import collections
import contextlib
import json
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

from servers import Failed, until
from servers.ensemble import Ensemble
from servers.local import Servers
from servers.ports import free_port

MB = 1_000_000
DELAY_S = 15
SETTINGS = [
    "cluster.healing=on",
    f"cluster.healing.replace.delay.ms={DELAY_S * 1000}",
    f"cluster.healing.fill.delay.ms={DELAY_S * 1000}",
    "min.insync.replicas=2",
    "offsets.topic.num.partitions=6",
    "log.cleaner.backoff.ms=1000",
    "log.retention.check.interval.ms=1000",
    "bucket.object.ms=1000",
    "bucket.backup.enable=false",
]


def expect(holds: object, what: str) -> None:
    if not holds:
        raise Failed(f"not true: {what}")
    print(f"ok: {what}", flush=True)


class Site:
    def __init__(self, servers: Servers) -> None:
        self.servers = servers
        self.ensemble = Ensemble(servers)
        self.racks: dict[int, str] = {}
        self.topics: list[str] = []
        self.bucket = Path(servers.base, "bucket")
        self.bucket.mkdir()

    def add_broker(self, node: int, rack: str, disk_mb: int) -> None:
        settings = [*SETTINGS, f"broker.rack={rack}", f"bucket.url={self.bucket}"]
        broker = self.servers.add_broker(node, free_port(), settings)
        Path(broker.folder).mkdir()
        image = Path(f"{broker.folder}.img")
        with image.open("wb") as file:
            file.truncate(disk_mb * MB)
        subprocess.run(["mkfs.xfs", "-qK", image], check=True)
        subprocess.run(["mount", "-o", "loop", image, broker.folder], check=True)
        self.racks[node] = rack
        broker.start()

    def ottla(self, line: str) -> list[Any] | None:
        """The rows that a command prints; `None` if it fails."""
        command = [self.servers.program, *line.split(), "--json", "-b", self.ensemble.addresses]
        done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
        return None if done.returncode else list(map(json.loads, done.stdout.splitlines()))

    def create(self, topic: str, partitions: int, *configs: str) -> None:
        line = f"topics create {topic} -p {partitions} -r 3 {' '.join(f'-c {c}' for c in configs)}"
        expect(self.ottla(line) is not None, f"the topic {topic} is made")
        self.topics.append(topic)

    def describe(self, topic: str) -> Any:
        """With offsets. All partitions must have leaders."""
        rows = self.ottla(f"topics describe {topic} --offsets")
        if not rows:
            raise Failed(f"{topic} cannot be described")
        return rows[0]

    def partitions(self) -> list[Any]:
        topics = self.ottla(f"topics describe {' '.join(self.topics)} __consumer_offsets") or []
        return [partition for topic in topics for partition in topic["partitions"]]

    def counts(self) -> collections.Counter[int]:
        return collections.Counter(node for each in self.partitions() for node in each["replicas"])

    def is_whole(self) -> bool:
        """Whether each partition has three replicas, in sync and running, in three racks."""

        def has_copies(partition: dict[str, list[int]]) -> bool:
            running = [node for node in partition["isr"] if self.servers.brokers[node].runs()]
            return len(partition["replicas"]) == len({self.racks[node] for node in running}) == 3

        partitions = self.partitions()
        return bool(partitions) and all(map(has_copies, partitions))

    def until_whole(self) -> None:
        until(self.is_whole, "every partition has three copies in three racks", 180, 0.5)

    def until_healing_says(self, words: str) -> None:
        until(lambda: words in str(self.ottla("cluster status")), f"the status has '{words}'")

    def logged(self, pattern: str) -> list[str]:
        return [line for line in self.servers.lines() if re.search(pattern, line)]

    def moves(self) -> list[str]:
        return [line.split("moving a replica")[1] for line in self.logged("moving a replica")]

    def used_share(self, node: int, without_topic: str | None = None) -> float:
        """The blocks that XFS has allocated beyond the ends of segments are not used."""
        folder = Path(self.servers.brokers[node].folder)
        total, used, _ = shutil.disk_usage(folder)
        with contextlib.suppress(FileNotFoundError):
            for segment in folder.glob("*/*.log"):
                found = segment.stat()
                is_left_out = segment.parent.name.rpartition("-")[0] == without_topic
                used -= max(0, found.st_blocks * 512 - (0 if is_left_out else found.st_size))
        return used / total
