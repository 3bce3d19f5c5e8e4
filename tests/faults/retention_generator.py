"""Mixes commits, resets, elections, lost coordinators and clock jumps, for `retention_groups.py`.

Each advance of a partition's start must be allowed by both named groups, by `retention.bytes` or
by a trim. A seed repeats the steps, but not how the processes interleave.
"""

import math
import random
import signal
import time
from collections.abc import Callable
from dataclasses import dataclass

from confluent_kafka import Producer
from retention_site import MB, Site, expect, require
from servers import Process, until

TOPIC = "orders"
GROUPS = ("billing", "audit")
REPLICAS = [[1, 2, 3], [2, 3, 4], [3, 4, 1], [4, 1, 2]]
RETENTION_BYTES = MB
# At most what a record and its batch add to a value.
OVERHEAD_BYTES = 80
# A leader may act on a coordinator's answer for five seconds. The rest is for the deletion.
ANSWER_VALID_S = 5.5


@dataclass
class Commit:
    offset: int
    replaced_at: float = math.inf


class Partition:
    """What the clients have done to a partition, and so how far its start may advance."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.sizes: list[int] = []
        self.commits = {group: [Commit(0)] for group in GROUPS}
        self.trimmed = 0
        self.start = 0
        self.observed_at = 0.0

    @property
    def end(self) -> int:
        return len(self.sizes)

    def offset(self, group: str) -> int:
        return self.commits[group][-1].offset

    def observe(self, start: int, asked_at: float) -> None:
        if start > max(self.start, self.trimmed) and sum(self.sizes[start:]) < RETENTION_BYTES:
            since = self.observed_at - ANSWER_VALID_S
            for group, commits in self.commits.items():
                mark = max(commit.offset for commit in commits if commit.replaced_at >= since)
                what = f"{TOPIC}-{self.number} waits for {group} at {mark}: it starts at {start}"
                require(start <= mark, what)
        self.start = max(self.start, start)
        self.observed_at = asked_at


class Generator:
    def __init__(self, site: Site, seed: int) -> None:
        self.site = site
        self.seed = seed
        self.random = random.Random(seed)
        self.partitions = [Partition(number) for number in range(len(REPLICAS))]
        self.producer = Producer({**site.client_config(), "enable.idempotence": True})

    def run(self) -> None:
        configs = {
            "retention.groups": ",".join(GROUPS),
            "retention.bytes": RETENTION_BYTES,
            "retention.ms": 500,
            "segment.ms": 1,
            # A leader whose clock is behind must accept the records.
            "message.timestamp.after.max.ms": 86_400_000,
        }
        self.site.create(TOPIC, REPLICAS, configs)
        self.read_all()
        steps = [self.reset, self.trim, self.overflow, self.election, self.clock_jump]
        steps += [self.killed_coordinator, self.paused_coordinator]
        self.random.shuffle(steps)
        for step in steps:
            print(f"seed {self.seed}: {step.__name__}", flush=True)
            self.traffic(3)
            step()
            self.site.until_healthy()
        self.read_all()
        self.until(lambda: all(each.start == each.end for each in self.partitions), "all is gone")
        print("ok: all that the groups have read is deleted", flush=True)

    def observe(self) -> None:
        asked_at = time.monotonic()
        for number, start in self.site.starts(TOPIC).items():
            self.partitions[number].observe(start, asked_at)

    def until(self, condition: Callable[[], bool], what: str) -> None:
        def holds() -> bool:
            self.observe()
            return condition()

        until(holds, what)

    def watch(self, seconds: float) -> None:
        """Observes for the length of a fault, or of an answer's validity."""
        end = time.monotonic() + seconds
        self.until(lambda: time.monotonic() > end, f"{seconds} s have passed")

    def between(self, low: int, high: int) -> int:
        """An even offset, since the brokers take a single lost offset for a marker."""
        return max(low, round((low + self.random.random() * (high - low)) / 2) * 2)

    def write(self, partition: Partition, value_bytes: int = 50) -> None:
        errors = []
        for _ in range(10):
            partition.sizes.append(value_bytes + OVERHEAD_BYTES)
            self.producer.produce(
                TOPIC,
                bytes(value_bytes),
                partition=partition.number,
                on_delivery=lambda error, _: errors.append(error),
            )
        require(not self.producer.flush(90) and not any(errors), f"all is written: {errors}")

    def commit(self, group: str, partition: Partition, offset: int) -> None:
        self.site.commit(group, TOPIC, partition.number, offset)
        partition.commits[group][-1].replaced_at = time.monotonic()
        partition.commits[group].append(Commit(offset))

    def read_all(self) -> None:
        for partition in self.partitions:
            for group in GROUPS:
                self.commit(group, partition, partition.end)

    def advance(self, partition: Partition) -> None:
        group = self.random.choice(GROUPS)
        self.commit(group, partition, self.between(partition.offset(group), partition.end))

    def traffic(self, rounds: int) -> None:
        for _ in range(rounds):
            for partition in self.partitions:
                self.write(partition)
                self.advance(partition)
            self.observe()

    def coordinator(self) -> int:
        return self.site.coordinator(self.random.choice(GROUPS))

    def leader(self) -> int:
        return int(self.random.choice(self.site.partitions(TOPIC))["leader"])

    def election(self) -> None:
        broker: Process = self.site.servers.brokers[self.leader()]
        broker.terminate()
        self.traffic(2)
        broker.start()
        self.site.until_healthy()
        self.site.ottla("topics elect")

    def killed_coordinator(self) -> None:
        """Kills a group's coordinator together with the ensemble's leader."""
        for server in self.site.servers.brokers[self.coordinator()], self.site.ensemble.leader():
            server.kill()
        self.traffic(2)
        self.site.servers.start()

    def paused_coordinator(self) -> None:
        """A group is reset while its coordinator is paused, which wakes up with higher offsets."""
        partition = self.random.choice(self.partitions)
        group, other = self.random.sample(GROUPS, 2)
        offset = partition.end
        self.write(partition)
        self.commit(group, partition, partition.end)
        broker: Process = self.site.servers.brokers[self.site.coordinator(group)]
        broker.pause()
        self.commit(group, partition, offset)
        self.watch(ANSWER_VALID_S + 0.5)
        self.commit(other, partition, partition.end)
        broker.signal(signal.SIGCONT)
        self.until(lambda: partition.start >= offset, "deletion continues")

    def clock_jump(self) -> None:
        """Brokers distrust a clock that is far off, but not one that is two minutes ahead."""
        for shift in self.random.sample(["+10d", "+2m", "-2h"], 3):
            place = "broker", self.random.choice([self.leader, self.coordinator])()
            self.site.clocks.shift(place, shift)
            self.traffic(1)
            self.watch(1.5)
            self.site.clocks.shift(place, "+0")

    def reset(self) -> None:
        self.fall_behind(lambda *_: self.watch(ANSWER_VALID_S + 0.5))

    def trim(self) -> None:
        def delete_records(partition: Partition, _: str) -> None:
            partition.trimmed = partition.end - 2
            self.site.ottla(
                f"topics trim {TOPIC}:{partition.number} --before {partition.trimmed} --yes"
            )
            self.until(lambda: partition.start >= partition.trimmed, "the trim has not waited")

        self.fall_behind(delete_records)

    def overflow(self) -> None:
        def flood(partition: Partition, keeping_up: str) -> None:
            end = partition.end
            for _ in range(4):
                self.commit(keeping_up, partition, partition.end)
                self.write(partition, RETENTION_BYTES // 30)
            self.until(lambda: partition.start > end, "retention.bytes wins")

        self.fall_behind(flood)

    def lost(self, group: str, partition: Partition) -> int:
        rows = self.site.ottla(f"lag {group}")
        return sum(row["lost"] or 0 for row in rows if row["partition"] == partition.number)

    def fall_behind(self, event: Callable[[Partition, str], None]) -> None:
        """Resets one group, lets `event` happen, and checks that what the group loses is reported.

        The other group, which `event` is given, reads on at once. So even a plain reset can lose
        records to an earlier answer. A group that last moved forward would have 65 s to commit.
        """
        partition = self.random.choice(self.partitions)
        group, other = self.random.sample(GROUPS, 2)
        offset = self.between(partition.offset(other), partition.end)
        self.write(partition)
        self.commit(group, partition, partition.end)
        # The scrape also makes the coordinator see this commit.
        alerted = self.site.metric("lost_offsets_total")
        counted = self.lost(group, partition)
        self.commit(group, partition, offset)
        self.commit(other, partition, partition.end)
        event(partition, other)
        if (gap := partition.start - offset) > 0:
            self.until(
                lambda: self.lost(group, partition) - counted == partition.start - offset,
                f"`ottla lag` shows that {group} has lost {gap} more offsets than {counted}",
            )
            self.until(lambda: self.site.metric("lost_offsets_total") > alerted, "the alert fires")
            warnings = str(self.site.until_healthy())
            expect(f"group {group} has lost" in warnings, f"a loss of {gap} offsets is reported")
        for each in GROUPS:
            self.commit(each, partition, partition.end)
