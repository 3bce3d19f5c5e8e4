#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Topics with a floor (`retention.min.ms`) take many times what their small disks can hold.

No write may be refused while the floor's records fit, and no younger record may ever go. Segments,
retention and its interval keep their defaults, so every disk is smaller than one segment. Needs
root for the disks; without it, the script exits with status 77.
"""

import argparse
import os
import random
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

from confluent_kafka import KafkaError, Message, Producer
from retention_site import MB, Case, Site, argument_parser, expect, require, run_cases
from servers import isolation, until

VALUE = random.Random(0).randbytes(20_000)
TICK_S = 0.05
ROTATED = [[1, 2, 3], [2, 3, 1], [3, 1, 2]]


def now_ms() -> int:
    return time.time_ns() // 1_000_000


class Topic:
    """Writes without retries, so that every refusal shows, and checks each deletion's age."""

    def __init__(
        self, site: Site, name: str, replicas: list[list[int]], floor_ms: int | None
    ) -> None:
        site.create(name, replicas, {} if floor_ms is None else {"retention.min.ms": floor_ms})
        self.site = site
        self.name = name
        self.floor_ms = floor_ms
        self.producer = Producer({**site.client_config(), "acks": "all", "retries": 0})
        self.producer.list_topics(name, 30)
        self.errors: list[KafkaError] = []
        self.sent = 0
        # By partition and offset.
        self.timestamps_ms: list[list[int]] = [[] for _ in replicas]
        self.starts = dict.fromkeys(range(len(replicas)), 0)
        # Since the first deletion.
        self.least_kept_mb = float("inf")

    def note(self, error: KafkaError | None, _: Message) -> None:
        if error:
            self.errors.append(error)

    def offer(self, megabytes: float, mb_per_s: float) -> None:
        """Stops at the first refusal. A delay is not made up for, as that would be a burst."""
        end = self.sent + round(megabytes * MB / len(VALUE))
        while self.sent < end and not self.errors:
            next_tick = time.monotonic() + TICK_S
            for _ in range(min(end - self.sent, round(mb_per_s * TICK_S * MB / len(VALUE)))):
                self.send()
            require(not self.producer.flush(60), "every write is answered")
            self.observe()
            time.sleep(max(0, next_tick - time.monotonic()))

    def send(self) -> None:
        partition = self.sent % len(self.starts)
        timestamp = now_ms()
        self.timestamps_ms[partition].append(timestamp)
        self.producer.produce(
            self.name,
            VALUE,
            key=str(self.sent),
            partition=partition,
            timestamp=timestamp,
            on_delivery=self.note,
        )
        self.sent += 1

    def write(self, megabytes: float, mb_per_s: float) -> None:
        self.offer(megabytes, mb_per_s)
        require(not self.errors, f"no write is refused: {self.errors[:1]}, of {self.sent}")
        print(f"ok: {self.name} takes {megabytes:.0f} MB", flush=True)

    def observe(self) -> None:
        # The metric of shrinks misses a follower that leaves because its disk is full.
        metadata = self.site.admin.list_topics(self.name, timeout=30).topics[self.name]
        for each in metadata.partitions.values():
            is_in_sync = self.errors or len(each.isrs) == len(each.replicas)
            require(is_in_sync, f"{self.name}-{each.id} keeps its ISR: {each.isrs}")
        starts = self.site.starts(self.name)
        self.starts.update(starts)
        for partition, start in starts.items():
            if start > 0:
                age_ms = now_ms() - self.timestamps_ms[partition][start - 1]
                may_go = self.floor_ms is not None and age_ms >= self.floor_ms
                require(may_go, f"{self.name}-{partition} keeps a record of age {age_ms} ms")
                kept_mb = (self.sent - sum(self.starts.values())) * len(VALUE) / MB
                self.least_kept_mb = min(self.least_kept_mb, kept_mb)

    def is_whole(self) -> bool:
        return all(each["start_offset"] == 0 for each in self.site.partitions(self.name))

    def expect_kept(self, megabytes: float) -> None:
        least = self.least_kept_mb
        expect(least >= megabytes, f"at least {megabytes} MB always stay: {least:.1f} MB")

    def expect_steady_replicas(self) -> None:
        expect(self.site.metric("isr_shrinks_total") == 0, "no ISR has shrunk")
        partitions = self.site.partitions(self.name)
        expect(all(each["leader_epoch"] == 0 for each in partitions), "no leader has changed")

    def shows_its_age(self) -> bool:
        before_ms = now_ms()
        [topic] = self.site.ottla(f"topics describe {self.name} --offsets")
        complete_since_ms = max(
            self.timestamps_ms[each["partition"]][each["start_offset"]]
            for each in topic["partitions"]
        )
        measured_at_ms = complete_since_ms + int(topic.get("retained_ms") or 0)
        return bool(before_ms - 100 <= measured_at_ms <= now_ms() + 100)


def start(site: Site, *disks_mb: int) -> None:
    for disk_mb in disks_mb:
        site.add_broker(["log.cleaner.backoff.ms=500"], disk_mb)
    site.start()


def ten_times_the_disks(site: Site) -> None:
    """The floor's records take 24 MB, and the smallest disk's last 15 % last for 1.5 s."""
    start(site, 60, 70, 80)
    ledger = Topic(site, "ledger", ROTATED, None)
    ledger.write(2, 6)
    events = Topic(site, "events", 2 * ROTATED, 4000)
    events.write(800, 6)
    events.expect_steady_replicas()
    events.expect_kept(32)
    expect(ledger.is_whole(), "a topic without a floor loses nothing")
    until(events.shows_its_age, "retained_ms is the age that all partitions keep", 15)


def volume_below_one_segment(site: Site) -> None:
    """With room, nothing goes early. Then the trash goes first."""
    start(site, 32)
    Topic(site, "mistake", [[1]], None).write(8, 8)
    site.ottla("topics delete mistake")
    events = Topic(site, "events", [[1]], 1000)
    events.write(10, 4)
    expect(events.is_whole(), f"nothing goes from a disk at {site.used_share(1):.0%}")
    events.write(10, 4)
    expect(events.is_whole(), "the trash goes before any record")
    events.write(24, 4)
    events.expect_kept(16)


def short_follower(site: Site) -> None:
    start(site, 400, 400, 40)
    elsewhere = Topic(site, "elsewhere", [[1, 2]], 1000)
    elsewhere.write(2, 4)
    events = Topic(site, "events", [[1, 2, 3], [2, 1, 3]], 1000)
    events.write(24, 8)
    events.write(32, 4)
    events.expect_steady_replicas()
    events.expect_kept(20)
    expect(elsewhere.is_whole(), "a topic without a replica on the short disk loses nothing")


def another_program(site: Site) -> None:
    """All records take 6 % of a disk that is 93 % full, so deleting them would not relieve it."""
    start(site, 200)
    events = Topic(site, "events", [[1]], 500)
    events.write(12, 6)
    broker = site.servers.brokers[1]
    # While the file is smaller, deleting the records would still help.
    broker.pause()
    usage = shutil.disk_usage(broker.folder)
    with Path(broker.folder, "ballast").open("wb") as ballast:
        os.posix_fallocate(ballast.fileno(), 0, int(0.93 * usage.total) - usage.used)
    broker.signal(signal.SIGCONT)
    events.write(0.8, 0.4)
    events.write(20, 4)
    events.expect_kept(7)


def named_group(site: Site) -> None:
    start(site, 32)
    orders = Topic(site, "orders", [[1]], 500)
    site.commit("billing", "orders", 0, 0)
    site.ottla("configs set topic orders retention.groups=billing retention.bytes=1GiB")
    orders.write(8, 4)
    offset = orders.sent // 2
    site.commit("billing", "orders", 0, offset)
    Topic(site, "events", [[1]], 500).write(32, 4)
    first = site.partitions("orders")[0]["start_offset"]
    expect(0 < first <= offset, f"of a group at {offset}, only read records go: {first}")


def compaction(site: Site) -> None:
    """No key repeats, so the compaction rewrites the whole log, for whose copy there is no room."""
    start(site, 100)
    events = Topic(site, "events", [[1]], 500)
    events.write(6, 8)
    table = Topic(site, "table", [[1]], 500)
    table.write(56, 8)
    site.ottla("configs set topic table cleanup.policy=compact,delete")
    until(lambda: any("compacted the log" in line for line in site.servers.lines()), "it ends", 30)
    expect(events.is_whole() and table.is_whole(), "a compaction costs no records")
    table.write(80, 4)
    table.expect_kept(50)


def floor_too_high(site: Site) -> None:
    start(site, 24)
    events = Topic(site, "events", [[1]], 3_600_000)
    events.offer(30, 6)
    expect(events.errors, "writes are refused if the floor's records do not fit")
    expect(events.is_whole(), "even a full disk deletes nothing younger than the floor")
    site.ottla("configs set topic events retention.min.ms=1s")
    until(lambda: site.used_share(1) < 0.85, "a lower floor relieves the disk", 30)


CASES: dict[str, Case] = {
    "small-volume": volume_below_one_segment,
    "short-follower": short_follower,
    "another-program": another_program,
    "named-group": named_group,
    "compaction": compaction,
    "floor-too-high": floor_too_high,
    "ten-times": ten_times_the_disks,
}


def main() -> None:
    parser = argument_parser(__doc__, CASES)
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if not options.isolated:
        if not isolation.is_possible():
            print("skipped: needs root and namespaces")
            sys.exit(77)
        command = [*isolation.UNSHARE, sys.executable, *sys.argv, "--isolated"]
        sys.exit(subprocess.run(command, check=False).returncode)
    isolation.prepare()
    cases = {name: CASES[name] for name in options.case or CASES}
    run_cases("retention-floor", options.binaries, cases)


if __name__ == "__main__":
    main()
