"""Models of disks, with real file systems on them.

A model is a file in memory that a FUSE server answers for as slowly as the disk would. A loop device makes it a block device.
"""

import contextlib
import ctypes
import heapq
import math
import mmap
import multiprocessing
import os
import select
import signal
import struct
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Protocol

from servers.process import until

MKFS = {
    "ext4": ["mkfs.ext4", "-qF", "-E", "nodiscard,lazy_itable_init=0,lazy_journal_init=0", "-N", "20000"],
    "xfs": ["mkfs.xfs", "-qfK"],
}

# FUSE's operations, and the sizes of the headers before the data of a write and of any reply.
GETATTR, OPEN, READ, WRITE, STATFS, RELEASE, FSYNC, INIT, INTERRUPT = 3, 14, 15, 16, 17, 18, 20, 26, 36
WRITE_HEADER_BYTES, REPLY_HEADER_BYTES = 80, 16
# Asynchronous reads, large writes, asynchronous direct I/O, and requests of up to 1 MiB.
FUSE_FLAGS = 1 | 1 << 5 | 1 << 15 | 1 << 22
ENOSYS = 38


class Disk(Protocol):
    """Both methods return the time at which an operation that arrives `now` is done."""

    megabytes: float

    def transfer(self, now: float, length: int) -> float: ...

    def flush(self, now: float) -> float | None:
        """None if the disk has no cache to flush."""


@dataclass
class CappedDisk:
    """A cloud volume. It is fast until it has used up 50 ms of either allowance; an operation has at most 256 KiB."""

    megabytes: float = 125
    operations: float = 3000
    bytes_at: float = 0
    operations_at: float = 0

    def transfer(self, now: float, length: int) -> float:
        burst_began = now - 0.05
        self.bytes_at = max(self.bytes_at, burst_began) + length / (self.megabytes * 1e6)
        self.operations_at = max(self.operations_at, burst_began) + math.ceil(length / (256 << 10)) / self.operations
        return max(now, self.bytes_at, self.operations_at) + 0.0005 + length / 1e9

    def flush(self, now: float) -> float | None:
        return None


@dataclass
class SpinningDisk:
    """Does one thing at a time. Flushing its cache takes 8 ms, wherever the data belongs."""

    megabytes: float = 150
    free_at: float = 0

    def transfer(self, now: float, length: int) -> float:
        self.free_at = max(self.free_at, now) + length / (self.megabytes * 1e6)
        return self.free_at

    def flush(self, now: float) -> float | None:
        self.free_at = max(self.free_at, now) + 0.008
        return self.free_at


def run(*words: object) -> str:
    done = subprocess.run(list(map(str, words)), capture_output=True, text=True)
    if done.returncode != 0:
        sys.exit(f"{' '.join(map(str, words))}: {done.stderr}")
    return done.stdout


@contextlib.contextmanager
def in_background(work: Callable[[], None]) -> Iterator[None]:
    process = multiprocessing.get_context("fork").Process(target=work, daemon=True)
    process.start()
    try:
        yield
    finally:
        process.kill()
        process.join()


def serve(fuse: int, disk: Disk, size: int) -> None:
    # The server has to outlive the file system.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    content = memoryview(mmap.mmap(-1, size, mmap.MAP_PRIVATE | mmap.MAP_POPULATE))
    request = memoryview(bytearray(2 << 20))
    waiting: list[tuple[float, int, bytes | memoryview]] = []
    fixed_replies = {
        INIT: struct.pack("4I2H2IH34x", 7, 36, 0, FUSE_FLAGS, 1024, 1024, 1 << 20, 1, 256),
        GETATTR: struct.pack("Q8x3Q36x2I20x", 1 << 20, 1, size, size // 512, 0o100600, 1),
        OPEN: struct.pack("QI4x", 0, 1),
        STATFS: bytes(80),
        RELEASE: b"",
    }

    def reply(unique: int, body: bytes | memoryview, error: int = 0) -> None:
        os.writev(fuse, [struct.pack("IiQ", REPLY_HEADER_BYTES + len(body), -error, unique), body])

    while True:
        while waiting and waiting[0][0] <= time.monotonic():
            reply(*heapq.heappop(waiting)[1:])
        if not select.select([fuse], [], [], max(0, waiting[0][0] - time.monotonic()) if waiting else None)[0]:
            continue
        try:
            os.readv(fuse, [request])
        except OSError:
            return
        operation, unique, offset, length = struct.unpack_from("4xIQ32xQI", request)
        now = time.monotonic()
        if operation == READ:
            heapq.heappush(waiting, (disk.transfer(now, length), unique, content[offset : offset + length]))
        elif operation == WRITE:
            content[offset : offset + length] = request[WRITE_HEADER_BYTES : WRITE_HEADER_BYTES + length]
            heapq.heappush(waiting, (disk.transfer(now, length), unique, struct.pack("I4x", length)))
        elif operation == FSYNC and (done_at := disk.flush(now)) is not None:
            heapq.heappush(waiting, (done_at, unique, b""))
        elif operation in fixed_replies:
            reply(unique, fixed_replies[operation])
        elif operation != INTERRUPT:
            reply(unique, b"", ENOSYS)


@contextlib.contextmanager
def modelled_image(disk: Disk, size: int) -> Iterator[str]:
    with tempfile.NamedTemporaryFile(prefix="production-") as image, os.fdopen(os.open("/dev/fuse", os.O_RDWR)) as fuse:
        descriptor = fuse.fileno()
        options = f"fd={descriptor},rootmode=100000,user_id=0,group_id=0"
        if ctypes.CDLL(None).mount(b"model", image.name.encode(), b"fuse", ctypes.c_ulong(0), options.encode()) != 0:
            sys.exit("cannot mount a FUSE file: run this as root")
        with in_background(lambda: serve(descriptor, disk, size)):
            fuse.close()
            try:
                yield image.name
            finally:
                until(lambda: not run("losetup", "--associated", image.name), "the loop device is free")
                run("umount", "--lazy", image.name)


@contextlib.contextmanager
def new_file_system(image: str, kind: str) -> Iterator[str]:
    """Returns the folder at which it is mounted."""
    device = run("losetup", "--find", "--show", "--direct-io=on", "--sector-size=4096", image).strip()
    with contextlib.ExitStack() as stack:
        stack.callback(run, "losetup", "--detach", device)
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="production-"))
        run(*MKFS[kind], device)
        run("mount", device, folder)
        stack.callback(run, "umount", folder)
        yield folder
