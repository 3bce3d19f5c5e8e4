"""The accidents that can happen to a file. Each returns what it did, or `None` if it is impossible for this file."""

import os
import random
import shutil
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from accidents.files import content, differ

# The fields of a batch's header that its CRC does not cover.
UNCOVERED = {"base offset": range(8), "length": range(8, 12), "leader epoch": range(12, 16), "magic": range(16, 17)}
HEADER_BYTES = 61


@dataclass
class Target:
    directory: Path
    file: Path
    kind: str
    # All files of the directory, by kind.
    kinds: dict[str, list[Path]]
    # Earlier copies of the directory.
    copies: list[Path]
    chance: random.Random
    # Whether an accident may also hit a file of this kind.
    allows: Callable[[str], bool]
    # The other files that the accident has hit.
    others: list[Path] = field(default_factory=list)


def overwrite(file: Path, position: int, data: bytes, keeps_time: bool = False) -> None:
    before = file.stat()
    with file.open("r+b") as opened:
        opened.seek(position)
        opened.write(data)
    if keeps_time:
        os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))


def flip(target: Target, keeps_time: bool) -> str | None:
    data = content(target.file)
    if not data:
        return None
    position = target.chance.randrange(len(data))
    if not data[position] and target.chance.random() < 0.8:
        # A zero in a journal is most likely padding.
        position = target.chance.choice([at for at, byte in enumerate(data) if byte])
    bit = target.chance.randrange(8)
    overwrite(target.file, position, bytes([data[position] ^ 1 << bit]), keeps_time)
    return f"bit {bit} of byte {position} of {len(data)}"


def batch_positions(data: bytes) -> list[int]:
    positions = []
    position = 0
    while position + HEADER_BYTES <= len(data) and (length := int.from_bytes(data[position + 8 : position + 12])):
        positions.append(position)
        position += 12 + length
    return positions


def flip_header(target: Target, keeps_time: bool, in_last_batch: bool = False) -> str | None:
    if target.file.suffix != ".log" or (in_last_batch and not target.kind.endswith("/last.log")):
        return None
    data = target.file.read_bytes()
    batches = batch_positions(data)
    if not batches:
        return None
    chance = target.chance
    batch = batches[-1] if in_last_batch or chance.random() < 0.4 else chance.choice(batches)
    (name,) = chance.choices(list(UNCOVERED), weights=[3, 2, 4, 1])
    # A flip in the lowest byte leaves a plausible value.
    position = batch + (UNCOVERED[name][-1] if chance.random() < 0.6 else chance.choice(UNCOVERED[name]))
    bit = chance.randrange(8)
    overwrite(target.file, position, bytes([data[position] ^ 1 << bit]), keeps_time)
    return f"bit {bit} of byte {position}, the {name} of batch {batches.index(batch) + 1} of {len(batches)}"


def zero(target: Target) -> str | None:
    data = content(target.file)
    size = target.chance.choice([64, 512, 4096])
    blocks = [start for start in range(0, len(data), size) if any(data[start : start + size])]
    if not blocks:
        return None
    start = target.chance.choice(blocks)
    end = min(start + size, len(data))
    overwrite(target.file, start, bytes(end - start))
    return f"bytes {start} to {end} of {len(data)}"


def shorten(target: Target) -> str | None:
    data = content(target.file)
    if not data:
        return None
    # A file that ends after a whole batch or line looks intact.
    lines = [at + 1 for at, byte in enumerate(data[:-1]) if byte == ord("\n")]
    boundaries = batch_positions(data) if target.file.suffix == ".log" else lines
    size = target.chance.choice([0, *boundaries] if target.chance.random() < 0.5 else range(len(data)))
    os.truncate(target.file, size)
    return f"to {size} of {len(data)} bytes"


def delete(target: Target) -> str | None:
    target.file.unlink()
    return ""


def delete_segment(target: Target) -> str | None:
    if target.file.suffix != ".log":
        return None
    files = sorted(target.file.parent.glob(f"{target.file.stem}.*"))
    for file in files:
        file.unlink(missing_ok=True)
    return " ".join(file.suffix for file in files)


def swap(target: Target, across_folders: bool) -> str | None:
    file = target.file
    allowed = [other for kind, files in target.kinds.items() if target.allows(kind) for other in files]
    others = [other for other in allowed if (other.parent != file.parent) == across_folders and differ(file, other)]
    alike = [other for other in others if other.suffix == file.suffix and (file.suffix or other.name == file.name)]
    namesakes = [other for other in alike if other.name == file.name]
    if not others:
        return None
    (group,) = target.chance.choices([namesakes or alike or others, alike or others, others], weights=[5, 4, 1])
    other = target.chance.choice(group)
    aside = target.directory.with_name("swapped")
    other.rename(aside)
    try:
        file.rename(other)
    except FileNotFoundError:
        aside.rename(other)
        raise
    aside.rename(file)
    target.others.append(other)
    return f"with {other.relative_to(target.directory)}"


def older_copy(target: Target) -> str | None:
    copies = [copy / target.file.relative_to(target.directory) for copy in target.copies]
    copies = [copy for copy in copies if copy.is_file() and differ(copy, target.file)]
    if not copies:
        return None
    copy = target.chance.choice(copies)
    size = target.file.stat().st_size
    shutil.copy2(copy, target.file)
    return f"of {copy.stat().st_size} bytes, instead of {size}"


def evict(file: Path) -> None:
    """Drops a file from the page cache, if it still exists, so that the next read comes from the disk."""
    try:
        with file.open("rb") as opened:
            os.fsync(opened.fileno())
            os.posix_fadvise(opened.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    except FileNotFoundError:
        pass


# `rot` is a flip by the disk itself: the file keeps its time, so a start has no reason to read it.
ACCIDENTS: dict[str, Callable[[Target], str | None]] = {
    "flip": partial(flip, keeps_time=False),
    "flip-header": partial(flip_header, keeps_time=False),
    "rot": partial(flip, keeps_time=True),
    "rot-header": partial(flip_header, keeps_time=True),
    "rot-last-header": partial(flip_header, keeps_time=True, in_last_batch=True),
    "zero": zero,
    "shorten": shorten,
    "delete": delete,
    "delete-segment": delete_segment,
    "swap": partial(swap, across_folders=False),
    "swap-folders": partial(swap, across_folders=True),
    "older-copy": older_copy,
}
