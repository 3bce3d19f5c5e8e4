"""The heavy jobs that a broker does beside the load of steady.py. Each fails if it did not happen during the load."""

import contextlib
import glob
import math
import os
import random
import subprocess
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Producer
from servers.process import Failed
from single_broker import has_files_of
from steady_target import Target

# The records that a job works on, in millions of 1 kB.
BACKLOG_GB = 2
# The load runs for this long before a job begins.
LEAD_S = 3
# By default, files are removed a minute later: after the load.
FREE_SOON = "log.segment.delete.delay.ms=1000"


def segments(target: Target, topic: str) -> list[str]:
    return glob.glob(f"{target.servers.base}/**/{topic}-*/*.log", recursive=True)


def stored_gb(target: Target, topic: str) -> float:
    return sum(map(os.path.getsize, segments(target, topic))) / 1e9


def drop_from_cache(target: Target, topic: str) -> None:
    os.sync()
    for path in segments(target, topic):
        with open(path) as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def expect(holds: object, what: str) -> None:
    if not holds:
        raise Failed(f"the load ended before {what}: give it more --seconds")


class Job:
    """No job. Others start something in `begin`, and make sure of its end in `check`."""
    broker_configs: tuple[str, ...] = ()
    topic_configs: tuple[str, ...] = ()

    @staticmethod
    def seconds_min(megabytes: int, partitions: int) -> int:
        return LEAD_S + 1

    def prepare(self, target: Target) -> None:
        pass

    def begin(self, target: Target, topic: str) -> None:
        pass

    def check(self, target: Target, topic: str) -> None:
        pass

    @contextlib.contextmanager
    def running(self, target: Target, topic: str) -> Iterator[None]:
        def begin_later() -> None:
            time.sleep(LEAD_S)
            self.begin(target, topic)

        with ThreadPoolExecutor(1) as pool:
            begun = pool.submit(begin_later)
            yield
            expect(begun.done(), "the job was done")
            begun.result()
        self.check(target, topic)


class Rolls(Job):
    topic_configs = ("segment.bytes=4194304",)

    @staticmethod
    def seconds_min(megabytes: int, partitions: int) -> int:
        return math.ceil(4.4 * partitions / megabytes) + LEAD_S

    def check(self, target: Target, topic: str) -> None:
        files = segments(target, topic)
        expect(len(files) >= 2 * len(set(map(os.path.dirname, files))), "every log rolled")


class Checkpoints(Job):
    broker_configs = ("log.flush.offset.checkpoint.interval.ms=5000",)

    def check(self, target: Target, topic: str) -> None:
        files = glob.glob(f"{target.servers.base}/**/segment-inventory", recursive=True)
        expect(files and all(time.time() - os.path.getmtime(file) < 15 for file in files), "a checkpoint was written")


class Retention(Job):
    """Each partition keeps one to two segments of 32 MiB, and a consumer reads all records as they arrive."""
    broker_configs: tuple[str, ...] = ("log.retention.check.interval.ms=10000", FREE_SOON)
    topic_configs = ("segment.bytes=33554432", "retention.bytes=1")

    @staticmethod
    def seconds_min(megabytes: int, partitions: int) -> int:
        return math.ceil(35 * partitions / megabytes) + 15

    @contextlib.contextmanager
    def running(self, target: Target, topic: str) -> Iterator[None]:
        consumer = subprocess.Popen([*target.command, "bench", "consume", topic, "--follow", "-d", "24h"], stdout=subprocess.DEVNULL)
        try:
            yield
            if consumer.poll() is not None:
                raise Failed("the consumer has failed")
        finally:
            consumer.kill()
            consumer.wait()
        expect(not any(file.endswith("/" + "0" * 20 + ".log") for file in segments(target, topic)), "retention reached every log")


class Everything(Retention):
    """Retention with its consumer, and a compacted topic that gets 2 MB/s for 10,000 keys."""
    broker_configs = (*Retention.broker_configs, "log.cleaner.backoff.ms=5000")

    def prepare(self, target: Target) -> None:
        target.create("keyed", 1, ["cleanup.policy=compact", "segment.bytes=67108864"])

    def produce(self, address: str, ended: threading.Event) -> int:
        """Returns the bytes that were acknowledged."""
        producer, chance = Producer({"bootstrap.servers": address}), random.Random(1)
        sizes: list[int] = []
        while not ended.wait(0.05):
            for _ in range(10):
                producer.produce("keyed", chance.randbytes(10_000), str(chance.randrange(10_000)),
                                 on_delivery=lambda error, message: sizes.append(0 if error else len(message)))
            producer.poll(0)
        producer.flush()
        return sum(sizes)

    @contextlib.contextmanager
    def running(self, target: Target, topic: str) -> Iterator[None]:
        ended = threading.Event()
        with ThreadPoolExecutor(1) as pool, super().running(target, topic):
            produced = pool.submit(self.produce, target.address, ended)
            try:
                yield
            finally:
                ended.set()
        expect(stored_gb(target, "keyed") / target.brokers < 0.9 * produced.result() / 1e9, "the topic was compacted")


class WithBacklog(Job):
    partitions = 2

    def prepare(self, target: Target) -> None:
        target.create("backlog", self.partitions, replicas=1)
        target.run("bench", "produce", "backlog", "-n", BACKLOG_GB * 10**6, "--batch-size", "512KiB")


class Deletion(WithBacklog):
    broker_configs = (FREE_SOON,)

    def begin(self, target: Target, topic: str) -> None:
        target.run("topics", "delete", "backlog", "--purge")

    def check(self, target: Target, topic: str) -> None:
        expect(not has_files_of(target.servers, "backlog"), "the files were freed")


class ColdReader(WithBacklog):
    def prepare(self, target: Target) -> None:
        super().prepare(target)
        drop_from_cache(target, "backlog")

    def begin(self, target: Target, topic: str) -> None:
        target.run("bench", "consume", "backlog", "--no-check")


class CatchUp(ColdReader):
    # More than fit into one response.
    partitions = 96

    @staticmethod
    def seconds_min(megabytes: int, partitions: int) -> int:
        return 60

    def begin(self, target: Target, topic: str) -> None:
        target.run("topics", "alter", "backlog", "--replication-factor", 2)


class Scrub(Job):
    """Scrubs the logs that take the load, again and again, at the default rate limit."""

    @contextlib.contextmanager
    def running(self, target: Target, topic: str) -> Iterator[None]:
        target.run("configs", "set", "broker", "default", "log.scrub.interval.ms=1000")
        before, began = read_bytes(), time.monotonic()
        yield
        megabytes = (read_bytes() - before) / 1e6 / (time.monotonic() - began)
        print(f"the scrub read {megabytes:.0f} MB/s")
        expect(megabytes > 5, "the scrub was under way")


def read_bytes() -> int:
    """From all disks of the machine."""
    with open("/proc/vmstat") as file:
        return 1024 * int(dict(line.split() for line in file)["pgpgin"])


class Compaction(Job):
    """A gigabyte in which every key occurs twice."""
    broker_configs = ("log.cleaner.backoff.ms=500", FREE_SOON)

    def prepare(self, target: Target) -> None:
        target.create("keyed", 1, ["cleanup.policy=compact", "min.compaction.lag.ms=3600000", "segment.bytes=104857600"], replicas=1)
        producer, value = Producer({"bootstrap.servers": target.address}), random.Random(1).randbytes(10_000)
        for number in range(100_000):
            producer.produce("keyed", value, str(number // 2))
            if number % 5000 == 0:
                producer.flush()
        producer.flush()

    def begin(self, target: Target, topic: str) -> None:
        target.run("configs", "set", "topic", "keyed", "min.compaction.lag.ms=0")

    def check(self, target: Target, topic: str) -> None:
        expect(0.4 < stored_gb(target, "keyed") < 0.65, "the topic was compacted")


JOBS = {
    "none": Job, "rolls": Rolls, "checkpoints": Checkpoints, "retention": Retention, "deletion": Deletion,
    "compaction": Compaction, "cold-reader": ColdReader, "catch-up": CatchUp, "scrub": Scrub, "everything": Everything}
