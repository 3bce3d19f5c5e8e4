"""A cluster under the steady load, as its command line sees it."""

import argparse
import json
import subprocess
import sys
from collections.abc import Sequence
from typing import Any

from servers.process import until


class Target:
    def __init__(self, arguments: argparse.Namespace, servers: Any, address: str) -> None:
        self.command, self.servers, self.address = [arguments.ottla, "-b", address], servers, address
        self.brokers: int = arguments.brokers
        self.connections: int = arguments.connections

    def attempt(self, *words: object) -> subprocess.CompletedProcess[str]:
        return subprocess.run([*self.command, *map(str, words)], capture_output=True, text=True)

    def run(self, *words: object) -> str:
        done = self.attempt(*words)
        if done.returncode != 0:
            sys.exit(f"ottla {' '.join(map(str, words))}: {done.stderr}")
        return done.stdout

    def create(self, topic: str, partitions: int, configs: Sequence[str] = (), replicas: int | None = None) -> None:
        flags = [word for config in configs for word in ("--config", config)]
        self.run("topics", "create", topic, "-p", partitions, "-r", replicas or self.brokers, *flags)
        # Kafka answers before its logs exist.
        probe = ("bench", "produce", topic, "-n", partitions * 4, "--batch-size", "1KiB")
        if "cleanup.policy=compact" not in configs:
            until(lambda: self.attempt(*probe).returncode == 0, f"{topic} accepts records", pause_s=0.5)

    def load(self, topic: str, megabytes: int, seconds: int) -> Any:
        return json.loads(self.run(
            "--json", "bench", "produce", topic, "--rate", megabytes * 1000, "--connections", self.connections,
            "-d", f"{seconds}s", "--timeline"))
