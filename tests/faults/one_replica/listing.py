"""Lists every file of a log directory, whatever its name, and sorts the files into kinds."""

import os
import re
from pathlib import Path

from accidents.files import without_numbers

from .site import Partition

PARTITION = re.compile(r"(\w+)-(\d+)")


def partition_of(directory: Path, file: Path) -> Partition | None:
    """The partition in whose folder a file is."""
    found = PARTITION.fullmatch(file.relative_to(directory).parts[0])
    return (found[1], int(found[2])) if found else None


def kind_of(directory: Path, file: Path, siblings: list[str]) -> str:
    """The file's path without numbers. The first, the middle and the last segments of each topic are kinds of their own.
    A folder that is not a partition's, such as the trash, is one kind, or its many files would crowd out the others."""
    top, *rest = file.relative_to(directory).parts
    partition = partition_of(directory, file)
    if not rest:
        return str(without_numbers(top))
    if not partition:
        return f"{without_numbers(PARTITION.sub('PARTITION', top, count=1) if top.count('.') > 1 else top)}/..."
    if file.suffix != ".log":
        return f"PARTITION/{without_numbers('/'.join(rest))}"
    # A segment that was just rolled is empty, so the last records are in the one before it.
    segments = sorted(name for name in siblings if name.endswith(".log") and size_of(file.with_name(name)))
    if file.name not in segments:
        return "PARTITION/empty.log"
    position = "last" if file.name == segments[-1] else "first" if file.name == segments[0] else "middle"
    return f"{partition[0]}/{position}.log"


def size_of(file: Path) -> int:
    """A running broker may have removed the file since it was listed."""
    try:
        return file.stat().st_size
    except FileNotFoundError:
        return 0


def files_by_kind(directory: Path) -> dict[str, list[Path]]:
    kinds: dict[str, list[Path]] = {}
    for parent, _, names in sorted(os.walk(directory)):
        for name in sorted(names):
            file = Path(parent, name)
            kinds.setdefault(kind_of(directory, file, names), []).append(file)
    return kinds
